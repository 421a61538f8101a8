"""gslb as the name server and as the balancer of both regions. Clients connect to the regions."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import APPLICATION_PORT, Product, Site
from tests.lab.bench.clients.internet import HERE, THERE

VERSION = ("gslb", "--version")
LOCATIONS = {HERE: "{latitude: 51.5, longitude: -0.1}", THERE: "{latitude: 40.7, longitude: -74.0}"}


def edge(name: str) -> Sequence[str]:
    return "gslb", "edge", "--name", name


def region(_: Site, name: str) -> Sequence[str]:
    return "gslb", "region", "--name", name


def configure(site: Site, proxies: Sequence[str] = (), service_keys: str = "") -> Sequence[str]:
    """Writes the files, and returns the name server's command. With `proxies`, all edges have a front door."""
    certificates = ", ".join(issued.listen for issued in site.issue_certificates().values())
    listen = f'[{{address: "0.0.0.0:443", http2: true, tls: {{certificates: [{certificates}]}}}}]'
    site.write("cookie.key", "the same on all nodes of this measurement")
    site.write(
        "regions/gslb.yaml",
        f"""
cluster: clients
geo: {{database: null}}
secrets: {{cookie: [{{file: ../cookie.key}}]}}
probe: {{ca: {site.authority.file}}}
edge: {{workers: 1, dns: {{listen: ["0.0.0.0:53"]}}, frontdoor: {{listen: {listen if proxies else []}}}}}
edges: {{{", ".join(f"{name}: {{}}" for name in ("dns", *proxies))}}}
zones:
  {site.zone}: {{nameservers: {{ns: [{site.address("dns")}]}}}}
services:
  "*.{site.zone}":
    regions: [{HERE}, {THERE}]
    ttl: {{min: {site.ttl_s}s, max: {site.ttl_s}s}}
{service_keys}""",
    )
    for name, location in LOCATIONS.items():
        site.write(
            f"regions/{name}.yaml",
            f"""
region: {name}
location: {location}
url: https://{site.address(name)}
addresses: [{site.address(name)}]
balancer:
  workers: 1
  listen: {listen}
  routes: [{{match: {{}}, pool: web}}]
  pools:
    web:
      servers: [{{host: 127.0.0.1, port: {APPLICATION_PORT}}}]
      health: {{type: http, path: /health, interval: 1s, timeout: 800ms, fall: 3}}
""",
        )
    return edge("dns")


PRODUCT = Product("gslb", VERSION, configure, region)

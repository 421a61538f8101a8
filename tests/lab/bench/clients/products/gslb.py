"""gslb as a name server alone, with its default checks: nginx serves the regions."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import Product, Site
from tests.lab.bench.clients.internet import HERE, THERE

VERSION = ("gslb", "--version")
LOCATIONS = {HERE: "{latitude: 51.5, longitude: -0.1}", THERE: "{latitude: 40.7, longitude: -74.0}"}


def edge(
    site: Site, region_keys: str, *, records: Sequence[str] = (), service_keys: str = ""
) -> Sequence[str]:
    """Writes the files, and returns the edge's command. ADDRESS in `region_keys` is the region's, HOST the client's."""
    ttl = f"{{min: {site.ttl_s}s, max: {site.ttl_s}s}}"
    services = "".join(
        f"  {host}.{site.zone}: {{regions: [{HERE}, {THERE}], ttl: {ttl}, {service_keys.replace('HOST', host)}}}\n"
        for host in site.hosts
    )
    site.write("cookie.key", "the same on all nodes of this measurement")
    site.write(
        "regions/gslb.yaml",
        f"""
cluster: clients
geo: {{database: null}}
secrets: {{cookie: [{{file: ../cookie.key}}]}}
edge: {{workers: 1, dns: {{listen: ["0.0.0.0:53"]}}, frontdoor: {{listen: ["0.0.0.0:80"]}}}}
edges: {{edge-1: {{}}}}
zones:
  {site.zone}: {{nameservers: {{ns: [{site.address("dns")}]}}, records: [{", ".join(records)}]}}
services:
{services}""",
    )
    for region, location in LOCATIONS.items():
        keys = f"region: {region}\nlocation: {location}\nurl: http://ADDRESS\n{region_keys}\n"
        site.write(f"regions/{region}.yaml", keys.replace("ADDRESS", site.address(region)))
    return "gslb", "edge", "--name", "edge-1"


OTHER_BALANCER = "targets: [ADDRESS]\ncheck: {type: http, path: /health}"
PRODUCT = Product("gslb", VERSION, lambda site: edge(site, OTHER_BALANCER))

"""A configuration with every kind of outside contact, for tests of the isolation of local drills."""

from pathlib import Path

OUTSIDE = "127.0.0.77"

CLUSTER = """
cluster: real
state: {redis: ["redis://PEER/0"], sessions_redis: "redis://PEER/1", directory: FOLDER/state}
geo: {database: FOLDER/city.mmdb}
secrets: {cluster: {file: FOLDER/cluster.key}, cookie: {env: MISSING}, dnssec: FOLDER/keys}
edge:
  dns: {listen: ["HOST:53"], query_log: {file: FOLDER/queries.log}}
  frontdoor: {listen: ["HOST:80"], access_log: {file: FOLDER/door.log}}
  admin: {listen: "HOST:9470"}
edges: {edge-1: {}}
acme: {agree_to_terms: true, directory: "https://PEER/acme"}
probe: {rise: 2, fall: 2, timeout: 5s, resolvers: ["PEER"], witnesses: ["PEER"], ca: FOLDER/ca.pem}
alerts:
  receivers:
    hook: {webhook: "http://PEER/alert"}
    program: {exec: [/bin/touch, FOLDER/alerted]}
    manager: {alertmanager: "http://PEER"}
zones:
  example.com:
    nameservers: {ns1: [HOST]}
    secondaries: [{addresses: [HOST], notify: ["PEER"]}]
services:
  www.example.com:
    regions: [west, east, other]
    steering: [{failover: {order: [west, east, other]}}]
    failback: immediate
    check: {type: exec, command: [/bin/touch, FOLDER/service-checked]}
    addresses: {west: [HOST]}
    when_all_down: {fallback: [HOST]}
"""
REGION = """
region: NAME
location: {latitude: 50, longitude: 8}
addresses: [HOST]
url: https://NAME.example.com
balancer:
  listen: [{address: "HOST:443", tls: {certificates: auto}}]
  access_log: {file: FOLDER/access.log}
  limits_redis: "redis://PEER/2"
  routes: [{match: {}, pool: web, mirror: {pool: shadow}}]
  pools:
    shadow: {discover: {kubernetes: outside/shadow}}
    web:
      servers: [{host: HOST, port: PORT}, {host: "unix:/outside/app.sock"}]
      discover: {name: outside.example.net, type: A, port: PORT, resolvers: ["PEER"]}
      health: {type: exec, command: [/bin/touch, FOLDER/checked], interval: 1s, timeout: 5s}
      scaling: {min: 3, max: 4, up: {connections: 5}, driver: DRIVER}
"""
EXTERNAL = """
region: other
location: {latitude: 1, longitude: 103}
targets: [HOST, outside.example.net]
url: "http://PEER"
check: {type: http, path: /outside, address: HOST}
"""


def write_with_outside_contacts(folder: Path, port: int) -> Path:
    """Write `folder`/config. All peers are at OUTSIDE and `port`, all files in `folder`/outside."""
    files = {
        "gslb.yaml": CLUSTER,
        "west.yaml": REGION.replace("DRIVER", "{exec: [/bin/touch, FOLDER/scaled]}"),
        "east.yaml": REGION.replace("DRIVER", '{webhook: "http://PEER/scale"}'),
        "other.yaml": EXTERNAL,
    }
    (folder / "outside").mkdir()
    (folder / "config").mkdir()
    for name, template in files.items():
        text = template.replace("NAME", Path(name).stem).replace("PEER", "HOST:PORT")
        text = text.replace("HOST", OUTSIDE).replace("PORT", str(port))
        (folder / "config" / name).write_text(text.replace("FOLDER", str(folder / "outside")))
    return folder / "config"

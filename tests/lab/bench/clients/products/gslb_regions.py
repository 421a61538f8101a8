"""gslb as the name server and as the balancer of both regions, which send requests on if they have no server."""

from tests.lab.bench.clients.driver import APPLICATION_PORT, Product
from tests.lab.bench.clients.products.gslb import VERSION, edge

REGION = f"""addresses: [ADDRESS]
balancer:
  workers: 1
  listen: ["0.0.0.0:80"]
  routes: [{{match: {{}}, pool: web}}]
  pools:
    web:
      servers: [{{host: 127.0.0.1, port: {APPLICATION_PORT}}}]
      health: {{type: http, path: /health, interval: 1s, timeout: 800ms, fall: 3}}"""

PRODUCT = Product(
    "gslb, its regions",
    VERSION,
    lambda site: edge(site, REGION),
    balancer=lambda _, region: ("gslb", "region", "--name", region),
)

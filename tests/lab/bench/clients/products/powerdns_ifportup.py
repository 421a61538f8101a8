"""PowerDNS with a Lua record: the closest address that accepts connections."""

from tests.lab.bench.clients.driver import Product
from tests.lab.bench.clients.products.powerdns_ifurlup import VERSION, with_check

PRODUCT = Product("PowerDNS, `ifportup`", VERSION, lambda site: with_check(site, "ifportup", "80"))

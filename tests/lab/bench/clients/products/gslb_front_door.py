"""gslb's front door: the public names lead to the edge, which redirects each request. nginx serves the regions."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import Product, Site
from tests.lab.bench.clients.internet import HERE, THERE
from tests.lab.bench.clients.products.gslb import OTHER_BALANCER, VERSION, edge


def configure(site: Site) -> Sequence[str]:
    # A service's answer is the address of its region, so that of the edge is said for both. Each client has its own
    # URLs, as it has its own name: otherwise the clients of one program would share connections.
    door = site.address("dns")
    urls = ", ".join(f"{region}: 'http://HOST.{region}.{site.zone}'" for region in (HERE, THERE))
    records = [
        f"{{name: '*.{region}', type: A, data: {site.address(region)}}}" for region in (HERE, THERE)
    ]
    keys = f"urls: {{{urls}}}, addresses: {{{HERE}: [{door}], {THERE}: [{door}]}}"
    return edge(site, OTHER_BALANCER, records=records, service_keys=keys)


PRODUCT = Product("gslb, front door", VERSION, configure)

"""Two A records and nothing else. NSD serves them, in the order of the file."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import Product, Site
from tests.lab.bench.clients.internet import HERE, THERE
from tests.support.network import Network
from tests.support.reference_dns import nsd


def _server(site: Site, *regions: str) -> Sequence[str]:
    records = [f"A {site.address(region)}" for region in regions]
    return nsd(site.folder, site.address("dns"), {site.zone: site.zone_file(*records)})


def remove(site: Site, network: Network) -> None:
    network.stop(site.host("dns"))
    network.start(site.host("dns"), site.host("dns"), *_server(site, THERE))


PRODUCT = Product(
    "two A records", ("nsd", "-v"), lambda site: _server(site, HERE, THERE), remove=remove
)

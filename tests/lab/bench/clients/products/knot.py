"""Knot DNS, whose zone a health script writes."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import Product, Site
from tests.lab.bench.clients.internet import HERE
from tests.support.network import Network
from tests.support.reference_dns import knot


def configure(site: Site) -> Sequence[str]:
    return knot(
        site.folder, site.address("dns"), 53, {site.zone: site.zone_file(f"A {site.address(HERE)}")}
    )


def beside(site: Site, network: Network) -> None:
    reload = "knotc", "-c", f"{site.folder}/knot.conf", "zone-reload"
    site.health_script(network, site.folder / f"{site.zone}.zone", *reload)


PRODUCT = Product("Knot, script", ("knotd", "--version"), configure, beside)

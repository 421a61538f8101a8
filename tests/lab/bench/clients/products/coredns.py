"""CoreDNS. None of its plug-ins checks the addresses of a zone, so a health script writes the file."""

from collections.abc import Sequence

from tests.lab.bench.clients.driver import Product, Site
from tests.lab.bench.clients.internet import HERE
from tests.support.network import Network


def configure(site: Site) -> Sequence[str]:
    zone = site.write("zone", site.zone_file(f"A {site.address(HERE)}"))
    return (
        "coredns",
        "-conf",
        site.write("Corefile", f"{site.zone} {{\n  file {zone} {{\n    reload 1s\n  }}\n}}\n"),
    )


def beside(site: Site, network: Network) -> None:
    site.health_script(network, site.folder / "zone")


PRODUCT = Product("CoreDNS, script", ("coredns", "-version"), configure, beside)

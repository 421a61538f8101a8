"""What a driver in products/ is given, and what it must say: another product is one more file there."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.lab.bench.clients.internet import HERE, PROGRAMS, THERE
from tests.support.network import Network
from tests.support.reference_proxies import nginx_of

APPLICATION_PORT = 8080  # on 127.0.0.1 of each region


@dataclass(frozen=True, slots=True)
class Site:
    """One product's own zone, name server and two regions. Each of `hosts` in the zone must lead to HERE, else THERE.

    A balancer listens on port 80 of each region, and `/health` there answers 200 while the application does.
    """

    name: str
    number: int
    hosts: Sequence[str]
    ttl_s: int
    folder: Path

    @property
    def zone(self) -> str:
        return f"{self.name}.example.com"

    def host(self, role: str) -> str:
        """The namespace of "dns", HERE or THERE."""
        return f"{self.name}-{role}"

    def address(self, role: str) -> str:
        """The GeoIP database has HERE in London, like the clients, and THERE in New York."""
        return {"dns": "192.0.2.{}", HERE: "81.2.69.{}", THERE: "128.122.1.{}"}[role].format(
            self.number
        )

    def write(self, name: str, text: str) -> str:
        """Writes a file into the product's folder; returns its path."""
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)
        return str(self.folder / name)

    def zone_file(self, *records: str, serial: int = 1) -> str:
        """The text of the zone, in which each host has these records, as "A 192.0.2.1"."""
        lines = [f"{host} {self.ttl_s} {record}" for host in self.hosts for record in records]
        return zone_file(self.address("dns"), lines, serial)

    def health_script(self, network: Network, file: Path, *reload: str) -> None:
        """Starts the script that writes the zone anew when a region comes or goes, and then runs `reload`."""
        template = self.write(
            "template", self.zone_file("A ADDRESS").replace(" 1 3600 ", " SERIAL 3600 ")
        )
        regions = f"{self.address(HERE)},{self.address(THERE)}"
        script = (
            sys.executable,
            str(PROGRAMS / "health_script.py"),
            regions,
            template,
            str(file),
            *reload,
        )
        network.start(f"{self.name}-script", self.host("dns"), *script)


def zone_file(name_server: str, lines: Iterable[str], serial: int = 1) -> str:
    """The text of a zone with these lines, whose name server has this address."""
    start = [
        f"@ 3600 SOA ns hostmaster {serial} 3600 600 86400 60",
        "@ 3600 NS ns",
        f"ns 3600 A {name_server}",
    ]
    return "\n".join([*start, *lines, ""])


def nginx_balancer(site: Site, region: str) -> Sequence[str]:
    """nginx with its defaults before the application."""
    folder = site.folder / f"balancer-{region}"
    folder.mkdir()
    return nginx_of(
        folder,
        f"server {{ listen 80; location / {{ proxy_pass http://127.0.0.1:{APPLICATION_PORT}; }} }}",
    )


@dataclass(frozen=True, slots=True)
class Product:
    """`version`: the command that prints it; `configure` writes the files, and returns the name server's command.

    `beside`: starts what else runs on that host. `balancer`: the command of a region's balancer. `remove`: how an
    operator takes the lost region out of DNS, if the product doesn't.
    """

    title: str
    version: Sequence[str]
    configure: Callable[[Site], Sequence[str]]
    beside: Callable[[Site, Network], None] | None = None
    balancer: Callable[[Site, str], Sequence[str]] = nginx_balancer
    remove: Callable[[Site, Network], None] | None = None


def products() -> dict[str, Product]:
    """All of them, by the names of their files."""
    names = sorted(file.stem for file in Path(__file__).with_name("products").glob("*.py"))
    return {
        name.replace("_", "-"): importlib.import_module(
            f"tests.lab.bench.clients.products.{name}"
        ).PRODUCT
        for name in names
    }

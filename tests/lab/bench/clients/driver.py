"""What a driver in products/ is given, and what it must say."""

import importlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.bench.clients.internet import HERE, THERE
from tests.support.tls.certificates import Authority, Issued

APPLICATION_PORT = 8080  # on 127.0.0.1 of each region
PROXIES = ("edge-1", "edge-2")  # the edges near HERE, if clients connect to edges
# The GeoIP database has HERE in London, like the clients, and THERE in New York.
_ADDRESSES = {
    "dns": "192.0.2.{}",
    HERE: "81.2.69.{}",
    THERE: "128.122.1.{}",
    PROXIES[0]: "198.51.100.{}",
    PROXIES[1]: "203.0.113.{}",
}


@dataclass(frozen=True, slots=True)
class Site:
    """One product's own zone, name server and two regions. Each of `hosts` in the zone must lead to HERE, else THERE.

    A balancer listens on port 443 of each region, and `/health` there answers 200 while the application does.
    """

    name: str
    number: int
    hosts: Sequence[str]
    ttl_s: int
    folder: Path
    authority: Authority

    @property
    def zone(self) -> str:
        return f"{self.name}.example.com"

    def host(self, role: str) -> str:
        """The namespace of "dns", HERE, THERE or one of PROXIES."""
        return f"{self.name}-{role}"

    def address(self, role: str) -> str:
        return _ADDRESSES[role].format(self.number)

    def write(self, name: str, text: str) -> str:
        """Writes a file into the product's folder; returns its path."""
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)
        return str(self.folder / name)

    def issue_certificates(self) -> dict[str, Issued]:
        """By name. The first one is for probes, and each client's name has its own.

        With one certificate for all names, the clients of a browser would share one HTTP/2 connection.
        """
        issue = self.authority.issue
        names = (f"{host}.{self.zone}" for host in self.hosts)
        for_probes = issue(self.zone, self.address(HERE), self.address(THERE))
        return {self.zone: for_probes} | {name: issue(name) for name in names}


@dataclass(frozen=True, slots=True)
class Product:
    """`version`: the command that prints it; `configure` writes the files, and returns the name server's command.

    `balancer`: the command of a region's balancer. `proxies`: the command of each of PROXIES, if it uses them.
    """

    title: str
    version: Sequence[str]
    configure: Callable[[Site], Sequence[str]]
    balancer: Callable[[Site, str], Sequence[str]]
    proxies: Mapping[str, Sequence[str]] = field(default_factory=dict)


def products() -> dict[str, Product]:
    """All of them, by the names of their files."""
    names = sorted(file.stem for file in Path(__file__).with_name("products").glob("*.py"))
    return {
        name.replace("_", "-"): importlib.import_module(
            f"tests.lab.bench.clients.products.{name}"
        ).PRODUCT
        for name in names
    }

"""A signed zone with its surroundings: the parent zone, a secondary, resolvers and an operator."""

import asyncio
import itertools
import json
import shutil
import socket
import time
from collections.abc import Iterable
from typing import Any

import dns.dnssec
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rrset
from click.testing import Result
from dns.rrset import RRset

from tests.simulation.bundles import config_directory
from tests.simulation.cluster import Cluster, address
from tests.simulation.network import DNS_PORT
from tests.simulation.processes import clock
from tests.simulation.programs import Program
from tests.simulation.trace import FENCED, NEAREST

ZONE = "example.com"
ORIGIN = dns.name.from_text(ZONE)
HOUR_S = 3600
DAY_S = 86_400
AWAKE_S = 5  # an edge reads its files, signs, and queries the other servers
PARENTS = ("parent-1", "parent-2")
SECONDARY = "secondary"
QUESTIONS = ((ZONE, "SOA"), (NEAREST, "A"), (f"text.{ZONE}", "TXT"))


def ask(host: str, name: str, kind: str) -> dns.message.Message:
    query = dns.message.make_query(name, kind, want_dnssec=True)
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        sock.settimeout(2)
        sock.connect((address(host), DNS_PORT))
        sock.send(query.to_wire())
        return dns.message.from_wire(sock.recv(4096))


class StaticServer(Program, asyncio.DatagramProtocol):
    """An authoritative server for the record sets that a test gives it."""

    rrsets: Iterable[RRset] = ()

    async def main(self) -> None:
        self._transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: self, local_addr=(self.host.address, DNS_PORT)
        )

    def datagram_received(self, data: bytes, source: Any) -> None:
        reply = dns.message.make_response(dns.message.from_wire(data))
        [question] = reply.question
        reply.flags |= dns.flags.AA
        for rrset in self.rrsets:
            if rrset.name == question.name and question.rdtype in {rrset.rdtype, rrset.covers}:
                reply.answer.append(rrset)
        self._transport.sendto(reply.to_wire(), source)


class Caches:
    """Everything that any resolver may have cached: each answer, until its TTL ends."""

    def __init__(self) -> None:
        self._entries: dict[tuple[str, str], tuple[float, list[RRset]]] = {}
        self.validations = 0

    def add(self, kind: str, answer: list[RRset]) -> None:
        text = "".join(sorted(str(record) for rrset in answer for record in rrset))
        ttl_s = answer[0].ttl if answer else 60
        self._entries[kind, text] = clock.elapsed_s + ttl_s, answer

    def _cached(self, *kinds: str) -> list[list[RRset]]:
        return [
            answer
            for (kind, _), (until_s, answer) in self._entries.items()
            if kind in kinds and until_s > clock.elapsed_s
        ]

    def validate(self) -> None:
        """Raise `ValidationFailure` if any combination of a DS set, keys and an answer is bogus."""
        ds_sets = filter(None, self._cached("DS"))
        for [ds], keys in itertools.product(ds_sets, self._cached("DNSKEY")):
            dnskeys = keys[0] if keys else ()
            trusted = [key for key in dnskeys if dns.dnssec.make_ds(ORIGIN, key, "SHA256") in ds]
            self._validate(keys, trusted)
            for answer in self._cached(*(kind for _, kind in QUESTIONS)):
                self._validate(answer, list(dnskeys))

    def _validate(self, answer: list[RRset], keys: list[Any]) -> None:
        if len(answer) != 2 or not keys:
            raise dns.dnssec.ValidationFailure(f"no signature or no trusted key: {answer}")
        key_set = dns.rrset.from_rdata_list(ORIGIN, 0, keys)
        dns.dnssec.validate(*answer, {ORIGIN: key_set}, now=time.time())
        self.validations += 1


class SignedZone:
    """Prepares a cluster for DNSSEC. The parent's first server is also the edges' resolver."""

    def __init__(self, cluster: Cluster, *, has_secondary: bool = False) -> None:
        self.cluster = cluster
        self.caches = Caches()
        self.keys = config_directory(cluster) / "dnssec"
        self.servers = list(cluster.topology.edges)
        for name in PARENTS:
            cluster.add(name, StaticServer)
        file = cluster.file("gslb.yaml")
        file.remove(f"services/{FENCED}")
        file.update("probe", resolvers=[address(PARENTS[0])])
        file.add("reload", {"canary": "0s"})
        self.configure(records=[{"name": "text", "type": "TXT", "ttl": "4h", "data": '"text"'}])
        if has_secondary:
            cluster.add(SECONDARY, StaticServer)
            file.add(f"zones/{ZONE}/nameservers/{SECONDARY}", [address(SECONDARY)])
            self.servers.append(SECONDARY)
        self.set_ds()

    def configure(self, **settings: Any) -> None:
        self.cluster.file("gslb.yaml").update(f"zones/{ZONE}", **settings)

    def start_signed(self) -> None:
        """Start a cluster whose zone has always been signed."""
        self.run("init")
        self.configure(dnssec=True)
        self.set_ds(self.ds("--force"))
        self.cluster.start()
        self.cluster.wait(AWAKE_S)
        self.pass_time(60)

    # Other people's servers

    def set_ds(self, *ds: str, at: Iterable[str] = PARENTS) -> None:
        """Replace the DS and NS records at servers of the parent zone."""
        rows = [
            ("com.", "NS", [f"{name}.com." for name in PARENTS]),
            *((f"{name}.com.", "A", [address(name)]) for name in PARENTS),
            (ORIGIN, "NS", [f"{name}.{ZONE}." for name in self.servers]),
            (ORIGIN, "DS", ds),
        ]
        for name in at:
            self.cluster.programs[name].rrsets = [
                dns.rrset.from_text(owner, DAY_S, "IN", kind, *data)
                for owner, kind, data in rows
                if data
            ]

    def update_secondary(self) -> None:
        """Give the secondary the current records, as a zone transfer would."""
        self.cluster.programs[SECONDARY].rrsets = [
            rrset
            for question in (*QUESTIONS, (ZONE, "DNSKEY"))
            for rrset in ask("edge-1", *question).answer
        ]

    # The operator

    def run(self, command: str, *options: str) -> Result:
        """Give a command twice. The second time must have the same result, and change nothing."""
        arguments = "dnssec", command, ZONE, *options, "--config", str(self.keys.parent)
        first = self.cluster.gslb(*arguments)
        files = {path: path.read_bytes() for path in self.keys.iterdir()}
        assert self.cluster.gslb(*arguments).exit_code == first.exit_code
        assert files == {path: path.read_bytes() for path in self.keys.iterdir()}
        return first

    def ds(self, *options: str) -> str:
        return json.loads(self.run("ds", "--json", *options).stdout)["ds"]

    def refusal(self, *command: str) -> str:
        result = self.run(*command)
        assert result.exit_code == 1, result.output
        return result.output

    def take(self, *command: str, every_s: float = 0) -> float:
        """Take a step as soon as gslb permits, and copy the keys. Return the hours of waiting."""
        began_s = clock.elapsed_s
        while (result := self.run(*command)).exit_code:
            assert every_s and clock.elapsed_s - began_s < 5 * DAY_S, result.output
            self.pass_time(every_s)
        self.copy_keys()
        return (clock.elapsed_s - began_s) / HOUR_S

    def copy_keys(self) -> None:
        """Copy the directory to the edges that are running."""
        for edge in filter(self.cluster.is_running, self.cluster.topology.edges):
            target = self.cluster.nodes[edge].config_directory / "dnssec"
            shutil.rmtree(target, ignore_errors=True)
            shutil.copytree(self.keys, target)
        self.pass_time(0)

    # Resolvers

    def pass_time(self, duration_s: float) -> None:
        """Suspend all programs for a time, and then let them run while resolvers query them."""
        running = list(filter(self.cluster.is_running, self.cluster.programs))
        self.cluster.freeze(*running)
        self.cluster.wait(duration_s)
        self.cluster.thaw(*running)
        self.cluster.wait(AWAKE_S)
        self.resolve()

    def resolve(self) -> None:
        """Fill the caches from all servers, and validate them."""
        for name in filter(self.cluster.is_running, PARENTS):
            self.caches.add("DS", ask(name, ZONE, "DS").answer)
        for host in filter(self.cluster.is_running, self.servers):
            for name, kind in (*QUESTIONS, (ZONE, "DNSKEY")):
                reply = ask(host, name, kind)
                assert reply.rcode() == dns.rcode.NOERROR, f"{host}: {reply}"
                self.caches.add(kind, reply.answer)
        self.caches.validate()

    def records(self, kind: str, host: str = "edge-1") -> list[str]:
        """Return the data of the records of a type at the apex."""
        answer = ask(host, ZONE, kind).answer
        return [record.to_text(chunksize=0).upper() for record in answer[0]] if answer else []

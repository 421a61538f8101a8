"""`gslb audit` before real servers: NSD has the zones, unbound finds them. `make clients` judges its forecast."""

import contextlib
import json
import re
import socket
import threading
from collections.abc import Callable, Iterator

import dns.asyncresolver
import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
import pytest
from click.testing import CliRunner, Result

from gslb.cli.main import cli
from tests.support.network import Network, inside
from tests.support.reference_dns import nsd, unbound
from tests.support.sandbox import until

pytestmark = [pytest.mark.e2e, pytest.mark.needs("nsd", "unbound", "ip", "namespaces")]

ADDRESSES = {
    "parent": "192.0.2.1",
    "resolver": "192.0.2.2",
    "operator": "192.0.2.3",
    "ns1": "192.0.2.53",
    "ns2": "198.51.100.53",
    "balancer": "203.0.113.53",
}
SOA = "$TTL 60\n@ SOA ns1 hostmaster 1 3600 600 86400 60\n"
SERVERS = "{0} NS ns1.{1}\n{0} NS ns2.{1}\nns1.{1} A 192.0.2.53\nns2.{1} A {2}\n"
PARENT = (
    f"{SOA}@ NS ns1\nns1 A 192.0.2.1\n"
    + SERVERS.format("good", "good", "198.51.100.53")
    + SERVERS.format("ill", "ill", "198.51.100.99")
    + "lame NS ns1.good\nlame NS ns2.good\n"
)
GOOD = (
    SOA
    + SERVERS.format("@", "good.example.com.", "198.51.100.53")
    + "www A 192.0.2.80\nwww A 198.51.100.80\nalias CNAME www\nout CNAME www.ill.example.com.\n"
    + "up CNAME ns1.example.com.\n"
    + "loop CNAME pool\npool CNAME loop\ndangling CNAME nothing\nlb NS lb-ns\nlb-ns A 203.0.113.53\n"
    + "".join(f"many A 10.0.{number}.1\n" for number in range(100))
)
# The GeoIP database has the first addresses in Berlin, and the last one in the USA.
ILL = (
    SOA
    + SERVERS.format("@", "ill.example.com.", "198.51.100.53")
    + "www 300 A {}\nwww 300 AAAA 2607:f140::1\n"
)
LAME = f"{SOA}@ NS ns1.good.example.com.\n@ NS ns2.good.example.com.\n@ A 192.0.2.80\n"
Audit = Callable[..., Result]


@pytest.fixture(scope="module")
def network(tmp_path_factory) -> Iterator[Network]:
    folder = tmp_path_factory.mktemp("audit")
    zones = {
        "parent": {"example.com": PARENT},
        "ns1": {
            "good.example.com": GOOD,
            "ill.example.com": ILL.format("141.20.1.1"),
            "lame.example.com": LAME,
        },
        "ns2": {"good.example.com": GOOD, "ill.example.com": ILL.format("141.20.1.2")},
    }
    with Network(folder, ADDRESSES, {"operator": ADDRESSES["resolver"]}) as network:
        for host, own in zones.items():
            network.start(host, host, *nsd(folder / host, ADDRESSES[host], own))
        for host in zones:
            until(
                lambda host=host: "nsd started" in (folder / f"{host}.log").read_text(),
                30,
                f"{host} runs",
            )
        stubs = {"example.com": ADDRESSES["parent"]}
        more = '  local-zone: "." static\n  local-zone: "example.com." transparent'
        network.start(
            "resolver",
            "resolver",
            *unbound(folder / "resolver", ADDRESSES["resolver"], stubs, more),
        )
        until(
            lambda: "start of service" in (folder / "resolver.log").read_text(),
            30,
            "the resolver runs",
        )
        yield network


@pytest.fixture
def audit(network, monkeypatch) -> Audit:
    """The command in this process, which would read this machine's resolv.conf."""
    monkeypatch.setattr(dns.asyncresolver, "default_resolver", None)

    def run(*words: str) -> Result:
        with inside(network.namespace("operator")):
            return CliRunner().invoke(cli, ["audit", *words, "--resolver", ADDRESSES["resolver"]])

    return run


def test_it_needs_no_configuration(network):
    done = network.run("operator", "gslb", "audit", "https://WWW.good.example.com/shop")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith(
        "www.good.example.com has 2 IPv4 addresses (TTL 60 s); 2 of 2 name servers"
    )
    assert re.search(r"Python +8 s +it tries the next address", done.stdout)


def test_it_finds_what_would_hurt(audit):
    done = audit("www.ill.example.com", "--json")
    kinds = [one["kind"] for one in json.loads(done.stdout)["risks"]]
    assert (done.exit_code, kinds) == (1, ["glue", "answer_mismatch", "ttl_long", "ipv6_elsewhere"])
    assert len(audit("www.ill.example.com").stdout.splitlines()) <= 20
    assert "IPv6 points to another location" in audit("www.ill.example.com", "--all").stdout
    assert "198.51.100.53 fails: it answers REFUSED" in audit("lame.example.com").stdout


@pytest.mark.parametrize(
    ("name", "last", "count"),
    [("alias", "www.good", 3), ("out", "www.ill", 3), ("up", "ns1", 2), ("many", "many.good", 100)],
)
def test_it_follows_cnames_and_long_answers(audit, name, last, count):
    records = json.loads(audit(f"{name}.good.example.com", "--json").stdout)["records"]
    assert (records[-1]["owner"], len(records)) == (f"{last}.example.com", count)


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("nothing.good.example.com", "nothing.good.example.com has no address"),
        ("dangling.good.example.com", "nothing.good.example.com has no address"),
        ("loop.good.example.com", "the CNAMEs lead back to"),
        ("www.unknown.com", "the resolver finds no name servers"),
        ("192.0.2.1", "is not a host name"),
        ("a..b", "is not a host name"),
        ("www", "is not a host name"),
    ],
)
def test_it_says_why_there_is_nothing_to_audit(audit, name, said):
    done = audit(name)
    assert done.exit_code == 2
    assert said in done.output


@contextlib.contextmanager
def old_balancer(network: Network) -> Iterator[list[str]]:
    """Answers A alone, over UDP alone, with records of another zone and class. Yields the operator's questions."""
    with inside(network.namespace("balancer")):
        sock = socket.socket(type=socket.SOCK_DGRAM)
    asked: list[str] = []

    def serve() -> None:
        while (packet := sock.recvfrom(2000))[0]:
            reply = dns.message.make_response(dns.message.from_wire(packet[0]))
            [question] = reply.question
            if packet[1][0] == ADDRESSES["operator"]:
                asked.append(dns.rdatatype.to_text(question.rdtype))
            reply.flags |= dns.flags.AA
            if question.rdtype != dns.rdatatype.A:
                reply.set_rcode(dns.rcode.NOTIMP)
            else:
                reply.answer.append(
                    dns.rrset.from_text(question.name, 30, "IN", "CNAME", "www.good.example.com.")
                )
                reply.answer.append(
                    dns.rrset.from_text("www.good.example.com.", 30, "IN", "A", "10.6.6.6")
                )
                reply.answer.insert(
                    0, dns.rrset.from_text(question.name, 30, "CH", "CNAME", "other.class.")
                )
            sock.sendto(reply.to_wire(), packet[1])

    with sock:
        sock.bind((ADDRESSES["balancer"], 53))
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield asked
        finally:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
            thread.join()


def test_a_balancer_without_ns_records_is_found_and_asked_little(network, audit):
    with old_balancer(network) as asked:
        found = json.loads(audit("lb.good.example.com", "--json").stdout)
    assert asked == ["A", "AAAA"]
    assert sorted(one["data"] for one in found["records"]) == [
        "192.0.2.80",
        "198.51.100.80",
        "www.good.example.com",
    ]
    assert (
        found["risks"][0]["message"]
        == "the name server 203.0.113.53 fails: for AAAA, it answers NOTIMP"
    )

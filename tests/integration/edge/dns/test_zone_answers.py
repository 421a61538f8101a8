"""Whatever the zone, our answers are those of Knot with the same file."""

import contextlib
import random
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdatatype
import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.edge.dns.master_file import MasterFileReader
from gslb.edge.dns.records import type_name
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.wire import decode_name
from gslb.edge.dns.zone_builder import ZoneBuilder, wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.model import Forwarding, Plan, SharedBytes, Status, World, Zone
from gslb.steering.geo.locate import Locator
from tests.integration.edge.dns import large_zone
from tests.support.clusters.sandbox import free_port
from tests.support.config.config_files import CLUSTER, FILES, changed, write
from tests.support.dns.reference_dns import knot
from tests.support.measuring.counters import local_counters

pytestmark = pytest.mark.needs("knotd")

ZONES = 40
AT_ONCE = 100
CHAIN_MAX = 5  # CNAMEs in an answer of Knot
LABELS = ["a", "b", "*", "_tcp", "A-Long-Label"]
DATA = {
    "A": ["192.0.2.1", "192.0.2.2"],
    "AAAA": ["2001:db8::1"],
    "MX": ["10 a", "20 b.a", "30 mail.example.net."],
    "TXT": ['"text" "more"'],
    "CNAME": ["a", "b.a", "x.b", "@", "away.example.net."],
    "NS": ["a.b", "ns.example.net."],
    "DNAME": ["a", "b.a", "example.net."],
    "SRV": ["1 2 3 a.b"],
    "HTTPS": ["1 . alpn=h2", "0 a"],
    "SVCB": ["1 b"],
    "DS": [f"1 8 1 {20 * 'ab'}"],
    "CAA": ['0 issue "ca.example"'],
    "TYPE65400": [r"\# 2 abcd"],
    "LOC": ["1 N 2 E 3m"],
}
ASKED = ["A", "AAAA", "MX", "CNAME", "NS", "DNAME", "SRV", "HTTPS", "DS", "TXT", "SOA", "TYPE65400"]
EMPTY = dns.message.make_query(".", "A", use_edns=0, payload=1232).to_wire()
HEAD = "$TTL 300\n@ SOA ns1 host 1 2 3 4 60\n@ NS ns1\nns1 A 192.0.2.53\n"


def made_up(rng: random.Random, origin: str) -> str:
    """A master file that both servers accept."""
    builder = ZoneBuilder(origin, {f"ns1.{origin}": ("192.0.2.53",)}, 300)
    lines = HEAD.splitlines()
    delegated = []
    for _ in range(rng.randint(1, 14)):
        owner = ".".join(rng.choices(LABELS, k=rng.randint(0, 3))) or "@"
        owner = owner if "*" not in owner[1:] else "a"
        kind = rng.choices(list(DATA), [6, 2, 2, 2, 5, 3, 2, 1, 1, 1, 1, 1, 1, 1])[0]
        alone = kind in {"NS", "DNAME"}
        if alone and (owner in delegated or "*" in owner or owner == "@"):
            continue
        line = f"{owner} {kind} {rng.choice(DATA[kind])}"
        if (
            line in lines
            or (owner in delegated and kind not in {"DS", "A"})
            or (kind == "DS" and not delegated)
        ):
            continue
        summary = MasterFileReader(wire_name(origin), 300, builder.add, lambda _: ("", b"")).read(
            "", line.encode()
        )
        if not summary.count and not summary.merged:
            lines.append(line)
            delegated += [owner] if alone else []
    return "\n".join(lines) + "\n"


def plain(answer: dns.message.Message) -> tuple[object, ...]:
    """What must be equal: the order of records doesn't matter. Additional records are a server's own choice."""
    sets = [
        sorted(
            (str(rrset.name).lower(), rrset.ttl, rrset.rdtype, sorted(map(str, rrset)))
            for rrset in section
        )
        for section in (answer.answer, answer.authority)
    ]
    return dns.rcode.to_text(answer.rcode()), dns.flags.to_text(answer.flags), *sets


def ask_knot(sock: socket.socket, queries: Sequence[bytes]) -> list[bytes]:
    """The answers to queries that are sent at once. Each has its position as its ID."""
    replies: dict[int, bytes] = {}
    for _ in range(20):
        # the latter: of a query before Knot had begun
        with contextlib.suppress(TimeoutError, ConnectionRefusedError):
            for number, query in enumerate(queries):
                if number not in replies:
                    sock.send(number.to_bytes(2, "big") + query[2:])
            while len(replies) < len(queries):
                answer = sock.recv(65_535)
                replies[int.from_bytes(answer[:2], "big")] = answer
            return [replies[number] for number in range(len(queries))]
    raise AssertionError("Knot doesn't answer")


@contextlib.contextmanager
def serving(folder: Path, zones: dict[str, str]) -> Iterator[socket.socket]:
    """A socket to Knot, which serves these zones."""
    port = free_port()
    command = knot(folder, "127.0.0.1", port, {**zones, "last.example": HEAD})
    with (
        subprocess.Popen(command) as process,
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock,
    ):
        sock.connect(("127.0.0.1", port))
        sock.settimeout(2.0)
        last = dns.message.make_query("last.example", "SOA").to_wire()
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            try:
                sock.send(last)
                if not sock.recv(4096)[3] & 15:
                    break
            except OSError:
                time.sleep(0.05)
        try:
            yield sock
        finally:  # else a failed test waits for Knot until its timeout
            process.terminate()


def query_for(name: str, kind: str) -> bytes:
    """A query with EDNS. `make_query` takes ten times as long."""
    return (
        EMPTY[:12]
        + dns.name.from_text(name).to_wire()
        + dns.rdatatype.from_text(kind).to_bytes(2)
        + EMPTY[15:]
    )


def compare(
    responder: Responder, sock: socket.socket, questions: Sequence[tuple[str, str]]
) -> Iterator[str]:
    """For each question "" if the answers are equal, else both. Nothing if Knot has refused the zone's file."""
    queries = [query_for(*question) for question in questions]
    answers = [
        reply
        for at in range(0, len(queries), AT_ONCE)
        for reply in ask_knot(sock, queries[at : at + AT_ONCE])
    ]
    if answers[0][3] & 15:
        return
    for question, query, wire in zip(questions, queries, answers, strict=True):
        our_wire = responder.respond(query, "127.0.0.1", "udp", 1.0) or b""
        if our_wire[2:] == wire[2:]:  # to parse them takes most of this test's time
            yield ""
            continue
        answer = dns.message.from_wire(wire)
        if sum(rrset.rdtype == dns.rdatatype.CNAME for rrset in answer.answer) >= CHAIN_MAX:
            continue  # Knot gives up earlier than we do
        ours = plain(dns.message.from_wire(our_wire))
        yield (
            ""
            if ours == plain(answer)
            else f"{question}\n  ours   {ours}\n  theirs {plain(answer)}"
        )


def responder_of(plan: Plan) -> Responder:
    return Responder(World(plan, Status()), Locator(None, {}), local_counters(plan))


def served(origin: str, text: str) -> Zone:
    builder = ZoneBuilder(origin, {f"ns1.{origin}": ("192.0.2.53",)}, 300)
    read = MasterFileReader(wire_name(origin), 300, builder.add, lambda _: ("", b"")).read(
        "", text.encode()
    )
    assert not read.count
    return Zone(origin, f"ns1.{origin}", SharedBytes(builder.build()), 1, "host", 300, 2, 3, 4, 60)


def test_our_answers_are_those_of_knot(tmp_path):
    rng = random.Random(1034)
    zones = {f"z{number}.example": made_up(rng, f"z{number}.example") for number in range(ZONES)}
    responder = responder_of(
        Plan("test", 1, {}, {}, {origin: served(origin, text) for origin, text in zones.items()})
    )
    differences = []
    with serving(tmp_path, zones) as sock:
        for origin, text in zones.items():
            owners = {line.split()[0] for line in text.splitlines()[1:]} | {
                "nowhere",
                "x.b",
                "b.a.a",
                "q.a",
                "q.q.b",
            }
            names = [origin if owner == "@" else f"{owner}.{origin}" for owner in sorted(owners)]
            questions = [
                (origin, "SOA"),
                *((name, kind) for name in names for kind in rng.sample(ASKED, 5)),
            ]
            differences += [
                difference and f"{difference}\n{text}"
                for difference in compare(responder, sock, questions)
            ]
    assert not any(differences), "\n".join(filter(None, differences))[:5000]
    assert len(differences) > 20 * ZONES


@pytest.mark.needs("named-compilezone")
def test_the_zone_of_a_large_site_loads_at_the_first_run(tmp_path):
    """BIND reads the same files. Knot serves what BIND makes of them, and answers as we do."""
    name = large_zone.write(tmp_path)
    assert (tmp_path / name).read_bytes().count(b"\n") > 3000
    before = CLUSTER[CLUSTER.index("    nameservers:") : CLUSTER.index("services:\n")]
    servers = '    nameservers: {ns1: ["192.0.2.53", "2001:db8::53"], ns2.example.net.: []}\n'
    main = changed("gslb.yaml", before, f"{servers}    file: {name}\n")
    config = load(write(tmp_path, {**FILES, "gslb.yaml": main}), environment={})
    [note] = config.zone_notes
    assert "records of one set with different TTLs" in note
    command = ["named-compilezone", "-i", "none", "-k", "ignore", "-o", "dump", "example.com", name]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert not done.returncode, done.stdout
    plan = compile_plan(config, generation=1, region=None, geo=None)
    zone = plan.zones["example.com"]
    zones = {zone.origin: replace(zone, serial=zone.file_serial)}
    plan = replace(plan, services={}, forwarding=Forwarding(), zones=zones)
    types = dict(ZoneImage(zone.image.data).types())
    questions = [
        (decode_name(name), type_name(kind)) for name, kinds in types.items() for kind in kinds
    ]
    questions += [(f"x.{name}", "A") for name, _ in questions[::5]]
    with serving(tmp_path / "knot", {"example.com": (tmp_path / "dump").read_text()}) as sock:
        differences = list(compare(responder_of(plan), sock, questions))
    assert not any(differences), "\n".join(filter(None, differences))[:5000]
    assert len(differences) > 3000

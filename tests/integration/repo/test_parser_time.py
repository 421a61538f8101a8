"""Whatever reads bytes from outside takes time that is linear in them, up to the largest size that is accepted there.

Each reader is driven with valid messages in which one part is repeated until the message is as large as it may be.
`test_every_parser_is_driven` finds a new one: it must be reached by a reader of the table, or stand in NOT_DRIVEN.
The table is READERS in tests/support/inputs/message_readers.py.
"""

import ast
import functools
import itertools
import re
import sys
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType

import pytest

from gslb.common.resolver.client import NoReply
from gslb.common.resolver.dns_query import DnsTarget
from gslb.control.balancing.servers.dns_records import servers_at_targets
from gslb.health.check import BODY_MAX_BYTES
from gslb.health.checks.grpc import GrpcCheck
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.model.regions import REGIONS_MAX
from tests.support.health.votes import hear_votes
from tests.support.inputs.message_readers import READERS, Reader, attempt
from tests.support.measuring import cpu_time
from tests.support.measuring.cpu_time import LIMIT_S, grows_too_fast
from tests.support.repo.source_files import behaves, dotted, held_as_core, source

# of CPU time for a quarter of the largest input: only then it is measured how the time grows
SLOW_S = 0.001
REPEATED = (b"\t", b",", b", ", b"a", b"9", b'"', b"[", b"%41", b"a=b;", b"\0", b"\xff")
BOUNDED = {  # bytes that a parser has already bounded, or that are ours
    "address", "addresses", "allowed", "ca", "client", "client_tags", "date", "default_host", "end", "fields",
    "host", "id_prefix", "ident", "key", "keys", "method", "name", "names", "net", "node_id",
    "offered", "old", "old_secrets", "origin", "passphrase", "question_name", "report", "request_id", "route", "scheme",
    "secret", "server_tag", "session_id", "special", "tables", "upgrade", "url",
}  # fmt: skip
NOT_DRIVEN = {
    "gslb.balancer.routing.route_fields._RouteFields.apply": "it only calls two driven ones",
    "gslb.control.dns.dnssec.combinations.partly_healthy_sets": "it reads our own zones",
    "gslb.control.dns.dnssec.rrsets.configured_addresses": "it reads our own zones",
    "gslb.control.dns.dnssec.validity.new_signature": "it reads four bytes of a digest",
    "gslb.edge.dns.aliases.follow_alias": "it reads our own zones",
    "gslb.edge.dns.answers.pointer_to": "it takes the lengths of two names",
    "gslb.edge.dns.dnssec.nsec.name_bytes": "it reads our own zones",
    "gslb.edge.dns.hidden_names.hidden_names": "it reads our own zones",
    "gslb.edge.dns.hidden_names.names_beside": "it reads our own zones",
    "gslb.edge.dns.zones.Zones.final_target": "it reads our own zones",
    "gslb.edge.dns.query_cache.QueryCache.shape_of": "it copies parts of what parse_query has read",
    "gslb.edge.dns.wire.is_within": "it compares two valid names",
    "gslb.edge.dns.zones.CompiledZone.match": "it looks up the ancestors of a valid name",
    "gslb.edge.dns.dnssec.nsec.Nsec.of": "it joins names of our own zones",
    "gslb.edge.dns.dnssec.signatures.Rrsig.rdata": "it writes our own signature",
    "gslb.edge.dns.dnssec.signatures.SignatureTable.get": "it looks up a digest",
    "gslb.edge.dns.dnssec.signatures.pack_table": "it writes our own signatures",
    "gslb.edge.dns.dnssec.signatures.pack_entries": "it writes our own signatures",
    "gslb.edge.dns.dnssec.signatures.signature_id": "it joins a digest and a key",
    "gslb.edge.dns.wire.RRset.with_owner": "it keeps what it is given",
    "gslb.edge.dns.wire.address_set": "it writes our own addresses",
    "gslb.balancer.proxy.placement.RequestPlacement.forwarded": "it keeps what it is given",
    "gslb.balancer.routing.prepared.access_control": "it passes our own secrets on",
    "gslb.balancer.region_retry_budget.RegionRetryBudget.is_always_slow": "it looks up a short path",
    "gslb.health.passive.score.has_few_sources": "it looks up short paths",
    "gslb.health.passive.path_history.PathHistory.has_never_worked": "it looks up a short path",
    "gslb.health.passive.path_history.PathHistory.restore": "it keeps what it is given",
    "gslb.health.passive.stalls.StallDetector.restore": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_failure": "it keeps what it is given",
    "gslb.health.passive.path_history.PathHistory.has_served": "it looks up a short path",
    "gslb.health.passive.tally.VoteTally.add_progress": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_slow": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_overdue": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_late_answer": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_slow_answer": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_served_slowly": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_unanswered": "it keeps what it is given",
    "gslb.health.passive.path_history.PathHistory.usual_s": "it looks up a short path",
    "gslb.health.passive.busy_pool.pages_hang": "it looks up short paths",
    "gslb.health.passive.tally.VoteTally.add_good": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.add_passed_on": "it keeps what it is given",
    "gslb.health.passive.tally.VoteTally.turn_failed": "it keeps what it is given",
    "gslb.model.passwords.parse_users": "it reads files of the configuration, in one pass",
    "gslb.model.public_keys.PublicKey.of": "it encodes a key in Base64",
    "gslb.model.public_keys.key_tag": "it adds up the bytes of a key",
    "gslb.balancer.sessions.stickiness.StickTable.learn": "it hashes a value that isn't long",
    "gslb.edge.frontdoor.redirects.Redirects.requested": "it looks up a host that isn't long, and compares the target",
    "gslb.edge.frontdoor.redirects.PreparedRedirect.leads_back": "it compares our own schemes",
    "gslb.edge.frontdoor.redirects.Redirects.decide": "has_parent_segment reads the target, and has its own test",
    "gslb.http.customer_domains.CustomerDomains.key_authorization": "it looks up the end of a target",
    "gslb.http.customer_domains.CustomerDomains.replace": "it reads what control has written",
    "gslb.http.customer_domains.CustomerDomains.update": "it reads what control has written",
    "gslb.http.own_responses.challenge_response": "it writes our own response",
    "gslb.http.request_head.plain_request": "it joins our own expressions",
    "gslb.edge.dns.edns.opt_record": "it writes our own options",
    "gslb.edge.dns.edns.encode_option": "it writes our own texts",
    "gslb.balancer.sessions.stickiness.StickTable.put_back": "it keeps what it is given",
    "gslb.edge.dns.responder.Responder.over_tcp": "it copies the question of a message that parse_query reads, too",
    "gslb.edge.dns.responder.Responder.respond": "it reads by parse_query and parse_opt, which are driven",
    "gslb.edge.dns.responder.Responder.witness_query": "it reads by parse_query, which is driven",
    "gslb.edge.dns.responder.Responder.answer_witness": "it reads by parse_query and parse_opt, which are driven",
    "gslb.edge.dns.witness_queries.read_witness_name": "it reads one label of a fixed length",
    "gslb.edge.dns.transfers.notice.result": "it reads only the header",
    "gslb.edge.dns.transfers.static_view.static_sets": "it reads our own zones",
    "gslb.edge.dns.transfers.zone_transfer.StaticRecords.blocks": "it reads our own zones",
    "gslb.edge.dns.updates.changes._PendingUpdate.delete": "it looks up what parse_update has read",
    "gslb.edge.dns.updates.tsig.AnswerSigner.sign": "it signs our own answers",
    "gslb.edge.dns.updates.tsig.sign_request": "it signs our own messages",
    "gslb.edge.dns.updates.request.RequestVerifier.query": (
        "it reads by parse_query and read_signature, which are driven"
    ),
    "gslb.edge.dns.updates.request.RequestVerifier.update": "it reads by update_signature, which is driven",
    "gslb.edge.dns.updates.request.SignedRequest.response": "it signs our own answers",
    "gslb.edge.dns.updates.tsig.sign": "it signs our own answers",
    "gslb.edge.dns.updates.tsig.verify": "it hashes the message once",
    "gslb.steering.geo.prefix_image.decode_view": "it reads what control has written",
    "gslb.steering.geo.prefix_image.unpack": "it reads what control has written",
    "gslb.http.cookies.set_cookie": "it writes our own cookie",
    "gslb.http.region_hop.sign": "it writes our own field",
    "gslb.http.region_hop.with_via": "it writes our own field",
    "gslb.http.region_hop.without_signature": "it removes our own field",
    "gslb.http.response_head.bad_response": "it shows the first bytes of what is invalid",
    "gslb.http.tls.certificates.parse_chain": "it reads files of the configuration, by `cryptography`",
    "gslb.http.tls.certificates.parse_pair": "it reads files of the configuration, by `cryptography`",
    "gslb.http.tls.pem.find_blocks": "it reads files of the configuration, in one pass",
}


def attacks(reader: Reader) -> Iterator[Callable[[int], bytes]]:
    """Makers of messages of a size, in each of which one part of a valid message is repeated."""
    yield from reader.made
    for seed in reader.seeds:
        ends = [match.end() for match in re.finditer(rb"[A-Za-z0-9]+|.", seed, re.DOTALL)]
        lines = [match.end() for match in re.finditer(rb"\n", seed)]
        pieces = {(at, piece) for at in (0, *ends) for piece in REPEATED}
        pieces |= {
            (end, seed[start:end])
            for size in (1, 2)
            for start, end in zip((0, *ends), ends[size - 1 :], strict=False)
        }
        pieces |= {(end, seed[start:end]) for start, end in itertools.pairwise((0, *lines))}
        for at, piece in sorted(pieces):
            yield (
                lambda size, seed=seed, at=at, piece=piece: (
                    seed[:at] + piece * max(1, (size - len(seed)) // len(piece)) + seed[at:]
                )
            )


def slow_input(reader: Reader) -> bytes | None:
    """The begin and the end of an input for which the time grows faster than its size."""
    read = partial(attempt, reader.read)
    for make in attacks(reader):
        taken_s = cpu_time.cpu_s(partial(read, make(reader.largest // 4)))
        if taken_s < SLOW_S or taken_s < min(
            LIMIT_S, 5 * cpu_time.cpu_s(partial(read, make(reader.largest // 16)))
        ):
            continue  # fast, or linear at first sight
        if grows_too_fast(make, read, reader.largest // 8):
            data = make(reader.largest)
            return data[:200] + b" ... " + data[-60:]
    return None


@pytest.mark.timed
@pytest.mark.timeout(300)  # on a busy machine
@pytest.mark.parametrize("name", READERS)
def test_a_reader_takes_linear_time(name: str) -> None:
    assert slow_input(READERS[name]) is None


@pytest.mark.parametrize(("power", "is_slow"), [(1, False), (2, True)], ids=["linear", "quadratic"])
@pytest.mark.parametrize("largest_s", [0.05, 0.5], ids=["fast machine", "slow machine"])
def test_a_slow_reader_is_found(monkeypatch, power: int, is_slow: bool, largest_s: float) -> None:
    """The reader only counts its time: how a real one grows depends on the caches and the speed of the machine."""
    largest = 65_536
    used_s = 0.0

    def read(data: bytes) -> None:
        nonlocal used_s
        used_s += largest_s * (len(data) / largest) ** power

    def counted_s(function: Callable[[], object], limit_s: float = LIMIT_S) -> float:
        before_s = used_s
        function()
        return min(used_s - before_s, limit_s)

    monkeypatch.setattr(cpu_time, "cpu_s", counted_s)
    assert (slow_input(Reader(read, largest, (b"a",))) is not None) == is_slow


def test_a_call_that_never_ends_is_stopped_at_the_limit() -> None:
    def spin() -> None:
        while True:
            pass

    assert cpu_time.cpu_s(spin) == LIMIT_S


@pytest.mark.timed
def test_an_answer_that_comes_in_pieces_is_not_parsed_again_for_each() -> None:
    def make(size: int) -> list[bytes]:
        frames = b"\0\0\0\4\0\0\0\0\0" * size
        return [frames[:end] for end in range(0, size, 256)]

    assert not grows_too_fast(
        make, lambda pieces: list(map(GrpcCheck().is_complete, pieces)), BODY_MAX_BYTES // 8
    )


@pytest.mark.timed
def test_views_of_regions_are_compared_in_linear_time() -> None:
    """Whoever can write to Redis sends as many as a report may have."""

    def make(size: int) -> RegionHealth:
        names = [f"region-{number}" for number in range(size)]
        health = RegionHealth("edge", ProbeOptions())
        health.configure(names, ProbeOptions())
        for number in range(16):
            hear_votes(health, f"edge-{number}", {"regions": dict.fromkeys(names, "down")}, 1.0)
        hear_votes(health, "another", {"regions": dict.fromkeys(names, "up")}, 1.0)
        return health

    assert not grows_too_fast(make, lambda health: health.evaluate(1.0), REGIONS_MAX // 8)


@pytest.mark.timed
def test_targets_with_many_addresses_are_refused_early() -> None:
    """Each of a reply's SRV records may lead to all of its addresses."""

    def make(size: int) -> tuple[list[DnsTarget], dict[str, list[str]]]:
        return [DnsTarget("a", port, 0, 0) for port in range(size)], {
            "a": [f"192.0.2.{last}" for last in range(size)]
        }

    def refuse(reply: tuple[list[DnsTarget], dict[str, list[str]]]) -> None:
        with pytest.raises(NoReply, match="more than 10,000 servers"):
            servers_at_targets(*reply)

    assert not grows_too_fast(make, refuse, 256)


# Whether the table is complete


def parsers() -> Iterator[str]:
    """The functions of core modules that take bytes of a client, a server or another node."""

    def inside(node: ast.AST, path: str) -> Iterator[str]:
        for child in ast.iter_child_nodes(node):
            if isinstance(child, ast.ClassDef):
                yield from inside(child, f"{path}.{child.name}")
            elif (
                isinstance(child, ast.FunctionDef)
                and not child.name.startswith("_")
                and behaves(child)
            ):
                arguments = (*child.args.args, *child.args.kwonlyargs)
                taken = {
                    argument.arg
                    for argument in arguments
                    if argument.annotation and "bytes" in ast.unparse(argument.annotation)
                }
                if taken - BOUNDED:
                    yield f"{path}.{child.name}"

    for name in held_as_core():
        yield from inside(ast.parse(source(name)), dotted(name))


def driven() -> set[str]:
    """The functions that are called with the valid messages."""
    called = set()

    def note(frame: FrameType, event: str, _: object) -> None:
        if event == "call":
            called.add(f"{frame.f_globals.get('__name__')}.{frame.f_code.co_qualname}")

    for name, module in tuple(sys.modules.items()):
        for value in vars(module).values() if name.startswith("gslb.") else ():
            if isinstance(value, functools._lru_cache_wrapper):
                value.cache_clear()  # else another test may have asked the same
    before = sys.getprofile()
    sys.setprofile(note)
    try:
        for reader in READERS.values():
            for data in (*reader.seeds, *(make(reader.largest) for make in reader.made)):
                attempt(reader.read, data)
    finally:
        sys.setprofile(before)
    return called


@pytest.mark.slow
def test_every_parser_is_driven() -> None:
    """A new one gets a line in READERS, or is called by a reader there; NOT_DRIVEN says why not."""
    existing = set(parsers())
    assert len(existing) > 50
    assert existing - driven() - NOT_DRIVEN.keys() == set()
    assert NOT_DRIVEN.keys() - existing == set()

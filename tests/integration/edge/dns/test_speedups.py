"""The compiled UDP loop, compared with the Python loop. `make -C tests/lab fuzz-udp` compares them for longer."""

import dataclasses
import gc
import random
import sys
from types import SimpleNamespace

import pytest

from gslb.edge.dns import speedups, steered_answers
from gslb.edge.dns.wire import AAAA, TXT, encode_name
from gslb.model import Status, World, ZoneUpdates
from gslb.steering.engine import decide
from tests.support.dns.udp_loops import (
    PLAN,
    UdpEdge,
    check_same_behaviour,
    option,
    query,
    random_packet,
)

CLIENT = "127.0.0.1"
SUBNET = option(8, b"\0\1\x18\0\5\6\7")
COOKIE = option(10, bytes(8))
PLAIN = (CLIENT, query("a-z.example.com"))


@pytest.fixture
def edge(udp_loop):
    with UdpEdge(speedups.MODULE) as edge:
        yield edge


@pytest.fixture
def compiled(compiled_loop, monkeypatch):
    monkeypatch.setattr(steered_answers, "SUBNETS_MAX", 0)
    with UdpEdge(compiled_loop) as edge:
        yield edge


@pytest.mark.slow
@pytest.mark.parametrize("host", [CLIENT, pytest.param("::1", marks=pytest.mark.needs("ipv6"))])
def test_both_loops_answer_count_and_limit_the_same(compiled_loop, host):
    assert check_same_behaviour(compiled_loop, 1, 400, host) > 10_000


def test_common_queries_are_answered_without_python(compiled):
    batch = [
        (CLIENT, query(f"{name}.example.com", options=options))
        for name in ("wWw", "wide", "hashed", "turns", "A-Z", "alias")
        for options in (None, b"", SUBNET, SUBNET + COOKIE, option(10, bytes(24)) + SUBNET)
    ]
    with UdpEdge(None) as python:
        *_, expected = (python.exchange(batch) for _ in range(3))
    compiled.exchange(batch)
    compiled.exchange(batch)
    compiled.server.respond = lambda *_: None
    assert compiled.exchange(batch) == expected
    assert len(expected) == len(batch)


def test_a_withheld_family_is_answered_without_python(compiled):
    batch = [
        (CLIENT, query("standby.example.com", kind=AAAA, options=options))
        for options in (None, SUBNET, option(8, b"\0\1\x18\0\xc8\6\7"))
    ]
    with UdpEdge(None) as python:
        expected = python.exchange(batch)
    compiled.exchange(batch)
    compiled.server.respond = lambda *_: None
    assert compiled.exchange(batch) == expected
    assert [wire[6:10] for _, wire in expected] == [b"\0\0\0\1"] * 3, "only the SOA"


def test_no_objects_or_references_are_leaked(compiled):
    rng = random.Random(1)
    batches = [[(CLIENT, random_packet(rng)) for _ in range(50)] for _ in range(10)]

    def in_use_after_a_run() -> int:
        for batch in batches * 10:
            compiled.exchange(batch)
        gc.collect()
        shapes = compiled.responder._shapes.values()
        entries = {entry for shape in shapes for entry in shape.names.values()}
        cached = [*shapes, *entries, *gc.get_referents(*entries)]
        return sys.getallocatedblocks() + sum(
            map(sys.getrefcount, {id(one): one for one in cached}.values())
        )

    before = in_use_after_a_run()
    assert in_use_after_a_run() - before < 200  # for 5,000 packets


def test_an_exception_costs_only_its_own_packet_the_answer(edge):
    edge.server.respond = lambda wire, *_: {b"good": bytes(12)}[wire]
    with pytest.raises(KeyError):
        edge.exchange([(CLIENT, b"good"), (CLIENT, b"bad"), (CLIENT, b"good")])
    assert len(edge.exchange([])) == 2


def test_the_query_log_has_cached_queries(edge):
    lines = []
    edge.server.log_to(SimpleNamespace(share=1.0, add=lines.append))
    edge.exchange([PLAIN] * 3)
    assert len(lines) == 3


def test_the_sample_of_recent_networks_has_cached_queries(edge):
    subnets = [SUBNET[:-1] + bytes([number]) for number in range(10)]
    edge.exchange([(CLIENT, query("www.example.com", options=subnet)) for subnet in subnets])
    assert len(edge.responder.recent_networks(0)["www.example.com"]) == 10


def test_an_expired_answer_is_decided_again(edge, monkeypatch):
    decided_at = []

    def decide_for_10_s(*args):
        decided_at.append(edge.now)
        return dataclasses.replace(decide(*args), valid_until=edge.now + 10)

    monkeypatch.setattr(steered_answers, "decide", decide_for_10_s)
    for now in (0, 9.9, 10, 11):
        edge.now = now
        edge.exchange([(CLIENT, query("www.example.com"))])
    assert decided_at == [0, 10]


@pytest.mark.parametrize(("size", "is_limited"), [(109, False), (110, True)])
def test_the_rate_limit_begins_at_the_same_size(edge, size, is_limited):
    """The query has 33 bytes, which allows 155. The answer has 46 besides the text."""
    names = {encode_name("a-z.example.com"): {TXT: (60, (bytes([size]) * (size + 1),))}}
    edge.responder.swap(World(PLAN, Status(updates={"example.com": ZoneUpdates(names=names)})))
    edge.limiter.limit_bytes = 1
    *_, (_, answer) = edge.exchange([(CLIENT, query("a-z.example.com", TXT))] * 3)
    assert len(answer) == (33 if is_limited else 155)


def test_an_operator_can_choose_the_python_loop(monkeypatch):
    monkeypatch.setenv("GSLB_DNS_LOOP", "python")
    assert speedups.load() == (None, "GSLB_DNS_LOOP=python is set")

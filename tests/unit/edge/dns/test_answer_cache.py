"""What is remembered: forgetting keeps places, the longest answer is bounded by what is configured."""

from itertools import repeat

import pytest

from gslb.edge.dns.answers import pieces, resolve
from gslb.edge.dns.steered_answers import CachedAnswer, SteeredName
from gslb.edge.dns.zones import Zones

NAME = b"\3www\7example\3com\0"


@pytest.fixture
def reply(small):
    zones = Zones(small.plan.zones.values(), small.plan.services.values())
    return resolve(zones, NAME, 1, 1, b"")


def answer(reply, *addresses: bytes) -> CachedAnswer:
    return CachedAnswer(reply, pieces(reply, NAME, (60, addresses)))


def test_an_answers_tail_is_its_records(reply):
    first = answer(reply, bytes(4))
    second = answer(reply, bytes(4), bytes([1] * 4))
    # pointer, type, class, TTL, length and an address
    assert len(second.tail) == len(first.tail) + 16
    assert first.tail[:2] == b"\xc0\x0c"


def test_clear_answers_keeps_cached_client_classes(reply):
    steered = SteeredName(reply, NAME)
    steered.keys["4.4.4.4"] = 1
    steered.blocks[b"\4\4"] = (1, b"\x08")
    steered.ready[1] = repeat(answer(reply, bytes(4)))
    steered.hashed.add(1)
    steered.clear_answers()
    assert not (steered.ready or steered.hashed)
    assert steered.keys == {"4.4.4.4": 1}
    assert steered.blocks == {b"\4\4": (1, b"\x08")}


def test_longest_is_an_upper_bound_on_answer_size(reply, small):
    steered = SteeredName(reply, NAME)
    configured = [address for region in small.plan.regions.values() for address in region.ipv4]
    assert len(answer(reply, *(bytes(4) for _ in configured)).tail) <= steered.longest

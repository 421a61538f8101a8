"""The rate limit bounds what a victim gets, and lets resolvers through."""

import pytest

from gslb.edge.dns.floods import rate_limit
from gslb.edge.dns.floods.rate_limit import ResponseRateLimiter

LIMIT = 65_536
VICTIM = bytes((192, 0, 2))
QUERY = 44
FREE = 3 * QUERY + 56  # as the packet loops have it


def excess(limiter, responses, now=0.0):
    """The bytes of amplification that pass."""
    return sum(
        size - FREE for network, size in responses if limiter.allows(network, QUERY, size, now)
    )


def test_one_answer_leaves_room_for_other_answers_and_networks_and_for_the_next_second():
    limiter = ResponseRateLimiter(LIMIT)
    assert excess(limiter, [(VICTIM, FREE + 1024)] * 1000) == LIMIT / 4
    assert limiter.allows(VICTIM, QUERY, 600, 0.9)
    assert limiter.allows(bytes((192, 0, 3)), QUERY, FREE + 1024, 0.9)
    assert not limiter.allows(VICTIM, QUERY + 11, FREE + 1024 + 11, 0.9)
    assert limiter.allows(VICTIM, QUERY, FREE + 1024, 1.0)


def test_different_answers_share_a_limit_that_never_affects_small_ones():
    limiter = ResponseRateLimiter(LIMIT)
    assert LIMIT <= excess(limiter, [(VICTIM, size) for size in range(400, 1232)]) < LIMIT + 1232
    assert limiter.allows(VICTIM, QUERY, FREE, 0.0)
    assert not limiter.allows(VICTIM, QUERY, FREE + 1, 0.0)


@pytest.mark.parametrize("start", [b"\xc0\0", b"\x20\x01\x0d\xb8\0"])
def test_the_networks_of_one_victim_share_a_limit(start):
    responses = [(start + bytes((number,)), FREE + 1024) for number in range(256)] * 20
    assert excess(ResponseRateLimiter(LIMIT), responses) == 16 * LIMIT


def test_a_verified_resolver_gets_signed_denials_at_any_rate_but_not_the_largest_answers():
    limiter = ResponseRateLimiter(LIMIT)
    limiter.verified = {VICTIM}
    assert all(limiter.allows(VICTIM, 55, 600, 0.0) for _ in range(10_000))
    assert sum(limiter.allows(VICTIM, 55, 1232, 0.0) for _ in range(10_000)) < 30


def test_filling_the_table_does_not_lift_the_limit():
    limiter = ResponseRateLimiter(LIMIT)
    excess(limiter, [(VICTIM, 1232)] * 100)
    count = rate_limit.COUNTERS_MAX
    assert 20_000 < excess(limiter, [(n.to_bytes(3), FREE + 1) for n in range(count)]) < count
    assert not limiter.allows(VICTIM, QUERY, 1232, 0.0)

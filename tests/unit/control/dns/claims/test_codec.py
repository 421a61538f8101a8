"""The limits on encoded claims."""

import zlib
from collections import Counter

import pytest

from gslb.control.dns.claims.codec import (
    CLAIMS_MAX,
    ENCODED_MAX_BYTES,
    NAMESPACE_CLAIMS_MAX,
    decode_claims,
    encode_claims,
    summarize,
)
from gslb.control.dns.claims.models import Backend, Claim

ROW = b'["a.example.com","shop",1,1,0]'


def encoded(*rows):
    return zlib.compress(b'{"claims":[%b]}' % b",".join(rows))


def test_the_largest_cluster_fits():
    backends = (Backend(50_000, 50_000),)
    claims = summarize(Claim(f"{n:0253}", f"{n:063}", backends) for n in range(CLAIMS_MAX))
    assert len(claims.claims) == CLAIMS_MAX
    assert decode_claims(encode_claims(claims)) == claims


def names_of(namespace, count):
    return [Claim(f"{number}.{namespace}.test", namespace, ()) for number in range(count)]


def counts(summary):
    return Counter(claim.namespace for claim in summary.claims)


@pytest.mark.parametrize("others", [{"shop": 10_000}, {"shop": 8000, "pay": 1999, "wiki": 1}])
def test_a_flood_takes_nothing_from_the_other_namespaces(others):
    claims = names_of("flood", 30_000)
    for namespace, count in others.items():
        claims += names_of(namespace, count)
    summary = summarize(claims)
    assert counts(summary) == {"flood": NAMESPACE_CLAIMS_MAX, **others}
    assert summary.full_namespaces == ("flood",)


def test_several_floods_share_what_the_others_leave():
    floods = [claim for name in "abc" for claim in names_of(name, 10_000)]
    summary = summarize(floods + names_of("shop", 5000))
    assert counts(summary) == dict.fromkeys(("a", "b", "c", "shop"), 5000)
    assert summary.full_namespaces == ("a", "b", "c")


def test_the_nodes_learn_of_a_namespace_that_the_watcher_has_truncated():
    encoded_claims = encode_claims(summarize(names_of("shop", 1), truncated={"shop"}))
    assert decode_claims(encoded_claims).full_namespaces == ("shop",)


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"junk", id="not compressed"),
        pytest.param(zlib.compress(b"{}"), id="no claims"),
        pytest.param(zlib.compress(b"[" * 50_000), id="nested"),
        pytest.param(encoded(b" " * ENCODED_MAX_BYTES), id="bomb"),
        pytest.param(encoded(*[b"[]"] * 200_000), id="many values"),
    ],
)
def test_hostile_data_is_unreadable(data):
    assert decode_claims(data) is None


def test_invalid_claims_and_those_beyond_the_limit_are_dropped():
    assert len(decode_claims(encoded(b'["a","see http://x",1,1,0]', b"7", ROW)).claims) == 1
    assert len(decode_claims(encoded(*[ROW] * (CLAIMS_MAX + 1))).claims) == CLAIMS_MAX


def test_a_host_that_no_watcher_writes_is_dropped():
    """Refusing 10,000 international names would occupy the control process for 40 s."""
    assert len(decode_claims(encoded('["例.example.com","shop",1,1,0]'.encode(), ROW)).claims) == 1

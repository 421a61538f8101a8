"""The limits on claimed names in an NSEC chain."""

import pytest

from gslb.edge.dns.claimed_names import (
    BATCH_S,
    NAMES_MAX,
    NAMESPACE_NAMES_MAX,
    NEW_NAMES_MAX,
    NEW_NAMES_PER_BATCH,
    SIGNATURES_MAX,
    SignedClaims,
    ZoneClaims,
)
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import Secondary, SharedBytes, Zone


def names(pattern, count):
    return [f"{pattern.format(number)}.test" for number in range(count)]


def wire_names(texts):
    return frozenset(map(wire_name, texts))


class Chain:
    """The claimed names of a signed zone, with a signer that works when the test says so."""

    def __init__(self, signed=(), signatures_per_name=12, has_secondaries=False):
        secondaries = (Secondary(("192.0.2.0/24",)),) if has_secondaries else ()
        zone = Zone("test", "ns.test.", SharedBytes(b""), 1, secondaries=secondaries, dnssec=True)
        self.claims = ZoneClaims()
        self.claims.configure({"test": zone})
        self.signed = wire_names(signed)
        self._signatures_per_name = signatures_per_name
        self._unix_s = 0.0

    def claim(self, **by_namespace):
        self._namespaces = {}
        for namespace, hosts in by_namespace.items():
            for host in hosts:
                self._namespaces.setdefault(host, set()).add(namespace)
        self._names = dict.fromkeys(self._namespaces, ())
        self._observe()

    def _observe(self, after_s=BATCH_S):
        self._unix_s += after_s
        signed = {"test": SignedClaims(self.signed, self._signatures_per_name)}
        return self.claims.observe(self._names, self._namespaces, signed, self._unix_s)

    def sign(self, after_s=BATCH_S):
        """Finish one job, and return whether there is another one."""
        self.signed = self.claims.add_to({})["test"].claimed
        return self._observe(after_s)

    def sign_all(self):
        while self.sign():
            pass


@pytest.mark.parametrize(("count", "signatures_per_name"), [(10_000, 12), (5000, 54)])
def test_one_namespace_can_have_thousands_of_names_in_3_or_24_regions(count, signatures_per_name):
    shop = names("n{}", count)
    chain = Chain(signatures_per_name=signatures_per_name)
    chain.claim(shop=shop)
    chain.sign_all()
    assert (chain.signed, chain.claims.full_namespaces) == (wire_names(shop), {})


def test_costly_names_are_limited_by_their_signatures():
    chain = Chain(signatures_per_name=200)
    chain.claim(shop=names("n{}", 5000))
    chain.sign_all()
    assert 200 * len(chain.signed) == SIGNATURES_MAX


@pytest.mark.slow
@pytest.mark.parametrize("has_secondaries", [False, True])
def test_floods_that_have_filled_the_chain_give_way_to_another_namespace(has_secondaries):
    first = names("a.b.{}", 10_000)
    second = names("a.b.x{}", 10_000)
    chain = Chain(has_secondaries=has_secondaries)
    chain.claim(first=first, second=second)
    chain.sign_all()
    before = chain.signed
    assert len(before) == 2 * (NAMESPACE_NAMES_MAX // 3)

    shop = names("n{}", 5000)
    chain.claim(first=first + shop[:100], second=second, shop=shop)
    chain.sign_all()
    assert chain.signed >= wire_names(shop)
    assert chain.signed - wire_names(shop) < before
    assert 3 * len(chain.signed & before) + len(shop) <= NAMES_MAX
    assert chain.claims.full_namespaces == {"test": ["first", "second"]}


def test_secondaries_get_all_names_from_a_new_edge_and_further_ones_in_batches():
    shop = names("n{}", 5000)
    chain = Chain(has_secondaries=True)
    chain.claim(shop=shop[:1])
    chain.sign()
    chain.claims.take_all()
    chain.claim(shop=shop)
    chain.claim(shop=shop)  # the next batch begins before the signer has finished
    assert not chain.sign()
    assert chain.signed == wire_names(shop)

    chain.claim(shop=[*shop, "z.test"], flood=names("a{}", 10_000))
    assert not chain.sign(after_s=1)
    assert len(chain.signed) == len(shop) + NEW_NAMES_PER_BATCH
    assert wire_name("z.test") in chain.signed
    assert chain.sign()


def test_a_new_name_does_not_wait_for_the_thousands_of_another_namespace():
    chain = Chain()
    chain.claim(flood=names("a{}", 10_000), shop=["z.test"])
    chain.sign()
    assert len(chain.signed) == NEW_NAMES_MAX
    assert wire_name("z.test") in chain.signed


def test_a_restart_keeps_all_names_that_are_signed_and_still_claimed():
    shop = names("n{}", 5000)
    chain = Chain(signed=[*shop, "deleted.test"])
    chain.claim(shop=shop)
    assert not chain.sign()
    assert chain.signed == wire_names(shop)

"""The limits on claimed names in an NSEC chain."""

from gslb.edge.dns.claimed_names import NEW_NAMES_MAX, SIGNED_NAMES_MAX, ZoneClaims
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import SharedBytes, Zone


def names(pattern, count):
    return [f"{pattern.format(number)}.test" for number in range(count)]


def wire_names(texts):
    return frozenset(map(wire_name, texts))


class Chain:
    """The claimed names of a signed zone, with a signer that works when the test says so."""

    def __init__(self, signed=()):
        self.claims = ZoneClaims()
        self.claims.configure({"test": Zone("test", "ns.test.", SharedBytes(b""), 1, dnssec=True)})
        self.signed = wire_names(signed)

    def claim(self, **by_namespace):
        self._namespaces = {}
        for namespace, hosts in by_namespace.items():
            for host in hosts:
                self._namespaces.setdefault(host, set()).add(namespace)
        self._names = dict.fromkeys(self._namespaces, ())
        self._observe()

    def _observe(self):
        return self.claims.observe(self._names, self._namespaces, {"test": self.signed}, 0.0)

    def sign(self):
        """Finish one job, and return whether there is another one."""
        self.signed = self.claims.add_to({})["test"].claimed
        return self._observe()

    def sign_all(self):
        while self.sign():
            pass


def test_one_namespace_can_fill_the_chain_with_ordinary_names():
    shop = names("n{}", SIGNED_NAMES_MAX)
    chain = Chain()
    chain.claim(shop=shop)
    chain.sign_all()
    assert (chain.signed, chain.claims.full_namespaces) == (wire_names(shop), set())


def test_a_flood_that_has_filled_the_chain_gives_way_to_another_namespace():
    flood = names("a.b.{}", 10_000)
    chain = Chain()
    chain.claim(flood=flood)
    chain.sign_all()
    before = chain.signed
    assert len(before) == SIGNED_NAMES_MAX // 3

    shop = names("n{}", 10_000)
    chain.claim(flood=flood + shop[:100], shop=shop)
    chain.sign_all()
    assert chain.signed >= wire_names(shop)
    assert chain.signed - wire_names(shop) < before
    assert 3 * len(chain.signed & before) + len(shop) <= SIGNED_NAMES_MAX
    assert chain.claims.full_namespaces == {("test", "flood")}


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

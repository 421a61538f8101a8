"""Sets of networks, compared with the standard library's."""

import random
from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.model import AccessPolicy, BasicAuth, ForwardAuth
from gslb.model.access import AccessChange, AccessRule, NetworkSet

# They are few and small, so that they often overlap or touch, also across the families.
BASES = ("0.0.0.0", "255.255.255.224", "::", "2001:db8::")
ADDRESSES = [ip_address(base) + offset for base in BASES for offset in range(32)]
NETWORKS = st.lists(
    st.builds(
        lambda address, bits: ip_network((address, address.max_prefixlen - bits), strict=False),
        st.sampled_from(ADDRESSES),
        st.integers(0, 5),
    ),
    max_size=8,
)


def members(networks):
    return {address for address in ADDRESSES if any(address in network for network in networks)}


@given(NETWORKS, NETWORKS)
def test_a_set_has_the_addresses_of_its_networks(networks, others):
    compiled = NetworkSet.of(map(str, networks))
    assert {address for address in ADDRESSES if address in compiled} == members(networks)
    includes = compiled.includes(NetworkSet.of(map(str, others)))
    assert includes == (members(others) <= members(networks))


def test_mapped_networks_are_ipv4_and_all_of_ipv6_is_not():
    mapped = NetworkSet.of(["::ffff:10.0.0.0/104"])
    assert mapped == NetworkSet.of(["10.0.0.0/8"])
    assert ip_address("10.0.0.1") not in NetworkSet.of(["::/0"])
    assert ip_address("::1") not in NetworkSet.of(["0.0.0.0/0"])


@pytest.mark.parametrize(
    ("client", "with_allow", "without_allow"),
    [
        ("10.1.0.1", True, True),
        ("10.9.0.1", False, False),
        ("192.0.2.1", False, True),
        ("0.0.0.0", False, False),
    ],
)
def test_deny_has_precedence_and_an_unknown_client_never_passes(client, with_allow, without_allow):
    deny = NetworkSet.of(["10.9.0.0/16"])
    assert AccessRule(NetworkSet.of(["10.0.0.0/8"]), deny).permits(ip_address(client)) is with_allow
    assert AccessRule(None, deny).permits(ip_address(client)) is without_allow


def test_a_client_passes_the_sum_of_two_rules_if_it_passes_both():
    rng = random.Random(1)

    def networks() -> NetworkSet:
        prefixes = [f"10.0.0.{rng.randrange(32)}/{rng.randint(27, 32)}" for _ in range(3)]
        return NetworkSet.of(str(ip_network(one, strict=False)) for one in prefixes)

    def rule() -> AccessRule:
        return AccessRule(rng.choice([None, networks()]), rng.choice([NetworkSet(), networks()]))

    for _ in range(300):
        first, second = rule(), rule()
        both = first & second
        assert both == second & first
        for client in ip_network("10.0.0.0/26"):
            assert both.permits(client) == (first.permits(client) and second.permits(client))


def test_a_policy_keeps_its_login_and_gains_the_other_restrictions_of_an_outer_one():
    office = AccessRule(NetworkSet.of(["10.0.0.0/8"]))
    outer = AccessPolicy(office, requires_certificate=True, auth=BasicAuth("users"))
    assert AccessPolicy().within(outer) == AccessPolicy(office, requires_certificate=True)
    assert outer.within(AccessPolicy()) == outer


OPEN = AccessPolicy()
OFFICE = AccessPolicy(AccessRule(NetworkSet.of(["10.0.0.0/8"])))
PASSWORD = AccessPolicy(auth=BasicAuth("users"))
SIGN_ON = AccessPolicy(auth=ForwardAuth("sso", "/auth"))


def test_lists_that_have_no_client_in_common_refuse_all():
    nobody = OFFICE.within(AccessPolicy(AccessRule(NetworkSet.of(["11.0.0.0/8"]))))
    assert nobody.refusal(ip_address("10.0.0.1"), True) == "forbidden"


def rule(allow=None, deny=()):
    return AccessRule(allow and NetworkSet.of(allow), NetworkSet.of(deny))


@pytest.mark.parametrize(
    ("own", "other", "expected"),
    [
        (rule(), rule(["10.0.0.0/8"]), "192.0.2.7"),
        (rule(), rule(["0.0.0.0/0"]), "2001:db8::7"),
        (rule(), rule(["0.0.0.0/0", "::/0"]), None),
        (rule(["10.0.0.0/7"]), rule(["10.0.0.0/8"]), "11.0.0.0"),
        (rule(["10.0.0.0/7"], ["11.0.0.0/8"]), rule(["10.0.0.0/8"]), None),
        (rule(["10.0.0.0/8"]), rule(deny=["192.0.2.0/24"]), None),
        (rule(deny=["0.0.0.0/9"]), rule(deny=["0.0.0.0/8"]), "0.128.0.0"),
        (rule(), rule(deny=["0.0.0.0/8"]), "0.0.0.1"),
    ],
)
def test_a_client_that_only_one_rule_admits(own, other, expected):
    assert own.client_beyond(other) == (expected and ip_address(expected))


def test_a_set_lists_its_networks():
    networks = ["10.0.0.0/7", "128.0.0.0/1", "::/1"]
    merged = NetworkSet.of(["10.0.0.0/8", "11.0.0.0/8", *networks[1:]])
    assert list(map(str, merged.networks())) == networks


@pytest.mark.parametrize(
    ("own", "other", "expected"),
    [
        (PASSWORD, OPEN, AccessChange.WEAKER),
        (OPEN, SIGN_ON, AccessChange.STRICTER),
        (PASSWORD, SIGN_ON, AccessChange.STRICTER),
        (SIGN_ON, AccessPolicy(auth=ForwardAuth("other-name", "/auth")), None),
        (SIGN_ON, SIGN_ON.within(OFFICE), AccessChange.STRICTER),
    ],
)
def test_logins_are_compared_by_their_kind(own, other, expected):
    assert own.change_to(other) is expected

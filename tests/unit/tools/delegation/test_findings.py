"""The table of what can be wrong. tests/e2e/test_delegation.py has the same faults with real servers."""

from dataclasses import replace

import pytest

from gslb.model import Record
from gslb.tools.delegation.findings import Answers, Delegation, NameServer, find_problems

ZONE = "gslb.example.com"
NS1, NS2 = f"ns1.{ZONE}", f"ns2.{ZONE}"
WANTED = Delegation(ZONE, {NS1: ("192.0.2.53",), NS2: ("198.51.100.53",)})
GLUE = {NS1: frozenset({"192.0.2.53"}), NS2: frozenset({"198.51.100.53"})}
REFERRAL = Answers(authoritative=False, nameservers=frozenset(GLUE), ttl_s=3600, glue=GLUE)
OURS = Answers(nameservers=frozenset(GLUE), ttl_s=3600, serial=7)
SILENT = Answers(error="no answer within 2 s")


def kinds(parent=REFERRAL, udp=OURS, tcp=OURS, wanted=WANTED):
    """What is found if the parent's server answers `parent`, and the second one of ours `udp` and `tcp`."""
    parents = [NameServer("ns.example.com", "192.0.2.1", parent)]
    ours = [NameServer(NS1, "192.0.2.53", OURS, OURS), NameServer(NS2, "198.51.100.53", udp, tcp)]
    found = find_problems(wanted, parents, ours)
    assert all(one.message and one.remedy for one in found)
    return [one.kind for one in found]


def test_nothing_is_wrong():
    assert kinds() == []


@pytest.mark.parametrize(
    ("change", "found"),
    [
        ({"nameservers": frozenset(), "authoritative": True}, ["not_delegated"]),
        (
            {"nameservers": frozenset(), "authoritative": True, "rcode": "NXDOMAIN"},
            ["not_delegated"],
        ),
        ({"nameservers": frozenset()}, ["parent_lame"]),
        ({"rcode": "REFUSED", "nameservers": frozenset()}, ["parent_lame"]),
        ({"error": "no answer within 2 s"}, ["parent_lame"]),
        ({"nameservers": frozenset({NS1})}, ["ns_missing"]),
        ({"nameservers": frozenset({NS1, NS2, "old.example.net"})}, ["ns_unknown"]),
        ({"glue": {NS1: GLUE[NS1]}}, ["glue_missing"]),
        ({"glue": {**GLUE, NS2: frozenset({"203.0.113.1"})}}, ["glue_wrong", "glue_wrong"]),
        ({"glue": {}, "authoritative": True}, []),  # a server of both zones
        ({"ttl_s": 7 * 86_400}, ["ttl_long"]),
        ({"truncated": True}, ["truncated"]),
        ({"signed": True}, ["ds"]),
        ({"cnames": (Record("www.example.com", "CNAME", 300, f"www.{ZONE}."),)}, ["alias_missing"]),
    ],
)
def test_the_parent_zone(change, found):
    assert kinds(replace(REFERRAL, **change)) == found


@pytest.mark.parametrize(
    ("udp", "tcp", "found"),
    [
        (SILENT, SILENT, ["unreachable"]),
        (SILENT, OURS, ["udp"]),
        (OURS, SILENT, ["tcp"]),
        (Answers(rcode="REFUSED"), Answers(rcode="REFUSED"), ["lame"]),
        (replace(OURS, authoritative=False), replace(OURS, authoritative=False), ["lame"]),
        (replace(OURS, truncated=True, nameservers=frozenset()), OURS, ["truncated"]),
        (replace(OURS, serial=8), replace(OURS, serial=8), ["serial"]),
        (
            replace(OURS, nameservers=frozenset({NS2})),
            replace(OURS, nameservers=frozenset({NS2})),
            ["ns_mismatch"],
        ),
    ],
)
def test_our_servers(udp, tcp, found):
    assert kinds(udp=udp, tcp=tcp) == found


def test_the_ttl_of_a_registry_is_its_own():
    name = Delegation("example.com", {"ns.example.net": ()})
    referral = Answers(authoritative=False, nameservers=frozenset(name.nameservers), ttl_s=172_800)
    ours = replace(OURS, nameservers=referral.nameservers)
    server = NameServer("ns.example.net", "192.0.2.53", ours, ours)
    assert find_problems(name, [NameServer("a", "192.0.2.1", referral)], [server]) == []


def test_the_same_problem_at_two_servers_is_one():
    missing = replace(REFERRAL, nameservers=frozenset({NS1}))
    ours = [NameServer(NS1, "192.0.2.53", OURS, OURS), NameServer(NS2, "198.51.100.53", OURS, OURS)]
    parents = [NameServer("a", "192.0.2.1", missing), NameServer("b", "192.0.2.2", missing)]
    [found] = find_problems(WANTED, parents, ours)
    assert found.servers == ("a (192.0.2.1)", "b (192.0.2.2)")
    assert f"{ZONE}. 3600 IN NS {NS2}." in found.remedy


def test_a_server_without_a_route_is_not_to_blame():
    parents = [NameServer("a", "192.0.2.1", REFERRAL), NameServer("a", "2001:db8::1", None)]
    ours = [NameServer(NS1, "192.0.2.53", OURS, OURS), NameServer(NS2, "2001:db8::53", None)]
    assert find_problems(WANTED, parents, ours) == []
    assert [one.kind for one in find_problems(WANTED, parents[1:], ours)] == ["no_route"]


def test_a_name_server_outside_the_zone_needs_an_address_there():
    wanted = replace(WANTED, nameservers={**WANTED.nameservers, "ns.example.net": ()})
    servers = frozenset(wanted.nameservers)
    ours = replace(OURS, nameservers=servers)
    both = [NameServer(NS1, "192.0.2.53", ours, ours), NameServer(NS2, "198.51.100.53", ours, ours)]
    found = find_problems(
        wanted, [NameServer("a", "192.0.2.1", replace(REFERRAL, nameservers=servers))], both
    )
    assert [one.kind for one in found] == ["no_address"]


def test_edges_that_steer_clients_differently_are_told_once_for_a_service():
    question, other = ("www.example.com", "141.20.0.0/24"), ("www.example.com", "128.122.0.0/24")
    here, there = frozenset({"192.0.2.80"}), frozenset({"198.51.100.80"})
    ours = [
        NameServer(NS1, "192.0.2.53", OURS, OURS, {question: here, other: there}),
        NameServer(NS2, "198.51.100.53", OURS, OURS, {question: there, other: here}),
    ]
    [found] = find_problems(WANTED, [NameServer("a", "192.0.2.1", REFERRAL)], ours)
    assert found.kind == "steering_mismatch"
    assert f"192.0.2.80 at {ours[0]}; 198.51.100.80 at {ours[1]}" in found.message
    assert "--client 141.20.0.0/24" in found.remedy


def test_a_resolver_that_is_silent_says_nothing_about_the_records():
    """The name server outside the zone may well have an address; ours are judged all the same."""
    wanted = replace(WANTED, nameservers={**WANTED.nameservers, "ns.example.net": ()})
    unresolved = dict.fromkeys(("example.com", "ns.example.net"), "it doesn't answer within 10 s")
    fine = replace(OURS, nameservers=frozenset(wanted.nameservers))
    ours = [
        NameServer(NS1, "192.0.2.53", fine, fine),
        NameServer(NS2, "198.51.100.53", SILENT, SILENT),
    ]
    found = find_problems(wanted, [], ours, unresolved)
    assert [(one.kind, one.servers) for one in found] == [
        ("resolver", ("example.com", "ns.example.net")),
        ("unreachable", (f"{NS2} (198.51.100.53)",)),
    ]
    assert "--parent ADDRESS" in found[0].remedy

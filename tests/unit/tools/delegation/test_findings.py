"""The table of what can be wrong. tests/e2e/test_delegation.py has the same faults with real servers."""

from dataclasses import replace

import pytest

from gslb.model import Record
from gslb.tools.delegation.findings import Answers, Delegation, NameServer, find_problems

ZONE = "gslb.example.com"
NS1 = f"ns1.{ZONE}"
NS2 = f"ns2.{ZONE}"
DELEGATION = Delegation(ZONE, {NS1: ("192.0.2.53",), NS2: ("198.51.100.53",)})
GLUE = {NS1: frozenset({"192.0.2.53"}), NS2: frozenset({"198.51.100.53"})}
REFERRAL = Answers(authoritative=False, nameservers=frozenset(GLUE), ttl_s=3600, glue=GLUE)
OUR_ANSWERS = Answers(nameservers=frozenset(GLUE), ttl_s=3600, serial=7)
SILENT = Answers(error="no answer within 2 s")


def kinds(parent=REFERRAL, udp=OUR_ANSWERS, tcp=OUR_ANSWERS, delegation=DELEGATION):
    """What is found if the parent's server answers `parent`, and the second one of ours `udp` and `tcp`."""
    parents = [NameServer("ns.example.com", "192.0.2.1", parent)]
    our_servers = [
        NameServer(NS1, "192.0.2.53", OUR_ANSWERS, OUR_ANSWERS),
        NameServer(NS2, "198.51.100.53", udp, tcp),
    ]
    findings = find_problems(delegation, parents, our_servers)
    assert all(finding.message and finding.remedy for finding in findings)
    return [finding.kind for finding in findings]


def test_nothing_is_wrong():
    assert kinds() == []


@pytest.mark.parametrize(
    ("change", "expected"),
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
        ({"ds": frozenset({b"any"})}, ["ds"]),
        ({"cnames": (Record("www.example.com", "CNAME", 300, f"www.{ZONE}."),)}, ["alias_missing"]),
    ],
)
def test_the_parent_zone(change, expected):
    assert kinds(replace(REFERRAL, **change)) == expected


@pytest.mark.parametrize(
    ("udp", "tcp", "expected"),
    [
        (SILENT, SILENT, ["unreachable"]),
        (SILENT, OUR_ANSWERS, ["udp"]),
        (OUR_ANSWERS, SILENT, ["tcp"]),
        (Answers(rcode="REFUSED"), Answers(rcode="REFUSED"), ["lame"]),
        (
            replace(OUR_ANSWERS, authoritative=False),
            replace(OUR_ANSWERS, authoritative=False),
            ["lame"],
        ),
        (replace(OUR_ANSWERS, truncated=True, nameservers=frozenset()), OUR_ANSWERS, ["truncated"]),
        (replace(OUR_ANSWERS, serial=8), replace(OUR_ANSWERS, serial=8), ["serial"]),
        (
            replace(OUR_ANSWERS, nameservers=frozenset({NS2})),
            replace(OUR_ANSWERS, nameservers=frozenset({NS2})),
            ["ns_mismatch"],
        ),
    ],
)
def test_faulty_name_server_responses_yield_the_matching_findings(udp, tcp, expected):
    assert kinds(udp=udp, tcp=tcp) == expected


@pytest.mark.parametrize(
    ("parent", "glue", "expected"),
    [
        ("192.0.2.1", "198.51.100.53", ["private_address"]),
        ("192.0.2.1", "10.0.0.53", ["private_address"]),
        ("10.0.0.1", "198.51.100.53", ["private_address"]),  # a hidden primary
        ("10.0.0.1", "10.0.0.53", ["unreachable"]),  # a company's internal zone
        ("127.0.0.1", "10.0.0.53", ["unreachable"]),
    ],
)
def test_a_private_address_is_a_mistake_only_in_a_public_zone(parent, glue, expected):
    delegation = Delegation(ZONE, {NS2: ("10.0.0.53",)})
    referral = replace(REFERRAL, nameservers=frozenset({NS2}), glue={NS2: frozenset({glue})})
    ours = [NameServer(NS2, "10.0.0.53", SILENT, SILENT)]
    findings = find_problems(delegation, [NameServer("", parent, referral)], ours)
    assert [finding.kind for finding in findings] == expected


def test_a_private_address_hides_no_other_problem():
    delegation = replace(DELEGATION, nameservers={**DELEGATION.nameservers, NS1: ("10.0.0.53",)})
    assert kinds(tcp=SILENT, delegation=delegation) == ["private_address", "tcp"]


def test_the_ttl_of_a_registry_is_its_own():
    name = Delegation("example.com", {"ns.example.net": ()})
    referral = Answers(authoritative=False, nameservers=frozenset(name.nameservers), ttl_s=172_800)
    our_answers = replace(OUR_ANSWERS, nameservers=referral.nameservers)
    server = NameServer("ns.example.net", "192.0.2.53", our_answers, our_answers)
    assert find_problems(name, [NameServer("a", "192.0.2.1", referral)], [server]) == []


def test_the_same_problem_at_two_servers_is_one():
    missing = replace(REFERRAL, nameservers=frozenset({NS1}))
    our_servers = [
        NameServer(NS1, "192.0.2.53", OUR_ANSWERS, OUR_ANSWERS),
        NameServer(NS2, "198.51.100.53", OUR_ANSWERS, OUR_ANSWERS),
    ]
    parents = [NameServer("a", "192.0.2.1", missing), NameServer("b", "192.0.2.2", missing)]
    [finding] = find_problems(DELEGATION, parents, our_servers)
    assert finding.servers == ("a (192.0.2.1)", "b (192.0.2.2)")
    assert f"{ZONE}. 3600 IN NS {NS2}." in finding.remedy


def test_a_server_without_a_route_is_not_to_blame():
    parents = [NameServer("a", "192.0.2.1", REFERRAL), NameServer("a", "2001:db8::1", None)]
    our_servers = [
        NameServer(NS1, "192.0.2.53", OUR_ANSWERS, OUR_ANSWERS),
        NameServer(NS2, "2001:db8::53", None),
    ]
    assert find_problems(DELEGATION, parents, our_servers) == []
    assert [finding.kind for finding in find_problems(DELEGATION, parents[1:], our_servers)] == [
        "no_route"
    ]


def test_a_name_server_outside_the_zone_needs_an_address_there():
    delegation = replace(DELEGATION, nameservers={**DELEGATION.nameservers, "ns.example.net": ()})
    servers = frozenset(delegation.nameservers)
    our_answers = replace(OUR_ANSWERS, nameservers=servers)
    both = [
        NameServer(NS1, "192.0.2.53", our_answers, our_answers),
        NameServer(NS2, "198.51.100.53", our_answers, our_answers),
    ]
    findings = find_problems(
        delegation, [NameServer("a", "192.0.2.1", replace(REFERRAL, nameservers=servers))], both
    )
    assert [finding.kind for finding in findings] == ["no_address"]


def test_edges_that_steer_clients_differently_are_reported_once_for_a_service():
    question = ("www.example.com", "141.20.0.0/24")
    other = ("www.example.com", "128.122.0.0/24")
    first_answer = frozenset({"192.0.2.80"})
    second_answer = frozenset({"198.51.100.80"})
    our_servers = [
        NameServer(
            NS1,
            "192.0.2.53",
            OUR_ANSWERS,
            OUR_ANSWERS,
            {question: first_answer, other: second_answer},
        ),
        NameServer(
            NS2,
            "198.51.100.53",
            OUR_ANSWERS,
            OUR_ANSWERS,
            {question: second_answer, other: first_answer},
        ),
    ]
    [finding] = find_problems(DELEGATION, [NameServer("a", "192.0.2.1", REFERRAL)], our_servers)
    assert finding.kind == "steering_mismatch"
    assert f"192.0.2.80 at {our_servers[0]}; 198.51.100.80 at {our_servers[1]}" in finding.message
    assert "--client 141.20.0.0/24" in finding.remedy


def test_a_resolver_that_is_silent_says_nothing_about_the_records():
    """The name server outside the zone may well have an address; ours are judged all the same."""
    delegation = replace(DELEGATION, nameservers={**DELEGATION.nameservers, "ns.example.net": ()})
    unresolved = dict.fromkeys(("example.com", "ns.example.net"), "it doesn't answer within 10 s")
    correct = replace(OUR_ANSWERS, nameservers=frozenset(delegation.nameservers))
    our_servers = [
        NameServer(NS1, "192.0.2.53", correct, correct),
        NameServer(NS2, "198.51.100.53", SILENT, SILENT),
    ]
    findings = find_problems(delegation, [], our_servers, unresolved)
    assert [(finding.kind, finding.servers) for finding in findings] == [
        ("resolver", ("example.com", "ns.example.net")),
        ("unreachable", (f"{NS2} (198.51.100.53)",)),
    ]
    assert "--parent ADDRESS" in findings[0].remedy

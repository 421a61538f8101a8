"""What counts as a difference. tests/e2e/test_migration.py compares with a real server."""

import dns.message

from gslb.common import packaged_data
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.model import ClientNetwork, RegionAddresses
from gslb.steering.geo.database import Database
from gslb.steering.geo.locate import Locator
from gslb.tools.migration.dns_answers import (
    COUNTRIES_MAX,
    SEEN_MIN,
    AnswerPair,
    DnsAnswer,
    OwnAnswers,
    Question,
    client_networks,
    differences,
    questions,
    read_answer,
)

WWW = Question("www.example.com", "A")
ONE = "192.0.2.1"
TWO = "192.0.2.2"
THREE = "192.0.2.3"


def answer(*data):
    return DnsAnswer(frozenset(data))


def pair(country, theirs, ours, **more):
    return AnswerPair(country, answer(*theirs), answer(*ours), **more)


def reply(text, zone="example.com"):
    return read_answer(dns.message.from_text(f"id 1\nopcode QUERY\n{text}"), zone)


# Reading

HEAD = "rcode NOERROR\nflags QR AA\n;QUESTION\nwww.example.com. IN A\n;ANSWER\n"


def test_cnames_are_followed_inside_the_zone():
    inside = reply(
        f"{HEAD}www.example.com. 300 IN CNAME A.example.com.\na.example.com. 60 IN A {ONE}\n"
    )
    assert inside == DnsAnswer(frozenset({ONE}), 60)
    outside = reply(
        f"{HEAD}www.example.com. 300 IN CNAME x.example.net.\nx.example.net. 60 IN A {ONE}\n"
    )
    assert outside == reply(f"{HEAD}www.example.com. 300 IN CNAME X.example.net.\n")


def test_a_missing_name_is_like_a_missing_type():
    assert reply(HEAD) == reply(HEAD.replace("NOERROR", "NXDOMAIN")) == answer()
    assert reply(HEAD.replace("NOERROR", "SERVFAIL")) == answer("SERVFAIL")


def test_a_circle_of_cnames_ends():
    text = f"{HEAD}www.example.com. 5 IN CNAME a.example.com.\na.example.com. 5 IN CNAME www.example.com.\n"
    assert len(reply(text).data) == 1


def test_a_referral_is_known_by_its_name_servers():
    text = HEAD.replace(" AA", "") + ";AUTHORITY\nwww.example.com. 300 IN NS ns.example.net.\n"
    assert reply(text) == answer("ns.example.net.")


# Our answers

GSLB = """
cluster: test
zones:
  example.com:
    nameservers: {ns1: [192.0.2.53]}
    records: [{name: "@", type: ALIAS, data: d1.cloudfront.net.}, {name: mail, type: A, data: 192.0.2.25}]
services:
  www.example.com: {regions: [fra, nyc], steering: [failover]}
  share.example.com: {regions: [fra, nyc], steering: [weighted]}
"""
FRA = """region: fra
location: {latitude: 50.1, longitude: 8.7, country: DE}
targets: [lb.example.net]
url: http://lb.example.net
check: {type: tcp}
"""


def test_our_answers_are_those_of_an_edge(tmp_path):
    """Also where host names lead, which an edge would resolve."""
    (tmp_path / "gslb.yaml").write_text(GSLB)
    (tmp_path / "fra.yaml").write_text(FRA)
    (tmp_path / "nyc.yaml").write_text(
        FRA.replace("fra", "nyc").replace("lb.example.net", "192.0.2.9")
    )
    plan = compile_plan(load(tmp_path, environment={}), generation=1, region=None, geo=None)
    region_addresses = RegionAddresses((ONE, TWO))
    elsewhere = RegionAddresses((THREE,), ("2001:db8::1",))
    own_answers = OwnAnswers(
        plan,
        Locator(None, plan.services),
        {"fra": region_addresses},
        {"d1.cloudfront.net": elsewhere},
    )
    apex, mail, share = (
        Question(name, "A") for name in ("example.com", "mail.example.com", "share.example.com")
    )
    assert own_answers.query(WWW, "example.com", "").data == {ONE, TWO}
    assert own_answers.query(apex, "example.com", "").data == {THREE} < own_answers.possible(apex)
    assert own_answers.query(mail, "example.com", "81.2.69.0/24") == DnsAnswer(
        frozenset({"192.0.2.25"}), 3600
    )
    assert [own_answers.is_exact(name) for name in (WWW, apex, mail)] == [False, False, True]
    assert [own_answers.is_shared(name, ClientNetwork()) for name in (WWW, apex, mail, share)] == [
        True,
        True,
        False,
        True,
    ]
    assert own_answers.possible(share) == {ONE, TWO, "192.0.2.9"}


def test_any_region_is_a_right_answer_for_a_service_with_a_leader(tmp_path):
    (tmp_path / "gslb.yaml").write_text(
        GSLB.replace("[failover]", "[leader], check: {type: http, path: /primary}")
    )
    for region, address in (("fra", ONE), ("nyc", TWO)):
        (tmp_path / f"{region}.yaml").write_text(
            FRA.replace("fra", region).replace("lb.example.net", address)
        )
    plan = compile_plan(load(tmp_path, environment={}), generation=1, region=None, geo=None)
    own_answers = OwnAnswers(plan, Locator(None, plan.services))
    ours = own_answers.query(WWW, "example.com", "")
    assert ours.data == {ONE}

    def differs(theirs):
        pairs = [
            AnswerPair("DE", answer(theirs), ours, own_answers.is_shared(WWW, ClientNetwork()))
        ] * SEEN_MIN
        return any(
            differences(WWW, pairs, own_answers.possible(WWW), exact=own_answers.is_exact(WWW))
        )

    assert [differs(address) for address in (ONE, TWO, THREE)] == [False, False, True]


# Comparing


def differences_of(*pairs, possible=(), **more):
    return [
        (difference.countries, difference.theirs, difference.ours)
        for difference in differences(WWW, pairs, frozenset(possible), **more)
    ]


def test_countries_with_the_same_difference_stand_together():
    same = ([ONE], [ONE])
    other = ([ONE], [TWO])
    assert differences_of(pair("DE", *same), pair("FR", *same)) == []
    assert differences_of(pair("DE", *same), pair("FR", *other), pair("US", *other)) == [
        (("FR", "US"), (ONE,), (TWO,))
    ]
    assert differences_of(pair("FR", *other), pair("US", *other)) == [((), (ONE,), (TWO,))]


def test_shares_are_not_compared_but_what_can_be_answered_is():
    shared_pairs = [
        pair(str(at), [ONE if at % 3 else TWO], [TWO if at % 2 else ONE], shared=True)
        for at in range(40)
    ]
    assert differences_of(*shared_pairs, possible=[ONE, TWO]) == []
    # the other server has an address that we lack
    assert differences_of(*shared_pairs, possible=[ONE])
    lacking = [
        pair(str(at), [ONE], [TWO if at % 2 else ONE], shared=True) for at in range(2 * SEEN_MIN)
    ]
    assert differences_of(*lacking, possible=[ONE, TWO]) == [((), (ONE,), (ONE, TWO))]
    rare = [pair(str(at), [ONE], [ONE if at else TWO], shared=True) for at in range(40)]
    assert differences_of(*rare, possible=[ONE, TWO]) == []


def test_host_names_need_one_address_in_common():
    shared_pair = pair("DE", [ONE, TWO], [TWO, THREE], shared=True)
    assert differences_of(shared_pair, possible=[TWO, THREE], exact=False) == []
    assert differences_of(shared_pair, possible=[THREE], exact=False)


# What is asked

OUR_TYPES = {"example.com": {"SOA", "NS", "MX"}, "ns1.example.com": {"A"}, "www.example.com": {"A"}}


def test_apex_soa_ns_rrsig_and_name_server_hosts_are_not_compared():
    theirs = {
        "example.com": {"SOA", "NS", "RRSIG"},
        "old.example.com": {"TXT"},
        "sub.example.com": {"NS"},
    }
    queries = questions("example.com", OUR_TYPES, theirs, {"ns1.example.com"})
    assert set(queries) == {
        ("example.com", "MX"),
        ("www.example.com", "A"),
        ("old.example.com", "TXT"),
        ("sub.example.com", "NS"),
    }


def test_without_a_list_of_names_usual_ones_are_asked():
    queries = questions("example.com", OUR_TYPES, None, ())
    assert {
        ("vpn.example.com", "A"),
        ("www.example.com", "TXT"),
        ("_dmarc.example.com", "TXT"),
    } <= set(queries)
    assert ("_dmarc.example.com", "A") not in queries


def test_an_alias_is_asked_for_by_its_addresses():
    queries = questions("example.com", {"example.com": {"TYPE65401"}}, {}, ())
    assert set(queries) == {("example.com", "A"), ("example.com", "AAAA")}


def test_the_clients_are_of_many_countries():
    clients = client_networks(Locator(Database(packaged_data.geo_database(), mapped=True), {}))
    assert len(clients) == COUNTRIES_MAX and next(iter(clients)) == "US"
    assert all(network.location.country == country for country, (_, network) in clients.items())
    assert list(client_networks(Locator(None, {}))) == [""]

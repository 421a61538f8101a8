"""Questions and replies, against dnspython's own encoding."""

import contextlib

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.resolver.dns_query import (
    CHAIN_MAX,
    DnsTarget,
    UnusableReply,
    encode_query,
    parse_reply,
)

NAME = "app.example.com"


def reply(*rows, kind="A", rcode=0, number=7, name=NAME, authority=(), additional=(), flags=0):
    query = dns.message.make_query(name, kind)
    query.id = number
    response = dns.message.make_response(query)
    response.set_rcode(rcode)
    response.flags |= flags
    for section, lines in (
        (response.answer, rows),
        (response.authority, authority),
        (response.additional, additional),
    ):
        section.extend(dns.rrset.from_text(*line) for line in lines)
    return response.to_wire()


def test_dnspython_reads_the_question():
    query = dns.message.from_wire(encode_query("_http._tcp.example.com", "SRV", 4321))
    assert query.id == 4321
    assert query.flags & dns.flags.RD
    assert query.question[0].to_text() == "_http._tcp.example.com. IN SRV"
    assert query.payload == 1232


def test_addresses_and_the_least_ttl():
    wire = reply((NAME + ".", 60, "IN", "A", "192.0.2.1", "192.0.2.2"))
    parsed = parse_reply(wire, NAME, "A", 7)
    assert (sorted(parsed.addresses), parsed.ttl_s) == (["192.0.2.1", "192.0.2.2"], 60)


def test_names_are_compared_without_case_and_final_dots():
    wire = reply(
        ("aPP.example.COM.", 60, "IN", "AAAA", "2001:db8::1"), kind="AAAA", name="App.Example.com"
    )
    assert parse_reply(wire, "app.EXAMPLE.com.", "AAAA", 7).addresses == ("2001:db8::1",)


def test_aliases_are_followed_and_their_ttl_counts():
    rows = [
        (NAME + ".", 30, "IN", "CNAME", "b.example.com."),
        ("b.example.com.", 20, "IN", "CNAME", "c.example.com."),
        ("c.example.com.", 90, "IN", "A", "192.0.2.7"),
        ("other.example.com.", 1, "IN", "A", "192.0.2.9"),
    ]
    parsed = parse_reply(reply(*rows), NAME, "A", 7)
    assert (parsed.addresses, parsed.ttl_s) == (("192.0.2.7",), 20)
    assert parsed.aliases == ("b.example.com", "c.example.com")


def test_a_ring_of_aliases_ends():
    rows = [
        (NAME + ".", 30, "IN", "CNAME", "b.example.com."),
        ("b.example.com.", 30, "IN", "CNAME", NAME + "."),
    ]
    assert parse_reply(reply(*rows), NAME, "A", 7).addresses == ()
    assert CHAIN_MAX < 20


def test_srv_reply_yields_targets_and_glue():
    row = (
        NAME + ".",
        60,
        "IN",
        "SRV",
        "10 5 8080 a.example.com.",
        "20 0 8081 B.example.com.",
        "0 0 0 .",
    )
    glue = [
        ("a.example.com.", 60, "IN", "A", "192.0.2.1"),
        ("a.example.com.", 60, "IN", "AAAA", "2001:db8::1"),
    ]
    parsed = parse_reply(reply(row, kind="SRV", additional=glue), NAME, "SRV", 7)
    assert sorted(parsed.targets, key=lambda target: target.port) == [
        DnsTarget("a.example.com", 8080, 10, 5),
        DnsTarget("b.example.com", 8081, 20, 0),
    ]
    assert set(parsed.glue["a.example.com"]) == {"192.0.2.1", "2001:db8::1"}


@pytest.mark.parametrize("rcode", [dns.rcode.NOERROR, dns.rcode.NXDOMAIN])
def test_negative_reply_takes_its_ttl_from_the_soa(rcode):
    soa = ("example.com.", 600, "IN", "SOA", "ns. host. 1 2 3 4 45")
    parsed = parse_reply(reply(rcode=rcode, authority=[soa]), NAME, "A", 7)
    assert (parsed.addresses, parsed.ttl_s) == ((), 45)


@pytest.mark.parametrize(
    ("wire", "reason"),
    [
        (reply(rcode=dns.rcode.SERVFAIL), "SERVFAIL"),
        (reply(rcode=dns.rcode.REFUSED), "REFUSED"),
        (reply(number=8), "another query"),
        (reply(name="x.example.com"), "another query"),
        (reply(kind="AAAA"), "another query"),
        (encode_query(NAME, "A", 7), "another query"),
        (b"", "malformed"),
        (reply((NAME + ".", 60, "IN", "A", "192.0.2.1"))[:-3], "malformed"),
    ],
)
def test_error_or_mismatched_reply_raises_unusable_reply_with_reason(wire, reason):
    with pytest.raises(UnusableReply, match=reason):
        parse_reply(wire, NAME, "A", 7)


def test_what_was_cut_short_says_so():
    assert parse_reply(reply(flags=dns.flags.TC), NAME, "A", 7).truncated


@given(st.data())
def test_no_bytes_bring_another_error(data):
    wire = bytearray(reply((NAME + ".", 60, "IN", "SRV", "10 5 8080 a.example.com."), kind="SRV"))
    for _ in range(data.draw(st.integers(1, 4))):
        wire[data.draw(st.integers(0, len(wire) - 1))] = data.draw(st.integers(0, 255))
    with contextlib.suppress(UnusableReply):
        parse_reply(bytes(wire[: data.draw(st.integers(0, len(wire)))]), NAME, "SRV", 7)


def chained(pointers):
    """A reply whose records share a name of so many compression pointers that lead to one another."""
    wire = bytearray(reply())
    chain = wire[:0]
    at = last = 12
    for _ in range(pointers):
        at = last
        last = len(wire) + 11 + len(chain)
        chain += (0xC000 | at).to_bytes(2)
    wire += b"\0" + (10).to_bytes(2) + bytes(6) + len(chain).to_bytes(2) + chain  # in a NULL record
    wire += ((0xC000 | last).to_bytes(2) + b"\0\1\0\1" + bytes(4) + b"\0\4\xc0\0\2\1") * 20
    wire[6:8] = (21).to_bytes(2)
    return bytes(wire)


def test_a_chain_of_pointers_has_a_limit():
    assert len(parse_reply(chained(100), NAME, "A", 7).addresses) == 20
    with pytest.raises(UnusableReply, match="pointer"):
        parse_reply(chained(2000), NAME, "A", 7)


def test_a_target_that_is_no_host_is_left_out():
    """Its name can't be looked up."""
    row = (NAME + ".", 60, "IN", "SRV", r"0 0 80 a\046.example.com.", "0 0 80 b.example.com.")
    assert [
        target.host for target in parse_reply(reply(row, kind="SRV"), NAME, "SRV", 7).targets
    ] == ["b.example.com"]


def test_a_name_server_whose_name_could_not_be_queried_is_refused():
    wire = reply((NAME + ".", 60, "IN", "NS", f"{'a' * 40}.{'b' * 23}.test."), kind="NS")
    long_label = wire.replace(b"\x28aaaa", b"\x40aaaa").replace(b"\x17bbbb", b"bbbbb")
    with pytest.raises(UnusableReply, match="label"):
        parse_reply(long_label, NAME, "NS", 7)

    longest = f"{'a' * 63}.test"
    wire = reply((NAME + ".", 60, "IN", "NS", f"{longest}."), kind="NS")
    assert parse_reply(wire, NAME, "NS", 7).nameservers == {longest}

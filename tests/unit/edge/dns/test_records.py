"""Records, checked against dnspython's reader."""

import dns.name
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.records import parse_record
from gslb.edge.dns.wire import decode_name
from gslb.model import Record

GOOD = [
    ("A", "192.0.2.1"),
    ("AAAA", "2001:db8::1"),
    ("AAAA", "::ffff:192.0.2.1"),
    ("MX", "10 mail"),
    ("MX", "0 mail.example.net."),
    ("CNAME", "@"),
    ("CNAME", "Other.Example.net."),
    ("NS", "ns1"),
    ("PTR", "host"),
    ("TXT", '"v=spf1 -all"'),
    ("TXT", 'one "two three" four'),
    ("TXT", r'"a\"b\\c\065"'),
    ("TXT", '""'),
    ("SRV", "0 5 5060 sip"),
    ("CAA", '0 issue "ca.example; account=1"'),
    ("CAA", '128 iodef "mailto:a@b.example"'),
    ("NAPTR", '100 10 "u" "sip+E2U" "!^.*$!sip:info@example.com!" .'),
    ("SSHFP", "1 1 aabbccdd00112233445566778899aabbccddeeff"),
    ("TLSA", "3 1 1 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"),
]
ORIGIN = dns.name.from_text("example.com")


@pytest.mark.parametrize(("kind", "data"), GOOD)
def test_rdata_is_what_dnspython_makes_of_it(kind, data):
    rr = parse_record(Record("Www.Example.com", kind, 60, data), "example.com")
    reference = dns.rdata.from_text(
        dns.rdataclass.IN, dns.rdatatype.from_text(kind), data, origin=ORIGIN, relativize=False
    )
    assert rr.rdata.lower() == reference.to_wire().lower()
    assert (decode_name(rr.owner), rr.type, rr.ttl_s) == ("www.example.com.", reference.rdtype, 60)


@pytest.mark.parametrize(
    ("kind", "data", "message"),
    [
        ("A", "192.0.2", "192.0.2"),
        ("A", "192.0.2.1 192.0.2.2", "1 field"),
        ("A", "", "field"),
        ("AAAA", "192.0.2.1", "192.0.2.1"),
        ("MX", "mail", "2 fields"),
        ("MX", "70000 mail", "70000"),
        ("MX", "ten mail", "ten"),
        ("CNAME", "a..b", "empty label"),
        ("CNAME", "x" * 64, "longer than 63"),
        ("TXT", "v=DKIM1; p=x", "double quotes"),
        ("TXT", '"open', "double quotes"),
        ("TXT", "x" * 256, "over 255"),
        ("SRV", "0 5 sip", "4 fields"),
        ("CAA", "999 issue x", "CAA"),
        ("TLSA", "3 1 1 zz", "TLSA"),
        ("BOGUS", "x", "known: A, AAAA"),
        ("A", "192.0.2.1 ; mine", "double quotes"),
    ],
)
def test_mistakes_are_reported_in_one_line(kind, data, message):
    with pytest.raises(ValueError, match=message.replace(".", r"\.")) as caught:
        parse_record(Record("www.example.com", kind, 60, data), "example.com")
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize("ttl_s", [-1, 2**31])
def test_a_ttl_has_31_bits(ttl_s):
    with pytest.raises(ValueError, match="TTL"):
        parse_record(Record("www.example.com", "A", ttl_s, "192.0.2.1"), "example.com")


@given(
    st.sampled_from(["A", "AAAA", "MX", "TXT", "SRV", "CAA", "NAPTR", "SSHFP", "TLSA", "CNAME"]),
    st.text(max_size=60),
)
def test_any_text_is_a_record_or_a_value_error(kind, data):
    try:
        rr = parse_record(Record("www.example.com", kind, 60, data), "example.com")
    except ValueError as error:
        assert str(error)  # noqa: PT017 - both ways are fine, nothing else is
    else:
        dns.rdata.from_wire(1, rr.type, rr.rdata, 0, len(rr.rdata))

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
        ("TXT", 'v=DKIM1; p="x"', "double quotes"),
        ("TXT", '"open', "double quotes"),
        ("TXT", f'"{"x" * 256}"', "over 255"),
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


def strings_of(data, kind="TXT"):
    rr = parse_record(Record("example.com", kind, 60, data), "example.com")
    return list(dns.rdata.from_wire(1, rr.type, rr.rdata, 0, len(rr.rdata)).strings)


@pytest.mark.parametrize("kind", ["TXT", "SPF"])
@pytest.mark.parametrize(
    ("data", "strings"),
    [
        ("v=spf1 include:_spf.example.net -all", [b"v=spf1 include:_spf.example.net -all"]),
        (" two  spaces (and more)\n", [b"two  spaces (and more)"]),
        ("v=DMARC1; p=none;", [b"v=DMARC1; p=none;"]),
        (r"v=DMARC1\; p=none\059", [b"v=DMARC1; p=none;"]),
        (r"say \"hi\" to a\\b", [rb'say "hi" to a\b']),
        ("v=spf1\xa0-all", [b"v=spf1 -all"]),
        ("voilà, grüße", ["voilà, grüße".encode()]),
        ("x" * 255, [b"x" * 255]),
        ("x" * 254 + r"\;\;", [b"x" * 254 + b";", b";"]),
        ("ü" * 128, ["ü".encode() * 127 + b"\xc3", b"\xbc"]),
        ("k=rsa; p=" + "A" * 736, [b"k=rsa; p=" + b"A" * 246, b"A" * 255, b"A" * 235]),
        ('"a b" "c"', [b"a b", b"c"]),
        (r"\# 4 0161 0162", [b"a", b"b"]),
        (r"\#1 fan", [b"#1 fan"]),
    ],
)
def test_a_text_without_quotes_is_one_value(kind, data, strings):
    assert strings_of(data, kind) == strings


@pytest.mark.parametrize(
    ("data", "message"),
    [
        ("p=AAAA\nBBBB", "line break"),
        ("C:\\", "backslash"),
        (r"a \999", "not a byte"),
        ('5" disk', "double quotes"),
        ("x" * 65_280, "the limit is 65,535"),
    ],
    ids=lambda value: value[:20],
)
def test_invalid_texts(data, message):
    with pytest.raises(ValueError, match=message):
        strings_of(data)


def test_a_word_keeps_the_quotes_of_its_value():
    assert strings_of('key="a b"') == [b'key="a b"']


def test_the_longest_text():
    assert len(b"".join(strings_of("x" * 65_279))) == 65_279

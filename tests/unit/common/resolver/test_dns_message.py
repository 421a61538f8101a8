"""The limits in front of dnslib. test_dns_query.py has those of pointer chains and labels."""

import contextlib
import struct

import dns.message
import dns.rrset
import dnslib
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.resolver.dns_message import (
    REPLY_TYPES,
    MalformedMessage,
    data_text,
    parse_message,
)

LONGEST_NAME = b"\1a" * 127 + b"\0"


def record(kind, data, owner=b"\xc0\x0c"):
    return owner + struct.pack("!HHIH", getattr(dnslib.QTYPE, kind), 1, 60, len(data)) + data


def reply(*records, name=b"\1a\0", flags=0x8000):
    header = struct.pack("!6H", 7, flags, 1, len(records), 0, 0)
    return header + name + b"\0\1\0\1" + b"".join(records)


def test_a_full_message_of_pointers_to_the_longest_name_is_parsed():
    wire = reply(*[record("A", bytes(4))] * 4000, name=LONGEST_NAME)
    assert len(parse_message(wire).rr) == 4000


def test_a_record_of_empty_strings_is_parsed():
    assert len(parse_message(reply(record("TXT", bytes(5000)))).a.rdata.data) == 5000


def test_a_reverse_name_with_pointers_to_its_ancestors_is_parsed():
    name = "0." * 32 + "ip6.arpa."
    message = dns.message.make_response(dns.message.make_query(name, "PTR"))
    for start in range(0, 16, 2):
        message.authority.append(dns.rrset.from_text(name[start:], 60, "IN", "NS", name))
    assert len(parse_message(message.to_wire()).auth) == 8


def test_pointers_to_every_label_of_the_longest_name_are_refused():
    records = [record("A", bytes(4), (0xC00C + 2 * label).to_bytes(2)) for label in range(127)]
    with pytest.raises(MalformedMessage, match="too many labels"):
        parse_message(reply(*records, name=LONGEST_NAME))


@pytest.mark.parametrize(
    ("wire", "reason"),
    [
        (reply(record("NS", b"\1b\xc0\x0c"), name=LONGEST_NAME), "name is too long"),
        (reply(name=b"\1a" * 1000)[:-4], "name is too long"),
        (reply(record("A", bytes(5))), "wrong length"),
        (reply(record("A", bytes(3))) + b"\0", "wrong length"),
        (reply(record("TXT", b"")), "wrong length"),
        (reply(record("RRSIG", b"\0")) + bytes(30), "incomplete"),
        (reply(name=b"\xc0\x0c"), "invalid"),
    ],
    ids=[
        "long name",
        "endless name",
        "long data",
        "short data",
        "no data",
        "negative length",
        "pointer loop",
    ],
)
def test_a_malformed_message_is_refused(wire, reason):
    with pytest.raises(MalformedMessage, match=reason):
        parse_message(wire)


def test_a_truncated_reply_may_end_within_a_record():
    assert parse_message(reply(record("A", bytes(4)), flags=0x8200)[:-2]).header.tc


def test_data_that_gslb_does_not_need_is_not_decoded():
    assert parse_message(reply(record("HTTPS", b"\xff"))).a.rdata.data == b"\xff"


@given(st.sampled_from(sorted({*REPLY_TYPES, "OPT"})), st.binary(max_size=40))
def test_no_data_causes_another_error(kind, data):
    with contextlib.suppress(MalformedMessage):
        parse_message(reply(record(kind, data)))


def test_a_single_zero_group_of_an_address_is_not_compressed():
    wire = reply(record("AAAA", bytes.fromhex("20010db8000000010002000300040005")))
    assert data_text(parse_message(wire).a) == "2001:db8:0:1:2:3:4:5"

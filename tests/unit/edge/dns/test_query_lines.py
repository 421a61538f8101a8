"""The lines of the query log."""

import json

import dnslib
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.query_lines import FIELDS, QueryLines

AT = 1_767_225_599.25
SUBNET = dnslib.EDNSOption(8, bytes((0, 1, 24, 0, 192, 0, 2)))


def query(name="www.example.com", kind="A", *options) -> dnslib.DNSRecord:
    message = dnslib.DNSRecord.question(name, kind)
    if options:
        message.add_ar(dnslib.EDNS0(opts=list(options)))
    return message


def answer(to: dnslib.DNSRecord, *records: str, rcode: int = 0) -> bytes:
    reply = to.reply()
    reply.header.rcode = rcode
    reply.add_answer(*(record for text in records for record in dnslib.RR.fromZone(text)))
    return bytes(reply.pack())


def read(query_wire: bytes, answer_wire: bytes | None, **regions) -> dict:
    lines = QueryLines("json")
    lines.regions = {"192.0.2.10": "eu-west", "2001:db8::1": "eu-west"}
    line = lines([AT, "198.51.100.1", "udp", query_wire, answer_wire])
    return json.loads(line)


def test_a_steered_answer_names_the_region():
    question = query("www.example.com", "A", SUBNET)
    reply = answer(
        question, "www.example.com 60 CNAME x.example.com", "x.example.com 60 A 192.0.2.10"
    )
    line = read(question.pack(), reply)
    assert list(line) == list(FIELDS)
    assert line == {
        "time": "2025-12-31T23:59:59.250Z",
        "client": "198.51.100.1",
        "subnet": "192.0.2.0/24",
        "transport": "udp",
        "name": "www.example.com.",
        "type": "A",
        "rcode": "NOERROR",
        "addresses": "192.0.2.10",
        "region": "eu-west",
        "bytes": len(reply),
    }


@pytest.mark.parametrize(
    ("question", "records", "rcode", "expected"),
    [
        (
            query(kind="AAAA"),
            ["www.example.com 5 AAAA 2001:db8::1"],
            0,
            ("AAAA", "NOERROR", "2001:db8::1", "eu-west"),
        ),
        (query(kind="MX"), ["www.example.com 5 MX 1 a.b"], 0, ("MX", "NOERROR", "", "")),
        (query("nothing.example"), [], 3, ("A", "NXDOMAIN", "", "")),
        (query(kind="HTTPS"), [], 0, ("HTTPS", "NOERROR", "", "")),
    ],
)
def test_other_answers(question, records, rcode, expected):
    line = read(question.pack(), answer(question, *records, rcode=rcode))
    assert (line["type"], line["rcode"], line["addresses"], line["region"]) == expected


def test_a_name_can_not_forge_a_line():
    wire = bytearray(query("aaaaa.example").pack())
    wire[13:18] = b'"\\\n\x00.'
    assert read(bytes(wire), None)["name"] == r"\034\092\010\000\046.example."


@given(st.binary(max_size=80))
def test_any_packet_has_a_line(wire):
    assert read(wire, None)["rcode"] == ""

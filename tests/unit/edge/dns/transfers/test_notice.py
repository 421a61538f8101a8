"""Notices as dnspython reads them; test_notifier.py sends them."""

import time

import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.tsig
import pytest

from gslb.edge.dns.transfers.notice import notice, result
from gslb.model import TsigKey

KEY = TsigKey("Key.example", "hmac-sha512", b"x" * 32)


@pytest.mark.parametrize("number", [0, 65_535])
def test_a_notice_has_only_the_question_for_the_soa_record(number):
    expected = dns.message.make_query("example.com", "SOA", id=number, flags=dns.flags.AA)
    expected.set_opcode(dns.opcode.NOTIFY)
    assert notice("example.com", number, None, 0) == expected.to_wire()


def test_a_notice_is_signed():
    keyring = {
        dns.name.from_text("key.example"): dns.tsig.Key("key.example", KEY.secret, KEY.algorithm)
    }
    message = dns.message.from_wire(
        notice("example.com", 7, KEY, int(time.time())), keyring=keyring
    )
    assert (message.id, message.opcode(), message.had_tsig) == (7, dns.opcode.NOTIFY, True)
    assert message.flags & dns.flags.AA


@pytest.mark.parametrize(
    ("answer", "rcode"),
    [
        (b"\0\7\xa4\0" + bytes(8), 0),
        (b"\0\7\xa4\5" + bytes(8), 5),
        (b"\0\7\x24\0" + bytes(8), None),
        (b"\0\6\xa4\0" + bytes(8), None),
        (b"\0\7\xa4", None),
    ],
)
def test_only_a_matching_notify_response_yields_an_rcode(answer, rcode):
    assert result(answer, b"\0\7\x24\0") == rcode

"""UPDATE messages as they come: whole, compressed, cut and mutilated."""

import contextlib
import random

import pytest

from gslb.edge.dns.updates.message import parse_update
from gslb.edge.dns.updates.tsig import update_signature
from gslb.edge.dns.wire import read_name
from gslb.errors import WireError

DATA = {
    "A": "192.0.2.1",
    "AAAA": "2001:db8::1",
    "CNAME": "Mail",
    "MX": "10 Mail",
    "TXT": '"a" "b"',
    "NS": "Mail",
    "CAA": '0 issue "example.net"',
    "SRV": "0 1 993 Mail",
    "PTR": "Mail",
    "TLSA": f"3 1 1 {32 * '00'}",
    "NAPTR": '1 2 "s" "http" "" Mail',
    "SSHFP": f"1 1 {20 * '00'}",
    "HTTPS": "1 mail alpn=h2",
    "DS": "1 8 1 " + 40 * "0",
}


def test_an_update_that_dnspython_writes_is_read(client):
    update = client.message()
    update.present("www", "TXT")
    update.add("Mail", 60, "MX", "10 mail.example.com.")  # a name that may be compressed
    wire = update.to_wire()
    message = parse_update(wire)
    assert message.zone == b"\7example\3com\0"
    assert message.prerequisites == ((b"\3www\7example\3com\0", 16, 255, 0, b""),)
    assert message.changes == (
        (b"\4mail\7example\3com\0", 15, 1, 60, b"\0\n\4mail\7example\3com\0"),
    )
    assert update_signature(wire).key == b"\7certbot\0"


@pytest.mark.parametrize("kind", DATA)
def test_the_data_of_each_type_is_checked(client, kind):
    update = client.message()
    update.add("x", 60, kind, DATA[kind])
    [record] = parse_update(update.to_wire()).changes
    assert record.rdata == update.update[0][0].to_digestable(update.origin)
    fixed = b"\7example\3com\0\0\6\0\1\xc0\x0c" + record.type.to_bytes(2, "big") + b"\0\1\0\0\0\0"
    for data in (
        record.rdata + b"\0" * (kind not in {"CAA", "TLSA", "SSHFP"}) + b"\5" * (kind == "TXT"),
        b"\5",
    ):
        wire = bytes(4) + b"\0\1\0\0\0\1\0\0" + fixed + len(data).to_bytes(2, "big") + data
        if data != record.rdata:
            with pytest.raises(WireError):
                parse_update(wire)


def test_anything_else_is_formerr(client):
    update = client.message()
    update.add("_acme-challenge", 60, "TXT", "x")
    wire = update.to_wire()
    rng = random.Random(2136)
    end = update_signature(wire).start  # after the signature is verified, the message is whole
    for parse, size in ((parse_update, end), (update_signature, len(wire))):
        for length in range(12, size):
            with pytest.raises(WireError) as error:
                parse(wire[:length])
            assert error.value.rcode == 1
    for _ in range(5000):
        broken = bytearray(wire)
        for _ in range(rng.randint(1, 4)):
            broken[rng.randrange(4, len(wire))] = rng.randrange(256)
        for parse in (parse_update, update_signature):
            with contextlib.suppress(WireError):
                parse(bytes(broken))


@pytest.mark.parametrize(
    "wire", [b"\xc0\0", b"\xc0", b"\1a\xc0\0", b"\1a" * 200 + b"\0", b"\5ab", b"\x40", b"", b"\1a"]
)
def test_names_without_an_end_or_too_long_are_refused(wire):
    with pytest.raises(WireError):
        read_name(wire, 0)

"""TSIG: dnspython reads what we sign, and its errors are those of RFC 8945."""

import dns.message
import dns.tsig
import pytest

from gslb.edge.dns.updates.request import result_name
from gslb.edge.dns.updates.tsig import BADTIME, FUDGE_MAX_S


@pytest.mark.parametrize("key", ["certbot", "admin"])
def test_a_response_is_signed(client, key):
    update = client.message(key)
    update.add("_acme-challenge", 60, "TXT", "x")
    wire = update.to_wire()
    now_s = update.tsig[0].time_signed
    request = client.verifier.update(wire, now_s)
    assert request.result == 0
    answer = dns.message.from_wire(
        request.response(0, now_s), keyring=update.keyring, request_mac=update.mac
    )
    assert (answer.had_tsig, answer.rcode(), answer.id) == (True, 0, update.id)


@pytest.mark.parametrize(
    ("options", "late_s", "error"),
    [
        ({}, 0, "NOERROR"),
        ({}, 299, "NOERROR"),
        ({}, 301, "BADTIME"),
        ({}, -301, "BADTIME"),
        ({"secret": b"x" * 32}, 0, "BADSIG"),
        ({"secret": b"x" * 32}, 500, "BADSIG"),
        ({"key": "nobody"}, 0, "BADKEY"),
        ({"algorithm": "hmac-sha512"}, 0, "BADKEY"),
        ({"zone": "example.org"}, 0, "BADKEY"),
    ],
)
def test_errors(client, options, late_s, error):
    update = client.message(**options)
    wire = update.to_wire()
    now_s = update.tsig[0].time_signed + late_s
    request = client.verifier.update(wire, now_s)
    assert result_name(request.result) == error
    raised = {
        "BADTIME": dns.tsig.PeerBadTime,
        "BADSIG": dns.tsig.PeerBadSignature,
        "BADKEY": dns.tsig.PeerBadKey,
    }
    if error != "NOERROR":
        response = request.response(request.result, now_s)
        assert response[3] & 15 == 9
        with pytest.raises(raised[error]):
            dns.message.from_wire(response, keyring=update.keyring, request_mac=update.mac)


def test_a_long_fudge_is_not_believed(client):
    update = client.message()
    update.use_tsig(update.keyring, fudge=60_000)
    now_s = update.tsig[0].time_signed + FUDGE_MAX_S + 1
    assert client.verifier.update(update.to_wire(), now_s).result == BADTIME


def test_each_byte_is_signed(client):
    update = client.message()
    update.add("_acme-challenge", 60, "TXT", "x")
    wire = update.to_wire()
    now_s = update.tsig[0].time_signed
    for at in range(2, len(wire)):  # the ID may change, as when a server forwards it
        broken = wire[:at] + bytes((wire[at] ^ 1,)) + wire[at + 1 :]
        assert client.verifier.update(broken, now_s).result, at

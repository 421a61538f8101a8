"""Requests without a signature, with a wrong one, and signed queries."""

import dataclasses

import dns.message
import dns.name
import dns.tsig
import dns.update
import pytest

from gslb.edge.dns.updates.request import SECRETS_MAX, RequestVerifier, result_name
from gslb.edge.dns.wire import error_response


@pytest.mark.parametrize(
    ("zone", "result"), [("example.com", "REFUSED"), ("example.org", "NOTAUTH")]
)
def test_an_update_without_a_signature_is_refused(client, zone, result):
    for edns in (False, True):
        update = dns.update.UpdateMessage(zone)
        update.use_edns(edns)
        request = client.verifier.update(update.to_wire(), 0)
        assert result_name(request.result) == result
        assert dns.message.from_wire(request.response(request.result, 0)).rcode() == request.result


def signed_query(name, key, secret):
    query = dns.message.make_query(name, "SOA")
    query.use_tsig({dns.name.from_text(key): dns.tsig.Key(key, secret, "hmac-sha256")})
    return query, query.to_wire(), query.tsig[0].time_signed


def test_the_answer_to_a_signed_query_is_signed(client, tools):
    query, wire, now_s = signed_query("example.com", "certbot", tools.SECRET)
    request = client.verifier.query(wire, now_s)
    response = request.response(0, now_s, error_response(wire, 0))
    answer = dns.message.from_wire(response, keyring=query.keyring, request_mac=query.mac)
    assert (answer.had_tsig, answer.rcode(), request.result) == (True, 0, 0)
    late = client.verifier.query(wire, now_s + 999)
    assert (
        client.verifier.reason(late, now_s + 999)
        == "the client's clock differs by 999 s from this node's"
    )
    with pytest.raises(dns.tsig.PeerBadTime):
        dns.message.from_wire(
            late.response(late.result, now_s + 999), keyring=query.keyring, request_mac=query.mac
        )


def test_a_query_counts_by_the_key_of_its_zone_else_by_any_of_that_name(client, tools):
    """Hundreds of zones may have a key of one name: strangers must not make us try all their secrets."""
    zone = client.plan.zones["example.com"]
    names = [f"z{number}.example" for number in range(SECRETS_MAX + 2)]
    zones = {}
    for name in names:
        key = dataclasses.replace(tools.CERTBOT, secret=name.encode())
        zones[name] = dataclasses.replace(zone, origin=name, updates=(key,))
    verifier = RequestVerifier(dataclasses.replace(client.plan, zones=zones))
    for queried, secret, result in (
        (f"www.{names[-1]}", names[-1], 0),
        ("example", names[0], 0),
        ("example", names[-1], 16),
        (names[0], "x", 16),
    ):
        _, wire, now_s = signed_query(queried, "certbot", secret.encode())
        assert verifier.query(wire, now_s).result == result


@pytest.mark.parametrize(
    ("options", "late_s", "result", "reason"),
    [
        (
            {"key": "certbit"},
            0,
            "BADKEY",
            "there is no key certbit in the `updates` of example.com, but certbot, admin",
        ),
        (
            {"algorithm": "hmac-md5.sig-alg.reg.int"},
            0,
            "BADKEY",
            "the client signs with hmac-md5.sig-alg.reg.int, but the key certbot is for hmac-sha256",
        ),
        (
            {"secret": b"other"},
            0,
            "BADSIG",
            "the client's secret for the key certbot differs from that in `updates`",
        ),
        ({}, -400, "BADTIME", "the client's clock differs by 400 s from this node's"),
        ({"zone": "example.org"}, 0, "BADKEY", "this node has no zone example.org"),
    ],
)
def test_the_reason_names_what_to_mend(client, options, late_s, result, reason):
    update = client.message(**options)
    wire = update.to_wire()
    now_s = update.tsig[0].time_signed + late_s
    request = client.verifier.update(wire, now_s)
    assert (result_name(request.result), client.verifier.reason(request, now_s)) == (result, reason)


def test_a_key_is_good_for_its_own_zone(client):
    """The same name may stand for another secret elsewhere."""
    zone = client.plan.zones["example.com"]
    zones = {
        zone.origin: zone,
        "example.org": dataclasses.replace(zone, origin="example.org", updates=()),
    }
    verifier = RequestVerifier(dataclasses.replace(client.plan, zones=zones))
    for name, result in (("example.com", "NOERROR"), ("example.org", "BADKEY")):
        update = client.message(zone=name)
        assert (
            result_name(verifier.update(update.to_wire(), update.tsig[0].time_signed).result)
            == result
        )

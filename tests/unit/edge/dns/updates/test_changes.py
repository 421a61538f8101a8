"""What an update may change, and what its prerequisites see (RFC 2136 §3)."""

import pytest

from gslb.edge.dns import zones
from gslb.edge.dns.updates.changes import CLASS_ANY, META_TYPES_MIN, find_changes
from gslb.edge.dns.updates.message import UpdateMessage, UpdateRecord
from gslb.edge.dns.wire import TXT, A, RRset, encode_name
from gslb.edge.dns.zones import Zones
from gslb.errors import WireError


def test_values_of_a_name_are_a_set(client):
    for value in ("one", "two", "one"):
        update = client.message()
        update.add("_acme-challenge", 60, "TXT", value)
        assert client.send(update) == "NOERROR"
    assert sorted(client.values()) == ["one", "two"]
    update = client.message()
    update.delete("_acme-challenge", "TXT", "one")
    assert (client.send(update), client.values()) == ("NOERROR", ["two"])
    update = client.message()
    update.replace("_acme-challenge", 60, "TXT", "three")  # what lego does: delete the set, and add
    assert (client.send(update), client.values()) == ("NOERROR", ["three"])
    update = client.message()
    update.delete("_acme-challenge")
    assert (client.send(update), client.values()) == ("NOERROR", [])


@pytest.mark.parametrize(
    ("key", "name", "kind", "data", "result"),
    [
        ("certbot", "_acme-challenge.a.b", "TXT", "x", "NOERROR"),
        ("certbot", "_ACME-challenge", "TXT", "x", "NOERROR"),
        ("certbot", "other", "TXT", "x", "REFUSED"),
        ("certbot", "x_acme-challenge", "TXT", "x", "REFUSED"),
        ("certbot", "_acme-challenge", "A", "192.0.2.1", "REFUSED"),
        ("certbot", "_acme-challenge.away", "TXT", "x", "REFUSED"),  # beside a CNAME
        ("admin", "office", "A", "192.0.2.1", "NOERROR"),
        ("admin", "office", "AAAA", "2001:db8::1", "REFUSED"),
        ("admin", "api", "A", "192.0.2.1", "REFUSED"),  # a service
        ("admin", "api", "TXT", "x", "NOERROR"),
        ("admin", "host.sub", "A", "192.0.2.1", "REFUSED"),  # below a delegation
        # as a DKIM key of 4096 bits
        ("admin", "long", "TXT", " ".join(["x" * 250] * 3), "NOERROR"),
        ("admin", "long", "TXT", " ".join(["x" * 250] * 33), "REFUSED"),
        ("admin", "www.example.org.", "TXT", "x", "NOTZONE"),
    ],
)
def test_a_key_may_set_its_names_and_types(client, key, name, kind, data, result):
    update = client.message(key)
    update.add(name, 60, kind, data)
    assert client.send(update) == result


def test_a_refusal_says_what_the_key_may_set(client):
    update = client.message()
    update.add("www", 60, "A", "192.0.2.1")
    with pytest.raises(
        WireError, match=r"may not set A of www.example.com, only TXT of _acme-challenge.ex"
    ):
        client.changes(update)


def test_records_of_the_configuration_stay(client):
    for key, args in (
        ("admin", ("www",)),
        ("admin", ("www", "TXT")),
        ("admin", ("www", "TXT", '"of the configuration"')),
        ("certbot", ("_acme-challenge.old", "TXT")),
    ):
        update = client.message(key)
        update.delete(*args)
        assert client.send(update) == "REFUSED"
    update = client.message("admin")
    update.delete("www", "TXT", "another")
    update.delete("nothing")
    update.add("www", 60, "TXT", '"of the configuration"')
    assert (client.send(update), client.values("www")) == ("NOERROR", [])


@pytest.mark.parametrize(
    ("method", "args", "result"),
    [
        ("present", ("www",), "NOERROR"),
        ("present", ("api", "A"), "NOERROR"),
        ("present", ("no",), "NXDOMAIN"),
        ("present", ("www", "A"), "NXRRSET"),
        ("present", ("www", "TXT", '"of the configuration"'), "NOERROR"),
        ("present", ("www", "TXT", "other"), "NXRRSET"),
        ("absent", ("www",), "YXDOMAIN"),
        ("absent", ("www", "TXT"), "YXRRSET"),
        ("absent", ("www", "A"), "NOERROR"),
        ("absent", ("no",), "NOERROR"),
        ("absent", ("office",), "YXDOMAIN"),
        ("present", ("office", "A", "192.0.2.1"), "NOERROR"),
    ],
)
def test_prerequisites(client, method, args, result):
    first = client.message("admin")
    first.add("office", 60, "A", "192.0.2.1")
    assert client.send(first) == "NOERROR"
    update = client.message("admin")
    getattr(update, method)(*args)
    update.add("new", 60, "A", "192.0.2.2")
    assert client.send(update) == result
    assert len(client.values("new", A)) == (result == "NOERROR")


@pytest.mark.parametrize(
    ("kind", "cls", "ttl_s", "rdata"),
    [
        (META_TYPES_MIN, 1, 0, b"x"),
        (16, CLASS_ANY, 9, b""),
        (16, CLASS_ANY, 0, b"x"),
        (16, 1, 9, b""),
    ],
)
def test_changes_of_a_wrong_form_are_formerr(client, tools, kind, cls, ttl_s, rdata):
    zones = Zones(client.plan.zones.values(), client.plan.services.values())
    change = UpdateRecord(encode_name("_acme-challenge.example.com."), kind, cls, ttl_s, rdata)
    message = UpdateMessage(encode_name("example.com."), (), (change,))
    with pytest.raises(WireError) as error:
        find_changes(zones, zones.by_origin[message.zone], tools.CERTBOT, message)
    assert error.value.rcode == 1


def test_a_name_has_at_most_eight_labels_below_its_zone(client):
    deepest = client.message()
    deeper = client.message()
    deepest.add("_acme-challenge" + ".a" * 7, 60, "TXT", "x")
    deeper.add("_acme-challenge" + ".a" * 8, 60, "TXT", "x")
    assert client.send(deepest) == "NOERROR"
    with pytest.raises(WireError, match="more than 8 labels"):
        client.changes(deeper)


def test_a_record_set_must_fit_into_an_answer(client):
    full = client.message()
    more = client.message()
    replaced = client.message()
    for number in range(243):
        full.add("_acme-challenge", 60, "TXT", f"{number:0255}")
    more.add("_acme-challenge", 60, "TXT", "x" * 255)
    replaced.replace("_acme-challenge", 60, "TXT", "x" * 255)
    assert client.send(full) == "NOERROR"
    with pytest.raises(WireError, match="would not fit into an answer"):
        client.changes(more)
    assert client.send(replaced) == "NOERROR"


def test_a_large_record_set_is_built_once_for_a_whole_update(client, monkeypatch):
    """A thousand entries for a name with 2,400 values stalled control for two seconds."""
    update = client.message()
    update.add("_acme-challenge", 60, "TXT", "first")
    assert client.send(update) == "NOERROR"

    built = []
    monkeypatch.setattr(zones, "RRset", lambda *fields: built.append(fields) or RRset(*fields))
    update = client.message()
    for number in range(100):
        update.present("_acme-challenge")
        update.add("_acme-challenge", 60, "TXT", str(number))
    assert len(client.changes(update)) == 100
    assert 0 < [fields[1] for fields in built].count(TXT) < 5

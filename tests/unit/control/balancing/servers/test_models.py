"""The admin API's requests about servers: what is accepted, and which field an error names."""

import json

import pytest

from gslb.admin.request_schema import read
from gslb.control.balancing.servers.models import NewServer, ServerChange, validation_error
from gslb.errors import ChangeRefused
from gslb.model import Registration

NEW = {"pool": "web", "host": "127.0.0.1", "port": 9004}


def test_server_change_contains_only_the_given_fields():
    change = read(ServerChange, b'{"weight": 3, "status": null}')
    assert change.changes() == {"weight": 3, "status": None}
    assert read(ServerChange, b"").changes() == {}


def test_a_server_without_an_id_is_its_address():
    assert read(NewServer, json.dumps(NEW).encode()).id == "127.0.0.1:9004"
    assert read(NewServer, json.dumps({**NEW, "host": "::1"}).encode()).id == "[::1]:9004"
    assert read(NewServer, json.dumps({**NEW, "server_id": "x"}).encode()).id == "x"


@pytest.mark.parametrize(
    ("change", "field", "message"),
    [
        ({"weight": -1}, "weight", "0"),
        ({"weight": "3"}, "weight", "integer"),
        ({"weight": 1.5}, "weight", "integer"),
        ({"weight": True}, "weight", "integer"),
        ({"weight": 10**30}, "weight", "10000"),
        ({"max_connections": 1_000_001}, "max_connections", "1000000"),
        ({"timeout_ms": 9}, "timeout_ms", "10"),
        ({"status": "active"}, "status", "MAINTENANCE"),
        ({"protocol": "udp"}, "protocol", "tcp"),
        ({"health_check_url": "health"}, "health_check_url", "/health"),
        ({"port": 0}, "port", "1"),
        ({"port": 65536}, "port", "65535"),
        ({"host": "[::1]"}, "host", "brackets"),
        ({"host": "a b"}, "host", "DNS name"),
        ({"pool": "we/b"}, "pool", "name"),
        ({"server_id": "a/b"}, "server_id", "id"),
        ({"server_id": "x" * 64}, "server_id", "63"),
        ({"cpu": 1}, "cpu", "known: weight"),
        ({"host": None}, "host", "string"),
    ],
)
def test_the_wrong_field_is_named(change, field, message):
    with pytest.raises(ChangeRefused) as refused:
        read(NewServer, json.dumps({**NEW, **change}).encode())
    assert (refused.value.status, refused.value.field) == (400, field)
    assert message in str(refused.value)


@pytest.mark.parametrize("field", ["pool", "host", "port"])
def test_what_is_missing_is_named(field):
    with pytest.raises(ChangeRefused, match=f"{field}: is missing"):
        read(
            NewServer,
            json.dumps({key: value for key, value in NEW.items() if key != field}).encode(),
        )


@pytest.mark.parametrize(
    "body", [b"{", b"[]", b"7", b"\xff", b'{"weight": 1, "weight"', b"[" * 4000, b"null"]
)
def test_a_body_that_is_no_object_is_refused(body):
    with pytest.raises(ChangeRefused) as refused:
        read(ServerChange, body)
    assert refused.value.status == 400


@pytest.mark.parametrize(
    ("row", "message"),
    [
        (Registration("web", "a", "h", 1), ""),
        (Registration("web", "a", weight=1), ""),
        (Registration("web", "a", "h", 1, protocol="https"), ""),
        (Registration("web", "a", "h", 1, protocol="udp"), "protocol"),
        (Registration("web", "a", "h", 0), "port"),
        (Registration("web", "a", "h", "80"), "port"),
        (Registration("web", "a", weight=-1), "weight"),
        (Registration("web", "a/b", "h", 1), "server_id"),
        (Registration("web", "a", health_check_url="x"), "health_check_url"),
        (Registration("web", "a\n", weight=1), "not a name"),
        (Registration("web", "a", weight=1, created_at=float("nan")), "times"),
        (Registration("web", "a", port=10**30), "only a host or a port"),
    ],
)
def test_a_row_is_validated_like_a_request(row, message):
    error = validation_error(row)
    assert bool(error) == bool(message)
    assert message in error

"""The commands and the API for servers of one region's node, which all tests leave as it was."""

import pytest

from tests.support.registry_region import serving
from tests.support.sample_edits import equal_weights
from tests.support.sandbox import until
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e]


@pytest.fixture(scope="module")
def region(tmp_path_factory):
    """One node for the tests that leave it as it was."""
    box = equal_weights(SmallSandbox(tmp_path_factory.mktemp("region")))
    (box.config / "token").write_text("sesame")
    box.file("gslb.yaml").add("secrets", {"admin_token": {"file": "token"}})
    with serving(box) as (found, _):
        yield found


def test_commands_say_what_would_be_right(region):
    gslb = region.box.gslb
    for words, code, says in [
        (("drain", "web/nobody"), 1, "no server 'nobody' in pool 'web'"),
        (("drain", "web-1"), 2, "write POOL/ID"),
        (("remove", "web/web-1"), 1, "configured or discovered"),
        (("set", "web/web-1"), 2, "nothing to change"),
        (("set", "web/web-1", "--weight", "-1"), 2, "weight"),
        (("add", "wed", "--host", "127.0.0.1", "--port", "9"), 2, "no pool 'wed'; known: web"),
        (("add", "web", "--host", "127.0.0.1", "--port", "9", "--protocol", "udp"), 2, "udp"),
    ]:
        out = gslb("servers", *words, "--region", "eu-west")
        assert out.returncode == code, (words, out)
        assert says in out.stderr
    assert gslb("servers", "drain", "web/web-1", "--region", "nowhere").returncode == 2
    out = gslb("servers", "drain", "web/nobody")  # the only region of the files that runs here
    assert out.returncode == 1 and "nobody" in out.stderr
    out = gslb("servers", "list")
    assert out.returncode == 2


def test_drain_and_undrain(region):
    port = region.port("web-1")
    assert region.ask("POST", "/v1/servers/web/web-1/drain")[1]["status"] == "MAINTENANCE"
    until(lambda: port not in region.servers_seen(), 5, "no new requests")
    assert region.box.status("9471")["servers"]["web/web-1"]["state"] == "draining"
    assert region.ask("GET", "/v1/summary")[1]["active_servers"] == 2
    assert region.ask("POST", "/v1/servers/web/web-1/undrain")[1]["status"] == "ACTIVE"
    until(lambda: port in region.servers_seen(), 5, "requests again")
    assert region.registry()["rows"] == 0


def test_a_rows_own_check_takes_its_server_out_and_in(region):
    assert (
        region.register("checked", health_check_url="http://127.0.0.1:1/health", timeout_ms=2000)[0]
        == 201
    )
    until(
        lambda: region.ask("GET", "/v1/servers/web/checked")[1]["state"] == "down",
        15,
        "the check to fail",
    )
    until(lambda: region.spare not in region.servers_seen(), 5, "it to be left alone")
    region.ask("PATCH", "/v1/servers/web/checked", {"health_check_url": "/health"})
    until(
        lambda: region.ask("GET", "/v1/servers/web/checked")[1]["state"] == "up",
        15,
        "the check to pass",
    )
    region.ask("PATCH", "/v1/servers/web/checked", {"health_check_url": None, "protocol": "tcp"})
    until(
        lambda: region.ask("GET", "/v1/servers/web/checked")[1]["reason"] == "connected",
        15,
        "a bare connection",
    )
    assert region.ask("DELETE", "/v1/servers/web/checked")[0] == 200


def test_the_api_answers_bad_words_alike(region):
    listen, admin, edge = (int(region.box.ports[port]) for port in ("8101", "9471", "9470"))
    for method, path, body, code, field in [
        (
            "POST",
            "/v1/servers",
            {"pool": "web", "host": "127.0.0.1", "port": 9, "weight": -1},
            400,
            "weight",
        ),
        ("POST", "/v1/servers", {"pool": "web", "host": "127.0.0.1"}, 400, "port"),
        ("POST", "/v1/servers", {"pool": "no", "host": "127.0.0.1", "port": 9}, 400, "pool"),
        ("POST", "/v1/servers", {"pool": "web", "host": "127.0.0.1", "port": listen}, 400, "port"),
        (
            "POST",
            "/v1/servers",
            {"pool": "web", "host": "::ffff:127.0.0.1", "port": admin},
            400,
            "port",
        ),
        ("POST", "/v1/servers", {"pool": "web", "host": "localhost", "port": admin}, 400, "port"),
        ("POST", "/v1/servers", {"pool": "web", "host": "localhost", "port": edge}, 400, "port"),
        (
            "POST",
            "/v1/servers",
            {"pool": "web", "server_id": "web-1", "host": "127.0.0.1", "port": 9},
            409,
            "host",
        ),
        ("POST", "/v1/servers", b"{", 400, None),
        ("POST", "/v1/servers", b"[" * 4000, 400, None),
        ("POST", "/v1/servers", b"{" + b" " * 5000 + b"}", 413, None),
        ("PATCH", "/v1/servers/web/web-1", {"host": "10.0.0.1"}, 400, "host"),
        ("PATCH", "/v1/servers/web/nobody", {"weight": 1}, 404, None),
        ("DELETE", "/v1/servers/web/web-1", None, 409, None),
        ("DELETE", "/v1/servers/web/nobody", None, 404, None),
        ("GET", "/v1/servers/web/nobody", None, 404, None),
        ("GET", "/v1/servers/nobody", None, 404, None),
        ("GET", "/v1/servers/web/nobody/metrics", None, 404, None),
        ("POST", "/v1/servers/web/nobody/drain", None, 404, None),
        ("PUT", "/v1/servers/web/web-1", {}, 405, None),
    ]:
        got, answer = region.ask(method, path, body)
        assert got == code, (method, path, body, answer)
        assert answer["error"] and answer.get("field") == field
    assert region.registry()["rows"] == 0


def test_registering_is_idempotent_by_id(region):
    code, made = region.register("same", weight=2)
    again, kept = region.register("same", weight=2)
    assert (code, again) == (201, 200)
    assert kept["updated_at"] == made["updated_at"]
    assert region.ask("GET", "/v1/servers/same")[1]["server_id"] == "same"
    other = int(region.box.ports["9012"])
    code, moved = region.register("same", other, max_connections=7)
    assert (code, moved["port"], moved["weight"], moved["max_connections"]) == (200, other, 2, 7)
    assert region.ask("DELETE", "/v1/servers/web/same")[0] == 200
    assert region.ask("DELETE", "/v1/servers/web/same")[0] == 404


def test_a_change_over_tcp_needs_the_token(region):
    server = "/v1/servers/web/web-1"
    for method, path in (("POST", "/v1/servers"), ("PATCH", server), ("DELETE", server)):
        assert region.ask(method, path, {"weight": 2}, tcp=True)[0] == 401
    assert region.ask("GET", "/v1/servers")[0] == 200
    assert (
        region.ask("PATCH", "/v1/servers/web/web-1", {"weight": 3}, token="sesame", tcp=True)[0]
        == 200
    )
    assert region.ask("POST", "/v1/servers/web/web-1/reset")[0] == 200

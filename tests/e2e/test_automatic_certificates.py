"""A real cluster gets its certificates from Pebble, which rejects nonces and delays validations."""

import json
import socket
import ssl
import stat
import time

import pytest
from cryptography import x509

from tests.support.pebble import Pebble
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("pebble", "redis-server")]

MAC_KEY = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
WWW = "www.example.com"
AUTO = {"certificates": "auto"}


def configure(box: SmallSandbox, pebble: Pebble, redis: RedisServer) -> None:
    """eu-west and the front door of edge-1 use automatic certificates for a name and a wildcard."""
    (box.config / "us-east.yaml").unlink()
    (box.config / "root.pem").write_text(pebble.manage("/roots/0"))
    (box.config / "cluster.key").write_text("k" * 64)
    (box.config / "mac.key").write_text(MAC_KEY)
    file = box.file("gslb.yaml")
    file.update(
        "",
        services={WWW: {"regions": ["eu-west"], "aliases": ["*.apps.example.com"]}},
        secrets={"cluster": {"file": "cluster.key"}},
        reload={"canary": "0s"},
        acme={
            "agree_to_terms": True,
            "email": "ops@example.com",
            "directory": pebble.url,
            "ca": pebble.ca,
            "external_account": {"key_id": "kid-1", "key": {"file": "mac.key"}},
        },
    )
    file.set("state/redis", [redis.url])
    file.update("probe", ca="root.pem", resolvers=[f"127.0.0.1:{box.dns[1]}"])
    file.set("zones/example.com/nameservers", {"ns1": ["127.0.0.1"]})
    front_door = {"address": f"127.0.0.1:{box.ports['8080']}", "tls": AUTO}
    file.set("edge/frontdoor/listen", [front_door])

    region = box.file("eu-west.yaml")
    region.update("", addresses=["127.0.0.1"], url=f"https://eu.example.com:{box.ports['8101']}")
    region.set("balancer/listen", [{"address": f"127.0.0.1:{box.ports['8101']}", "tls": AUTO}])


def served_serial(box: SmallSandbox, sample_port: str, name: str = WWW) -> int:
    """Request a page as a client that trusts only Pebble, and return the certificate's serial."""
    context = ssl.create_default_context(cafile=box.config / "root.pem")
    with (
        socket.create_connection(("127.0.0.1", box.ports[sample_port]), 10) as plain,
        context.wrap_socket(plain, server_hostname=name) as secure,
    ):
        secure.sendall(f"GET / HTTP/1.1\r\nHost: {name}\r\n\r\n".encode())
        if secure.recv(12) not in {b"HTTP/1.1 200", b"HTTP/1.1 302", b"HTTP/1.1 307"}:
            raise ConnectionError("the node doesn't serve yet")
        return x509.load_der_x509_certificate(secure.getpeercert(binary_form=True)).serial_number


def test_from_the_first_start_to_a_revocation_and_a_restart(tmp_path):
    box = SmallSandbox(tmp_path / "cluster")
    pebble = Pebble(tmp_path / "pebble", box.dns, faults=True, mac_key=MAC_KEY)
    with RedisServer() as redis, pebble:
        until(lambda: bool(pebble.manage("/roots/0")), 20, "Pebble listens")
        configure(box, pebble, redis)
        started = time.monotonic()
        with running(box.cluster()):
            until(lambda: bool(served_serial(box, "8101")), 120, "HTTPS in the region")
            until(lambda: box.status()["regions"]["eu-west"]["state"] == "up", 60, "the region")
            print(f"HTTPS works {time.monotonic() - started:.1f} s after the start")
            until(
                lambda: bool(served_serial(box, "8101", "a.apps.example.com")), 60, "the wildcard"
            )
            leaked = served_serial(box, "8101")
            until(lambda: served_serial(box, "8080") == leaked, 20, "HTTPS at the front door")
            assert box.metric('gslb_acme_orders_total{result="issued"}', "9470") == 3
            assert box.metric('gslb_acme_orders_total{result="failed"}', "9470") == 0

            result = box.gslb("certificates", "revoke", WWW)
            assert result.returncode == 0, result.stderr
            status = json.loads(pebble.manage(f"/cert-status-by-serial/{leaked:x}"))
            assert (status["Status"], status["Reason"]) == ("Revoked", 1)
            until(lambda: served_serial(box, "8101") != leaked, 60, "a new certificate")
            replacement = served_serial(box, "8101")

    with running(box.cluster(), "eu-west-backends", "eu-west"):
        until(lambda: served_serial(box, "8101") == replacement, 30, "HTTPS without Redis and CA")
    files = [*box.folder.glob("run/state/*/certificates"), *box.folder.glob("run/state/*/acme")]
    assert [stat.S_IMODE(file.stat().st_mode) for file in files] == [0o600] * 3

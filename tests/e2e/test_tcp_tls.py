"""TCP listeners with TLS in real nodes, with Mosquitto behind them and its clients in front."""

import contextlib
import json
import socket
import ssl
import subprocess

import pytest

from tests.support.clusters.automatic_certificates import AUTO, MAC_KEY, configure
from tests.support.clusters.sandbox import free_port, get, running, until
from tests.support.dns.reference_dns import started
from tests.support.services.redis_server import RedisServer
from tests.support.tls.certificates import Authority
from tests.support.tls.pebble import Pebble

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("mosquitto", "mosquitto_pub", "mosquitto_sub"),
]

MQTT = "mqtt.example.com"
CONNECT, ACCEPTED = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0", b"\x20\x02\0\0"
PING, PONG = b"\xc0\0", b"\xd0\0"


@pytest.fixture
def broker(tmp_path):
    """The settings of a pool with one Mosquitto."""
    port = free_port()
    config = tmp_path / "mosquitto.conf"
    config.write_text(f"listener {port} 127.0.0.1\nallow_anonymous true\n")
    with started(tmp_path, "mosquitto", "-c", str(config)):
        until(lambda: socket.create_connection(("127.0.0.1", port)).close() is None, 20, "MQTT")
        yield {"servers": [{"host": "127.0.0.1", "port": port}], "health": {"type": "tcp"}}


def mosquitto(program, port, ca, *words):
    command = [f"mosquitto_{program}", "-h", "127.0.0.1", "-p", port, "--cafile", ca, "-t", "t"]
    return subprocess.run(
        [*map(str, (*command, *words))], capture_output=True, timeout=30, check=False
    )


@contextlib.contextmanager
def session(port, ca, name=None):
    """An MQTT session. Without a name, it sends no SNI."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.check_hostname = name is not None
    with (
        socket.create_connection(("127.0.0.1", port), 10) as plain,
        context.wrap_socket(plain, server_hostname=name) as secure,
    ):
        secure.sendall(CONNECT)
        if secure.recv(4) != ACCEPTED:
            raise ConnectionError("the node has no server yet")
        yield secure


def presented_names(port, ca, name=None):
    with session(port, ca, name) as secure:
        return {value for _, value in secure.getpeercert()["subjectAltName"]}


def test_clients_with_and_without_certificates_through_a_renewal_and_a_restart(
    small, broker, tmp_path
):
    authority = Authority(tmp_path)
    ca = authority.file
    issued = authority.issue("127.0.0.1", MQTT)
    device = authority.issue("device-1")
    public, private = free_port(), free_port()
    tls = {"certificates": [issued.pair]}
    west = small.file("eu-west.yaml")
    west.add("balancer/pools/mqtt", broker)
    west.add("balancer/access_log", {"file": str(tmp_path / "access.log")})
    for port, keys in (
        (public, {"tls": tls, "may_bypass": ["/*"]}),
        (private, {"tls": tls | {"client_ca": ca}}),
    ):
        west.append("balancer/listen", {"address": f"127.0.0.1:{port}", "tcp": "mqtt", **keys})
    checked = small.gslb("check")
    assert checked.returncode == 0, checked.stderr

    message = tmp_path / "message"
    message.write_bytes(bytes(range(256)) * 4000)
    with running(small.cluster(), "eu-west"):
        until(lambda: bool(presented_names(public, ca)), 30, "MQTT with TLS")
        identity = "--cert", device.certificate, "--key", device.key
        published = mosquitto("pub", private, ca, *identity, "-q", "1", "-r", "-f", message)
        assert published.returncode == 0, published.stderr
        assert mosquitto("pub", private, ca, "-q", "1", "-r", "-m", "forged").returncode != 0
        received = mosquitto("sub", public, ca, "--tls-alpn", "mqtt", "-C", "1", "-N")
        is_intact = received.stdout == message.read_bytes()
        assert is_intact, received.stderr
        assert small.metric('gslb_client_handshake_failures_total{reason="tls_error"}') == 1

        def logged_sizes():
            lines = map(json.loads, (tmp_path / "access.log").read_text().splitlines())
            return [line["bytes_received"] for line in lines if line["pool"] == "mqtt"]

        until(lambda: max(logged_sizes(), default=0) > 1_024_000, 20, "the publisher in the log")

        with session(public, ca) as held:
            authority.issue("127.0.0.1", MQTT, "new.example.com").copy_to(issued)
            until(lambda: "new.example.com" in presented_names(public, ca), 20, "the renewal")
            for command in ("reload", "restart"):
                done = small.gslb(command, "--node", small.admin_url("eu-west"))
                assert done.returncode == 0, done.stderr
                held.sendall(PING)
                assert held.recv(2) == PONG
                assert "new.example.com" in presented_names(public, ca)


@pytest.mark.needs("pebble", "redis-server")
@pytest.mark.parametrize("has_https", [False, True], ids=["alone", "beside HTTPS"])
def test_automatic_certificates(small, broker, tmp_path, has_https):
    port = free_port()
    ca = small.config / "root.pem"
    small.constants["control.certificates.acme.issuer.DISCOVERY_S"] = 0
    pebble = Pebble(tmp_path / "pebble", small.dns, mac_key=MAC_KEY)
    with RedisServer() as redis, pebble:
        until(lambda: bool(pebble.manage("/roots/0")), 20, "Pebble listens")
        configure(small, pebble, redis)
        shared, west = small.file("gslb.yaml"), small.file("eu-west.yaml")
        shared.set("edge/frontdoor/listen", [])
        shared.add(f"services/{MQTT}", {"regions": ["eu-west"], "tcp_pool": "mqtt"})
        if not has_https:
            address = f"127.0.0.1:{small.ports['8101']}"
            west.set("url", f"http://{address}")
            west.set("balancer/listen", [address])
        west.add("balancer/pools/mqtt", broker)
        west.append("balancer/listen", {"address": f"127.0.0.1:{port}", "tcp": "mqtt", "tls": AUTO})

        with running(small.cluster(), "eu-west-backends", "eu-west") as cluster:
            if not has_https:  # HTTP needs none of these certificates
                report = f"http://{address}/.well-known/gslb"
                until(lambda: get(report).json()["state"] == "up", 30, "the region")
            cluster.start("edge-1")
            until(lambda: presented_names(port, ca, MQTT) == {MQTT}, 120, "the certificate")
            assert presented_names(port, ca) == {MQTT}
            # It verifies the chain, but can't be told a name other than the address.
            published = mosquitto("pub", port, ca, "--insecure", "-q", "1", "-m", "hello")
            assert published.returncode == 0, published.stderr
            if not has_https:
                assert small.metric('gslb_acme_orders_total{result="issued"}', "edge-1") == 1

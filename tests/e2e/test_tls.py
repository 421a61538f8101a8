"""TLS of whole nodes: names, resumption across workers, renewal, redirects; curl and openssl are the judges."""

import os
import re
import signal
import socket
import ssl
import subprocess
from dataclasses import dataclass

import pytest

from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import Sandbox, free_port, running, until
from tests.support.tls.certificates import Authority, Issued

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("curl", "openssl")]


@dataclass
class Secure:
    """A region of two workers and an edge, both with TLS."""

    box: Sandbox
    authority: Authority
    default: Issued
    ports: dict[str, int]

    def curl(
        self, host: str, *words: str, port: str = "tls", path: str = "/", scheme: str = "https"
    ):
        """curl for `host` at one of the ports; stdout is the answer with its head."""
        where = f"{host}:{self.ports[port]}"
        return subprocess.run(
            [
                "curl",
                "-sS",
                "-i",
                "--http1.1",
                "--max-time",
                "10",
                "--cacert",
                str(self.authority.file),
                "--resolve",
                f"{where}:127.0.0.1",
                *words,
                f"{scheme}://{where}{path}",
            ],
            capture_output=True,
            text=True,
            check=False,
        )

    def s_client(self, *words: str, port: str = "tls") -> str:
        """What `openssl s_client` says of a handshake."""
        done = subprocess.run(
            [
                "openssl",
                "s_client",
                "-connect",
                f"127.0.0.1:{self.ports[port]}",
                "-CAfile",
                str(self.authority.file),
                *words,
            ],
            input="GET / HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n",
            capture_output=True,
            text=True,
            errors="replace",  # with HTTP/2, it may print binary frames before it exits
            check=False,
            timeout=20,
        )
        return done.stdout + done.stderr

    def subject(self, name: str) -> str:
        """The common name of the certificate that is shown for `name`."""
        found = re.search(r"subject=.*CN ?= ?(\S+)", self.s_client("-servername", name))
        return found[1] if found else ""

    def status(self) -> dict:
        return self.box.status("eu-west")

    def workers(self) -> dict[int, int]:
        return {
            p["index"]: p["pid"]
            for p in self.status()["processes"]
            if p["role"] == "worker" and p["ready"]
        }


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tls")
    authority = Authority(folder / "keys")
    default = authority.issue("eu.example.com", "www.example.com", "127.0.0.1")
    wildcard = authority.issue("*.apps.example.com", kind="rsa")
    box = Sandbox(folder)
    names = ("tls", "redirect", "base", "front", "frontredirect", "mtls")
    ports = {name: free_port() for name in names} | {"plain": box.ports["8101"]}
    address = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    tls = {"certificates": [default.pair]}
    west = box.file("eu-west.yaml")
    west.update(
        "balancer",
        workers=2,
        response_headers={"set": {"Strict-Transport-Security": "max-age=60", "X-Site": "eu"}},
        listen=[
            address["plain"],
            {
                "address": address["tls"],
                "tls": {"certificates": [default.pair, wildcard.pair]},
                "http2": True,
            },
            {"address": address["redirect"], "redirect_to_https": True},
            {
                "address": address["base"],
                "redirect_to_https": f"https://www.example.com:{ports['tls']}",
            },
            {
                "address": address["mtls"],
                "name": "staff",
                "tls": tls | {"min_version": "1.3", "client_ca": authority.file},
            },
            {"address": "unix:http.sock", "mode": "600"},
        ],
    )
    checked = {
        "servers": [{"id": "door", "host": "127.0.0.1", "port": ports["front"]}],
        "tls": {"ca": authority.file, **default.pair},
        "health": {"type": "tls", "interval": "1s"},
    }
    west.add("balancer/pools/checked", checked)
    staff = {"match": {"listener": "staff", "path": "/staff"}, "respond": {"status": 202}}
    west.prepend("balancer/routes", staff | {"client_certificate": "required"})
    front_door = [
        f"127.0.0.1:{box.ports['8080']}",
        {"address": address["front"], "tls": tls, "http2": True},
        {"address": address["frontredirect"], "redirect_to_https": True},
    ]
    box.file("gslb.yaml").set("edge/frontdoor/listen", front_door)
    box.file("gslb.yaml").add(
        "alerts", {"rules": {"certificate_renewal": {"days": 100, "for": "0s"}}}
    )
    one = Secure(box, authority, default, ports)
    cluster = box.cluster()
    cluster.members["eu-west-backends"].command.remove(f"127.0.0.1:{ports['front']}")
    with running(cluster, "edge-1", "eu-west", "eu-west-backends"):
        plain = f"http://127.0.0.1:{ports['plain']}/"
        until(lambda: get(plain, host="www.example.com").status == 200, 30, "the region")
        until(lambda: len(one.workers()) == 2, 20, "two workers")
        until(lambda: box.front_region() == "eu-west", 20, "the front door")
        yield one


# A region


def test_https_is_served_and_verified(secure):
    done = secure.curl("www.example.com", "--http1.1")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.startswith("HTTP/1.1 200")


def test_the_server_is_told_that_it_was_https(secure):
    shown = secure.s_client("-quiet", "-servername", "www.example.com")
    assert "200 OK" in shown
    # an https target is right here, and nowhere else
    assert (
        "HTTP/1.1 200"
        in secure.curl("www.example.com", "--request-target", "https://www.example.com/").stdout
    )
    assert (
        "HTTP/1.1 421"
        in secure.curl("www.example.com", "--request-target", "http://www.example.com/").stdout
    )


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("eu.example.com", "eu.example.com"),
        ("WWW.example.com", "eu.example.com"),
        ("a.apps.example.com", "*.apps.example.com"),
        ("b.a.apps.example.com", "eu.example.com"),
        ("elsewhere.example.org", "eu.example.com"),
    ],
)
def test_the_certificate_follows_the_name(secure, name, shown):
    assert secure.subject(name) == shown


def test_without_a_name_the_first_certificate_is_shown(secure):
    assert "CN = eu.example.com" in secure.s_client("-noservername").replace("CN=", "CN = ")


@pytest.mark.parametrize("version", ["tls1_2", "tls1_3"])
def test_tls_1_2_and_1_3_are_spoken(secure, version):
    assert f"New, TLSv1.{version[-1]}" in secure.s_client(
        f"-{version}"
    ) or f"Protocol  : TLSv1.{version[-1]}" in (secure.s_client(f"-{version}"))


def test_older_tls_is_not(secure):
    assert "no peer certificate available" in secure.s_client(
        "-tls1_1", "-cipher", "ALL:@SECLEVEL=0"
    )


def test_clients_choose_http_2_or_1_1(secure):
    assert "ALPN protocol: h2" in secure.s_client("-alpn", "http/1.1,h2")
    assert "ALPN protocol: http/1.1" in secure.s_client("-alpn", "http/1.1")
    assert "ALPN protocol: http/1.1" in secure.s_client(
        "-alpn", "h2,http/1.1", "-tls1_3", port="mtls"
    )
    for port in ("tls", "front"):
        assert secure.curl("www.example.com", "--http2", port=port).stdout.startswith("HTTP/2 200")


def served_by(secure, context, session):
    """One request on a new connection: the session for the next, whether this one was resumed."""
    raw = socket.create_connection(("127.0.0.1", secure.ports["tls"]), timeout=10)
    with context.wrap_socket(raw, server_hostname="www.example.com", session=session) as sock:
        sock.sendall(b"GET / HTTP/1.1\r\nHost: www.example.com\r\nConnection: close\r\n\r\n")
        while sock.recv(65536):
            pass
        return sock.session, sock.session_reused


def test_sessions_are_resumed_at_every_worker_and_after_a_replacement(secure):
    context = ssl.create_default_context(cafile=str(secure.authority.file))
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    session, reused = served_by(secure, context, None)
    assert not reused
    for _ in range(20):  # the kernel spreads connections over both workers
        session, reused = served_by(secure, context, session)
        assert reused
    before = secure.workers()
    for pid in before.values():
        os.kill(pid, signal.SIGKILL)
    until(
        lambda: (
            {*secure.workers()} == {1, 2} and not {*secure.workers().values()} & {*before.values()}
        ),
        20,
        "both",
    )
    until(lambda: secure.curl("www.example.com").returncode == 0, 10, "TLS is back")
    for _ in range(10):
        session, reused = served_by(secure, context, session)
        assert reused, "the parent's ticket keys outlive the workers"


def test_openssl_gets_no_ticket_for_tls_1_2(secure):
    output = secure.s_client("-tls1_2")
    assert "New, TLSv1.2" in output
    assert "TLS session ticket" not in output


@pytest.fixture
def restored(secure):
    """The default certificate is put back behind a test that replaces it."""
    files = {path: path.read_bytes() for path in (secure.default.certificate, secure.default.key)}
    yield
    for path, data in files.items():
        path.write_bytes(data)
    until(
        lambda: secure.subject("www.example.com") == "eu.example.com",
        15,
        "the certificate that was there",
    )


@pytest.mark.usefixtures("restored")
def test_a_renewed_certificate_is_served_and_open_connections_go_on(secure):
    context = ssl.create_default_context(cafile=str(secure.authority.file))
    raw = socket.create_connection(("127.0.0.1", secure.ports["tls"]), timeout=10)
    with context.wrap_socket(raw, server_hostname="www.example.com") as sock:
        request = b"GET / HTTP/1.1\r\nHost: www.example.com\r\n\r\n"
        sock.sendall(request)
        assert sock.recv(65536).startswith(b"HTTP/1.1 200")
        old = sock.getpeercert(True)
        # another kind of key, too: nothing of the old one may stay behind
        secure.authority.issue("www.example.com", kind="rsa", common_name="renewed").copy_to(
            secure.default
        )
        until(lambda: secure.subject("www.example.com") == "renewed", 15, "the new certificate")
        for sigalgs in ("ECDSA+SHA256:RSA-PSS+SHA256", "RSA-PSS+SHA256"):
            assert "CN = renewed" in secure.s_client("-sigalgs", sigalgs).replace("CN=", "CN = ")
        sock.sendall(request)
        assert sock.recv(65536).startswith(b"HTTP/1.1 200")
        assert sock.getpeercert(True) == old
    # a pair that does not fit changes nothing and is told
    good = secure.default.key.read_bytes()
    secure.default.key.write_bytes(secure.authority.issue("www.example.com").key.read_bytes())
    port = secure.box.admin_port("eu-west")

    def problem() -> str:
        rows = {row["certificate"]: row["problem"] for row in secure.status()["certificates"]}
        return rows[str(secure.default.certificate)]

    until(lambda: "is not the key of its certificate" in problem(), 15, "the problem in the status")
    assert secure.subject("www.example.com") == "renewed"
    assert secure.curl("www.example.com").returncode == 0
    refused = secure.box.gslb("reload", "--node", f"http://127.0.0.1:{port}")
    assert refused.returncode == 2 and "eu-west.yaml:" in refused.stdout + refused.stderr
    secure.default.key.write_bytes(good)
    # The alert rule of this cluster has `days: 100`.
    until(lambda: problem() == "expires in 90 days: renew it", 15, "the key is accepted again")


@pytest.mark.usefixtures("restored")
def test_a_broken_chain_stays_unused_when_processes_are_replaced(secure, tmp_path):
    issuer = Authority(tmp_path, "issuer", secure.authority)
    working, broken = (
        issuer.issue("www.example.com", common_name=name) for name in ("working", "broken")
    )
    working.certificate.write_bytes(working.certificate.read_bytes() + issuer.file.read_bytes())
    working.copy_to(secure.default)
    until(lambda: secure.subject("www.example.com") == "working", 15, "the new certificate")
    broken.copy_to(secure.default)

    def keeps_it(replaced=frozenset()) -> None:
        def is_refused():
            status = secure.status()
            ready = {one["pid"] for one in status["processes"] if one["ready"]}
            is_reported = "lacks the intermediate" in str(status["certificates"])
            return is_reported and len(secure.workers()) == 2 and ready.isdisjoint(replaced)

        until(is_refused, 30, "the refusal")
        assert secure.subject("www.example.com") == "working"

    keeps_it()
    for role in ("control", "worker"):
        pids = {one["pid"] for one in secure.status()["processes"] if one["role"] == role}
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        keeps_it(pids)
    for command in ("reload", "restart"):
        done = secure.box.gslb(command, "--node", secure.box.admin_url("eu-west"))
        assert done.returncode == 0, done.stderr
        keeps_it()


def test_a_reload_adds_a_name(secure):
    node = "--node", secure.box.admin_url("eu-west")
    added = secure.authority.issue("added.example.com")
    west = secure.box.file("eu-west.yaml")
    west.prepend("balancer/listen/1/tls/certificates", added.pair)
    assert secure.box.gslb("reload", *node).returncode == 0
    until(
        lambda: secure.subject("added.example.com") == "added.example.com",
        10,
        "the added certificate",
    )
    west.remove("balancer/listen/1/tls/certificates/0")
    assert secure.box.gslb("reload", *node).returncode == 0
    until(
        lambda: secure.subject("added.example.com") != "added.example.com", 10, "it is gone again"
    )


def test_expiry_is_a_metric_and_a_warning(secure):
    metrics = get(f"{secure.box.admin_url('eu-west')}/metrics").body.decode()
    labels = r'certificate="\*.apps.example.com",listener="([^"]+)"'
    found = re.search(rf"gslb_tls_certificate_expiry_seconds\{{{labels}\}} (\S+)", metrics)
    assert found is not None and found[1] == f"127.0.0.1:{secure.ports['tls']}"
    assert float(found[2]) > 1.7e9


def test_clients_show_a_certificate_where_they_must(secure):
    client = secure.authority.issue("client")
    shown = ("--cert", str(client.certificate), "--key", str(client.key))
    assert "HTTP/1.1 200" in secure.curl("www.example.com", *shown, port="mtls").stdout
    assert secure.curl("www.example.com", port="mtls").returncode != 0
    stranger = Authority(secure.box.folder / "other", "somebody else").issue("client")
    shown = ("--cert", str(stranger.certificate), "--key", str(stranger.key))
    assert secure.curl("www.example.com", *shown, port="mtls").returncode != 0
    assert secure.curl("www.example.com", "--tls-max", "1.2", port="mtls").returncode != 0


def test_a_worker_has_the_client_certificate_of_a_pool_from_its_start(secure):
    log = (secure.box.folder / "run/eu-west.log").read_text()
    assert "starts with 2 workers" in log
    assert "could not be read" not in log


def test_a_route_matches_its_listener(secure):
    client = secure.authority.issue("client")
    shown = ("--cert", str(client.certificate), "--key", str(client.key))
    for port, matches in (("mtls", True), ("tls", False)):
        response = secure.curl("www.example.com", *shown, port=port, path="/staff").stdout
        assert (response.split()[1] == "202") is matches


def test_http_is_redirected_to_https(secure):
    same = "https://www.example.com"
    for port, base in (("redirect", same), ("base", f"{same}:{secure.ports['tls']}")):
        done = secure.curl("www.example.com", port=port, path="/a/b?c=d", scheme="http")
        assert done.stdout.startswith("HTTP/1.1 301 ")
        assert f"Location: {base}/a/b?c=d\n" in done.stdout.replace("\r", "")
        assert "X-Site: eu" in done.stdout
        assert "Strict-Transport-Security" not in done.stdout
        assert secure.curl(
            "www.example.com", "-d", "x", port=port, scheme="http"
        ).stdout.startswith("HTTP/1.1 308 ")
        assert secure.curl("evil.example.org", port=port, scheme="http").stdout.startswith(
            "HTTP/1.1 421 "
        )
    metrics = get(f"{secure.box.admin_url('eu-west')}/metrics").body.decode()
    assert 'gslb_http_refused_total{code="308"} 2.0' in metrics


def test_a_unix_socket_serves(secure):
    path = secure.box.config / "http.sock"
    done = secure.curl("www.example.com", "--unix-socket", str(path), port="plain", scheme="http")
    assert done.stdout.startswith("HTTP/1.1 200 ")
    assert path.stat().st_mode & 0o777 == 0o600


# The front door


def test_the_front_door_forwards_what_it_would_redirect_from_https_to_http(secure):
    done = secure.curl("www.example.com", port="front", path="/x?y")
    assert done.stdout.startswith("HTTP/1.1 200 ")
    assert '/x?y", "host": "www.example.com' in done.stdout
    assert secure.curl("other.example.com", "-k", port="front").stdout.startswith("HTTP/1.1 421 ")


def test_the_front_door_redirects_http_to_https(secure):
    done = secure.curl("www.example.com", port="frontredirect", path="/x", scheme="http")
    assert (
        done.stdout.startswith("HTTP/1.1 301 ")
        and "Location: https://www.example.com/x" in done.stdout
    )
    assert secure.curl("x.example.org", port="frontredirect", scheme="http").stdout.startswith(
        "HTTP/1.1 421 "
    )


def test_a_certificate_that_ends_soon_is_one_alert_with_all_who_use_it(secure):
    def texts():
        return [
            one["text"]
            for one in secure.status()["alerts"]
            if "certificate eu.example.com until" in one["text"]
        ]

    # a check was shown the one that this listener has
    users = "checked/door", f"127.0.0.1:{secure.ports['tls']}"

    def texts_with_both_users():
        found = texts()
        return all(user in " ".join(found) for user in users) and found

    assert len(until(texts_with_both_users, 15, "both users")) == 1
    # After a restart by another test, the alert is back before the first check.
    series = 'gslb_checked_certificate_expiry_seconds{target="checked/door"}'
    metrics = f"{secure.box.admin_url('eu-west')}/metrics"
    until(lambda: series.encode() in get(metrics).body, 15, "the check's metric")
    assert 80 * 86_400 < secure.box.metric(series) < 90 * 86_400

"""Runs each pair of configurations in docs/howto/coming-from.md, and sends the same requests to both.

Only addresses and paths are changed: 10.0.x.y becomes 127.0.x.y, ports become free ones, and files are in a temporary
folder. The servers of a pool are in one /24, and answer with what they have received.
"""

import contextlib
import http.client
import json
import re
import socket
import ssl
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.support.clusters.sandbox import ROOT, Sandbox, free_port, running, until
from tests.support.config.config_file import parse
from tests.support.proxy.reference_proxies import haproxy_at, nginx_at, traefik_at
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

PAGE = (ROOT / "docs/howto/coming-from.md").read_text()
WWW = "www.example.com"
OFFICE = "127.0.9.1"
LARGE = bytes(70_000)

# Each product adds headers of its own, so only those that the examples configure are compared.
REQUEST_HEADERS = (
    "Host", "X-Forwarded-For", "X-Real-IP", "X-Forwarded-Proto", "X-Forwarded-Prefix", "X-Client", "Cookie",
    "Client-Cert", "Client-Cert-Subject",
)  # fmt: skip
RESPONSE_HEADERS = ("Strict-Transport-Security", "X-Frame-Options", "X-Powered-By")


@dataclass(frozen=True)
class Case:
    """A request, with the status that both must send, and the /24 of the server that gets it."""

    target: str
    status: int = 200
    pool: int | None = None
    host: str = WWW
    method: str = "GET"
    body: bytes | None = None
    headers: dict[str, str] = field(default_factory=dict)
    client: str = "127.0.7.7"
    is_secure: bool = True
    has_certificate: bool = False


FORGED = {"X-Forwarded-For": OFFICE, "X-Real-IP": OFFICE, "X-Forwarded-Proto": "http"}
CASES = {
    "nginx": [
        Case("/a/b?c=d", pool=1, headers={"Cookie": "a=b"}),
        Case("/", pool=1, headers=FORGED),
        Case("/a?b=c", 301, is_secure=False),
        Case("/a?b=c", 301, host="example.com"),
        Case("/api/users?page=2", pool=2),
        Case("/api/users", pool=2, method="POST", body=b"{}"),
        Case("/apiary", pool=1),
        Case("/admin/users", pool=1, client=OFFICE),
        Case("/admin/users", 403, headers=FORGED),
        Case("/%61dmin/users", 403),
        Case("/a/../admin/users", 403),
        Case("/form", 413, method="POST", body=LARGE),
        Case("/upload", pool=1, method="POST", body=LARGE),
        Case("/healthz"),
    ],
    "HAProxy": [
        *[Case("/", pool=1, headers=FORGED)] * 3,  # none goes to the backup server
        Case("/", pool=1, has_certificate=True),
        Case("/", pool=1, headers={"Client-Cert": ":AAAA:", "Client-Cert-Subject": "CN=admin"}),
        Case("/", 403, client="127.0.66.1"),
        Case("/faq", 302),
        Case("/v1/users?page=2", pool=2, host="api.example.com", headers={"X-Client": "forged"}),
        Case("/static/users", pool=2, host="api.example.net", method="PUT", body=LARGE),
        Case("/v1/users", pool=3, host="api.example.com", headers={"X-Canary": "1"}),
        Case("/", pool=1, headers={"X-Canary": "1"}),
        Case("/static/a.css", pool=4, headers={"Cookie": "a=b"}),
        Case("/images/a.png", pool=4),
    ],
    "Traefik": [
        Case("/a/b?c=d", pool=1, headers=FORGED),
        Case("/", pool=1, host="example.com"),
        Case("/a?b=c", 301, is_secure=False),
        Case("/a", 308, is_secure=False, method="POST", body=b"a"),
        Case("/api/users?page=2", pool=2),
        Case("/api/users", pool=2, method="POST", body=b"{}"),
        Case("/api/users", 413, method="POST", body=LARGE),
        Case("/api/users", pool=1, method="PUT", body=LARGE),
        Case("/", pool=3, host="admin.example.com", client=OFFICE),
        Case("/", 403, host="admin.example.com", headers=FORGED),
        Case("/", 404, host="api.example.com"),
    ],
}


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        received = {
            "pool": int(self.server.server_address[0].split(".")[2]),
            "request": f"{self.command} {self.path}",
            "headers": {name: self.headers.get_all(name) for name in REQUEST_HEADERS},
            "body_bytes": len(self.rfile.read(int(self.headers.get("Content-Length", 0)))),
        }
        body = json.dumps(received).encode()
        head = b"HTTP/1.1 200 OK\r\nX-Powered-By: echo\r\nContent-Length: %d\r\n\r\n" % len(body)
        self.wfile.write(head + body)

    do_GET = do_POST = do_PUT = answer  # noqa: N815 - the names of http.server


class EchoServer(ThreadingHTTPServer):
    def server_bind(self):
        """Unlike the base class, don't look up the name of the address."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)

    def handle_error(self, request, client_address):
        """Health checks reset their connections."""


@pytest.fixture(scope="module")
def server_port():
    """Runs every server that the page names, on one port."""
    port = free_port()
    hosts = set(re.findall(r"10(\.0\.\d+\.\d+):8000", PAGE))
    servers = [EchoServer((f"127{host}", port), Echo) for host in hosts]
    for server in servers:
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
    yield port
    for server in servers:
        server.shutdown()
        server.server_close()


class Site:
    """The files that the examples name, and a client that trusts their certificate."""

    def __init__(self, folder, server_port):
        self.folder = folder
        self.server_port = server_port
        self.authority = Authority(folder)
        self.alice = self.authority.issue("alice")
        issued = self.authority.issue("example.com", "*.example.com", "api.example.net")
        certificate = issued.certificate.read_text()
        key = issued.key.read_text()
        (folder / "fullchain.pem").write_text(certificate)
        (folder / "privkey.pem").write_text(key)
        (folder / "combined.pem").write_text(certificate + key)
        (folder / "clients.pem").write_text(self.authority.file.read_text())

    def blocks(self, product, ports):
        """Returns the configurations in a product's section, for these HTTP and HTTPS ports."""
        text = PAGE.partition(f"\n## {product}\n")[2].partition("\n## ")[0]
        replacements = {
            "0.0.0.0:80": f"127.0.0.1:{ports[0]}",
            "0.0.0.0:443": f"127.0.0.1:{ports[1]}",
            "10.0.": "127.0.",
            "8000": str(self.server_port),
            "/etc/ssl/example": str(self.folder),
            "/etc/traefik": str(self.folder),
        }
        text = re.sub(
            "|".join(map(re.escape, replacements)), lambda old: replacements[old[0]], text
        )
        return re.findall(r"^```\w+\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)

    def send(self, case, ports):
        """Returns what is compared of the response."""
        port = ports[case.is_secure]
        sock = socket.create_connection(("127.0.0.1", port), 60, (case.client, 0))
        if case.is_secure:
            context = ssl.create_default_context(cafile=self.authority.file)
            if case.has_certificate:
                context.load_cert_chain(self.alice.certificate, self.alice.key)
            sock = context.wrap_socket(sock, server_hostname=case.host)

        with contextlib.closing(http.client.HTTPConnection(case.host)) as connection:
            connection.sock = sock
            connection.request(case.method, case.target, case.body, case.headers)
            response = connection.getresponse()
            # Traefik redirects to the port of its entry point, which isn't 443 here.
            location = response.headers.get("Location", "").replace(f":{ports[1]}", "")
            result = {"status": response.status, "location": location}
            if response.status == 200:
                body = response.read()
                result["body"] = json.loads(body) if case.pool else body
                result |= {name: response.headers.get_all(name) for name in RESPONSE_HEADERS}
            return result

    def results(self, product, ports):
        """Waits until the proxy has found the servers of all pools healthy, and sends all cases."""
        cases = CASES[product]
        for case in {case.pool: case for case in cases if case.pool}.values():
            until(lambda case=case: self._reaches_pool(case, ports), 30, f"{case} is served")
        return [self.send(case, ports) for case in cases]

    def _reaches_pool(self, case, ports):
        return self.send(case, ports).get("body", {}).get("pool") == case.pool


def run_original(product, site, ports):
    *original, _ = site.blocks(product, ports)
    if product == "nginx":
        return nginx_at(site.folder, original[0], "127.0.0.1", ports[1])
    if product == "HAProxy":
        return haproxy_at(site.folder, original[0], "127.0.0.1", ports[1])
    (site.folder / "dynamic.yaml").write_text(original[1])
    return traefik_at(site.folder, original[0], ports[1])


@pytest.mark.parametrize(
    "product", [pytest.param(name, marks=pytest.mark.needs(name.lower())) for name in CASES]
)
def test_gslb_answers_like_the_original(product, tmp_path, server_port):
    site = Site(tmp_path, server_port)
    ports = free_port(), free_port()
    with run_original(product, site, ports):
        theirs = site.results(product, ports)

    ports = free_port(), free_port()
    box = Sandbox(tmp_path / "gslb")
    key = tmp_path / "cookie.key"
    key.touch(mode=0o600)
    key.write_text("0123456789abcdef" * 4)
    box.file("gslb.yaml").add("secrets", {"cookie": {"file": str(key)}})
    region = box.file("eu-west.yaml")
    result = parse(site.blocks(product, ports)[-1])
    box.serve_only(result["services"], "eu-west")
    own = {"workers": 0, "admin": region.get("balancer/admin")}
    region.set("balancer", result["balancer"] | own)
    with running(box.cluster(), "eu-west"):
        ours = site.results(product, ports)

    for case, our_result, their_result in zip(CASES[product], ours, theirs, strict=True):
        assert our_result == their_result, case.target
        assert our_result["status"] == case.status, case.target
        if case.pool:
            assert our_result["body"]["pool"] == case.pool, case.target

"""The recipe for Kubernetes API servers in tcp.md, with HTTPS servers in their place."""

import contextlib
import re
import ssl
import threading
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from ruamel.yaml import YAML

from tests.support.clusters.sandbox import ROOT, free_port, running, until
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@contextlib.contextmanager
def api_server(issued, readyz):
    """Yields the address of a server that responds to /readyz with this status, else with 404."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(readyz if self.path == "/readyz" else 404)
            self.end_headers()

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield {"host": "127.0.0.1", "port": server.server_port}
        finally:
            server.shutdown()


def test_clients_reach_only_ready_servers_that_the_current_ca_has_certified(sandbox, tmp_path):
    [recipe] = re.findall(
        r"```yaml\n(pools:\n  kubernetes:.*?)```",
        (ROOT / "docs/reference/tcp.md").read_text(),
        re.DOTALL,
    )
    pool = YAML(typ="safe").load(recipe)["pools"]["kubernetes"]
    old, new = (Authority(tmp_path / name, name) for name in ("old", "new"))
    west = sandbox.file("eu-west.yaml")
    ca_file = west.path.with_name(pool["health"]["tls"]["ca"])
    ca_file.write_bytes(old.file.read_bytes())
    port = free_port()

    def all_are_ready_and_certified_by(authority):
        context = ssl.create_default_context(cafile=authority.file)
        for _ in range(6):
            with contextlib.closing(
                HTTPSConnection("127.0.0.1", port, timeout=10, context=context)
            ) as client:
                try:
                    client.request("GET", "/readyz")
                    if client.getresponse().status != 200:
                        return False
                except OSError:
                    return False
        return True

    with contextlib.ExitStack() as stack:
        pool["servers"] = [
            stack.enter_context(api_server(authority.issue("kubernetes", "127.0.0.1"), readyz))
            for authority, readyz in ((old, 200), (old, 503), (new, 200))
        ]
        west.append("balancer/listen", {"address": f"127.0.0.1:{port}", "tcp": "kubernetes"})
        west.add("balancer/pools/kubernetes", pool)
        stack.enter_context(running(sandbox.cluster(), "eu-west"))
        until(lambda: all_are_ready_and_certified_by(old), 30, "only the first server")

        ca_file.write_bytes(new.file.read_bytes())
        until(lambda: all_are_ready_and_certified_by(new), 60, "only the third server")

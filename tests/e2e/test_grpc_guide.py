"""Runs the configuration of docs/howto/grpc.md, with other addresses. gRPC's ends are grpcio."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler

import grpc
import pytest
from grpc_health.v1 import health, health_pb2_grpc

from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import ROOT, free_port, running, until
from tests.support.config.config_file import parse
from tests.support.http.http_stub import http_stub

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

GUIDE = (ROOT / "docs/howto/grpc.md").read_text().split("```yaml\n")[1].split("```")[0]
WAIT_S = 60.0
POLLS = 6


class Polls(BaseHTTPRequestHandler):
    """Holds each long poll until all have arrived, and responds with its own address."""

    def do_GET(self):
        if self.path.startswith("/socket.io/"):
            self.server.all_polls.wait(WAIT_S)
        body = self.server.server_address[0].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def cart_server(host, port):
    methods = {
        "Get": grpc.unary_unary_rpc_method_handler(lambda *_: host.encode()),
        "Watch": grpc.unary_stream_rpc_method_handler(lambda *_: iter([b"a", b"b"])),
    }
    handler = grpc.method_handlers_generic_handler("shop.Cart", methods)
    server = grpc.server(ThreadPoolExecutor(4), [handler])
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    server.add_insecure_port(f"{host}:{port}")
    server.start()
    try:
        yield
    finally:
        server.stop(None).wait()


def test_calls_are_balanced_and_the_long_polls_of_a_client_reach_one_server(small):
    port, listener = free_port(), f"127.0.0.1:{small.ports['8101']}"
    text = GUIDE.replace("10.0.", "127.0.").replace("50051", "8000").replace("8000", str(port))
    guide = parse(text.replace("0.0.0.0:8101", listener))
    small.file("eu-west.yaml").update("balancer", workers=0, **guide["balancer"])
    small.serve_only(guide["services"], "eu-west")
    all_polls = threading.Barrier(POLLS)

    def states():
        return [server["state"] for server in small.status("eu-west")["servers"].values()]

    with contextlib.ExitStack() as stack:
        for number in (1, 2):
            stack.enter_context(cart_server(f"127.0.1.{number}", port))
            stack.enter_context(http_stub(Polls, port, f"127.0.2.{number}", all_polls=all_polls))
        stack.enter_context(running(small.cluster(), "eu-west"))
        until(lambda: states() == ["up"] * 4, WAIT_S, "the servers pass their checks")

        with grpc.insecure_channel(listener, [("grpc.enable_http_proxy", 0)]) as channel:
            call = channel.unary_unary("/shop.Cart/Get")
            until(lambda: len({call(b"", WAIT_S) for _ in range(4)}) == 2, WAIT_S, "both answer")
            assert list(channel.unary_stream("/shop.Cart/Watch")(b"", WAIT_S)) == [b"a", b"b"]

        with ThreadPoolExecutor(POLLS) as pool:
            url = f"http://{listener}/socket.io/?EIO=4&transport=polling"
            replies = list(pool.map(lambda _: get(url, timeout_s=WAIT_S), range(POLLS)))
        assert len({reply.body for reply in replies}) == 1
        assert {reply.status for reply in replies} == {200}

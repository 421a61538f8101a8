"""What each process of a node must not import. Most of a node's memory is imported code."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
# The sample has no TLS, DNSSEC, ACME, Redis or gRPC checks.
IN_NO_PROCESS = {
    "acme",
    "cryptography",
    "dns.rdata",
    "gslb.tools",
    "h2",
    "redis",
    "requests",
    "rich",
}
ONLY_IN_CONTROL = {
    "aiohttp",
    "gslb.admin.api",
    "gslb.control.status",
    "gslb.kubernetes",
    "prometheus_client",
    "sqlite3",
}
DNS_SERVER = "gslb.edge.dns.server"
FRONT_DOOR = "gslb.edge.frontdoor.frontdoor"
PROXY = "gslb.balancer.proxy"
HTTP2 = "ngh2"

# Runs a node up to its first fork. Workers and the prober inherit what it has imported by then.
NODE = """
import sys
from pathlib import Path
import gslb.cli.main, gslb.node.start
from gslb.config.compile.plan import NodeSettings
from gslb.config.load import load
from gslb.model import Listener
from gslb.node.preload import preload

load(Path("regions"), environment={{}})
preload({role!r}, NodeSettings(1, "", (Listener("127.0.0.1:1"),) * {listeners}, has_http2={has_http2}))
print(*sys.modules)
import gslb.node.control
print(*sys.modules)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "listeners", "has_http2", "shared", "unused"),
    [
        ("edge", 0, False, {DNS_SERVER}, {FRONT_DOOR, PROXY, HTTP2}),
        ("edge", 1, False, {DNS_SERVER, FRONT_DOOR, PROXY}, {HTTP2}),
        (
            "edge",
            1,
            True,
            {DNS_SERVER, FRONT_DOOR, PROXY, HTTP2},
            {"gslb.node.worker.region_plane"},
        ),
        ("region", 1, True, {PROXY, HTTP2, "zstandard"}, {DNS_SERVER, FRONT_DOOR}),
    ],
)
def test_a_process_imports_only_what_it_needs(role, listeners, has_http2, shared, unused):
    code = NODE.format(role=role, listeners=listeners, has_http2=has_http2)
    output = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True)
    before_fork, in_control = (set(line.split()) for line in output.splitlines())

    assert {"uvloop", *shared} - before_fork == set()
    assert before_fork & ONLY_IN_CONTROL == set()
    assert in_control & (IN_NO_PROCESS | unused) == set()

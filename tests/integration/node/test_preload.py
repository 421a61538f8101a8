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
    "geoip2",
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
PROXY = {"gslb.balancer.proxy", "ngh2"}

# Runs a node up to its first fork. Workers and the prober inherit what it has imported by then.
NODE = """
import sys
from pathlib import Path
import gslb.cli.main, gslb.node.start
from gslb.config.load import load
from gslb.node.preload import preload

load(Path("regions"), environment={{}})
preload({role!r}, has_listeners={has_listeners})
print(*sys.modules)
import gslb.node.control
print(*sys.modules)
"""


@pytest.mark.parametrize(
    ("role", "has_listeners", "shared", "unused"),
    [
        ("edge", False, {DNS_SERVER}, {FRONT_DOOR, *PROXY}),
        ("edge", True, {DNS_SERVER, FRONT_DOOR, *PROXY}, {"gslb.node.worker.region_plane"}),
        ("region", True, {*PROXY, "zstandard"}, {DNS_SERVER, FRONT_DOOR}),
    ],
)
def test_a_process_imports_only_what_it_needs(role, has_listeners, shared, unused):
    code = NODE.format(role=role, has_listeners=has_listeners)
    output = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True)
    before_fork, in_control = (set(line.split()) for line in output.splitlines())

    assert {"uvloop", *shared} - before_fork == set()
    assert before_fork & ONLY_IN_CONTROL == set()
    assert in_control & (IN_NO_PROCESS | unused) == set()

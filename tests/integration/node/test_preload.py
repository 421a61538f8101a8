"""What each process of a node imports, and when. Most of a node's memory is imported code."""

import json
import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from tests.support.clusters.sandbox import Sandbox

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
# The sample has no TLS, DNSSEC, ACME, Redis, Kubernetes, gRPC checks or receivers of alerts.
IN_NO_PROCESS = {
    "acme",
    "cryptography",
    "dns.rdata",
    "gslb.control.alerts.notifications",
    "gslb.control.dns.dnssec.combinations",
    "gslb.kubernetes",
    "gslb.tools",
    "h2",
    "redis",
    "requests",
    "rich",
    "smtplib",
}
ONLY_IN_CONTROL = {
    "aiohttp",
    "gslb.admin.api",
    "gslb.control.status",
    "prometheus_client",
    "sqlite3",
}
ONLY_IN_ROLE = {
    "edge": {
        "gslb.control.certificates.acme.issuer",
        "gslb.control.dns.floods.component",
        "gslb.control.plans.prefix_tables",
        "gslb.node.worker.dns_plane",
    },
    "region": {
        "gslb.control.balancing.autoscaling.component",
        "gslb.control.balancing.servers.component",
        "gslb.control.balancing.servers.discovery",
        "gslb.control.traffic.history.component",
        "gslb.node.worker.region_plane",
    },
}
DNS_SERVER = "gslb.edge.dns.server"
FRONT_DOOR = "gslb.edge.frontdoor.frontdoor"
PROXY = "gslb.balancer.proxy"
HTTP2 = "ngh2"
# The lazy imports in the code of workers and the prober that may still be unresolved at the fork.
NOT_BEFORE_FORK = {
    "gslb.node.worker",  # the planes of the other role
    # Only the configuration's checks, control or a helper process use these:
    "bcrypt",
    "cryptography",
    "dns",
    "gslb.http.tls.certificates",
    "gslb.http.tls.loader",
    "gslb.http.tls.renewal",
    "idna",
    "passlib",
    "prometheus_client",
    # The prober imports it for its first gRPC check, and serves no clients.
    "h2",
}

# Runs a node up to its first fork. Workers and the prober inherit what it has imported by then.
BEFORE_FORK = """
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
"""
# Imports these modules as if `lazy` had no effect in gslb, except on NOT_BEFORE_FORK.
EAGERLY = """
import sys
sys.set_lazy_imports_filter(
    lambda importer, name, _: not importer.startswith("gslb") or name.startswith({exceptions})
)
import {modules}
print(*sys.modules)
"""
# Runs a node without forks: builds the components of control, and gives them the first Plan.
CONTROL = """
import asyncio, json, os, sys
from pathlib import Path
import gslb.cli.main, gslb.node.start
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.node.control import Control

async def run_control(context):
    components = Control(context, 0).components
    for component in components.all:
        component.configure(components.plans.plan)
    print(json.dumps({{"modules": list(sys.modules), "fields": list(DECLARED_FIELDS)}}), flush=True)
    os._exit(0)

gslb.node.start.Supervisor = lambda context, *_: asyncio.run(run_control(context))
gslb.node.start.run_node({role!r}, {name!r}, Path({config!r}))
"""
ALL_FIELDS = """
import importlib, pkgutil, gslb.control
from gslb.common.report_fields import DECLARED_FIELDS

for module in pkgutil.walk_packages(gslb.control.__path__, "gslb.control."):
    importlib.import_module(module.name)
print(*DECLARED_FIELDS)
"""


@cache
def run(code):
    return subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True)


def before_fork(role, listeners=1, has_http2=True):
    return set(run(BEFORE_FORK.format(role=role, listeners=listeners, has_http2=has_http2)).split())


@pytest.mark.parametrize(
    ("role", "listeners", "has_http2", "shared", "unused"),
    [
        ("edge", 0, False, {DNS_SERVER}, {FRONT_DOOR, PROXY, HTTP2}),
        ("edge", 1, False, {DNS_SERVER, FRONT_DOOR, PROXY}, {HTTP2}),
        ("edge", 1, True, {DNS_SERVER, FRONT_DOOR, PROXY, HTTP2}, ONLY_IN_ROLE["region"]),
        ("region", 1, True, {PROXY, HTTP2}, {DNS_SERVER, FRONT_DOOR}),
    ],
)
def test_the_supervisor_imports_only_what_workers_need(role, listeners, has_http2, shared, unused):
    modules = before_fork(role, listeners, has_http2)
    assert {"uvloop", *shared} - modules == set()
    assert modules & (ONLY_IN_CONTROL | IN_NO_PROCESS | unused) == set()


@pytest.mark.parametrize(
    ("role", "planes"), [("edge", ("dns_plane", "frontdoor_plane")), ("region", ("region_plane",))]
)
def test_no_lazy_import_is_left_for_the_event_loop_of_a_worker(role, planes):
    modules = [f"gslb.node.worker.{name}" for name in ("worker", *planes)]
    modules.append("gslb.control.health.prober_process")
    code = EAGERLY.format(modules=", ".join(modules), exceptions=tuple(NOT_BEFORE_FORK))
    reachable = set(run(code).split())
    assert HTTP2 in reachable  # only lazy imports lead to it
    assert reachable - before_fork(role) == set()


@pytest.mark.parametrize(
    ("role", "name", "other"), [("edge", "edge-1", "region"), ("region", "eu-west", "edge")]
)
def test_control_imports_no_unused_feature_but_knows_all_shared_values(role, name, other, tmp_path):
    config = str(Sandbox(tmp_path).config)
    control = json.loads(run(CONTROL.format(role=role, name=name, config=config)))
    modules = set(control["modules"])

    assert ONLY_IN_ROLE[role] - modules == set()
    assert modules & (IN_NO_PROCESS | ONLY_IN_ROLE[other] | {HTTP2}) == set()
    # A value is declared by the import of its module, and a node ignores those that it doesn't know.
    assert set(control["fields"]) == set(run(ALL_FIELDS).split())

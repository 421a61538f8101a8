"""Parts of a node that fail: each is started again, its work goes on, and the log, the status and an alert say so."""

import http.server
import json
import subprocess
import sys
import threading
from contextlib import contextmanager

import pytest

from gslb.tools.demo.clients import get
from tests.support.dns_server import DnsServer
from tests.support.sandbox import ROOT, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


@contextmanager
def spoiled(box, tmp_path, *words):
    """A node whose tasks all fail once; gives what became of them."""
    found, log = tmp_path / "found", tmp_path / "log"
    command = [
        sys.executable,
        "-m",
        "tests.support.saboteur",
        str(found),
        *words,
        "--config",
        str(box.config),
    ]
    with log.open("w") as output, subprocess.Popen(command, stderr=output, cwd=ROOT) as process:
        try:
            until(found.exists, 60, "the sabotage")
            yield json.loads(found.read_text())
        finally:
            process.terminate()
            process.wait(30)
            print(log.read_text()[-20_000:])


def seen(box, region):
    """What the edge's last probe of a region says."""
    return box.status()["regions"][region]["evidence"]["probe"]["message"]


def test_every_task_of_an_edge_fails_and_goes_on(sandbox, tmp_path):
    sandbox.file("gslb.yaml").set("edge/workers", 0)
    sandbox.file("gslb.yaml").add("alerts", {"receivers": {"ops": {"exec": ["/bin/true"]}}})
    words = "edge", "--name", "edge-1", "--state-directory", str(tmp_path)
    members = running(sandbox.cluster(), "eu-west", "eu-west-backends")
    with members as cluster, spoiled(sandbox, tmp_path, *words) as found:
        assert {name for name, fine in found.items() if not fine} == set()
        wanted = {
            "the evaluation",
            "probes of eu-west",
            "probes of us-east",
            "receiver ops",
            "AlertManager",
        }
        assert wanted <= found.keys()
        assert {one["task"] for one in sandbox.status()["failed_tasks"]} >= found.keys()
        until(
            lambda: "task_failed" in {one["rule"] for one in sandbox.status()["alerts"]},
            10,
            "an alert",
        )
        assert "Sabotage: boo" in sandbox.gslb("status", "--node", sandbox.admin).stdout
        until(lambda: sandbox.region_of() == "eu-west", 10, "DNS")
        cluster.kill("eu-west")
        until(lambda: "Connection refused" in seen(sandbox, "eu-west"), 15, "probes that go on")


def test_every_task_of_a_region_fails_and_goes_on(sandbox, tmp_path):
    sandbox.file("eu-west.yaml").set("balancer/workers", 0)
    with running(sandbox.cluster(), "eu-west-backends"), DnsServer() as names:
        names.records["a.example.com", "A"] = 1, ["127.0.0.1"]
        rule = {
            "name": "a.example.com",
            "type": "A",
            "port": sandbox.ports["9001"],
            "resolvers": [f"127.0.0.1:{names.port}"],
        }
        sandbox.file("eu-west.yaml").add("balancer/pools/found", {"discover": rule})
        with spoiled(
            sandbox, tmp_path, "region", "--name", "eu-west", "--state-directory", str(tmp_path)
        ) as found:
            assert {name for name, fine in found.items() if not fine} == set()
            assert {
                "discovery for pool found",
                "probes of web/web-1",
                "ServerRegistry",
                "Autoscaler",
            } <= found.keys()
            assert (
                get(f"http://127.0.0.1:{sandbox.ports['8101']}/", host="www.example.com").status
                == 200
            )


def test_an_odd_answer_of_a_region_is_a_failed_probe_and_the_next_ones_count(small):
    """It raised a RecursionError: the region was never probed again, and stayed up."""
    good = json.dumps({"region": "us-east", "state": "up"}).encode()
    answers = [good]

    class Region(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Length", str(len(answers[-1])))
            self.end_headers()
            self.wfile.write(answers[-1])

        def log_message(self, *_):
            pass

    place = "127.0.0.1", int(small.ports["8102"])
    with (
        http.server.ThreadingHTTPServer(place, Region) as server,
        running(small.cluster(), "edge-1"),
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        until(lambda: small.status()["regions"]["us-east"]["state"] == "up", 20, "the region")
        answers.append(b"[" * 1100)
        until(lambda: "nested too deeply" in seen(small, "us-east"), 10, "a failed probe")
        answers.append(good)
        until(lambda: "status 200" in seen(small, "us-east"), 10, "the next one")
        server.shutdown()

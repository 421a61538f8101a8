"""Agents beside servers, which set weights and states; and a node's own zone."""

import socketserver
import threading

import pytest

from gslb.tools.demo.clients import get
from tests.support.sample_edits import equal_weights, one_worker
from tests.support.sandbox import free_port, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def shares(box, count=60):
    """How often each server answers."""
    url = f"http://127.0.0.1:{box.ports['8101']}/"
    names = [get(url, host="www.example.com").headers["x-server"] for _ in range(count)]
    return {name: names.count(name) for name in sorted(set(names))}


def test_a_node_says_its_own_zone(sandbox):
    west = sandbox.file("eu-west.yaml")
    for server, zone in (("web-1", "a"), ("web-2", "b"), ("web-3", "b")):
        west.add(f"balancer/pools/web/servers/{server}/zone", zone)
    west.set("balancer/pools/web/algorithm", "round_robin")
    west.update("balancer", zone="b", workers=1)
    cluster = sandbox.cluster()
    cluster.members["eu-west"].command += ["--zone", "a"]
    place = {
        name: f"127.0.0.1:{sandbox.ports[port]}"
        for name, port in (("web-1", "9001"), ("web-2", "9002"))
    }
    with running(cluster, "eu-west", "eu-west-backends"):
        until(lambda: bool(shares(sandbox, 1)), 20, "eu-west")
        assert set(shares(sandbox, 20)) == {place["web-1"]}
        node = ("--node", f"http://127.0.0.1:{sandbox.ports['9471']}")
        assert sandbox.gslb("servers", "set", "web/web-2", "--zone", "a", *node).returncode == 0
        until(
            lambda: set(shares(sandbox, 20)) == set(place.values()), 10, "two servers of the zone"
        )
        assert sandbox.gslb("servers", "set", "web/web-2", "--priority", "1", *node).returncode == 0
        until(lambda: set(shares(sandbox, 20)) == {place["web-1"]}, 10, "the other is a backup now")


class Line(socketserver.StreamRequestHandler):
    """A text agent: waits for the word it is asked by, and says its line."""

    def handle(self):
        if self.rfile.readline() == b"state\n":
            self.wfile.write(self.server.said)


def test_a_text_agent_takes_its_server_out_by_share_by_drain_and_by_its_word_that_it_is_down(
    sandbox,
):
    port = free_port()
    one_worker(sandbox)
    equal_weights(sandbox)
    sandbox.file("eu-west.yaml").update(
        "balancer/pools/web",
        servers=[
            {"id": "web-1", "host": "127.0.0.1", "port": sandbox.ports["9001"], "weight": 1},
            {"id": "other", "host": "127.0.0.2", "port": sandbox.ports["9001"]},
        ],
        agent={
            "type": "text",
            "port": port,
            "send": r"state\n",
            "interval": "200ms",
            "timeout": "10s",
        },
    )
    with socketserver.ThreadingTCPServer(("127.0.0.1", port), Line) as server:
        server.said = b"100% ready up\n"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()

        def row(name="web-1"):
            return sandbox.status("9471")["servers"][f"web/{name}"]

        with running(sandbox.cluster(), "eu-west", "eu-west-backends"):
            until(lambda: (row()["agent"] or {}).get("message") == "100%", 20, "it is heard")
            until(
                lambda: "Connection refused" in (row("other")["agent"] or {}).get("error", ""),
                5,
                "the other has no agent",
            )
            assert row("other")["state"] == "up", "and that is no failure"
            server.said = b"drain 0%\n"
            until(lambda: row()["state"] == "draining", 5, "it drains")
            server.said = b"ready 0%\n"
            until(lambda: row()["state"] == "up", 5, "ready")
            server.said = b"100% down#no disk\n"
            until(
                lambda: row()["state"] == "down" and "no disk" in row()["reason"],
                5,
                "down by its own word",
            )
            server.said = b"up\n"
            until(lambda: row()["state"] == "up", 5, "up again")
        server.shutdown()

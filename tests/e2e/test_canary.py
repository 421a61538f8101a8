"""No change reaches all edges at once: one uses it first, and an operator takes it back everywhere by one command."""

import contextlib
import json
import os
import shutil
import signal
import time

import pytest

from gslb.admin import client
from gslb.admin.client import operator
from gslb.tools.demo.clients import get, query_dns
from gslb.tools.geoip.mmdb import MmdbHeader, serialize
from tests.support.mmdb_tree import tree_of
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until
from tests.support.small_geo import small_geo
from tests.support.small_sandbox import wait_for_nodes

pytestmark = [pytest.mark.e2e, pytest.mark.needs("redis-server")]

REGIONS = {"192.0.2.10": "eu-west", "198.51.100.10": "us-east"}
# a canary that a test sees ending, and one that lasts however slow the test is
SHORT_S, LONG_S = 2, 3600


class Edges:
    """Two edges, which answer with the one region that their files name."""

    def __init__(self, box):
        box.constants["control.rollout.component.CHECK_INTERVAL_S"] = 0.3
        # `running` waits until they hear each other
        box.constants["control.rollout.config_versions.SETTLED_S"] = 0
        ports = box.add_edge("edge-2")
        self.box, self.dns = box, (box.dns, ("127.0.0.1", ports["dns"]))
        self.admin = box.admin, f"http://127.0.0.1:{ports['admin']}"
        box.file("gslb.yaml").add("reload", {"moves_max": "100%"})
        self.send_to("eu-west", SHORT_S)

    def send_to(self, region, canary_s):
        file = self.box.file("gslb.yaml")
        file.set("services/www.example.com/steering", [{"failover": {"order": [region]}}])
        file.update("reload", canary=f"{canary_s}s")

    @contextlib.contextmanager
    def running(self, redis):
        """The whole cluster, when the edges know each other."""
        with running(self.box.cluster(redis.url, edges=("edge-1", "edge-2"))) as cluster:
            self.box.wait_ready()
            wait_for_nodes(4, *self.admin)
            self.wait_for("eu-west", "eu-west")
            yield cluster

    def region(self, edge):
        return REGIONS[query_dns(self.dns[edge], "www.example.com", "A", "141.20.0.0/24")[0][0]]

    def regions(self):
        return [self.region(0), self.region(1)]

    def status(self, edge):
        return json.loads(get(f"{self.admin[edge]}/v1/status").body)

    def files(self, edge):
        return self.status(edge)["configuration"]

    def wait_for(self, *regions):
        return until(
            lambda: self.regions() == list(regions), SHORT_S + 20, f"the answers {regions}"
        )

    def used_at(self, edge, since, kind="configuration"):
        """When newer files, or a newer "geo database", came into use. The event comes after the new answers."""
        wanted = f"edge-{edge + 1}", kind, "applied"  # an edge has the events of the other one, too

        def newest():
            events = get(f"{self.admin[edge]}/v1/events").json()["events"]
            return max(
                (one["at"] for one in events if (one["node"], one["kind"], one["state"]) == wanted),
                default=0,
            )

        until(lambda: newest() > since, 10, "the event")
        return newest()


def everybody_in(country, latitude, longitude):
    """A GeoIP database with one place."""
    place = {
        "country": {"iso_code": country},
        "location": {"latitude": latitude, "longitude": longitude},
    }
    return serialize(tree_of([(0, 0, 0)], 32), [place], MmdbHeader("City", "a test", 1), 4).content


@pytest.fixture
def edges(small):
    return Edges(small)


def test_one_edge_tries_a_change_and_an_operator_takes_it_back_everywhere(edges):
    box = edges.box
    with RedisServer() as redis, edges.running(redis):
        edges.send_to("us-east", SHORT_S)
        asked_at, told = time.time(), box.gslb("reload")
        assert told.returncode == 0, told.stderr
        assert "then edge-2 can follow" in told.stdout
        edges.wait_for("us-east", "us-east")
        assert edges.used_at(0, asked_at) < edges.used_at(1, asked_at) > asked_at + SHORT_S
        assert edges.files(0) == edges.files(1) == {**edges.files(0), "refused": "", "pending": ""}

        assert box.gslb("reload", "--rollback", "--node", edges.admin[1]).returncode == 0
        edges.wait_for("eu-west", "eu-west")
        for edge in (0, 1):
            assert (
                f"{operator()} has rolled back this configuration" in edges.files(edge)["refused"]
            )
        version = edges.files(0)["version"]
        until(
            lambda: box.status("9471")["configuration"]["version"] == version,
            10,
            "a region node to go back, too",
        )
        again = box.gslb("reload")  # as a tool would do that finds the same files there
        assert again.returncode == 2 and "has rolled back" in again.stdout
        assert edges.regions() == ["eu-west", "eu-west"]

        edges.send_to("us-east", LONG_S)
        told = box.gslb("reload")
        assert told.returncode == 0, told.stderr
        assert "the new configuration is pending: edge-1 is the canary until" in told.stdout
        assert "without Redis" not in told.stdout
        edges.wait_for("us-east", "eu-west")
        until(
            lambda: "edge-1 is the canary until" in edges.files(1)["pending"],
            5,
            "the time in the status",
        )
        told = box.gslb("status", "--node", edges.admin[1])
        assert any(
            line.startswith("edge-2: the new configuration is pending")
            for line in told.stdout.splitlines()[:2]
        )
        # before edge-2 uses it
        assert box.gslb("reload", "--rollback", "--node", edges.admin[1]).returncode == 0
        edges.wait_for("eu-west", "eu-west")


def test_a_change_with_a_problem_stops_at_the_first_edge(edges):
    box = edges.box
    with RedisServer() as redis, edges.running(redis) as cluster:
        edges.send_to("us-east", LONG_S)
        for name in ("edge-2", "edge-1"):  # a tool tells them in any order
            cluster.members[name].process.send_signal(signal.SIGHUP)
        edges.wait_for("us-east", "eu-west")
        worker = next(one["pid"] for one in edges.status(0)["processes"] if one["role"] == "worker")
        os.kill(worker, signal.SIGKILL)
        until(
            lambda: "edge-1 has had a problem" in edges.files(1)["refused"],
            10,
            "edge-2 to refuse the files",
        )
        until(
            lambda: "config_refused" in [one["rule"] for one in edges.status(1)["alerts"]],
            5,
            "an alert",
        )
        assert edges.regions()[1] == "eu-west"
        assert box.gslb("reload", "--skip-canary", "--node", edges.admin[1]).returncode == 0
        edges.wait_for("us-east", "us-east")
        assert f"{operator()} applies the new configuration at once" in cluster.log_tail(
            "edge-2", 50
        )

        redis.stop()
        until(lambda: not edges.status(1)["store"][0]["up"], 10, "the loss of Redis")
        edges.send_to("eu-west", SHORT_S)
        asked_at = time.time()
        assert "without Redis the result is unknown" in box.gslb("reload").stdout
        edges.wait_for("eu-west", "eu-west")
        assert edges.used_at(0, asked_at) < edges.used_at(1, asked_at) > asked_at + SHORT_S

        # control dies while the files wait: the next one waits, too
        edges.send_to("us-east", SHORT_S)
        control, asked_at = edges.status(1)["processes"][0]["pid"], time.time()
        assert [
            bool(client.request_json(one, "/reload", method="POST")["pending"])
            for one in edges.admin
        ] == [
            False,
            True,
        ]
        os.kill(control, signal.SIGKILL)
        edges.wait_for("us-east", "us-east")
        assert edges.used_at(1, asked_at) > asked_at + SHORT_S


def test_a_new_geo_database_reaches_one_edge_first_and_none_that_starts_untried(edges):
    box, own = edges.box, edges.box.folder / "own.mmdb"
    shutil.copy(small_geo(), own)
    file = box.file("gslb.yaml")
    file.set("geo/database", own)
    file.set("services/www.example.com/steering", ["nearest"])
    box.constants["control.rollout.geo_updates.CHECK_INTERVAL_S"] = 0.2
    canary_s = 3  # on a busy machine, the first edge needs a while for the file
    file.set("reload/canary", f"{canary_s}s")
    with RedisServer() as redis, edges.running(redis):
        written_at = time.time()
        own.write_bytes(everybody_in("US", 39.0, -77.5))
        edges.wait_for("us-east", "us-east")
        first, second = (edges.used_at(edge, written_at, "geo database") for edge in (0, 1))
        assert first < second > written_at + canary_s
        file.set("reload/moves_max", "20%")
        assert box.gslb("reload", "--skip-canary").returncode == 0
    own.write_bytes(everybody_in("IE", 53.3, -6.3))
    with running(box.cluster(), "edge-1"):
        until(
            lambda: "gslb reload --accept" in edges.status(0)["geo_problem"],
            20,
            "the refusal after a restart",
        )
        assert edges.region(0) == "us-east"

"""One clock of two edges is wrong by an hour: what lasts until a time ends when it should, on both."""

import re

import pytest

from gslb.store.directory import StateDirectory
from gslb.tools.demo.clients import query_dns
from tests.support.dynamic_updates import PATIENT_UPDATES, nsupdate, take_updates, texts
from tests.support.redis_server import RedisServer
from tests.support.sandbox import free_port, running, settled_status, until
from tests.support.small_sandbox import SmallSandbox
from tests.support.wrong_clock import set_clock_of

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("nsupdate", "redis-server")]
LIFETIME_S = 600
EDGES = ("edge-1", "edge-2")
REGION = """
region: {name}
location: {{latitude: {latitude}, longitude: 0}}
targets: ["{host}"]
url: "http://{host}:{port}"
check: {{type: http, path: /health}}
"""
HOSTS = {"eu-west": ("127.0.0.2", 50), "us-east": ("127.0.0.3", 0), "ap-south": ("127.0.0.4", -50)}


@pytest.fixture
def cluster(tmp_path):
    """Two edges, alone with their Redis: with a third node, most clocks would agree. That of edge-2 is in a file."""
    box, clock = SmallSandbox(tmp_path, ap_south=True), tmp_path / "clock"
    box.constants["control.nodes.component.COMPARE_S"] = 1.0
    box.constants |= PATIENT_UPDATES
    take_updates(box)
    box.file("gslb.yaml").add("zones/example.com/updates/0/lifetime", f"{LIFETIME_S}s")
    for name, (host, latitude) in HOSTS.items():
        text = REGION.format(name=name, host=host, port=free_port(), latitude=latitude)
        (box.config / f"{name}.yaml").write_text(text)
    second = box.add_edge("edge-2")

    with RedisServer() as redis:
        cluster = box.cluster(redis.url, edges=EDGES)
        set_clock_of(cluster, "edge-2", clock)
        with running(cluster):
            yield Edges(box, cluster, second, clock)


class Edges:
    def __init__(self, box, cluster, second, clock):
        self.box, self.cluster, self.clock = box, cluster, clock
        self.dns = box.dns[1], second["dns"]
        self.admin = box.admin, f"http://127.0.0.1:{second['admin']}"

    def addresses(self):
        """What a client in Berlin gets from each edge."""
        return [
            query_dns(("127.0.0.1", port), "www.example.com", "A", "141.20.0.0/24")[0]
            for port in self.dns
        ]

    def texts(self):
        return [texts(port) for port in self.dns]

    def status(self):
        return [settled_status(url) for url in self.admin]

    def set_clock(self, offset, seconds):
        """Sets the clock of edge-2. Returns when both edges have compared their clocks."""
        self.clock.write_text(f"{offset}\n")

        def known():
            found = [
                re.search(r"of another node differ by (\d+) s", str(status["alerts"]))
                for status in self.status()
            ]
            return all(one is not None and abs(int(one[1]) - seconds) < 60 for one in found)

        until(known, 30, f"both edges know the clock {offset}")

    def drain(self, region, how_long, edge=0):
        done = self.box.gslb("drain", region, "--for", how_long, "--node", self.admin[edge])
        assert done.returncode == 0, done.stderr

    def drain_ends_in(self, least_s, most_s):
        """Whether both edges say so."""
        ends = [one["ends_in_s"] for status in self.status() for one in status["overrides"]]
        return len(ends) == 2 and all(least_s < one <= most_s for one in ends)

    def stand_still(self, seconds):
        """Starts both edges again, with files that say that they were away for so long."""
        for edge in EDGES:
            self.cluster.kill(edge)
            directory = StateDirectory(self.cluster.folder / "state", edge)
            kept = directory.load("dns-updates")
            kept["clock"]["monotonic_s"] -= seconds
            assert directory.save("dns-updates", kept)
            directory.close()
        self.cluster.start(*EDGES)


def test_drains_and_acme_records_end_in_time_whatever_one_clock_shows(cluster):
    add = "zone example.com\nupdate add _acme-challenge.example.com 60 TXT "
    until(lambda: cluster.addresses() == [["127.0.0.2"]] * 2, 40, "eu-west is up")
    cluster.drain("eu-west", "10m")
    assert nsupdate(cluster.box, f"{add}one") == ""
    until(lambda: cluster.addresses() == [["127.0.0.3"]] * 2, 20, "eu-west drains")
    cluster.set_clock("+1h", 3600)
    cluster.cluster.kill("edge-2")
    cluster.cluster.start("edge-2")  # now its own clock is wrong, too, not only its host's
    until(lambda: cluster.addresses() == [["127.0.0.3"]] * 2, 40, "edge-2 is back")
    for offset, seconds in (("+1h", 3600), ("-2h", 7200)):
        cluster.set_clock(offset, seconds)
        assert cluster.addresses() == [["127.0.0.3"]] * 2
        assert cluster.texts() == [["one"]] * 2
        assert cluster.drain_ends_in(300, 600)
    assert "BADTIME" in nsupdate(cluster.box, f"{add}two", port=cluster.dns[1])
    assert nsupdate(cluster.box, f"{add}two") == ""
    until(lambda: cluster.texts() == [["one", "two"]] * 2, 10, "a new record is on both")

    cluster.drain("eu-west", "4m", edge=1)
    until(lambda: cluster.drain_ends_in(120, 241), 10, "an order by the wrong clock")
    cluster.drain("eu-west", "2s")
    until(
        lambda: cluster.addresses() == [["127.0.0.2"]] * 2,
        30,
        "an order by the right one has ended",
    )

    cluster.stand_still(LIFETIME_S - 10)
    until(lambda: cluster.texts() == [[]] * 2, 20, "the records have ended")

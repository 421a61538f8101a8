"""The option `--zone` of a region node decides which servers it prefers."""

import pytest

from gslb.tools.demo.clients import get
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def shares(box, count=60):
    """How often each server answers."""
    url = f"http://127.0.0.1:{box.ports['8101']}/"
    names = [get(url, host="www.example.com").headers["x-server"] for _ in range(count)]
    return {name: names.count(name) for name in sorted(set(names))}


def test_a_node_prefers_the_servers_in_the_zone_of_its_command_line(sandbox):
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

"""What an operator meets on the first day: a short configuration, and what the nodes say when something fails."""

import re

import pytest

from gslb.tools.demo.clients import get
from tests.support.certificates import Authority
from tests.support.sample_edits import serve_https
from tests.support.sandbox import free_port, running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
LOST_S = 8.0


def log_lines(cluster, name, text):
    return [line for line in cluster.log_tail(name, 1000).splitlines() if text in line]


def test_servers_without_a_configured_check_are_missed_and_the_log_says_which_and_why(small):
    small.file("eu-west.yaml").remove("balancer/pools/web/health")
    with running(small.cluster()) as cluster:
        small.wait_ready()
        cluster.kill("eu-west-backends")
        until(
            lambda: small.region_of() != "eu-west" != small.front_region(),
            LOST_S,
            "away from eu-west",
        )
        down = log_lines(cluster, "eu-west", "server web/web-1 is down")
        assert len(down) == 1
        assert re.match(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ WARNING ", down[0])
        assert 'reason="no connection: Connection refused"' in down[0]
        cluster.start("eu-west-backends")
        until(
            lambda: log_lines(cluster, "eu-west", "server web/web-1 is up") != [],
            15,
            "web-1 is up again",
        )
        until(lambda: small.region_of() == "eu-west", 30, "eu-west again")


def test_why_a_region_is_down_is_said_everywhere_and_a_private_authority_can_be_trusted(small):
    authority = Authority(small.folder / "keys")
    serve_https(small, "eu-west", authority.issue("127.0.0.1"))
    small.constants["control.problems.component.START_S"] = 0

    def alerts():
        return [one for one in small.status()["alerts"] if one["subject"] == "eu-west"]

    def region():
        return small.status()["regions"]["eu-west"]

    with running(
        small.cluster(), "eu-west", "eu-west-backends", "us-east", "us-east-backends"
    ) as cluster:
        until(
            lambda: all(one["ready"] for one in small.status("9471")["processes"]),
            20,
            "eu-west listens",
        )
        cluster.start("edge-1")
        until(lambda: region()["state"] == "down", 20, "eu-west is down")
        until(alerts, 20, "an alert")
        [alert] = alerts()
        [logged] = log_lines(cluster, "edge-1", "control region eu-west is down")
        for text in (region()["reason"], logged, alert["text"]):
            assert "from here: TLS failed: its certificate is signed by an unknown CA" in text
        shown = small.gslb("status", "--node", small.admin).stdout
        assert " ".join(shown.split()).count("signed by an unknown CA") == 1
        small.file("gslb.yaml").add("probe/ca", authority.file)
        assert small.gslb("reload").returncode == 0
        until(lambda: region()["state"] == "up", 20, "eu-west is trusted")


def test_two_services_that_have_lost_different_regions_are_both_served(small):
    """The regions were both taken for lost, and clients of both services got a 503."""
    for region, host in (("eu-west", "api.example.com"), ("us-east", "www.example.com")):
        file = small.file(f"{region}.yaml")
        file.prepend("balancer/routes", {"match": {"host": host}, "pool": "lost"})
        servers = [{"id": "lost-1", "host": "127.0.0.1", "port": free_port()}]
        file.add("balancer/pools/lost", {"servers": servers})
    with running(small.cluster()):

        def served():
            return [
                get(f"http://127.0.0.1:{small.ports[port]}/", host=host).status
                for port, host in (("8101", "api.example.com"), ("8102", "www.example.com"))
            ]

        until(
            lambda: served() == [200, 200], 20, "each region sends these requests to the other one"
        )
        small.wait_ready()
        assert served() == [200, 200]


def test_two_applications_behind_the_front_door_have_urls_of_their_own(small):
    port = small.ports["8101"]
    routes = [
        {"match": {"host": "api.example.com"}, "respond": {"status": 418}},
        {"match": {"host": "www.example.com"}, "pool": "web"},
    ]
    small.file("eu-west.yaml").set("balancer/routes", routes)
    small.file("gslb.yaml").add(
        "services/www.example.com/urls", {"eu-west": f"http://localhost:{port}"}
    )
    with running(small.cluster(), "edge-1", "eu-west", "eu-west-backends"):
        until(lambda: small.front_region() == "eu-west", 20, "the front door")
        where = get(f"{small.front}/page", host="www.example.com").headers["location"]
        assert where == f"http://localhost:{port}/page"
        until(lambda: get(where).status == 200, 10, "the application of this service")
        assert get(f"http://127.0.0.1:{port}/page").status == 418, (
            "that of the region's url is the first one"
        )


def test_a_mistake_in_the_files_keeps_nobody_from_the_nodes_that_run(sandbox):
    with running(sandbox.cluster(), "edge-1") as cluster:
        until(lambda: sandbox.status()["alerts"] is not None, 20, "the edge")
        sandbox.file("gslb.yaml").set("services/www.example.com/steering", ["nearst"])
        shown = sandbox.gslb("status")
        assert "did you mean 'nearest'?" in shown.stderr
        assert "edge-1 reports only its own view at " in shown.stdout
        assert sandbox.gslb("drain", "eu-west", "--reason", "a test").returncode == 0
        assert sandbox.gslb("reload").returncode == 2
        cluster.stop()
        assert log_lines(cluster, "edge-1", "stopped") != []

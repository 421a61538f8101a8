"""A fence with real nodes: Germans stay in eu-west when it drains and when it dies, while everybody else moves."""

import http.client
import json
from contextlib import closing

import pytest

from tests.support.sample_edits import alert_rule, sees_all_up
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

WWW, BERLIN, OXFORD = "www.example.com", "141.20.0.0/24", "129.67.0.0/24"
GERMAN, BRITISH = "127.0.0.77", "127.0.0.78"


def request(port, client):
    """The status, and the region that serves the request or that it is redirected to."""
    with closing(
        http.client.HTTPConnection("127.0.0.1", port, timeout=10, source_address=(client, 0))
    ) as connection:
        connection.request("GET", "/page", headers={"Host": WWW})
        reply = connection.getresponse()
        return reply.status, json.load(reply)["region"] if reply.status == 200 else reply.getheader(
            "X-Gslb-Region"
        )


def test_germans_stay_in_their_region_whatever_happens_to_it(small):
    file = small.file("gslb.yaml")
    file.prepend("services/www.example.com/steering", {"fence": {"countries": {"DE": ["eu-west"]}}})
    corrections = {f"{GERMAN}/32": {"country": "DE"}, f"{BRITISH}/32": {"country": "GB"}}
    file.add("geo/corrections", corrections)
    alert_rule(small, "fence_down", {"for": "0s"})
    door, region = small.ports["8080"], small.ports["8101"]

    with running(small.cluster()) as cluster:
        until(lambda: sees_all_up(small, "9470", "9471", "9472"), 20, "the regions see each other")
        until(
            lambda: small.region_of(BERLIN) == small.region_of(OXFORD) == "eu-west",
            10,
            "the nearest region",
        )

        refused = small.gslb("drain", "eu-west")
        assert refused.returncode != 0
        assert f"the fence of {WWW} for country DE" in " ".join(
            (refused.stdout + refused.stderr).split()
        )
        assert small.gslb("drain", "eu-west", "--break-glass").returncode == 0
        until(lambda: small.region_of(OXFORD) == "us-east", 10, "DNS moves others")
        until(
            lambda: request(region, BRITISH) == (200, "us-east"), 10, "the region forwards others"
        )
        assert (small.region_of(BERLIN), request(region, GERMAN)) == ("eu-west", (200, "eu-west"))
        assert small.gslb("undrain", "eu-west").returncode == 0

        cluster.kill("eu-west")
        until(
            lambda: (
                small.metric('gslb_alert_firing{rule="fence_down",subject="eu-west"}', "9470") == 1
            ),
            30,
            "a page",
        )
        # one may still have the state between the end of the drain and the loss
        small.wait_for_workers()
        until(lambda: request(door, BRITISH) == (302, "us-east"), 10, "the front door moves others")
        assert request(door, GERMAN) == (302, "eu-west")
        assert (small.region_of(BERLIN), small.region_of(OXFORD)) == ("eu-west", "us-east")
        explained = json.loads(small.gslb("explain", WWW, "--client", BERLIN, "--json").stdout)
        (outside,) = (one for one in explained["regions"] if one["name"] == "us-east")
        assert outside["notes"] == [
            {"stage": "fence", "kept": False, "reason": "outside the fence for country DE"}
        ]


def test_an_edge_that_starts_with_a_broken_geoip_database_keeps_the_fence(small):
    file = small.file("gslb.yaml")
    file.prepend("services/www.example.com/steering", {"fence": {"countries": {"DE": ["us-east"]}}})
    file.remove("services/www.example.com/when_all_down")
    file.add("services/www.example.com/families", "together")
    (small.folder / "broken.mmdb").write_bytes(b"half a download")
    file.set("geo/database", small.folder / "broken.mmdb")
    with running(small.cluster()):
        small.wait_ready()
        assert small.region_of(BERLIN) == "us-east"

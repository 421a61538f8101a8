"""A region whose certificate the edge doesn't trust is down, and the reason is shown everywhere."""

import pytest

from tests.support.clusters.sample_edits import serve_https
from tests.support.clusters.sandbox import running, until
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def log_lines(cluster, name, text):
    return [line for line in cluster.log_tail(name, 1000).splitlines() if text in line]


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
            lambda: all(one["ready"] for one in small.status("eu-west")["processes"]),
            20,
            "eu-west listens",
        )
        cluster.start("edge-1")
        until(lambda: region()["state"] == "down", 20, "eu-west is down")
        [alert] = until(alerts, 20, "an alert")
        [logged] = log_lines(cluster, "edge-1", "control region eu-west is down")
        for text in (region()["reason"], logged, alert["text"]):
            assert (
                "last probe from edge-1: TLS failed: its certificate is signed by an unknown CA"
                in text
            )
        shown = small.gslb("status", "--node", small.admin).stdout
        assert " ".join(shown.split()).count("signed by an unknown CA") == 1
        small.file("gslb.yaml").add("probe/ca", authority.file)
        assert small.gslb("reload").returncode == 0
        until(lambda: region()["state"] == "up", 20, "eu-west is trusted")

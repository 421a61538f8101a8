"""An example of tests/README.md."""

import pytest

from tests.support.clusters.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def test_clients_leave_a_dead_region(small):
    small.file("eu-west.yaml").set("balancer/pools/web/algorithm", "round_robin")  # any setting
    with running(small.cluster()) as cluster:
        small.wait_ready()
        assert small.region_of() == "eu-west"  # for a client in Berlin
        cluster.kill("eu-west")
        until(lambda: small.region_of() == "us-east", 30, "the failover")
        assert small.status("edge-1")["regions"]["eu-west"]["state"] == "down"

"""A restart continues with the configuration that the node used last, unless the new files change little."""

import signal

import pytest

from gslb.tools.demo.clients import query_dns
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def test_a_restart_takes_what_changes_little_and_else_what_was_in_use(small):
    def restarted(region, refused):
        until(lambda: small.region_of() == region, 20, "an answer after the restart")
        until(
            lambda: small.status()["reloads"]["refused"] == refused,
            20,
            "the outcome of the comparison",
        )

    with running(small.cluster(), "edge-1"):
        restarted("eu-west", 0)
    file = small.file("gslb.yaml")
    file.append("zones/example.com/records", {"name": "new", "type": "A", "data": "192.0.2.26"})
    with running(small.cluster(), "edge-1"):
        restarted("eu-west", 0)
        assert query_dns(small.dns, "new.example.com", "A")[0] == ["192.0.2.26"]
    cluster = small.cluster()
    file.set("services/www.example.com/steering", [{"failover": {"order": ["us-east"]}}])
    with running(cluster, "edge-1"):
        restarted("eu-west", 1)
        first = small.gslb("status", "--node", small.admin).stdout.splitlines()[0]
        assert (
            first.startswith("edge-1: the new configuration is not in use: ")
            and "gslb reload --accept" in first
        )
        until(
            lambda: "config_refused" in [one["rule"] for one in small.status()["alerts"]],
            5,
            "an alert",
        )
        assert small.gslb("reload", "--accept").returncode == 0
        until(lambda: small.region_of() == "us-east", 5, "the new chain")
        assert "not in use" not in small.gslb("status", "--node", small.admin).stdout

    # a mistake on the disk when the host reboots
    file.set("services/www.example.com/steering", ["nearst"])
    with running(cluster, "edge-1"):
        restarted("us-east", 1)
        assert "nearst" in small.status()["configuration"]["refused"]
        assert small.gslb("reload", "--rollback", "--node", small.admin).returncode == 0
        until(lambda: small.region_of() == "eu-west", 5, "the configuration before")
    with running(cluster, "edge-1"):
        restarted("eu-west", 1)
        cluster.members["edge-1"].process.send_signal(signal.SIGUSR2)
        until(
            lambda: small.status()["restarts_refused"] == 1, 20, "a restart in place to be refused"
        )
    out = small.gslb("edge", "--name", "edge-1", "--state-directory", str(small.folder / "empty"))
    assert out.returncode == 2 and "nearst" in out.stderr

"""The policy `leader` with a real edge, configured as in docs/leader.md, and two members that answer like Patroni."""

import re
from contextlib import closing

import pytest

from gslb.tools.demo.clients import NoAnswer, query_dns
from tests.support.config_file import parse
from tests.support.sandbox import ROOT, free_port, running, until
from tests.support.site_server import Site

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

DB, WEST, EAST = "db.example.com", "127.0.0.21", "127.0.0.22"


def test_the_name_follows_the_primary_and_nothing_else(small):
    port = free_port()
    service = re.search(
        r"```yaml\n(services:\n.*?)```", (ROOT / "docs/leader.md").read_text(), re.DOTALL
    )[1]
    service = (
        service.replace("192.0.2.21", WEST)
        .replace("198.51.100.21", EAST)
        .replace("8008", str(port))
    )
    small.file("gslb.yaml").add(f"services/{DB}", parse(service)["services"][DB])
    rules = {"no_leader": {"for": "0s"}, "several_leaders": {"for": "0s"}}
    small.file("gslb.yaml").add("alerts", {"rules": rules})
    answers = []

    def answer():
        try:
            answers.extend(query_dns(small.dns, DB)[0])
        except NoAnswer as error:
            return "SERVFAIL" if "SERVFAIL" in str(error) else None
        return answers[-1]

    def passing():
        return small.status().get("leaders", {}).get(DB, {}).get("passing")

    def paged(rule):
        return small.metric(f'gslb_alert_firing{{rule="{rule}",subject="{DB}"}}', "9470") == 1

    def said(*words):
        done = small.gslb(*words)
        return done.returncode, " ".join((done.stdout + done.stderr).split())

    with closing(Site(WEST, port)) as west, closing(Site(EAST, port)) as east:
        west.status[DB] = east.status[DB] = 503
        with running(small.cluster()) as cluster:
            until(lambda: answer() == "SERVFAIL", 20, "no leader was ever known")
            east.status[DB] = 200
            until(lambda: answer() == EAST, 20, "the primary, though it isn't the first region")
            assert not small.status()["services"], "a failing standby is normal"
            assert "us-east is the leader" in said("status", "--node", small.admin)[1]

            # Without Redis, nothing tells a region node that its own check passes: it only sees that no other does.
            until(
                lambda: small.status("9472")["status_generation"] > 0,
                20,
                "the node of us-east runs",
            )
            code, text = said(
                "drain", "us-east", "--node", f"http://127.0.0.1:{small.ports['9472']}"
            )
            assert (code, f"us-east may be the leader of {DB}" in text) == (2, True), text

            cluster.kill_region("us-east")  # its balancer and web servers; the database lives
            until(
                lambda: small.status()["regions"]["us-east"]["state"] == "down",
                30,
                "the region is down",
            )
            small.wait_for_workers()
            until(lambda: answer() == EAST, 20, "only the service's check counts")
            code, text = said("drain", "us-east")
            assert (code, f"us-east is the leader of {DB}" in text) == (2, True), text
            assert not small.status()["overrides"]

            east.status[DB] = 503
            until(lambda: passing() == [] and paged("no_leader"), 30, "a page")
            small.wait_for_workers()
            until(lambda: answer() == EAST, 20, "the last single leader")
            assert set(answers) == {EAST}
            west.status[DB] = 200
            until(lambda: answer() == WEST, 20, "the new primary")

            # the edge has one worker for DNS, so no answer can be older than that one
            answers.clear()
            east.status[DB] = 200
            until(
                lambda: paged("several_leaders"), 30, "the old primary is back, and claims to lead"
            )
            cluster.kill("edge-1")
            cluster.start("edge-1")
            until(
                lambda: answer() == WEST and passing() == ["eu-west", "us-east"],
                20,
                "the edge is back",
            )
            small.wait_for_workers()
            until(lambda: answer() == WEST, 20, "the last single leader, from the disk")
            assert set(answers) == {WEST}

            # At the edge alone: the node of eu-west may not have seen yet that both pass.
            assert said("force", "down", f"{DB}@eu-west", "--node", small.admin)[0] == 0
            until(lambda: answer() == EAST, 10, "the operator decides")

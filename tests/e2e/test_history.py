"""`gslb history` on any node says who drained a region, which clients that moved, and how many requests there were.

Also if the node that saw it is dead, and Redis has lost it.
"""

import json
import re
import time

import pytest

from gslb.tools.demo.clients import get
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until
from tests.support.small_sandbox import SmallSandbox
from tests.support.wrong_clock import set_clock_of

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("redis-server")]
EDGES = ("edge-1", "edge-2")
REQUESTS = 20


def test_who_drained_it(tmp_path):
    box, clock = SmallSandbox(tmp_path, tables=True), tmp_path / "clock"
    box.constants["node.worker.dns_plane.NETWORKS_INTERVAL_S"] = 0.5
    box.constants["control.status.client_map_api.FIRST_S"] = 1
    box.constants["control.history.traffic_history.MINUTE_S"] = 5
    ports = {
        "edge-1": box.ports["9470"],
        "edge-2": box.add_edge("edge-2")["admin"],
        "us-east": box.ports["9472"],
    }
    urls = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}

    def ask(node, *words):
        """What the command prints. On a busy machine a node may answer too late: then it is run again."""
        answers = []

        def is_done():
            answers.append(box.gslb(*words, "--node", urls[node]))
            return answers[-1].returncode == 0

        until(is_done, 30, f"{node} answers")
        return answers[-1].stdout

    def lines(node, *words):
        return [
            line for line in ask(node, "history", *words).splitlines() if "drain eu-west" in line
        ]

    with RedisServer() as redis:
        cluster = box.cluster(redis.url, edges=EDGES)
        set_clock_of(cluster, "edge-2", clock)
        clock.write_text("+1h\n")
        with running(cluster):
            box.wait_ready()

            # who asked in the first seconds, before the tables of client subnets are ready, isn't
            def is_known():
                assert {box.region_of(f"141.{net}.0.0/24") for net in range(20, 60)} == {"eu-west"}
                return get(f"{urls['edge-1']}/v1/clients").json()["measured"]

            until(is_known, 30, "edge-1 knows these clients")
            page = f"http://127.0.0.1:{box.ports['8101']}/"
            until(
                lambda: get(page, host="www.example.com").status == 200, 30, "eu-west has servers"
            )
            for _ in range(REQUESTS):
                get(page, host="www.example.com")
            problem = "clock of edge-2 is"
            until(
                lambda: problem in get(f"{urls['edge-2']}/v1/status").body.decode(),
                30,
                "edge-2 knows its clock",
            )
            ask("edge-2", "drain", "eu-west", "--reason", "new disks", "--author", "ada")
            for node in ("edge-1", "us-east"):
                until(lambda node=node: lines(node), 20, f"{node} knows it")
            moved = "clients of eu-west moved to us-east"
            until(
                lambda: moved in ask("edge-1", "history"), 30, "it is known where the clients are"
            )
            cluster.kill("edge-2")
            redis.stop()
            redis.start()
            for node in ("edge-1", "us-east"):
                line = lines(node, "--from", "10m", "--subject", "eu-west")[-1]
                assert re.fullmatch(
                    r"\d\d:\d\d:\d\d  edge-2 +override: drain eu-west by \w+ for ada: new disks",
                    line,
                )
                answer = json.loads(ask(node, "history", "--json", "--subject", "eu-west"))
                (override,) = answer["overrides"]
                assert (override["action"], override["reason"], override["to_unix_s"]) == (
                    "drain",
                    "new disks",
                    None,
                )
                events = answer["events"]
                # whatever the clock of edge-2 shows
                assert all(abs(time.time() - one["at"]) < 600 for one in events)

            def screen():
                return " ".join(box.gslb("status").stdout.split())

            until(lambda: "missing: edge-2 (" in screen(), 30, "any node says who is missing")
            assert re.search(
                r"drain eu-west by \w+ for ada: new disks, since .*, without expiry; ", screen()
            )
            ask("us-east", "undrain", "eu-west")
            removed = "override removed: eu-west"
            until(lambda: removed in ask("edge-1", "history"), 20, "news by the new Redis")

            def counted():
                answer = get(f"{urls['edge-1']}/v1/history?from=10m").json()
                return (
                    sum(
                        one["requests"]
                        for one in answer["traffic"]["totals"]
                        if one["region"] == "eu-west"
                    )
                    >= REQUESTS
                )

            until(counted, 30, "the minute is over, and edge-1 has the sums of eu-west")

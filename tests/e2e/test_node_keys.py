"""Somebody has taken over one host, with its keys and those that all hosts share: he speaks for this host alone."""

import asyncio
import contextlib
import itertools
import shutil
import time
from dataclasses import astuple

import pytest

from gslb.cli.keys import generate_key_pair
from gslb.control.sync.store_sync import LocalNode, StoreSync, open_store
from gslb.edge.dns.updates.records import Change, DynamicRecords
from gslb.edge.dns.updates.reports import pack
from gslb.edge.dns.wire import encode_name
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from tests.support.config_file import ConfigFile
from tests.support.dynamic_updates import take_updates, texts
from tests.support.live_demo import request
from tests.support.redis_server import RedisServer
from tests.support.sandbox import running, until
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("redis-server")]
SHARED = "0123456789abcdef" * 4
NODES = ("edge-1", "edge-2", "eu-west", "us-east", "ap-south")
START_S, HEARD_S = 60.0, 30.0  # on a busy machine
CHALLENGE, APEX = "_acme-challenge.example.com", "example.com"


class Hosts:
    """A folder with files for each node, as on hosts of their own. edge-1 and eu-west run."""

    def __init__(self, folder, redis, *, own_keys):
        self.box, self.redis = SmallSandbox(folder, ap_south=True), redis
        take_updates(self.box)
        self.box.add_edge("edge-2")
        self.pairs = {name: astuple(generate_key_pair()) for name in NODES}
        self.plain = self.box.file("gslb.yaml").get()
        self.plain["reload"] = {"canary": "0s"}
        self.plain["secrets"] = {"cluster": {"file": "cluster.key"}}
        if own_keys:
            self.plain["secrets"]["node"] = {"file": "node.key"}
        (self.box.config / "cluster.key").write_text(SHARED)
        (self.box.config / "node.key").write_text(self.pairs["edge-1"][0])
        self.list_keys(
            {name: [public] for name, (_, public) in self.pairs.items()} if own_keys else {}
        )
        self.cluster = self.box.cluster(redis.url)
        for name in ("edge-1", "eu-west"):
            shutil.copytree(self.box.config, folder / name)
            (folder / name / "node.key").write_text(self.pairs[name][0])
            command = self.cluster.members[name].command
            command[command.index("--config") + 1] = str(folder / name)

    def list_keys(self, keys, *names):
        """Writes `node_keys` into the files of these nodes."""
        settings = self.plain | ({"node_keys": keys} if keys else {})
        for folder in (self.box.folder / name for name in names or ("regions",)):
            ConfigFile(folder / "gslb.yaml").write(settings)

    def reload(self, name):
        port = {"edge-1": "9470", "eu-west": "9471"}[name]
        done = self.box.gslb("reload", "--node", f"http://127.0.0.1:{self.box.ports[port]}")
        assert done.returncode == 0, done.stdout + done.stderr

    def hear_each_other(self):
        """Waits until both have new reports of each other."""
        began = time.monotonic()
        for port, region, other in (
            ("9470", "eu-west", "self-report (eu-west/demo)"),
            ("9471", "us-east", "edge-1"),
        ):

            def is_heard(port=port, region=region, other=other):
                evidence = self.box.status(port)["regions"][region]["evidence"]
                ages = [one["age_s"] for source, one in evidence.items() if other in source]
                return bool(ages) and ages[0] < time.monotonic() - began

            until(is_heard, HEARD_S, f"{other} is heard")

    @contextlib.contextmanager
    def running(self):
        with running(self.cluster, "eu-west-backends", "eu-west", "edge-1"):
            until(
                lambda: self.box.status()["regions"]["eu-west"]["state"] == "up",
                START_S,
                "eu-west is up",
            )
            self.hear_each_other()
            yield


@contextlib.asynccontextmanager
async def speaking(hosts, key, *reports):
    """Reports of these kinds and names, signed with all that the taken host has."""
    signer = Signer("example")
    signer.configure([SHARED], required=True, senders=Senders(), node_key=key)
    async with asyncio.TaskGroup() as group:
        syncs = [
            StoreSync(
                open_store([hosts.redis.url], signer),
                signer,
                LocalNode(
                    name=node,
                    report_kind=kind,
                    incarnation=1,
                    build_payload=lambda payload=payload: payload,
                    on_reports=lambda *_: None,
                ),
                clock=time.monotonic,
            )
            for kind, node, payload in reports
        ]
        tasks = [group.create_task(sync.run()) for sync in syncs]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            for sync in syncs:
                await sync.close()


def orders(*targets, node="thief"):
    now_ms = int(time.time() * 1000)
    return [
        {
            "target": target,
            "action": "drain",
            "reason": "",
            "author": "thief",
            "stamp": [now_ms, number, node],
            "expires_ms": 0,
            "broke_glass": False,
            "sessions_until_ms": 0,
            "since_ms": now_ms,
        }
        for number, target in enumerate(targets)
    ]


def records(*owners):
    """The field `updates` with a TXT record for each name."""
    kept, now = DynamicRecords("thief"), time.time()
    for owner in owners:
        change = [Change(encode_name(f"{owner}."), 16, b"\5thief", 60)]
        assert kept.change(
            "example.com", change, lifetime_ms=600_000, signed_s=int(now), now_ms=int(now * 1000)
        )
    return pack(kept.rows())


def everything(**payload):
    """What would do most harm to eu-west and to the zone."""
    return {
        "region": "eu-west",
        "state": "no_servers",
        "regions": {"eu-west": "down"},
        "updates": records(APEX, CHALLENGE),
        "overrides": orders("eu-west", "www.example.com@eu-west", "eu-*"),
        **payload,
    }


async def becomes(condition, what):
    await asyncio.to_thread(until, condition, HEARD_S, what)


def ordered(box, port="9470"):
    return {one["target"] for one in box.status(port)["overrides"]}


def ignored(box, reason):
    return box.status()["store"][0]["ignored"].get(reason, 0)


def self_reports(box, region):
    return {
        source for source in box.status()["regions"][region]["evidence"] if "self-report" in source
    }


def test_an_edge_shows_the_servers_of_a_region(tmp_path):
    with RedisServer() as redis:
        hosts = Hosts(tmp_path, redis, own_keys=True)

        def servers():
            path = "/v1/cluster/servers"
            return [
                one["region"] for one in request(hosts.box.ports["9470"], "GET", path)[1]["servers"]
            ]

        with hosts.running():
            until(lambda: servers() == ["eu-west"] * 3, HEARD_S, "the servers of eu-west")


def test_a_stolen_host_speaks_for_itself_alone(tmp_path):
    with RedisServer() as redis:
        hosts = Hosts(tmp_path, redis, own_keys=True)
        box, port = hosts.box, hosts.box.dns[1]

        async def with_the_key_of_a_region():
            own = everything(overrides=orders("eu-west", "*", "us-east"))
            others = [
                ("region", "eu-west/x"),
                ("view", "edge-2"),
                ("view", "edge-9"),
                ("region", "mars/x"),
            ]
            reports = [
                ("region", "us-east/x", own),
                *((kind, node, everything()) for kind, node in others),
            ]
            async with speaking(hosts, hosts.pairs["us-east"][0], *reports):
                await becomes(
                    lambda: ordered(box) == ordered(box, "9471") == {"us-east"}, "it drains itself"
                )
                await becomes(
                    lambda: self_reports(box, "us-east") == {"self-report (us-east/x)"},
                    "its self-report",
                )
                await becomes(
                    lambda: ignored(box, "signature") > 2 and ignored(box, "unlisted") > 2,
                    "the rest",
                )
                assert {"eu-west/x", "edge-2"} <= {*box.status()["store"][0]["unsigned"]}
                assert ordered(box) == ordered(box, "9471") == {"us-east"}
                assert self_reports(box, "eu-west") == {
                    "self-report (eu-west/demo)",
                    "self-report (probe)",
                }
                assert box.status()["regions"]["eu-west"]["state"] == "up"
                assert texts(port, CHALLENGE) == []

        async def with_the_key_of_an_edge():
            others = [
                ("region", "eu-west/y"),
                ("region", "edge-2/y"),
                ("view", "edge-1"),
                ("view", "edge-8"),
            ]
            own = everything(overrides=orders("ap-south"))
            reports = [
                ("view", "edge-2", own),
                *((kind, node, everything()) for kind, node in others),
            ]
            before = ignored(box, "signature"), ignored(box, "unlisted")
            async with speaking(hosts, hosts.pairs["edge-2"][0], *reports):
                await becomes(
                    lambda: ordered(box) == ordered(box, "9471") == {"us-east", "ap-south"},
                    "its order",
                )
                await becomes(
                    lambda: texts(port, CHALLENGE) == ["thief"], "a record that updates may set"
                )
                await becomes(
                    lambda: ignored(box, "signature") > before[0] + 2, "what it signs for others"
                )
                await becomes(
                    lambda: ignored(box, "unlisted") > before[1] + 2, "edges that aren't there"
                )
                assert "thief" not in texts(port, APEX)
                assert self_reports(box, "eu-west") == {
                    "self-report (eu-west/demo)",
                    "self-report (probe)",
                }
                assert box.status()["regions"]["eu-west"]["state"] == "up"

        with hosts.running():
            asyncio.run(with_the_key_of_a_region())
            asyncio.run(with_the_key_of_an_edge())
            hosts.hear_each_other()


def test_with_the_shared_key_alone_only_listed_nodes_count(tmp_path):
    with RedisServer() as redis:
        hosts = Hosts(tmp_path, redis, own_keys=False)
        box = hosts.box

        async def attack():
            reports = [
                (kind, node, everything())
                for kind, node in (("view", "edge-9"), ("region", "mars/x"))
            ]
            async with speaking(hosts, None, *reports):
                await becomes(lambda: ignored(box, "unlisted") > 3, "both are ignored")
                assert not ordered(box)
                assert texts(box.dns[1], CHALLENGE) == []
                # why there are own keys
                async with speaking(hosts, None, ("view", "edge-2", everything())):
                    await becomes(
                        lambda: ordered(box), "who has the shared key can sign as any edge"
                    )

        with hosts.running():
            asyncio.run(attack())


def test_a_running_cluster_gets_own_keys_and_a_new_one_node_by_node(tmp_path):
    """The steps that `gslb keys` prints. The nodes hear each other after each reload of each node."""
    with RedisServer() as redis:
        hosts = Hosts(tmp_path, redis, own_keys=False)
        names, folder = ("edge-1", "eu-west"), tmp_path
        keys = {name: [public] for name, (_, public) in hosts.pairs.items()}
        private, public = astuple(generate_key_pair())
        with hosts.running():
            hosts.plain["secrets"]["node"] = {"file": "node.key"}
            both = {**keys, "edge-1": [*keys["edge-1"], public]}
            for step, name in itertools.product(({}, keys, both), names):
                hosts.list_keys(step, name)
                hosts.reload(name)
                hosts.hear_each_other()
            (folder / "edge-1/node.key").write_text(private)
            hosts.reload("edge-1")  # no file of the configuration has changed
            hosts.hear_each_other()
            for name in names:
                hosts.list_keys({**keys, "edge-1": [public]}, name)
                hosts.reload(name)
                hosts.hear_each_other()
            assert ignored(hosts.box, "signature") == 0
            # the old key is worthless now
            (folder / "edge-1/node.key").write_text(hosts.pairs["edge-1"][0])
            hosts.reload("edge-1")
            problem = "the other nodes ignore edge-1: node_keys doesn't list its key"
            until(
                lambda: problem in hosts.cluster.log_tail("edge-1", 20), HEARD_S, "the log says so"
            )
            until(
                lambda: hosts.box.status("9471")["store"][0]["unsigned"] == ["edge-1"],
                HEARD_S,
                "eu-west, too",
            )

"""An attacker has all the keys of one host. With `node_keys`, it can speak only for that host."""

import asyncio
import time

import pytest

from gslb.cli.keys import generate_key_pair
from gslb.control.balancing.servers.replication import ServerEntry
from gslb.control.cluster.sync.store_sync import INTERVAL_S, LocalNode, StoreSync
from gslb.edge.dns.updates.records import Change, DynamicRecords
from gslb.edge.dns.wire import encode_name
from gslb.model import Registration
from gslb.store.signatures import Signer
from tests.simulation.dynamic_updates import CHALLENGE, ZONE, allow_updates, txt_records
from tests.simulation.programs import CLUSTER_KEY
from tests.simulation.trace import NEAREST

RUNNING = {"edge-1": "edge-1", "dublin-a": "dublin"}  # by host: its name in `node_keys`
TXT = 16
SHARED_SECRET = {"cluster": {"file": "cluster.key"}}
NODE_SECRET = {"node": {"file": "node.key"}}
HEARD_S = 2.0


class Hosts:
    """Two edges and three regions, each with a pair of keys. Only edge-1 and dublin run."""

    def __init__(self, new_cluster, *, uses_node_keys):
        self.cluster = new_cluster(edge_count=2, region_count=3)
        names = [*self.cluster.topology.edges, *self.cluster.topology.regions]
        self.key_pairs = {name: generate_key_pair() for name in names}
        self.public_keys = {name: [pair.public] for name, pair in self.key_pairs.items()}
        self.file = self.cluster.file("gslb.yaml")
        self._attacks = []
        allow_updates(self.cluster)
        self.file.add("reload", {"canary": "0s"})
        self.cluster.file("cluster.key").path.write_text(CLUSTER_KEY)
        self.file.add("secrets", SHARED_SECRET)
        if uses_node_keys:
            self.file.update("", secrets=SHARED_SECRET | NODE_SECRET, node_keys=self.public_keys)
        for host in RUNNING:
            self.deploy(host)
        self.cluster.start("redis", *self.cluster.topology.servers_of("dublin"), *RUNNING)
        self.assert_nodes_hear_each_other()

    def deploy(self, host):
        """Copy the configuration to a host, with its own private key."""
        self.cluster.file("node.key").path.write_text(self.key_pairs[RUNNING[host]].private)
        self.cluster.deploy(host)

    def reload(self, host):
        self.deploy(host)
        self.cluster.output("reload", on=host)

    def status(self, host="edge-1"):
        return self.cluster.api("/status", on=host)

    def assert_nodes_hear_each_other(self):
        self.cluster.wait(HEARD_S)
        assert self._hear_each_other()

    def _hear_each_other(self):
        from_region = self.status()["regions"]["dublin"]["evidence"]["self-report (dublin/a)"]
        from_edge = self.status("dublin-a")["regions"]["virginia"]["evidence"]["view of edge-1"]
        return max(from_region["age_s"], from_edge["age_s"]) < 1.5 * INTERVAL_S

    def send_forged_reports(self, stolen, payloads):
        """Let an attacker report from now on, and wait until the nodes have read that.

        Args:
            stolen: The edge or region whose private key it has, or None. It has the cluster's key.
            payloads: The content of each report, by its node.
        """
        signer = Signer(self.file.get("cluster"))
        node_key = self.key_pairs[stolen].private if stolen else None
        senders = self.cluster.nodes["edge-1"]._control.components.store.signer.senders
        signer.configure([CLUSTER_KEY], required=True, senders=senders, node_key=node_key)
        for name, payload in payloads.items():
            node = LocalNode(name=name, incarnation=1, report=payload.copy)
            sync = StoreSync(self.file.get("state/redis"), signer, node)
            self._attacks.append(asyncio.create_task(sync.run()))
        self.cluster.wait(HEARD_S)

    def overridden(self, host):
        return {override["target"] for override in self.status(host)["overrides"]}

    def ignored_count(self, reason):
        return self.status()["store"][0]["ignored"].get(reason, 0)

    def self_reports(self, region):
        sources = self.status()["regions"][region]["evidence"]
        return {source for source in sources if "self-report" in source}

    def assert_dublin_is_unharmed(self):
        assert self.self_reports("dublin") == {"self-report (dublin/a)", "self-report (probe)"}
        assert self.status()["regions"]["dublin"]["state"] == "up"
        self.cluster.wait(HEARD_S)
        # A forgery may overwrite a real report in Redis before the other node has read it.
        self.cluster.until(self._hear_each_other, within_s=5 * HEARD_S)


def drains(*targets):
    now_ms = int(time.time() * 1000)
    return [
        {
            "target": target,
            "kind": "drain",
            "reason": "",
            "author": "attacker",
            "stamp": [now_ms, number, "attacker"],
            "expires_ms": 0,
            "broke_glass": False,
            "sessions_until_ms": 0,
            "since_ms": now_ms,
        }
        for number, target in enumerate(targets)
    ]


def dynamic_records(*owners):
    """Return the field `updates` of a report, with a TXT record for each name."""
    records = DynamicRecords("attacker")
    now = time.time()
    for owner in owners:
        changes = [Change(encode_name(owner), TXT, b"\6forged", 60)]
        assert records.change(
            ZONE, changes, lifetime_ms=600_000, signed_s=int(now), now_ms=int(now * 1000)
        )
    return records.rows()


def harmful_payload(**fields):
    """Return the report that would do most harm to dublin and to the zone."""
    return {
        "region": "dublin",
        "state": "no_servers",
        "regions": {"dublin": "down"},
        "updates": dynamic_records(CHALLENGE),
        "overrides": drains("dublin", f"{NEAREST}@dublin", "dub*"),
        **fields,
    }


def test_with_node_keys_an_edge_shows_the_servers_of_a_region(new_cluster):
    hosts = Hosts(new_cluster, uses_node_keys=True)
    servers = hosts.cluster.api("/cluster/servers")["servers"]
    assert [server["region"] for server in servers] == ["dublin", "dublin"]


def test_the_key_of_a_region_speaks_only_for_that_region(new_cluster):
    hosts = Hosts(new_cluster, uses_node_keys=True)
    payloads = {
        "virginia/x": harmful_payload(overrides=drains("dublin", "*", "virginia")),
        "dublin/x": harmful_payload(),
        "mars/x": harmful_payload(),
        "edge-2": harmful_payload(),
        "edge-9": harmful_payload(),
    }
    hosts.send_forged_reports("virginia", payloads)
    assert [hosts.overridden(host) for host in RUNNING] == [{"virginia"}] * 2
    assert hosts.self_reports("virginia") == {"self-report (virginia/x)"}
    assert hosts.ignored_count("signature") > 2
    assert hosts.ignored_count("unlisted") > 2
    assert {"dublin/x", "edge-2"} <= set(hosts.status()["store"][0]["unsigned"])
    assert txt_records("edge-1") == []
    hosts.assert_dublin_is_unharmed()


def test_the_key_of_an_edge_speaks_only_for_that_edge(new_cluster):
    hosts = Hosts(new_cluster, uses_node_keys=True)
    payloads = {
        "edge-2": harmful_payload(overrides=drains("mumbai")),
        "edge-1": harmful_payload(),
        "edge-8": harmful_payload(),
        "dublin/y": harmful_payload(),
        "edge-2/y": harmful_payload(),
    }
    hosts.send_forged_reports("edge-2", payloads)
    assert [hosts.overridden(host) for host in RUNNING] == [{"mumbai"}] * 2
    assert txt_records("edge-1", CHALLENGE) == ["forged"], "edges trust each other"
    assert hosts.ignored_count("signature") > 2
    assert hosts.ignored_count("unlisted") > 2
    hosts.assert_dublin_is_unharmed()


@pytest.mark.parametrize(
    ("stolen", "added"), [("virginia", set()), ("edge-2", set()), ("dublin", {"dublin-x"})]
)
def test_only_the_key_of_a_region_adds_servers_to_it(new_cluster, stolen, added):
    hosts = Hosts(new_cluster, uses_node_keys=True)
    payloads = {}
    for node in ("virginia/x", "edge-2", "dublin/x"):
        row = Registration("web", node.replace("/", "-"), "192.0.2.66", 80)
        payloads[node] = {"servers": [ServerEntry(row, (1, 0, "dublin/a")).to_json()]}
    hosts.send_forged_reports(stolen, payloads)
    hosts.cluster.wait(HEARD_S)
    servers = hosts.cluster.api("/servers", on="dublin")["servers"]
    assert {one["server_id"] for one in servers if one["origin"] == "registered"} == added


def test_the_shared_key_alone_speaks_for_any_configured_node_but_for_no_other(new_cluster):
    hosts = Hosts(new_cluster, uses_node_keys=False)
    unknown_nodes = "edge-9", "mars/x"
    hosts.send_forged_reports(None, dict.fromkeys(unknown_nodes, harmful_payload()))
    assert hosts.ignored_count("unlisted") > 3
    assert hosts.overridden("edge-1") == set()
    assert txt_records("edge-1") == []

    hosts.send_forged_reports(None, {"edge-2": harmful_payload()})
    assert "dublin" in hosts.overridden("edge-1"), "this is why nodes have keys of their own"


@pytest.mark.long
def test_a_running_cluster_gets_node_keys_and_replaces_one_node_by_node(new_cluster):
    """These are the steps that `gslb generate keys` prints."""
    hosts = Hosts(new_cluster, uses_node_keys=False)
    old_pair = hosts.key_pairs["edge-1"]
    new_pair = generate_key_pair()

    def roll_out(**settings):
        hosts.file.update("", **settings)
        for host in RUNNING:
            hosts.reload(host)
            hosts.assert_nodes_hear_each_other()

    roll_out(secrets=SHARED_SECRET | NODE_SECRET)
    roll_out(node_keys=hosts.public_keys)
    roll_out(node_keys=hosts.public_keys | {"edge-1": [old_pair.public, new_pair.public]})
    hosts.key_pairs["edge-1"] = new_pair
    hosts.reload("edge-1")  # only the file of the private key has changed
    hosts.assert_nodes_hear_each_other()
    roll_out(node_keys=hosts.public_keys | {"edge-1": [new_pair.public]})
    assert hosts.ignored_count("signature") == 0

    hosts.key_pairs["edge-1"] = old_pair
    hosts.reload("edge-1")
    hosts.cluster.wait(HEARD_S)
    problem = "the other nodes ignore edge-1: node_keys doesn't list its key"
    assert hosts.cluster.logged("edge-1", problem)
    assert hosts.status("dublin-a")["store"][0]["unsigned"] == ["edge-1"]

"""No reload takes the servers from clients, whatever is wrong in the files: region nodes try them first."""

import contextlib
import json
import re
import shutil
import signal
import threading
from collections import Counter

import pytest

from gslb.admin.client import operator
from gslb.tools.demo.clients import NoAnswer, get
from gslb.tools.demo.cluster import ProcessGroup
from tests.support.config_file import ConfigFile
from tests.support.redis_server import RedisServer
from tests.support.sample_edits import use_ports
from tests.support.sandbox import free_port, running, until
from tests.support.small_sandbox import SmallSandbox, wait_for_nodes

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

CANARY_S = 4
PAUSE_S = 0.3  # between requests to a node: servers that are lost are so for seconds
NODES = "ap-south/demo", "eu-west/demo", "eu-west/second"


class Regions:
    """Three region nodes in two regions, with a Redis; clients ask them all the time."""

    def __init__(self, folder, redis, canary_s):
        self.box = box = SmallSandbox(folder, ap_south=True)
        box.constants |= {
            "control.rollout.component.CHECK_INTERVAL_S": 0.3,
            "control.rollout.component.REPORT_WAIT_MAX_S": 0.3,
        }
        # `running` waits until they hear each other
        box.constants["control.rollout.config_versions.SETTLED_S"] = 0
        box.file("gslb.yaml").add("reload", {"canary": f"{canary_s}s"})
        for region in ("ap-south", "eu-west"):
            # else the demo's servers pass any check
            box.file(f"{region}.yaml").add("balancer/pools/web/health/body", "ok")
        self.second = box.folder / "second"
        shutil.copytree(box.config, self.second)
        self.ports = {"ap-south/demo": (box.ports["8103"], box.ports["9473"])}
        self.ports |= {"eu-west/demo": (box.ports["8101"], box.ports["9471"])}
        self.ports |= {"eu-west/second": (free_port(), free_port())}
        use_ports(ConfigFile(self.second / "eu-west.yaml"), *self.ports["eu-west/second"])
        self.cluster = box.cluster(redis.url)
        command = self.cluster.members["eu-west"].command
        replaced = {"demo": "second", str(box.config): str(self.second)}
        self.cluster.members["second"] = ProcessGroup(
            "second", [replaced.get(word, word) for word in command]
        )

    @contextlib.contextmanager
    def running(self):
        with running(
            self.cluster, "ap-south", "ap-south-backends", "eu-west", "eu-west-backends", "second"
        ):
            wait_for_nodes(
                len(NODES), *(f"http://127.0.0.1:{admin}" for _, admin in self.ports.values())
            )
            self.copy()
            # it keeps its ports until a restart
            assert self.reload("eu-west/second", "--skip-canary").returncode == 0
            until(
                lambda: len({self.files(node)["version"] for node in NODES}) == 1,
                10,
                "the same files on all nodes",
            )
            yield self

    @contextlib.contextmanager
    def clients(self, served=NODES):
        stopped, answers = threading.Event(), Counter()

        def ask(node):
            while not stopped.wait(PAUSE_S):
                try:
                    answer = get(
                        f"http://127.0.0.1:{self.ports[node][0]}/", host="www.example.com"
                    ).status
                except NoAnswer as error:
                    answer = str(error)
                answers[node, answer] += 1

        threads = [threading.Thread(target=ask, args=(node,)) for node in served]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stopped.set()
            for thread in threads:
                thread.join()
        assert {*answers} == {(node, 200) for node in served}, answers

    def change_check(self, **settings):
        for region in ("ap-south", "eu-west"):
            self.box.file(f"{region}.yaml").update("balancer/pools/web/health", **settings)
        self.copy()

    def copy(self):
        shutil.copytree(self.box.config, self.second, dirs_exist_ok=True)

    def reload(self, node, *words):
        return self.box.gslb("reload", *words, "--node", f"http://127.0.0.1:{self.ports[node][1]}")

    def status(self, node):
        return json.loads(get(f"http://127.0.0.1:{self.ports[node][1]}/v1/status").body)

    def alerts(self, node):
        return [one["rule"] for one in self.status(node)["alerts"]]

    def files(self, node):
        return self.status(node)["configuration"]


@pytest.fixture(scope="module")
def shared_regions(tmp_path_factory):
    with (
        RedisServer() as redis,
        Regions(tmp_path_factory.mktemp("regions"), redis, CANARY_S).running() as regions,
    ):
        yield regions


@pytest.fixture
def regions(shared_regions):
    """A test must leave them with good files."""
    with shared_regions.clients():
        yield shared_regions


@pytest.mark.needs("redis-server")
def test_a_typo_in_a_check_reaches_no_client(regions):
    before = regions.files(NODES[0])["version"]
    regions.change_check(path="/healtz")
    for name in ("second", "eu-west", "ap-south"):  # as a tool does that reloads all nodes at once
        regions.cluster.members[name].process.send_signal(signal.SIGHUP)
    for node in NODES:
        until(
            lambda node=node: "the body lacks 'ok'" in regions.files(node)["refused"],
            20,
            f"{node} to refuse them",
        )
        until(
            lambda node=node: "config_refused" in regions.alerts(node), 10, f"the alert of {node}"
        )
        assert regions.files(node)["version"] == before
    told = regions.reload(NODES[0])
    assert told.returncode == 2
    assert (
        "pool web in ap-south: with this configuration, clients have no server: web-" in told.stdout
    )
    regions.change_check(path="/health")
    for node in NODES:
        assert regions.reload(node).returncode == 0
        assert regions.files(node)["refused"] == ""


@pytest.mark.needs("redis-server")
def test_a_mistake_in_one_region_stops_the_change_in_all(regions):
    south = regions.box.file("ap-south.yaml")
    web = south.get("balancer/pools/web")
    servers = web["servers"]
    moved = [server | {"host": "127.0.0.9"} for server in servers]
    panic = {"panic_threshold": "60%", "panic": "fail"}
    mistakes = {
        "hosts": {"web": web | {"servers": moved}},
        "two hosts where two must be up": {
            "web": web | panic | {"servers": moved[:2] + servers[2:]}
        },
        "the protocol": {"web": web | {"tls": {"verify": False}}},
        "the weights": {"web": web | {"servers": [server | {"weight": 0} for server in servers]}},
        "the pool": {"web": {"servers": [{"id": "a", "host": "127.0.0.1", "port": 1}]}, "old": web},
    }
    for name, pools in mistakes.items():
        south.set("balancer/pools", pools)
        told = regions.reload("ap-south/demo")
        assert " with this configuration, clients have no server" in told.stdout, (
            name,
            told.stdout,
        )
    regions.copy()
    for node in NODES[1:]:
        regions.reload(node)
        until(
            lambda node=node: (
                "ap-south/demo doesn't accept this configuration" in regions.files(node)["refused"]
            ),
            10,
            node,
        )
    south.set("balancer/pools", {"web": web})
    regions.copy()
    assert [regions.reload(node).returncode for node in NODES] == [0, 0, 0]


@pytest.mark.needs("redis-server")
def test_one_node_of_a_region_goes_first_and_one_region_before_the_others(regions):
    old, users, waits = regions.files(NODES[0])["version"], [[]], set()
    regions.change_check(interval="900ms")

    def all_use_them():
        files = {node: regions.files(node) for node in NODES}
        waits.update(
            (node, re.sub(r"\d\d:\d\d:\d\d", "…", one["pending"])) for node, one in files.items()
        )
        now = [node for node in NODES if files[node]["version"] != old]
        if now != users[-1]:
            users.append(now)
        return now == list(NODES)

    for node in ("eu-west/second", "eu-west/demo"):
        assert "ap-south/demo must apply it first" in regions.reload(node).stdout
    assert "then eu-west/demo can follow" in regions.reload("ap-south/demo").stdout
    until(all_use_them, 2 * CANARY_S + 20, "the new files on all nodes")
    assert users == [[], ["ap-south/demo"], ["ap-south/demo", "eu-west/demo"], list(NODES)]
    assert ("eu-west/demo", "ap-south/demo is the canary until …") in waits
    assert ("eu-west/second", "eu-west/demo is the next canary until …") in waits


@pytest.mark.needs("redis-server")
def test_an_operator_can_accept_a_mistake_for_one_region_at_most(tmp_path):
    first, *others = NODES
    with (
        RedisServer() as redis,
        Regions(tmp_path, redis, 3600).running() as regions,
        regions.clients(others),
    ):
        regions.change_check(path="/healtz")
        assert regions.reload(first, "--accept").returncode == 0
        until(
            lambda: "down" in json.dumps(regions.status(first)["servers"]),
            20,
            "a server that is down",
        )
        for node in others:
            regions.reload(node, "--accept")
            until(
                lambda node=node: "of web have no server" in regions.files(node)["refused"],
                10,
                "a refusal",
            )


def test_a_node_takes_back_files_that_it_started_with_if_its_servers_are_down_with_them(small):
    """No Redis, and nobody could try these files before: the node was stopped when they came."""

    def files():
        return small.status("9471")["configuration"]

    def page():
        return get(f"http://127.0.0.1:{small.ports['8101']}/", host="www.example.com").status

    west = small.file("eu-west.yaml")
    west.add("balancer/pools/web/health/body", "ok")
    with running(small.cluster(), "eu-west", "eu-west-backends") as cluster:
        until(lambda: page() == 200, 20, "a page")
        good = files()["version"]
        cluster.members["eu-west"].process.terminate()
        cluster.members["eu-west"].process.wait(20)
        west.set("balancer/pools/web/health/path", "/healtz")
        cluster.start("eu-west")
        until(lambda: files()["refused"], 30, "the node to take them back")
        until(lambda: page() == 200, 5, "a page again")
        assert files()["version"] == good
        again = small.gslb("reload")  # as a tool would do that finds the same files there
        assert again.returncode == 2
        assert "this node has rolled back this configuration" in again.stdout
        assert small.gslb("reload", "--rollback").returncode == 0  # so that all others do the same
        assert f"{operator()} has rolled back this configuration" in files()["refused"]

        # these are other files, with the same mistake
        west.set("balancer/pools/web/health/interval", "900ms")
        assert "clients have no server" in small.gslb("reload").stdout
        west.set("balancer/pools/web/health/path", "/health")
        assert small.gslb("reload").returncode == 0
        assert files()["version"] != good

        cluster.kill("eu-west-backends")  # servers that really die take no files back
        until(
            lambda: "down with the previous configuration" in cluster.log_tail("eu-west", 50),
            20,
            "a look at the old files",
        )
        assert files()["version"] != good
        assert files()["refused"] == ""

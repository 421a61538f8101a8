"""Nodes of the last release are upgraded one by one, under load. Old and new nodes understand each other.

After a release, LAST_RELEASE becomes its commit (CONTRIBUTING.md). No version has been published yet, so a recent
commit stands in for it. Until the first release, a change that breaks compatibility on purpose may move it forward.
"""

import compileall
import functools
import json
import shutil
import subprocess
import time

import dns.message
import dns.query
import pytest

from gslb import __version__
from gslb.runtime.context import CLUSTER_KEY
from gslb.tools.demo.clients import NoAnswer, get, query_dns
from tests.support.background_load import Load
from tests.support.config_file import ConfigFile
from tests.support.constants import NO_PREFIX_TABLES, constants_environment
from tests.support.cpu_time import hurry
from tests.support.dns_flood import survivors
from tests.support.node_processes import workers
from tests.support.redis_server import RedisServer
from tests.support.sample_edits import one_worker, without_ap_south
from tests.support.sandbox import FORK_SERVER, ROOT, running, settled_status, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("git", "redis-server")]
LAST_RELEASE = "cef90695d7cedfa210b31dfdfe3db18b187d090b"
BERLIN, NEW_YORK = "141.20.0.0/24", "128.112.0.0/24"
EU_WEST, US_EAST = ["192.0.2.10"], ["198.51.100.10"]
NODES = ("edge-1", "edge-2", "eu-west", "us-east")
START_S = 40.0  # a busy machine
PAUSE_S = 0.2  # between requests: the load has to be there, not to use the processors


@pytest.fixture(scope="module")
def last_release(tmp_path_factory):
    """The program of the last release, from the history of this repository."""
    done = subprocess.run(
        ["git", "archive", LAST_RELEASE, "gslb"], cwd=ROOT, capture_output=True, check=False
    )
    if done.returncode != 0:
        pytest.skip(f"this clone doesn't have the last release: {done.stderr.decode()}")
    folder = tmp_path_factory.mktemp("last-release")
    subprocess.run(["tar", "-x", "-C", str(folder)], input=done.stdout, check=True)
    with (folder / "gslb/__init__.py").open("a") as module:
        # tells the programs apart even if they have the same version
        module.write('__version__ += "+last"\n')
    # else each of the nodes does it, as they start at the same time
    compileall.compile_dir(folder, quiet=1)
    return folder


class MixedCluster:
    """Two edges and two regions. Each node has its own installation: a link to a release, as /opt/gslb is."""

    def __init__(self, box, release, old, redis):
        """`old`: the nodes that still have `release`."""
        one_worker(box)
        without_ap_south(box)
        second = box.add_edge("edge-2")
        self.box, self.folder = box, box.folder / "installed"
        self.dns = {"edge-1": box.dns, "edge-2": ("127.0.0.1", second["dns"])}
        self.admin = {
            "edge-1": box.ports["9470"],
            "edge-2": second["admin"],
            "eu-west": box.ports["9471"],
            "us-east": box.ports["9472"],
        }
        self.cluster = box.cluster(redis.url, edges=("edge-1", "edge-2"))
        self.cluster.launch = self._launch
        self.folder.mkdir()
        for name in NODES:
            self.install(name, release if name in old else ROOT)

    def install(self, name, release):
        """Replaces the installation of a node. The node itself continues with the old program."""
        link = self.folder / "next"
        link.symlink_to(release)
        link.replace(self.folder / name)

    def _launch(self, command, *, env, **options):
        node = "--name" in command and command[command.index("--name") + 1]
        release = self.folder / node if node else ROOT
        # `python -m` prefers the current folder to PYTHONPATH, so that must not be the checkout.
        # Without the variable, a node signs its reports only if its configuration has a key.
        env = {
            key: value
            for key, value in env.items()
            if key not in {"PYTHONDONTWRITEBYTECODE", CLUSTER_KEY}
        }
        if release.resolve() == ROOT:
            return FORK_SERVER.popen(
                command, env=env | constants_environment(NO_PREFIX_TABLES), **options
            )
        process = subprocess.Popen(
            command, env={**env, "PYTHONPATH": str(release)}, cwd=self.folder, **options
        )
        hurry(process.pid)  # it gives the dry run of a restart only 30 s
        return process

    def command(self, node, *words):
        done = self.box.gslb(
            *words, "--node", f"http://127.0.0.1:{self.admin[node]}", timeout_s=120
        )
        assert done.returncode == 0, done.stdout + done.stderr

    def status(self, node):
        return settled_status(f"http://127.0.0.1:{self.admin[node]}")

    def answers(self, subnet):
        """What each edge answers to a client in `subnet`."""
        return [
            query_dns(server, "www.example.com", "A", subnet)[0] for server in self.dns.values()
        ]

    def resolve(self, subnet):
        """The answer that a client gets: its resolver asks the other edge if one is silent."""
        try:
            return query_dns(self.dns["edge-1"], "www.example.com", "A", subnet)[0]
        except NoAnswer:
            return query_dns(self.dns["edge-2"], "www.example.com", "A", subnet)[0]

    def await_reports(self, nodes=NODES):
        """Waits until every node has a report of every other node that was written after this call."""
        began = time.monotonic()

        def fresh(reader, writer):
            regions = self.status(reader)["regions"].values()
            ages = [
                one["age_s"]
                for region in regions
                for key, one in region["evidence"].items()
                if writer in key
            ]
            return bool(ages) and min(ages) < time.monotonic() - began

        for reader in nodes:
            for writer in nodes:
                if reader != writer:
                    until(
                        functools.partial(fresh, reader, writer),
                        20,
                        f"{reader} reads reports of {writer}",
                    )


def replaced(cluster, name, release, *, in_place=False, nodes=NODES):
    """Installs and starts a release on a node; returns when the node exchanges reports with all others."""
    before = cluster.status(name)
    cluster.install(name, release)
    if in_place:
        cluster.command(name, "restart")
    else:
        process = cluster.cluster.members[name].process
        process.terminate()
        process.wait(START_S)
        cluster.cluster.start(name)
    until(
        lambda: cluster.status(name)["incarnation"] > before["incarnation"],
        START_S,
        f"{name} starts",
    )
    assert (cluster.status(name)["version"] == __version__) is (release == ROOT), (
        "each release has its own version"
    )
    cluster.await_reports(nodes)


def test_a_running_cluster_is_upgraded_node_by_node(sandbox, last_release):
    with RedisServer() as redis:
        mixed = MixedCluster(sandbox, last_release, ("edge-1", "eu-west"), redis)
        names = [*NODES, "eu-west-backends", "us-east-backends"]
        with running(mixed.cluster, *names):
            until(lambda: mixed.answers(NEW_YORK) == [US_EAST] * 2, START_S, "DNS")
            until(lambda: mixed.answers(BERLIN) == [EU_WEST] * 2, START_S, "DNS")
            mixed.await_reports()
            mixed.command("edge-1", "drain", "eu-west", "--for", "1h")
            mixed.command(
                "eu-west",
                "servers",
                "add",
                "web",
                "--id",
                "added",
                "--host",
                "127.0.0.1",
                "--port",
                str(sandbox.ports["9001"]),
            )
            until(lambda: mixed.answers(BERLIN) == [US_EAST] * 2, 20, "eu-west drained")

            def query():
                assert mixed.resolve(NEW_YORK) == US_EAST

            def query_drained():
                assert mixed.resolve(BERLIN) == US_EAST

            def request():
                assert (
                    get(f"http://127.0.0.1:{sandbox.ports['8101']}/", host="www.example.com").status
                    == 200
                )

            with Load(query, PAUSE_S) as queries:
                with Load(query_drained, PAUSE_S) as drained:
                    for release in (ROOT, last_release):  # an upgrade can be taken back
                        replaced(mixed, "eu-west", release)
                        assert "added" in str(mixed.status("eu-west")["registry"]["servers"])
                mixed.command("edge-2", "undrain", "eu-west")  # the old nodes follow a new one
                until(lambda: mixed.answers(BERLIN) == [EU_WEST] * 2, 20, "eu-west in service")
                with Load(request, PAUSE_S) as requests:
                    replaced(mixed, "eu-west", ROOT, in_place=True)
                replaced(mixed, "edge-1", ROOT, in_place=True)
                assert mixed.answers(BERLIN) == [EU_WEST] * 2
            for load in (queries, drained, requests):
                assert load.done
                assert load.failed == []

            # The sockets that edge-1 took over now protect known resolvers.
            host, port = sandbox.dns
            known, unknown = "127.1.0.1", "127.2.0.1"
            soa = dns.message.make_query("example.com", "SOA")
            dns.query.tcp(soa, host, START_S, port, source=known)
            pids = [mixed.cluster.members["edge-1"].process.pid, *workers(sandbox, "9470").values()]
            until(lambda: survivors(sandbox.dns, pids, unknown, [known]) == {known}, 20, "sorting")


def test_a_running_cluster_moves_to_signed_reports_in_two_steps(sandbox, last_release):
    """First every node signs, beside nodes that don't; then they require it. They read each other all the time."""
    edges = ("edge-1", "edge-2")
    with RedisServer() as redis:
        mixed = MixedCluster(sandbox, last_release, ("edge-2",), redis)
        signing = shutil.copytree(sandbox.config, sandbox.folder / "signing")
        (signing / "cluster.key").write_text("0123456789abcdef" * 4)
        (signing / "cluster.key").chmod(0o600)
        main = ConfigFile(signing / "gslb.yaml")
        main.add("state/require_signatures", False)
        main.add("secrets", {"cluster": {"file": "cluster.key"}})
        main.add("reload", {"canary": "0s"})

        def unsigned(reader):
            return mixed.status(reader)["store"][0]["unsigned"]

        def sign(name):
            """From its next start on."""
            command = mixed.cluster.members[name].command
            command[command.index("--config") + 1] = str(signing)

        sign("edge-1")
        with running(mixed.cluster, *edges):
            until(
                lambda: all(mixed.status(name)["incarnation"] for name in edges),
                START_S,
                "the edges",
            )
            mixed.await_reports(edges)
            assert unsigned("edge-1") == ["edge-2"]
            sign("edge-2")
            replaced(mixed, "edge-2", ROOT, nodes=edges)
            until(lambda: not unsigned("edge-1") + unsigned("edge-2"), 10, "all reports are signed")
            main.remove("state/require_signatures")
            for name in edges:
                mixed.command(name, "reload")
                mixed.await_reports(edges)
            lie = {
                "target": "*",
                "action": "drain",
                "reason": "",
                "author": "",
                "stamp": [1, 1, "x"],
                "expires_ms": 0,
                "broke_glass": False,
                "sessions_until_ms": 0,
                "since_ms": 1,
            }
            report = {
                "schema": 1,
                "kind": "view",
                "node": "edge-3",
                "incarnation": 1,
                "sequence": 1,
                "payload": {"regions": {}, "overrides": [lie]},
            }
            redis.ask("zadd", "gslb:example:view", "9e15", "edge-3")
            redis.ask("set", "gslb:example:view:edge-3", json.dumps(report))
            for name in edges:
                until(
                    lambda name=name: mixed.status(name)["store"][0]["ignored"].get("signature", 0),
                    10,
                    "reading it",
                )
                assert mixed.status(name)["overrides"] == []

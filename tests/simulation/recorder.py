"""Takes a cluster through all features, and records it. See tests/recordings/README.md.

Tests compare a new run with the recordings of earlier versions, so only ever add to the scenario.
"""

import contextlib
import json
import os
import re
import shlex
import sqlite3
from base64 import b64encode
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Any, get_args

import click
from cryptography.hazmat.primitives.asymmetric import ec

from gslb import __version__
from gslb.admin import client, unix_socket
from gslb.cli import drill
from gslb.cli.main import cli
from gslb.common.json_documents import to_json
from gslb.common.metrics import METRICS
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.control.certificates.acme.envelopes import new_key
from gslb.control.cluster.sync.outbox import Outbox
from gslb.control.domains.store import key_transfer, replication
from gslb.control.status.history.entries import EARLIER_EVENTS, EVENTS
from gslb.edge.dns.updates import reports as updates
from gslb.model import NodeId
from gslb.runtime import clock as node_clock
from gslb.store.directory import StateFileName
from gslb.tools.drill.report import evaluate
from tests.simulation.applications import Cloud, Shop
from tests.simulation.bundles import config_directory, use_bundles
from tests.simulation.certificate_authority import (
    SimulatedCa,
    served_serial,
    use_automatic_certificates,
)
from tests.simulation.cluster import Cluster, address, admin_url
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.dynamic_updates import CHALLENGE, ZONE, allow_updates, new_update
from tests.simulation.earlier_sums import store_earlier_sums
from tests.simulation.helpers import (
    during_commands,
    exchange_dns,
    hold_connection,
    use_other_balancer,
)
from tests.simulation.http_clients import WebSocket, request
from tests.simulation.processes import UNIX_TIME_AT_START_S
from tests.simulation.programs import HTTP_PORT, Node
from tests.simulation.recordings import Recording, distinct, fields_of, missing_fields
from tests.simulation.topology import Topology
from tests.simulation.trace import APPS, IN_BOTH, NEAREST
from tests.simulation.watchers import add_watcher, claim
from tests.support.control import sample_drill
from tests.support.control.reports import full_payload
from tests.support.proxy.passwords import sha1_line

SIZE = {"edge_count": 2, "region_count": 3, "round_trip_s": 0.02}
RECORDED_NODES = "edge-1", "dublin-a"  # their state directories
PRIVATE_KEY = "(the private key)"  # stands for the result of `use_fake_key`
DATABASE = "db.example.net"
CUSTOMER_DOMAINS = "shop.customer.example", "blog.customer.example"
CACHE_PORT = 11211
ROWS_MAX = 3  # of each table in SQLite


def use_fake_key() -> str:
    """From now on, every new ECDSA key is the number 1. Return it in PEM.

    So a rollover, which needs a second key for the zone, is possible only as a dry run.
    """
    ec.generate_private_key = partial(ec.derive_private_key, 1)
    return new_key()


def prepare(cluster: Cluster) -> SimulatedCa:
    """Configure every feature that shares or saves something. Mumbai has another balancer."""
    ca = use_automatic_certificates(cluster)
    customers = ca.add_customer_dns()
    customers.records |= {(name, "CNAME"): [f"app.{ZONE}"] for name in CUSTOMER_DOMAINS}
    use_bundles(cluster)
    allow_updates(cluster)
    locate_crowds(cluster)
    for node in cluster.nodes.values():
        node.restarts_in_place = True

    both = ["dublin", "virginia"]
    check = {"type": "http", "path": "/health"}
    leader = {
        "regions": both,
        "steering": ["leader"],
        "addresses": {region: [address(f"{region}-web-1")] for region in both},
        "check": check | {"path": "/primary", "expect": 200, "rise": 2},
    }
    cluster.servers["virginia-web-1"].statuses["/primary"] = 503
    direct = {"mumbai": [address("mumbai-web-1"), address("mumbai-web-2")]}
    services = {
        f"api.{ZONE}": {"regions": ["virginia", "mumbai"], "check": check, "addresses": direct},
        f"shop.{ZONE}": {"regions": both, "steering": ["failover"], "failback": "manual"},
        f"app.{ZONE}": {"regions": both, "customer_domains": True},
        APPS: {"regions": both, "from": "kubernetes", "namespaces": ["*"]},
        DATABASE: leader,
    }
    records = [
        {"name": name, "type": "A", "data": address(host)}
        for name, host in (("lb", "mumbai-web-1"), ("lb", "mumbai-web-2"), ("pods", "dublin-web-2"))
    ]
    file = cluster.file("gslb.yaml")
    file.update("services", **services)
    file.update("probe", rise=2)
    file.update(f"zones/{ZONE}", records=records, secondaries=[{"addresses": [address("clients")]}])
    file.add("zones/example.net", {"nameservers": file.get(f"zones/{ZONE}/nameservers")})
    use_other_balancer(cluster, "mumbai", f"lb.{ZONE}", allow_plaintext=True)
    cluster.file("mumbai.yaml").add("guarded_services", [f"www.{ZONE}"])
    add_watcher(cluster, "dublin", claim(IN_BOTH))

    cluster.add("cloud", partial(Cloud, cluster=cluster))
    scaling = {"min": 3, "max": 4, "up": {"requests": 20}, "down": {"requests": 5}}
    scaling |= {"window": "2s", "driver": {"webhook": f"http://{address('cloud')}/"}}
    discover = {"name": f"pods.{ZONE}", "port": HTTP_PORT, "resolvers": [address("edge-1")]}
    limit = {"key": "header:User", "scope": "shared", "apply": "all", "rate": "100000/h"}
    file = cluster.file("dublin.yaml")
    file.update("balancer/pools/web", sticky={"by": "header:User"}, scaling=scaling)
    file.add("balancer/pools/pods", {"discover": discover})
    file.add("balancer/limits", {"users": limit})
    cluster.file("htpasswd").path.write_bytes(sha1_line("ada", "ada"))
    admin = ["/admin", "/admin/*"]
    login = {"match": {"path": admin}, "pool": "web", "auth": {"basic": {"file": "htpasswd"}}}
    file.update("balancer", routes=[login, {"match": {}, "pool": "web"}])

    file = cluster.file("virginia.yaml")
    server = {"host": address("virginia-web-1"), "port": HTTP_PORT, "max_connections": 2}
    file.add("balancer/pools/cache", {"servers": [server]})
    database = {"host": address("dublin-web-1"), "port": HTTP_PORT}
    file.add("balancer/pools/database", {"role": "primary", "servers": [database], "health": check})
    listener = {"address": f"0.0.0.0:{CACHE_PORT}", "tcp": "cache"}
    file.update("balancer", listen=[*file.get("balancer/listen"), listener])
    file.update("balancer", routes=[{"match": {}, "pool": "web", "may_bypass": admin}])
    return ca


class Recorder:
    """Listens to the nodes and the commands of this process.

    Attributes:
        response_types: Those that the commands have parsed, by name.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.response_types: dict[str, type] = {}
        self._cluster = cluster
        self._folder = config_directory(cluster).parent
        self._values = defaultdict[str, list[Any]](list)
        self._responses = defaultdict[str, list[Any]](list)
        self._outputs = defaultdict[str, list[Any]](list)
        self._recording = Recording()
        self._private_key = use_fake_key()

        def publish(outbox: Outbox, report: Any, *times: float) -> None:
            for name in report.keys() & outbox.changes(report):
                field = DECLARED_FIELDS[name]
                if field.parse(sample := to_json(report[name])) != field.default:
                    self._values[name].append(sample)
            real_publish(outbox, report, *times)

        def parse(response_type: type, document: Any, node: Any) -> Any:
            self.response_types[response_type.__name__] = response_type
            # `/status` has the sections of many types.
            keys = [field.name for field in fields(response_type) if field.name in document]
            self._responses[response_type.__name__].append({key: document[key] for key in keys})
            return real_parse(response_type, document, node)

        real_publish, Outbox.publish = Outbox.publish, publish
        real_parse, client.parse = client.parse, parse
        updates.CHANGES_MAX = 1  # a snapshot would take hundreds of records
        node_clock.boot_id = lambda: "a boot"
        unix_socket.user_name = lambda _: "ada"
        os.environ.pop("SUDO_USER", None)
        os.chdir(self._folder)

    def play(self) -> None:
        """Play the scenario. Raises AssertionError if it lacks a command with `--json`."""
        ca = prepare(self._cluster)
        self._set_up()
        self._change()
        self._add_domains(ca)
        self._fail()
        self._add_node()
        self._lose_pool()
        self._leave_websocket()
        self._stop()
        lacking = sorted(set(_json_commands(cli)) - {key.split(" --")[0] for key in self._outputs})
        assert not lacking, f"extend the scenario in {__name__} by the commands {lacking}"

    def record(self) -> Recording:
        """Play the scenario. Raises AssertionError if something has no sample."""
        self.play()
        recording = self._recording
        lacking = [name for name in DECLARED_FIELDS if name not in self._values]
        saved = {name for files in recording.state.values() for name in files}
        lacking += sorted(set(get_args(StateFileName)) - saved)
        assert not lacking, f"extend the scenario in {__name__} by a sample of: {lacking}"

        # Both values have the same rows. Which events become earlier ones is a matter of chance.
        self._values[EARLIER_EVENTS.name] += self._values[EVENTS.name]

        # It has the kinds of rows that the scenario doesn't cause.
        invented = full_payload("dublin", self._cluster.topology.regions, UNIX_TIME_AT_START_S)
        for name, samples in self._values.items():
            recording.values[name] = distinct(samples)
            if missing_fields(fields_of(to_json(invented[name])), fields_of(*samples)):
                recording.values[name].append(to_json(invented[name]))
        recording.responses = {name: distinct(each) for name, each in self._responses.items()}
        recording.commands = {
            name: sorted(fields_of(*each)) for name, each in self._outputs.items()
        }
        recording.metrics = sorted(
            " ".join((metric.name, metric.kind, *metric.labels))
            for metric in METRICS.values()
            if metric.exported
        )
        return self._without_local_data(recording)

    def _without_local_data(self, recording: Recording) -> Recording:
        text = json.dumps(vars(recording))
        text = text.replace(json.dumps(self._private_key)[1:-1], PRIVATE_KEY)
        assert "PRIVATE KEY" not in text
        text = re.sub(r'"pid": \d+', '"pid": 1', text)
        return Recording(**json.loads(text.replace(str(self._folder), "")))

    # The scenario

    def _run(self, command: str, arguments: str = "", *, on: str = "edge-1") -> None:
        """Record the output of a command. An option in `command` selects another kind of output."""
        result = self._cluster.gslb(*shlex.split(f"{command} {arguments} --json"), on=on)
        assert result.exit_code in {0, 1, 3} and result.stdout, f"gslb {command}: {result.output}"
        self._outputs[command].append(json.loads(result.stdout))

    def _set_up(self) -> None:
        cluster = self._cluster
        hosts = "--edge 192.0.2.53 --region Frankfurt 192.0.2.80 127.0.0.1:8000"
        self._run("init", f"new --domain app.{ZONE} {hosts} --agree-to-terms")
        with contextlib.chdir("new"):
            self._run("generate prometheus")
        self._run("generate token", "grace")
        self._run("generate keys", "--config config")
        Path("empty").mkdir()
        with contextlib.chdir("empty"):
            self._run("generate keys --deploy", "--config .")
        self._run("dnssec init", f"{ZONE} --config config")
        cluster.file("gslb.yaml").update(f"zones/{ZONE}", dnssec=True)
        self._run("check", "--config config")
        self._run("zone delegation", f"{ZONE} --config config")

        # A drill needs threads and real processes, so its measurements are invented.
        drill.local_drill = lambda *_: evaluate(sample_drill.drill())
        self._run("drill", "dublin --config config")

        store_earlier_sums(cluster, "edge-1", days_ago=2)  # for the other edge to copy
        cluster.start()
        cluster.wait_ready()

    def _change(self) -> None:
        cluster = self._cluster
        self._run("reload")
        # The other regions have a leader, or a manual failback.
        self._run("drill --live", "mumbai --for 3s")
        self._run("drill --dry-run", "dublin --min-capacity 100")  # for a finding
        for ttl in ("2h", "3h"):
            cluster.file("gslb.yaml").update(f"zones/{ZONE}", ttl=ttl)
            self._run("plan", "--config config")
            self._run("apply", "config --yes")
        self._run("rollback", "--config config --yes")
        self._run("restart", on="virginia")
        self._run("dnssec ds", f"{ZONE} --config config --force")
        self._run("dnssec status", f"{ZONE} --config config")
        self._run("dnssec rollover", f"{ZONE} --config config --dry-run")
        self._run("dnssec unsign", f"{ZONE} --config config --dry-run")
        self._run("certificates renew", NEAREST)
        self._run("certificates revoke", f"shop.{ZONE}")

        run = partial(self._run, on="dublin")
        for name in ("old", "new"):
            run("servers add", f"pods --id {name} --host {address('dublin-web-1')} --port 80")
            if name == "old":
                for verb in ("reset", "remove"):
                    run(f"servers {verb}", "pods/old")
        run("servers set", "pods/new --weight 2")

        update = new_update()
        update.add(CHALLENGE, 60, "TXT", '"a record"')
        exchange_dns(update)
        self._run("alerts test")
        self._run("alerts silence", "error_rate")
        self._run("alerts unsilence", "error_rate")
        self._run("alerts silence", "latency --for 1d --reason test")
        self._run("maintenance", f"shop.{ZONE} --for 1m --except 10.0.7.0/24 --reason test")
        self._run("maintenance", f"shop.{ZONE} --end")
        self._run("override force", "up virginia")
        self._run("override force", "up dublin/web/dublin-web-1 --for 5s")
        self._run("drain --dry-run", "virginia")
        hold_connection(cluster, "virginia-web-2", "virginia-a", CACHE_PORT)
        self._run("drain", "virginia --break-glass")
        cluster.api("/server-wait", id="0" * 16, target="dublin/web", until="idle")
        cluster.output("override", "force", "down", "virginia/web", "--for", "2s")
        cluster.wait(3)
        self._run("undrain", "virginia")
        self._run("override weight", "mumbai 50% --for 1d --reason test")

    def _add_domains(self, ca: SimulatedCa) -> None:
        """Let two domains get certificates. The second travels in pages, as to a new node."""
        cluster = self._cluster
        ca.validation_s = 3
        for name in CUSTOMER_DOMAINS:
            self._run("domains add", f"{name} --service app.{ZONE}")
            cluster.until(partial(served_serial, cluster, "dublin", name), 60, poll_s=1)
            replication.NEWS_ROWS_MAX = key_transfer.SMALL_REQUEST_MAX = 0
        ca.validation_s = 0
        self._run("domains")
        self._run("domains remove", CUSTOMER_DOMAINS[1])

    def _fail(self) -> None:
        cluster = self._cluster
        start_crowds(cluster, Crowd("dublin", 5, from_s=0), Crowd("virginia", 2, from_s=0))
        cluster.wait(12)
        self._look()
        self._forward()
        cluster.kill("watcher-1", "mumbai-web-2", "virginia-web-2")
        for name in ("dublin-web-1", "dublin-web-2", "extra-1"):
            cluster.programs[name].status = 500
        cluster.wait(20)
        self._look()
        cluster.kill("virginia", "edge-2")
        cluster.wait(12)
        self._look()
        cluster.programs["mumbai-web-1"].status = 500  # so that no spillover can hide the errors
        cluster.nodes["edge-1"].host.is_disk_full = True  # for an alert with an `aspect`
        self._run("alerts silence", "latency --for 1d --reason test")
        cluster.wait(3)
        self._run("alerts")
        cluster.nodes["edge-1"].host.is_disk_full = False
        cluster.wait(22)
        self._run("status")
        self._run("servers --since", "1h")
        during_commands(lambda: None)
        self._run("pause", f"shop.{ZONE} --without virginia true")

    def _forward(self) -> None:
        """Let a region forward its requests. When spillover does so is a matter of chance."""
        cluster = self._cluster
        cluster.output("drain", "virginia", "--break-glass")
        for _ in range(20):
            request(cluster, "virginia")
            cluster.wait(0.25)
        self._run("status")
        assert self._outputs["status"][-1]["forwarded"], self._outputs["status"][-1]["regions"]
        cluster.output("undrain", "virginia")
        cluster.wait(5)

    def _add_node(self) -> None:
        """Give a region two nodes, because only these share some values."""
        cluster = self._cluster
        node = partial(Node, node_id=NodeId("virginia", "b"), folder=self._folder / "virginia-b")
        cluster.nodes["virginia-b"] = cluster.add("virginia-b", node)
        cluster.start("virginia-a", "virginia-b")
        cluster.wait(3)
        hold_connection(cluster, "virginia-web-1", "virginia-a", CACHE_PORT)
        cluster.wait(2)

    def _lose_pool(self) -> None:
        """Take all servers from the primary region of a service with a manual failback."""
        cluster = self._cluster
        cluster.output("override", "force", "down", "dublin/web", "--break-glass")
        cluster.wait(3)
        cluster.output("undrain", "dublin/web")

    def _leave_websocket(self) -> None:
        """Open a WebSocket in a region of which one server is down."""
        cluster = self._cluster
        cluster.kill("virginia-web-1")
        cluster.add("virginia-web-1", Shop)
        cluster.start("virginia-web-1")
        cluster.wait(5)
        WebSocket(cluster, "virginia-a")
        cluster.wait(3)

    def _look(self) -> None:
        for command in ("status", "history", "report", "alerts", "zone claims"):
            self._run(command)
        self._run("explain", f"{NEAREST} --client 81.2.69.142")
        self._run("config")
        self._cluster.api("/cluster/servers")
        for name in RECORDED_NODES:
            self._run("status --node", admin_url(self._cluster.nodes[name]), on=name)
        for command in ("servers", "servers scaling", "certificates"):
            self._run(command, on="dublin")

    def _stop(self) -> None:
        cluster = self._cluster
        recording = self._recording
        request(cluster, "dublin", User="ada")
        cluster.wait(1)
        store = cluster.programs["redis"].client()
        for key in sorted(map(bytes.decode, store.keys())):
            if key.endswith(":heartbeats"):
                recording.redis[f"{key} edge-1"] = b64encode(store.hget(key, "edge-1")).decode()
            elif key.endswith("edge-1#summary") or ":session:" in key or ":limit:" in key:
                recording.redis[key] = b64encode(store.get(key)).decode()
        cluster.stop(*RECORDED_NODES)
        for name in RECORDED_NODES:
            [folder] = (lock.parent for lock in cluster.nodes[name].state_directory.glob("*/lock"))
            recording.state[name] = dict(_state_files(folder))
            recording.state[name]["session-secret"]["secret"] = "0" * 64
        keys = sorted((config_directory(cluster) / "dnssec").glob("[!.]*"))
        recording.dnssec = {path.name: path.read_text() for path in keys}
        confirmed = recording.state["edge-1"]["configuration"]["confirmed"]
        recording.bundle = [confirmed["manifest"], confirmed["packed"]]


def _state_files(folder: Path) -> Iterator[tuple[str, Any]]:
    """Yield the content of each JSON file, and the SQL that creates each database."""
    for path in sorted(folder.iterdir()):
        if path.name in get_args(StateFileName):
            yield path.name, json.loads(path.read_text().partition("\n")[2])
        elif path.suffix == ".db":
            with contextlib.closing(sqlite3.connect(path)) as database:
                [version] = database.execute("PRAGMA user_version").fetchone()
                by_table = defaultdict[str, list[str]](list)
                for statement in database.iterdump():
                    by_table[statement.partition(" VALUES")[0]].append(statement)
            is_history = path.name not in {"registry.db", "domains.db"}
            first = -ROWS_MAX if is_history else 0
            statements = [one for rows in by_table.values() for one in rows[first:]]
            yield path.name, [*statements, f"PRAGMA user_version = {version};"]


def _json_commands(command: click.Command, *names: str) -> Iterator[str]:
    if any("--json" in parameter.opts for parameter in command.params):
        yield " ".join(names)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from _json_commands(command.get_command(context, name), *names, name)


def write_recording(folder: Path) -> None:
    """Record this version, with a cluster in an empty folder."""
    cluster = Cluster(Topology(**SIZE), folder)
    print(f"recorded {Recorder(cluster).record().write(__version__)}", flush=True)

"""Nothing outlives its owner, however long servers, pools, services, nodes and addresses change.

Each generation of the configuration has the same shape, but new names and addresses. So after many
generations, a node must hold as much as it did when it was fresh, apart from its HISTORIES.

If this test finds a new table, let the table's entries live on their owners, or rebuild it with each
Plan. For a longer run, set CHURN_GENERATIONS to at most 10, and add `--timeout 0`. With more, the
simulator runs out of descriptors, because it leaves those of killed nodes open.
"""

import asyncio
import contextlib
import json
import os
import re
import sqlite3

import pytest

from gslb.balancer.limits.table import PLACES_MAX
from gslb.balancer.sessions import stickiness
from gslb.common import telemetry
from gslb.common.events import EVENTS_MAX
from gslb.common.logs import THROTTLED_KEYS_MAX
from gslb.common.lww_map import TOMBSTONES_PER_ENTRY
from gslb.common.metrics import METRICS
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.control.availability import database as availability_database
from gslb.control.availability import sums as availability_sums
from gslb.control.balancing.servers import replication
from gslb.control.dns.floods import resolvers
from gslb.control.health.target_names import UNUSED_NAMES_MAX
from gslb.control.plans import prefix_tables
from gslb.control.status.history import database
from gslb.control.traffic.history.database import SIZE_MAX_BYTES
from gslb.edge.dns.transfers.serials import ZONES_MAX
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.health.passive.outcome_history import CLIENTS_MAX
from gslb.health.passive.path_history import PATHS_MAX
from gslb.model.identifiers import NodeId
from gslb.store.encoding import NODES_MAX
from gslb.tools.demo.clients import get
from tests.simulation.applications import Resolver, VirtualHosts
from tests.simulation.cluster import address, admin_url
from tests.simulation.config_edits import use_geo_database
from tests.simulation.helpers import configure, query, share_cookie_key, start_without_edge
from tests.simulation.http_clients import client_at, request
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, Node, Server
from tests.simulation.trace import NEAREST
from tests.support.measuring.footprint import Footprint

GENERATIONS = int(os.environ.get("CHURN_GENERATIONS", "2"))  # between two measurements
VETERANS = "edge-1", "dublin-a"  # these nodes run all the time
ALGORITHMS = (
    *("round_robin", "least_connections", "power_of_two", "peak_ewma", "resource", "random"),
    *("ip_hash", "consistent_hash", "maglev", "rendezvous"),
)
CHECK = {"type": "http", "path": "/health", "rise": 1, "fall": 1}
SKIPPED_S = 10 * 86_400
AWAKE_S = 8
LEFT_MAX = 10  # so that the cells of metrics are soon reused
TOMBSTONES_MAX = OVERRIDES_MAX * (TOMBSTONES_PER_ENTRY + 1)

# All places that may remember what is gone, with their limits. See Footprint for the names.
HISTORIES = {
    # Events, and the traffic of servers.
    "the value events": EVENTS_MAX,
    "the value earlier_events": EVENTS_MAX,
    "the table events": database.EVENTS_MAX,
    "the table traffic": database.MOMENTS_MAX,
    "the table server_metrics": SIZE_MAX_BYTES,
    # The sums for reports, and the names of the services and nodes in them.
    "HourSums.services": availability_sums.SERVICES_MAX,
    "HourSums.requests": 60,  # one for each minute
    "HourSums.failed": 60,
    "the value hour_sums": availability_sums.SERVICES_MAX,
    "the value earlier_hour_sums": availability_sums.SERVICES_MAX,
    "the value sums_inventory": availability_sums.DAYS_MAX,
    "the table hours": availability_database.SIZE_MAX_BYTES,
    "the table days": availability_database.SIZE_MAX_BYTES,
    "the table names": availability_database.SIZE_MAX_BYTES,
    "LogThrottle._logged_at": THROTTLED_KEYS_MAX,
    "Outbox.values": len(DECLARED_FIELDS),  # the node's own shared values, encoded
    # Copies of what is measured elsewhere. Here, the counter of one failed check would look like growth.
    "Publisher._for_supervisor": 10,
    "the value stays": 20,  # a row for each pool that is failing right now, with optional fields
    # Age never discards these, because a node that was off could bring back something older.
    "Overrides.entries": TOMBSTONES_MAX,
    "OverrideControl._report_cache": 2,  # two copies of those entries
    "EdgeHolds._orders_inputs": 2 * TOMBSTONES_MAX,  # those entries, and which are active
    "the value overrides": TOMBSTONES_MAX,
    "the file overrides: overrides": TOMBSTONES_MAX,
    "RegistryCopy._map": replication.TOMBSTONES_MAX,
    "ServerRegistry._report_cache": replication.TOMBSTONES_MAX,
    "the value servers": replication.TOMBSTONES_MAX,
    "the table removed_servers": replication.TOMBSTONES_MAX,
    "the value serials": ZONES_MAX,
    "the file dns-updates: serials": ZONES_MAX,
    "ReplayGuard._senders": NODES_MAX,
    "ReplayGuard._challenges": NODES_MAX,
    # For what returns, as in a rollback.
    "TargetNames._unused_names": UNUSED_NAMES_MAX,
    "the file targets": UNUSED_NAMES_MAX,
    "the files tables": prefix_tables.FILES_MAX,
    "SeriesTable._removed": 3,  # a table for each width, whose cells are reused beyond LEFT_MAX
    "SeriesTable._by_metric": len(METRICS),  # an index of the series, including the removed ones
    # Caches of clients and their sessions.
    "the file known-resolvers": resolvers.ENTRIES_MAX,
    "OutcomeHistory._seen_at": CLIENTS_MAX,
    "StallDetector._rounds": PATHS_MAX,
    "CounterTable._places": PLACES_MAX,
    "StickTable._table": stickiness.ENTRIES_MAX,
    "StickTable._lookup_answers": stickiness.ANSWERS_MAX,
    "CookieStickiness._unknown_tags": stickiness.UNKNOWN_MAX,
    # One earlier configuration: that of the start, or that of the last reload.
    "NodeContext.config": 1,
    "ZoneCache._previous_images": 2,  # its zones
    "Admission._plan": 1,
    "ServerPreCheck.baseline": 1,
    "ClientWatch._baseline": 1,
    "ClientMap._snapshot": 1,  # it compares with the Status of an hour ago
}


class Churn:
    """A cluster in which all that has the tag of a generation, such as `gen007`, is replaced."""

    def __init__(self, new_cluster, folder):
        self.cluster = cluster = new_cluster(region_count=1, servers_per_region=1)
        self.number = 0
        self._folder = folder
        self._programs = []
        self._resolver = cluster.add("resolver", Resolver)
        cluster.add("driver", Server)  # its responses are invalid, so each call is an event
        configure(cluster)
        share_cookie_key(cluster)
        use_geo_database(cluster, folder / "geo.mmdb", {"10.0.0.0/8": "DE"})
        cluster.file("gslb.yaml").add("reload", {"canary": "0s"})
        cluster.file("gslb.yaml").add("probe/resolvers", [address("resolver")])
        self._first = {name: cluster.file(name).get() for name in ("gslb.yaml", "dublin.yaml")}

    @property
    def tag(self):
        return f"gen{self.number:03}"

    def retired_names(self, footprint):
        """Return the paths with names or addresses of earlier generations, and their numbers."""
        found = {}
        for path, matches in footprint.mentions(r"(?:gen(?=\d{3})|\b10\.77\.)(\d+)").items():
            numbers = {int(match) for match in matches} & set(range(self.number))
            # A variable in the loop of a task keeps its last value, so only its growth counts.
            is_variable = path.startswith("a task") and "Worker." not in path
            if numbers and not is_variable:
                found[path] = numbers
        return found

    def _address(self, number):
        return f"10.77.{self.number}.{number}"

    def next_generation(self):
        """Replace everything while requests are running, and then use what is new."""
        cluster = self.cluster
        old_programs = self._programs
        clients = self._begin_slow_requests() if old_programs else []
        cluster.file(f"{self.tag}.yaml").path.unlink(missing_ok=True)
        self.number += 1
        self._add_hosts()
        self._configure_cluster()
        self._configure_region()
        cluster.start()
        if old_programs:
            cluster.deploy(*VETERANS)
            for name in VETERANS:
                self._reload(name)
        cluster.wait(3)
        assert all(client.result().startswith(b"HTTP/1.1") for client in clients)
        for name in old_programs:
            cluster.kill(name)
            del cluster.programs[name]
            cluster.nodes.pop(name, None)

        self._operate()
        self._visit()
        cluster.programs[f"bad-{self.tag}"].statuses["/health"] = 500
        cluster.wait(3)

    def _begin_slow_requests(self):
        """Return tasks whose requests, like some checks, end only after their server has left."""

        async def send(path):
            reader, writer = await asyncio.open_connection(address("dublin-a"), HTTP_PORT)
            with contextlib.closing(writer):
                writer.write(f"GET {path} HTTP/1.1\r\nHost: {NEAREST}\r\n\r\n".encode())
                return await reader.readline()

        for name in ("bad", "lb"):
            self.cluster.programs[f"{name}-{self.tag}"].delay_s = 1.2
        clients = [asyncio.create_task(send(path)) for path in self._paths * 2]
        self.cluster.wait(0.1)
        return clients

    def _reload(self, name):
        result = self.cluster.gslb("reload", "--skip-canary", on=name)
        if risks := re.search(r"--accept '?([^'`]+)", result.output):
            result = self.cluster.gslb("reload", "--skip-canary", "--accept", risks[1], on=name)
        assert result.exit_code == 0, result.output

    def _write(self, name, settings):
        self.cluster.file(name).path.write_text(json.dumps(settings))  # much faster than YAML

    def _add_hosts(self):
        cluster, tag = self.cluster, self.tag
        programs = {
            f"good-{tag}": VirtualHosts,
            f"bad-{tag}": Server,
            f"lb-{tag}": Server,
            f"dublin-{tag}": lambda host: Node(host, NodeId("dublin", tag), self._folder / tag),
            f"edge-{tag}": lambda host: Node(host, NodeId(host.name), self._folder / host.name),
        }
        for number, (name, program) in enumerate(programs.items(), 1):
            added = cluster.add(name, program, self._address(number))
            if isinstance(added, Node):
                cluster.nodes[name] = added
        cluster.programs[f"good-{tag}"].reply = "50%"
        cluster.programs[f"bad-{tag}"].status = 500
        self._programs = list(programs)
        self._resolver.records = {
            ("pods.example.net", "A"): (1, [address(f"good-{tag}"), address(f"bad-{tag}")]),
            (f"lb-{tag}.example.net", "A"): (5, [address(f"lb-{tag}")]),
        }

    def _configure_cluster(self):
        tag, first = self.tag, self._first["gslb.yaml"]
        balancer = f"lb-{tag}.example.net"
        self._write(
            f"{tag}.yaml",
            {
                "region": tag,
                "location": {"latitude": 39, "longitude": -77 + self.number / 100},
                "targets": [balancer],
                "url": f"http://{address(f'lb-{tag}')}",
                "check": {"type": "http", "path": "/health"},
            },
        )
        both = {"regions": ["dublin", tag]}
        services = {
            NEAREST: both,
            f"checked-{tag}.example.com": both | {"check": CHECK, "when_all_down": "last_good"},
            f"manual-{tag}.example.com": both | {"steering": ["failover"], "failback": "manual"},
            f"leader-{tag}.example.com": {"regions": [tag], "steering": ["leader"], "check": CHECK},
            f"proxied.{tag}.example": both | {"frontdoor": {"mode": "proxy"}},
        }
        self._services = list(services)
        name_servers = {"ns1": [address("edge-1")], tag: [address(f"edge-{tag}")]}
        alias = {"name": "alias", "type": "ALIAS", "data": f"{balancer}."}
        zone = {"nameservers": name_servers, "records": [alias]}
        edge = {"dns": {"listen": [f"{address(f'edge-{tag}')}:53"]}}
        self._write(
            "gslb.yaml",
            first
            | {
                "services": services,
                "zones": {"example.com": zone, f"{tag}.example": zone},
                "edges": first["edges"] | {f"edge-{tag}": edge},
                "alerts": {
                    "receivers": {tag: first["alerts"]["receivers"]["hook"]},
                    # The pool `resource` gets few requests, so its alert would begin late, and look like growth.
                    "rules": {"load_reports_missing": {"enabled": False}},
                },
            },
        )

    def _configure_region(self):
        tag, first = self.tag, self._first["dublin.yaml"]
        servers = [
            {"id": name, "host": address(name), "port": HTTP_PORT, "max_connections": 10}
            for name in (f"good-{tag}", f"bad-{tag}")
        ]
        guarded = {
            "servers": servers,
            "health": CHECK,
            "breaker": {"failures": 1},
            "queue": {},
            "slow_start": {"window": "2s"},
            "sticky": {"by": "header:X-User"},
        }
        discover = {"name": "pods.example.net", "port": HTTP_PORT}
        discovered = {"discover": discover | {"resolvers": [address("resolver")]}}
        driver = {"webhook": f"http://{address('driver')}/"}
        scaling = {"max": 2, "up": {"requests": 100}, "driver": driver}
        # Some pools stay while their servers change, and others are replaced as a whole.
        pools = {name: {"servers": servers, "algorithm": name} for name in ALGORITHMS} | {
            "guarded": guarded,
            "sticky": {"servers": servers, "sticky": {}},
            "discovered": discovered,
            f"guarded-{tag}": guarded,
            f"discovered-{tag}": discovered,
            f"scaled-{tag}": {"servers": servers, "scaling": scaling},
        }
        limits = {
            f"rate-{tag}": {"rate": "1000/s", "key": "client_ip", "scope": "shared"},
            f"concurrency-{tag}": {"concurrency": 100},
        }
        routes = [
            {"match": {"path": f"/{name}"}, "pool": name, "limits": list(limits)} for name in pools
        ]
        self._paths = [f"/{name}" for name in pools]
        balancer = first["balancer"]
        changes = {
            "pools": balancer["pools"] | pools,
            "routes": routes + balancer["routes"],
            "limits": limits,
        }
        addresses = [address("dublin-a"), address(f"dublin-{tag}")]
        self._write("dublin.yaml", first | {"balancer": balancer | changes, "addresses": addresses})

    def _operate(self):
        """Change the running cluster, as an operator or a deployment tool does."""
        cluster, tag = self.cluster, self.tag
        # The commands would wait for the node of the last generation, which was just killed.
        server = {"server_id": f"added-{tag}", "host": address(f"lb-{tag}"), "port": HTTP_PORT}
        cluster.api("/servers", on="dublin", method="POST", body={"pool": "web", **server})
        if self.number > 1:
            previous = f"/servers/web/added-gen{self.number - 1:03}"
            cluster.api(previous, on="dublin", method="DELETE")
        for target in (f"dublin/random/bad-{tag}", f"checked-{tag}.example.com@{tag}"):
            cluster.output("drain", target, "--for", "1m", "--break-glass")

    def _visit(self):
        for name in self._services:
            query(name, f"10.77.{self.number}.0/24")
        with client_at(self._address(100)):
            for name in self._services:
                self.cluster.get("edge-1", host=name)
                self.cluster.get("dublin", host=name)
            for path in self._paths:
                for user in range(3):
                    request(self.cluster, "dublin", path=path, **{"X-User": f"{self.tag}-{user}"})
        for name in VETERANS:
            self._scrape(name)
            self.cluster.status(name)

    def _scrape(self, name):
        with self.cluster.on(name) as node:
            return get(f"{admin_url(node)}/metrics").body.decode()

    def measure(self):
        """Let all that is kept for a time expire, use the nodes again, and return their footprints."""
        for _ in range(3):
            clock.elapsed_s += SKIPPED_S
            self.cluster.wait(AWAKE_S)
        self._visit()
        self.cluster.wait(2)
        return {name: self._footprint(name) for name in VETERANS}

    def _footprint(self, name):
        """Measure the objects of a node, its metrics, its shared values and its state files."""
        node = self.cluster.nodes[name]
        members = node._control.components.members
        reports = [members.own, *(member.values for member in members.known.values())]
        owners = asyncio.get_running_loop().owners
        roots = [
            ("/metrics", self._scrape(name).splitlines()),
            *((f"the value {key}", value) for report in reports for key, value in report.items()),
            *state_files(node.state_directory),
            ("control", node._control),
            *(("a task", task) for task in asyncio.all_tasks() if owners[task] is node.process),
        ]
        return Footprint(roots, HISTORIES)


def state_files(directory):
    """Yield the contents of each file, and of each table of a database, with the name of a place."""
    prefix_table_files = list(directory.rglob("tables-*"))  # their names are digests
    yield "the files tables", prefix_table_files
    paths = [path for path in directory.rglob("*") if path not in prefix_table_files]
    yield "the state directory", [str(path.relative_to(directory)) for path in paths]
    for path in paths:
        if path.suffix == ".db":
            with contextlib.closing(sqlite3.connect(path)) as connection:
                tables = connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
                for (table,) in tables.fetchall():
                    rows = connection.execute(f"SELECT * FROM {table}")  # noqa: S608 - our own name
                    yield f"the table {table}", rows.fetchall()
        elif path.is_file() and not path.suffix.startswith(".db-"):
            content = path.read_bytes()
            if content.startswith(b"gslb-state"):
                content = json.loads(content.partition(b"\n")[2])
                for key in list(content):
                    if (place := f"the file {path.name}: {key}") in HISTORIES:
                        yield place, content.pop(key)
            yield f"the file {path.name}", content


@pytest.mark.long
def test_only_a_planted_leak_outlives_its_owner(new_cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(telemetry, "LEFT_MAX", LEFT_MAX)
    churn = Churn(new_cluster, tmp_path)
    churn.next_generation()
    measurements = [churn.measure()]

    # The smallest possible leak, with one entry for each generation, shows that the test can fail.
    planted = churn.cluster.nodes["edge-1"]._control.components.plans.planted = {}
    leak = "control > Control.components > Components.plans > Plans.planted"
    for _ in range(2):
        for _ in range(GENERATIONS):
            planted[churn.tag] = None
            churn.next_generation()
        measurements.append(churn.measure())

    for name, expected in zip(VETERANS, ([leak], []), strict=True):
        fresh, halfway, last = (measurement[name] for measurement in measurements)
        grown = last.growth(fresh, halfway, at_least=GENERATIONS)
        assert list(grown) == expected, f"{name}: {grown}"
        mentions = churn.retired_names(last)
        assert list(mentions) == expected, f"{name}: {mentions}"
        # The rest is work in progress, and what a node allocates at its first reload.
        assert last.sizes.total() <= 1.03 * fresh.sizes.total()


@pytest.mark.rule(10)
def test_a_node_says_when_its_table_of_metrics_is_full(new_cluster, monkeypatch):
    monkeypatch.setattr(telemetry, "MAX_SERIES", 2000)
    cluster = new_cluster(region_count=1, servers_per_region=30)
    configure(cluster)
    start_without_edge(cluster)
    assert len(cluster.logged("dublin", "have no metrics of their own")) == 1
    assert cluster.metric("gslb_http_connections_total", on="dublin")

"""Scenarios in which an operator applies a plausible mistake, or a harmless change.

For example, all three regions get the port 8080, while dublin has no clients. The command must fail,
requests may fail in one region at most, and afterwards all must succeed again.
"""

import contextlib
import json
import math
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from string import Template
from typing import Literal, get_args

from tests.simulation.bundle_operations import BundleOperator
from tests.simulation.cluster import Cluster, address
from tests.simulation.crowds import PATIENCE_S, Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import share_cookie_key, start
from tests.simulation.invariants import Violation, check, no_exceptions
from tests.simulation.load import CANARY_S, record_apply
from tests.simulation.load_scenarios import ROUTE_EDITS, random_networks
from tests.simulation.network import network
from tests.simulation.outcomes import between
from tests.simulation.programs import BROKEN_PATH
from tests.simulation.promises import PROMISES, Terms
from tests.simulation.topology import STORE, Topology
from tests.simulation.trace import NEAREST, Request, Trace

BASELINE_S = 15.0  # also long enough for an absent region to count as silent
RECOVERY_S = 12.0  # for a region to pass its checks again, or to catch up
AFTERWARDS_S = 20.0  # long enough for a request from one of the few clients that a rule denies
RESTART_S = 4.0  # from the switch to a revision until the node listens again
PATHS = ("/",) * 19 + ("/checkout",)
OFFICE = ["172.16.0.0/12"]  # no client is in it
SMALL = Topology(servers_per_region=1)
ROUTE = {"match": {}, "pool": "web"}

Absence = Literal["stopped", "without Redis", "left out"]


@dataclass(frozen=True, slots=True)
class Edit:
    """Settings for a section in the file of each changed region, or else of each edge."""

    section: str
    settings: dict[str, object]
    is_of_edges: bool = False

    def make(self, cluster: Cluster, regions: Sequence[str]) -> None:
        """Edit the operator's files. `$node`, `$server` and `$unused` are a region's addresses."""
        topology = cluster.topology
        if self.is_of_edges:
            for edge in topology.edges:
                cluster.file("gslb.yaml").update(f"edges/{edge}/{self.section}", **self.settings)
            return
        for number, region in enumerate(regions, 1):
            unused = network.add_host(f"unused-{number}", f"192.0.2.{number}", site=region)
            unused.is_off = True
            text = Template(json.dumps(self.settings)).substitute(
                node=address(topology.nodes_of(region)[0]),
                server=address(topology.servers_of(region)[0]),
                unused=unused.address,
            )
            cluster.file(f"{region}.yaml").update(self.section, **json.loads(text))


def _balancer(**settings: object) -> Edit:
    return Edit("balancer", settings)


def _route(**settings: object) -> Edit:
    return _balancer(routes=[ROUTE | settings])


def _pool(**settings: object) -> Edit:
    return Edit("balancer/pools/web", settings)


# The mistakes, by the clients that gslb needs to detect them.
NEED_NO_CLIENTS = {
    "listen-port": _balancer(listen=["0.0.0.0:8080"]),
    "listen-loopback": _balancer(listen=["127.0.0.1:80"]),
    "listen-address": _balancer(listen=["$unused:80"]),
    "listen-proxy-protocol": _balancer(
        listen=[{"address": "0.0.0.0:80", "proxy_protocol": ["10.0.0.0/7"]}]
    ),
    "region-address": Edit("", {"addresses": ["$unused"]}),
    "second-address": Edit("", {"addresses": ["$node", "$unused"]}),
    "url-port": Edit("", {"url": "http://$node:8080"}),
    "url-https": Edit("", {"url": "https://$node"}),
    "server-address": _pool(servers=[{"host": "$unused", "port": 80}]),
    "server-port": _pool(servers=[{"host": "$server", "port": 8080}]),
    "server-tls": _pool(tls={}),
    "server-proxy-protocol": _pool(proxy_protocol="v2"),
    "check-port": _pool(health={"type": "http", "path": "/health", "port": 8080}),
    "check-path": _pool(health={"type": "http", "path": BROKEN_PATH}),
    "route-host": _route(match={"host": "ww.example.com"}),
    "route-path": _route(match={"path": "/api/*"}),
    "route-method": _route(match={"method": "POST"}),
    "dns-port": Edit("dns", {"listen": ["0.0.0.0:5353"]}, is_of_edges=True),
    "dns-loopback": Edit("dns", {"listen": ["127.0.0.1:53"]}, is_of_edges=True),
}
NEED_ONE_NETWORK = {
    "allow": _balancer(allow=OFFICE),
    "deny": _balancer(deny=["11.0.0.0/8"]),
    "route-allow": _route(allow=OFFICE),
    "route-order": _balancer(routes=[ROUTE | {"match": {"host": NEAREST}, "allow": OFFICE}, ROUTE]),
}
NEED_FIVE_NETWORKS = {
    "rewrite": _route(**ROUTE_EDITS["500"]),
    "maintenance-page": _balancer(
        routes=[{"match": {"host": NEAREST}, "respond": {"status": 503}}, ROUTE]
    ),
    "rate-limit": _balancer(limits={"all": {"rate": "1/s", "apply": "all"}}),
}
MISTAKES = NEED_NO_CLIENTS | NEED_ONE_NETWORK | NEED_FIVE_NETWORKS
HARMLESS = {
    "header": _route(**ROUTE_EDITS["harmless"]),
    "second-port": _balancer(listen=["0.0.0.0:80", "0.0.0.0:8080"]),
    "second-dns-port": Edit("dns", {"listen": ["0.0.0.0:53", "0.0.0.0:5353"]}, is_of_edges=True),
    "deny-strangers": _balancer(deny=OFFICE),
    "protect-admin": _balancer(
        routes=[ROUTE | {"match": {"path": "/admin"}, "allow": OFFICE}, ROUTE]
    ),
    "algorithm": _pool(algorithm="random"),
}
EDITS = {
    **MISTAKES,
    **HARMLESS,
    "rare-path": _balancer(
        routes=[ROUTE | {"match": {"path": "/checkout"}, **ROUTE_EDITS["500"]}, ROUTE]
    ),
    "allow-dublin": _balancer(allow=["11.0.0.0/16"]),
    "few-clients": _balancer(deny=["11.0.0.0/23"]),
    "redirect": _balancer(
        routes=[
            {
                "match": {"host": NEAREST},
                "redirect": {"to": "http://ww.example.com/", "status": 301},
            },
            ROUTE,
        ]
    ),
}


@dataclass(frozen=True, slots=True)
class MistakeScenario:
    """One `gslb apply`.

    Attributes:
        edit: The name of one of the EDITS.
        changed: The regions that get it.
        idle: A region near which there are no clients until the command has ended.
        absent: A region that can't take part because of `absence`, and returns afterwards.
        networks: The number of client networks near each region.
        write_share: The share of their requests that are POSTs.
    """

    edit: str
    changed: tuple[str, ...] = ("dublin",)
    idle: str | None = None
    absent: str | None = None
    absence: Absence = "stopped"
    networks: int = 30
    topology: Topology = SMALL
    seed: int = 1
    write_share: float = 0.0

    def __str__(self) -> str:
        places = self.topology.edges if EDITS[self.edit].is_of_edges else self.changed
        parts = [
            f"{self.edit} in {' and '.join(places)}",
            f"{self.topology.region_count} regions of {self.topology.nodes_per_region}",
            self.idle and f"{self.idle} idle",
            self.absent and f"{self.absent} {self.absence}",
            f"{self.networks} networks",
        ]
        return ", ".join(filter(None, parts))


# Mistakes that are confirmed, by their entry in docs/howto/apply.md. Random scenarios avoid them.
UNDETECTED = {
    "A wrong route or access rule in an idle region": MistakeScenario("deny", idle="dublin"),
    "Errors for fewer than five client networks": MistakeScenario("rewrite", networks=4),
    "Errors on a rarely used path": MistakeScenario("rare-path"),
    "An access rule that refuses a few clients": MistakeScenario("few-clients", networks=60),
    "A wrong response without an error status": MistakeScenario("redirect"),
}


def generate_mistake(seed: int) -> MistakeScenario:
    """Consecutive seeds take the edits in turn, each in a random cluster."""
    chance = random.Random(seed)
    edits = [*MISTAKES, *HARMLESS, *HARMLESS]
    edit = edits[seed % len(edits)]
    topology = Topology(
        edge_count=2,
        region_count=3,
        nodes_per_region=chance.choice((1, 1, 2)),
        servers_per_region=1,
    )
    busy, second, third = chance.sample(topology.regions, 3)
    idle = chance.choice((second, second, None))
    absent = chance.choice((third, None))
    changed = {*chance.sample(topology.regions, chance.randint(1, 3))}
    if edit in HARMLESS or chance.random() < 0.7:  # otherwise the finding `untried` ends it early
        changed.discard(absent)
    if not changed or (changed == {idle} and edit in NEED_ONE_NETWORK | NEED_FIVE_NETWORKS):
        changed.add(busy)
    networks = max(random_networks(chance), 5 if edit in NEED_FIVE_NETWORKS else 1)
    absence = chance.choice(get_args(Absence))
    write_share = chance.choice((0.0, 0.2))
    return MistakeScenario(
        edit, (*sorted(changed),), idle, absent, absence, networks, topology, seed, write_share
    )


def simulate_mistake(scenario: MistakeScenario, folder: Path) -> Trace:
    """Run a scenario in an empty directory, as `simulate` does."""
    return play_mistake(scenario, Cluster(scenario.topology, folder, scenario.seed))


def play_mistake(scenario: MistakeScenario, cluster: Cluster) -> Trace:
    """Configure a cluster that hasn't started, and play the scenario on it."""
    _configure(cluster)
    start(cluster)
    crowds = [
        Crowd(region, 6, from_s=0, networks=scenario.networks, paths=PATHS)
        for region in cluster.topology.regions
    ]
    crowds = [replace(crowd, write_share=scenario.write_share) for crowd in crowds]
    with _absence(scenario, cluster) as options:
        start_crowds(cluster, *(crowd for crowd in crowds if crowd.home != scenario.idle))
        if scenario.edit in HARMLESS:  # a scanner must not be able to abort it
            scanner = replace(crowds[0], home=scenario.changed[0], networks=1)
            start_crowds(
                cluster, replace(scanner, paths=("/admin", BROKEN_PATH), is_measured=False)
            )
        cluster.wait(BASELINE_S)
        EDITS[scenario.edit].make(cluster, scenario.changed)
        record_apply(cluster, *options)
    cluster.wait(RECOVERY_S)
    start_crowds(cluster, *(crowd for crowd in crowds if crowd.home == scenario.idle))
    cluster.wait(AFTERWARDS_S + PATIENCE_S)
    cluster.raise_crashes()
    return cluster.trace


def _configure(cluster: Cluster) -> None:
    locate_crowds(cluster)
    share_cookie_key(cluster)
    file = cluster.file("gslb.yaml")
    file.set("services", {NEAREST: {"regions": cluster.topology.regions}})
    file.add("reload", {"canary": f"{CANARY_S}s"})
    BundleOperator(cluster, cluster.wait)  # it records the bundles that nodes use
    for node in cluster.nodes.values():
        node.restarts_in_place = True
    for server in cluster.servers.values():
        server.statuses |= {BROKEN_PATH: 500, "/admin": 404}


@contextlib.contextmanager
def _absence(scenario: MistakeScenario, cluster: Cluster) -> Iterator[list[str]]:
    """Keep the absent region away, and yield the options for the command."""
    if scenario.absent is None:
        yield []
    elif scenario.absence == "left out":
        yield ["--without", scenario.absent]
    elif scenario.absence == "without Redis":
        with cluster.partition(scenario.absent, STORE):
            yield []
    else:
        cluster.stop(scenario.absent)
        cluster.wait(RECOVERY_S)
        yield []
        cluster.start(scenario.absent)


# Invariants


def only_harmless_changes_are_confirmed(scenario: MistakeScenario, trace: Trace) -> Iterator[str]:
    (command,) = trace.commands
    is_harmless = scenario.edit in HARMLESS
    if (command.exit_code == 0) != is_harmless or bool(trace.confirmed_at_s) != is_harmless:
        yield f"exit code {command.exit_code}: {command.output}"


def at_most_one_region_fails_requests(scenario: MistakeScenario, trace: Trace) -> Iterator[str]:
    """Without an answer from DNS, a request counts for the region near its client."""
    (command,) = trace.commands
    failed = [
        one for one in between(trace.requests, command.at_s) if one.is_measured and one.has_failed
    ]
    failed = [one for one in failed if not _has_met_restart(scenario, trace, one)]
    regions = {one.by_dns or one.home for one in failed}
    if len(regions) > (0 if scenario.edit in HARMLESS else 1):
        yield f"{len(failed)} requests have failed in {', '.join(sorted(regions))}: {command.output}"


def _has_met_restart(scenario: MistakeScenario, trace: Trace, request: Request) -> bool:
    """A simulated node has no supervisor that keeps its ports open during a restart in place."""
    return request.result in {"refused", "reset"} and any(
        use.at_s <= request.at_s <= use.at_s + RESTART_S
        for use in trace.used_bundles
        if scenario.topology.region_of(use.node) == request.by_dns
    )


def no_request_fails_afterwards(_: MistakeScenario, trace: Trace) -> Iterator[str]:
    (command,) = trace.commands
    requests = between(trace.requests, command.until_s + RECOVERY_S)
    if not requests:
        yield "there are no requests"
    yield from (str(one) for one in requests if one.is_measured and one.has_failed)


INVARIANTS = (
    only_harmless_changes_are_confirmed,
    at_most_one_region_fails_requests,
    no_request_fails_afterwards,
)


def terms_of(scenario: MistakeScenario, trace: Trace) -> Terms:
    """A mistake is undone before it is an outage. A harmless change moves and pages nobody."""
    (command,) = trace.commands
    # A simulated node closes its ports when it restarts for a new one.
    is_unnoticed = scenario.edit in HARMLESS and not scenario.edit.endswith("-port")
    calm_until_s = math.inf if is_unnoticed else command.at_s
    if scenario.absent and scenario.absence != "left out":
        calm_until_s = 0.0
    # The scanner's errors are worth a page if its network is half of those that a node sees.
    networks = 0 if scenario.idle == scenario.changed[0] else scenario.networks
    may_page = scenario.edit in HARMLESS and networks <= 2 * scenario.topology.nodes_per_region
    return Terms(scenario.topology, (), calm_until_s, 0.0 if may_page else calm_until_s)


def mistake_violations(scenario: MistakeScenario, trace: Trace) -> list[Violation]:
    if crashes := check([no_exceptions], scenario, trace):
        return crashes
    return check(INVARIANTS, scenario, trace) + check(PROMISES, terms_of(scenario, trace), trace)

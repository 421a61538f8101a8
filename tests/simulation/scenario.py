"""A scenario: the size of a cluster, and the faults and operations that it goes through."""

import json
import random
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from enum import StrEnum

from tests.simulation.topology import Topology

WARM_UP_S = 20.0  # no random step begins earlier, so that all nodes have seen each other
LARGE = Topology(edge_count=6, region_count=12)
LARGE_EVERY = 50  # seeds that are multiples of this get LARGE, and take about a quarter of the time
LOSSY_EVERY = 3  # seeds that are multiples of this lose notifications
SHARED_HOSTS_SHARE = 0.25  # of random scenarios, and half of them have only two hosts
DUAL_STACK_SHARE = 0.25  # of random scenarios
BALANCER_SHARE = 0.5  # of those with several nodes in a region, and neither of the above
MANUAL_EVERY = 4  # seeds that are one more than a multiple of this have a manual failback
SHORTAGE_EVERY = 4  # seeds that are three more than a multiple of this leave no region up
FEATURE_SHARE = 0.3  # of random scenarios have each feature
OPERATION_SHARE = 0.4  # of random steps are operations
BUNDLE_SHARE = 0.3  # of random scenarios use `gslb apply` instead of `gslb reload`
# Each random scenario gets one of each. gslb must work up to 400 ms and 3 %, so they are no faults.
ROUND_TRIPS_S = (None, None, None, 0.4)
LOSSES = (0.0, 0.0, 0.01, 0.03)
EXPIRES = "expires"  # the variant of an override that ends by `--for`, not by a command
BREAK_GLASS = "break_glass"  # the variant of an override that ignores the safety rules
INBOUND = "inbound"  # the variant of broken IPv6 in which the host can still connect to others
BAD_CONFIGURATIONS = ("invalid", "check", "moves")  # see operations.py
SKIP_CANARY = "skip_canary"  # a variant of an apply
FORGERIES = ("replayed", "other_key", "other_cluster", "preview", "altered")


class Action(StrEnum):
    """What a step does to its host. It is undone at the end of the step."""

    # Faults. A region stands for all its nodes.
    KILL = "kill"  # SIGKILL; the process is started again afterwards
    FREEZE = "freeze"  # SIGSTOP; the kernel still accepts connections
    POWER_OFF = "power_off"  # the same as KILL, but no peer is told, and the host is silent
    FIREWALL = "firewall"  # only its own machine reaches the HTTP port of the region
    BREAK_IPV6 = "break_ipv6"  # no IPv6 packet reaches or leaves the machine, or the region
    ISOLATE = "isolate"  # no packet reaches or leaves the host
    PARTITION = "partition"  # no packet passes between the host and its peer
    BLOCK = "block"  # the same, but only from the host to its peer
    LOSE = "lose"  # the share `amount` of the host's packets is lost
    DELAY = "delay"  # the host's packets take `amount` seconds longer
    SET_CLOCK = "set_clock"  # the host's time of day jumps by `amount` seconds
    SLOW = "slow"  # each callback on the host takes `amount` seconds
    FILL_DISK = "fill_disk"  # the node can't write its state files and databases
    BAD_DEPLOY = "bad_deploy"  # the region's servers pass their checks, but respond with `amount`
    SPLIT_BRAIN = "split_brain"  # the region's database claims to be the primary, too

    # Overrides of a region or a server.
    DRAIN = "drain"
    FORCE_DOWN = "force_down"
    FORCE_UP = "force_up"
    WEIGHT = "weight"  # `amount` is the percentage

    # Changes of the configuration. They have no host.
    RELOAD = "reload"  # a harmless change, which stays
    ROLLBACK = "rollback"  # the same, but it is rolled back at the end
    BAD_RELOAD = "bad_reload"  # a change that nodes must refuse; the files are restored at the end

    # Bundles. They have no host, and a scenario with them has none of the three steps above.
    APPLY = "apply"  # a harmless change; it ends with its command, and others may run at once
    UNDO_APPLY = "undo_apply"  # the same, but at the end the operator runs `gslb rollback`
    FORGE = "forge"  # a false bundle is uploaded, and announced and supplied by the peer

    # Maintenance. It takes as long as it needs.
    RESTART = "restart"  # SIGTERM; the node is started again as soon as it has stopped
    DEPLOY_NODES = "deploy_nodes"  # the region is drained, and all its nodes are restarted
    DEPLOY_SERVERS = "deploy_servers"  # each server of the region is drained and restarted
    SWITCHOVER = "switchover"  # no database is the primary, and afterwards that of this region


OVERRIDES = frozenset({Action.DRAIN, Action.FORCE_DOWN, Action.FORCE_UP, Action.WEIGHT})
RELOADS = frozenset({Action.RELOAD, Action.ROLLBACK, Action.BAD_RELOAD})
WITH_BUNDLES = frozenset({Action.APPLY, Action.UNDO_APPLY, Action.FORGE})
MAINTENANCE = frozenset(
    {Action.RESTART, Action.DEPLOY_NODES, Action.DEPLOY_SERVERS, Action.SWITCHOVER}
)
OPERATIONS = OVERRIDES | RELOADS | WITH_BUNDLES | MAINTENANCE
FAULTS = frozenset(Action) - OPERATIONS
# After a rollback, `config_refused` reminds the operator that the files are not the ones in use.
# A node that announces a false bundle hides the real one, which can make a canary fail.
PLANNED = OPERATIONS - {Action.BAD_RELOAD, Action.ROLLBACK, Action.FORGE}
FATAL = frozenset({Action.KILL, Action.FREEZE, Action.ISOLATE, Action.POWER_OFF})
OF_MACHINE = frozenset({Action.POWER_OFF, Action.FIREWALL, Action.BREAK_IPV6})
OF_DATABASE = frozenset({Action.SWITCHOVER, Action.SPLIT_BRAIN})


class Feature(StrEnum):
    """A part of the configuration that only some scenarios have."""

    LEADER = "leader"  # a service with `leader`; the first server of each region is its database
    STICKY = "sticky"  # the pools have sticky sessions
    FRONT_DOOR = "front_door"  # Berlin has more visitors, who use the front doors of the edges
    NODE_KEYS = "node_keys"  # each edge and region signs with a key of its own
    CLAIMS = "claims"  # Dublin and Virginia have Kubernetes watchers, whose claims keep changing
    # Each Redis drops most of its notifications. It is no step, because it excuses nothing.
    LOST_NOTIFICATIONS = "lost_notifications"
    # A service has `failover` and `failback: manual`. The operator undrains it after the last step.
    MANUAL_FAILBACK = "manual_failback"


@dataclass(frozen=True, slots=True)
class Step:
    """A fault or an operation. Times are virtual seconds since the start of the cluster.

    A step waits while another one uses the same thing, such as the process of a host, so it may
    begin and end later than planned. Invariants get the steps as they were really played.

    Attributes:
        host: A node, a server, a Redis or a whole region.
        variant: EXPIRES, BREAK_GLASS or "" for an override; one of BAD_CONFIGURATIONS for a bad reload;
            INBOUND or "" for broken IPv6; SKIP_CANARY or "" for an apply; one of FORGERIES for a forged bundle.
        on: The node on whose host the operator runs the commands, when it is running.
        accepted: False for a played operation whose first command has failed.
    """

    action: Action
    host: str
    at_s: float
    for_s: float
    peer: str = ""
    amount: float = 0.0
    variant: str = ""
    on: str = "edge-1"
    accepted: bool = True

    @property
    def until_s(self) -> float:
        return self.at_s + self.for_s

    @property
    def hosts(self) -> set[str]:
        return {self.host, self.peer} - {""}

    def overlaps(self, from_s: float, to_s: float) -> bool:
        return self.at_s <= to_s and from_s <= self.until_s

    def __str__(self) -> str:
        parts = [
            f"{self.at_s:.1f} s to {self.until_s:.1f} s: {self.action}",
            self.host,
            f"and {self.peer}" if self.peer else "",
            f"by {self.amount:g}" if self.amount else "",
            f"({self.variant})" if self.variant else "",
            f"on {self.on}" if self.action in OVERRIDES | WITH_BUNDLES else "",
            "" if self.accepted else "(refused)",
        ]
        return " ".join(filter(None, parts))


@dataclass(frozen=True, slots=True)
class Scenario:
    """Everything that determines a run.

    Attributes:
        seed: Determines all random numbers of the nodes and of the network.
    """

    seed: int
    topology: Topology
    steps: tuple[Step, ...] = ()
    features: tuple[Feature, ...] = ()

    @property
    def last_step_ends_s(self) -> float:
        return max((step.until_s for step in self.steps), default=WARM_UP_S)

    @property
    def has_bundles(self) -> bool:
        return any(step.action in WITH_BUNDLES for step in self.steps)

    def to_json(self) -> str:
        fields = asdict(self)
        defaults = asdict(Step(None, None, None, None)).items()
        fields["steps"] = [
            {name: value for name, value in step.items() if (name, value) not in defaults}
            for step in fields["steps"]
        ]
        return json.dumps(fields)

    @classmethod
    def from_json(cls, text: str) -> Scenario:
        fields = json.loads(text)
        steps = [Step(**step | {"action": Action(step["action"])}) for step in fields["steps"]]
        features = map(Feature, fields.get("features", ()))
        topology = fields["topology"]
        for name in ("region_sites", "edge_sites", "store_sites"):
            topology[name] = tuple(topology.get(name, ()))
        return cls(fields["seed"], Topology(**topology), tuple(steps), tuple(features))

    def simplifications(self) -> Iterator[Scenario]:
        """Yield the scenarios that have one step, feature or host less, or better links."""
        candidates = [replace(self, steps=_without(self.steps, step)) for step in self.steps]
        candidates += [
            replace(self, features=_without(self.features, feature)) for feature in self.features
        ]
        simplest = Topology()
        for size in ("edge_count", "region_count", "nodes_per_region", "store_count"):
            count = getattr(self.topology, size)
            if count > getattr(simplest, size):
                smaller = replace(self.topology, **{size: count - 1})
                candidates.append(replace(self, topology=smaller))
        for better in (replace(self.topology, loss=0.0), replace(self.topology, round_trip_s=None)):
            if better != self.topology:
                candidates.append(replace(self, topology=better))
        if self.topology.is_dual_stack:
            candidates.append(replace(self, topology=replace(self.topology, is_dual_stack=False)))
        if self.topology.has_balancers:
            candidates.append(replace(self, topology=replace(self.topology, has_balancers=False)))
        if self.topology.shares_hosts:
            candidates.append(replace(self, topology=replace(self.topology, shares_hosts=False)))
        return (
            candidate for candidate in candidates if all(map(candidate.allows, candidate.steps))
        )

    def allows(self, step: Step) -> bool:
        """Return whether the cluster has all that a step needs."""
        topology = self.topology
        if not {*step.hosts, step.on} <= {*topology.hosts, *topology.regions}:
            return False
        if step.action is Action.RESTART:  # it must not be an outage
            if step.host in topology.edges:
                return topology.edge_count > 1 or Feature.FRONT_DOOR not in self.features
            return topology.nodes_per_region > 1
        if step.action is Action.BREAK_IPV6:
            return topology.is_dual_stack
        return step.action not in OF_DATABASE or Feature.LEADER in self.features


def _without(items: tuple, unwanted: object) -> tuple:
    return tuple(item for item in items if item is not unwanted)


# Random scenarios


def generate(seed: int) -> Scenario:
    """Return the random scenario of a seed."""
    chance = random.Random(seed)
    topology = LARGE if seed % LARGE_EVERY == 0 else _random_topology(chance)
    # A generator of its own, so that the other scenarios don't depend on it.
    of_machines = random.Random(f"machines {seed}")
    if topology != LARGE and of_machines.random() < SHARED_HOSTS_SHARE:
        two_hosts = replace(
            topology, edge_count=2, region_count=2, nodes_per_region=1, store_count=2
        )
        topology = replace(of_machines.choice((topology, two_hosts)), shares_hosts=True)
    of_families = random.Random(f"families {seed}")
    if topology != LARGE and of_families.random() < DUAL_STACK_SHARE:
        topology = replace(topology, is_dual_stack=True)
    of_nodes = random.Random(f"nodes {seed}")
    if topology.nodes_per_region > 1 and not (topology.shares_hosts or topology.is_dual_stack):
        topology = replace(topology, has_balancers=of_nodes.random() < BALANCER_SHARE)
    drawn = _without(_without(tuple(Feature), Feature.LOST_NOTIFICATIONS), Feature.MANUAL_FAILBACK)
    features = tuple(feature for feature in drawn if chance.random() < FEATURE_SHARE)
    if seed % LOSSY_EVERY == 0:
        features += (Feature.LOST_NOTIFICATIONS,)
    if seed % MANUAL_EVERY == 1:
        features += (Feature.MANUAL_FAILBACK,)
    scenario = Scenario(seed, topology, (), features)
    count = chance.randint(1, 6)
    steps: list[Step] = []
    while len(steps) < count:
        at_s = round(WARM_UP_S + chance.uniform(0, 60), 1)
        for_s = round(chance.choice((2, 10, 40)) * chance.uniform(0.5, 1.5), 1)
        choose = _random_operation if chance.random() < OPERATION_SHARE else _random_fault
        step = choose(chance, topology, at_s, for_s)
        if scenario.allows(step):
            steps.append(step)
    if chance.random() < BUNDLE_SHARE:
        steps = [step for step in steps if step.action not in RELOADS]
        for _ in range(chance.randint(1, 3)):
            steps += _random_bundle_steps(chance, topology)
    if topology.shares_hosts:
        steps += _random_machine_steps(of_machines, topology)
    if topology.is_dual_stack:
        steps.append(_random_ipv6_fault(of_families, topology))
    if topology.nodes_per_region > 1:
        steps += random_node_loss(of_nodes, topology)
    if seed % SHORTAGE_EVERY == 3:
        steps += _random_shortage(random.Random(f"shortage {seed}"), topology)
    return replace(scenario, steps=tuple(sorted(steps, key=lambda step: step.at_s)))


def _random_topology(chance: random.Random) -> Topology:
    return Topology(
        edge_count=chance.randint(1, 3),
        region_count=chance.randint(2, 4),
        nodes_per_region=chance.choice((1, 1, 2)),
        store_count=chance.choice((1, 1, 2, 3)),
        round_trip_s=chance.choice(ROUND_TRIPS_S),
        loss=chance.choice(LOSSES),
    )


def _random_bundle_steps(chance: random.Random, topology: Topology) -> list[Step]:
    """Return one step with a bundle, or two applies at about the same time."""
    at_s = round(WARM_UP_S + chance.uniform(0, 60), 1)
    for_s = round(chance.choice((2, 10, 40)) * chance.uniform(0.5, 1.5), 1)

    def apply(delay_s: float = 0.0) -> Step:
        variant = chance.choice(("", "", SKIP_CANARY))
        on = chance.choice(topology.edges)
        return Step(Action.APPLY, "", at_s + delay_s, 0.0, variant=variant, on=on)

    match chance.choice(("one", "two", "undone", "forged")):
        case "one":
            return [apply()]
        case "two":
            return [apply(), apply(chance.choice((0.0, 0.0, 0.5, 2.0)))]
        case "undone":
            return [replace(apply(), action=Action.UNDO_APPLY, for_s=for_s)]
        case _:
            variant = chance.choice(("replayed", "replayed", *FORGERIES))
            peer = chance.choice(topology.nodes)
            return [replace(apply(), action=Action.FORGE, for_s=for_s, peer=peer, variant=variant)]


def _random_machine_steps(chance: random.Random, topology: Topology) -> list[Step]:
    """Return a firewall in front of one region or two, or the power-off of a shared machine."""
    at_s = round(
        WARM_UP_S + chance.uniform(0, 20), 1
    )  # often the first step: see invariant_hosts.py
    for_s = round(chance.uniform(5, 45), 1)
    region = chance.choice(topology.regions[:2])  # these have clients
    action, hosts = chance.choice(
        (
            (Action.FIREWALL, [region]),
            (Action.FIREWALL, topology.regions[:2]),
            (Action.POWER_OFF, [topology.nodes_of(region)[0], *topology.sharing_with(region)]),
        )
    )
    return [Step(action, host, at_s, for_s) for host in hosts]


def _random_ipv6_fault(chance: random.Random, topology: Topology) -> Step:
    at_s = round(WARM_UP_S + chance.uniform(0, 20), 1)
    host = chance.choice([*topology.regions[:2], chance.choice(topology.nodes)])
    variant = chance.choice(("", INBOUND))
    return Step(Action.BREAK_IPV6, host, at_s, round(chance.uniform(5, 45), 1), variant=variant)


def random_node_loss(chance: random.Random, topology: Topology) -> list[Step]:
    """Return the loss of one node of a region with clients, or of its paths to the servers."""
    at_s = round(WARM_UP_S + chance.uniform(0, 10), 1)  # often the first: see invariant_nodes.py
    for_s = round(chance.uniform(5, 45), 1)
    region = chance.choice(topology.regions[:2])
    node = chance.choice(topology.nodes_of(region))
    action = chance.choice([*sorted(FATAL), Action.PARTITION, Action.PARTITION])
    peers = topology.servers_of(region) if action is Action.PARTITION else [""]
    return [Step(action, node, at_s, for_s, peer) for peer in peers]


def _random_shortage(chance: random.Random, topology: Topology) -> list[Step]:
    """Return steps that leave no region up: one is silent, one answers, and one or more are drained.

    Independent steps hardly ever do that for longer than `probe.grace_period`, as promise 5 needs.
    """
    at_s = round(WARM_UP_S + chance.uniform(0, 60), 1)
    for_s = round(chance.uniform(60, 80), 1)
    regions = chance.sample(topology.regions, topology.region_count)
    drained = regions[: chance.randint(1, len(regions) - 1)]
    # The safety rules would refuse most of these drains, such as that of the fence's only region.
    steps = [Step(Action.DRAIN, region, at_s, for_s, variant=BREAK_GLASS) for region in drained]
    silent = chance.choice((regions[0], regions[0], regions[-1]))
    answering = chance.choice([region for region in regions if region != silent])
    for region in regions:
        from_s = round(at_s + chance.uniform(3, 10), 1)
        if region == silent or (region != answering and chance.random() < 0.5):
            steps.append(Step(chance.choice(sorted(FATAL)), region, from_s, for_s))
        elif region not in drained or chance.random() < 0.5:
            steps += [Step(Action.KILL, one, from_s, for_s) for one in topology.servers_of(region)]
    return steps


def _random_fault(chance: random.Random, topology: Topology, at_s: float, for_s: float) -> Step:
    action = chance.choice([*sorted(FAULTS - OF_MACHINE), *sorted(FATAL - OF_MACHINE), Action.KILL])
    region = chance.choice(topology.regions)
    node = chance.choice(topology.nodes)
    edge = chance.choice(topology.edges)
    store = chance.choice(topology.stores)
    host = chance.choice([region, region, node, edge, store, chance.choice(topology.servers)])
    step = Step(action, host, at_s, for_s)
    match action:
        case Action.PARTITION | Action.BLOCK:
            candidates = (*topology.edges, *topology.regions, *topology.stores)
            own = topology.expand(host)[0]
            peers = [peer for peer in candidates if own not in topology.expand(peer)]
            return replace(step, peer=chance.choice(peers))
        case Action.LOSE:
            return replace(step, amount=chance.choice((0.01, 0.1, 0.5)))
        case Action.DELAY:
            return replace(step, amount=chance.choice((0.05, 0.2, 1.0)))
        case Action.SET_CLOCK:
            return replace(step, amount=chance.choice((-86_400, -30, 30, 3600)))
        case Action.SLOW:
            return replace(step, host=node, amount=chance.choice((0.002, 0.01, 0.05)))
        case Action.FILL_DISK:
            return replace(step, host=node)
        case Action.BAD_DEPLOY:
            return replace(step, host=region, amount=chance.choice((404, 500)))
        case Action.SPLIT_BRAIN:
            return replace(step, host=region)
        case _:
            return step


def _random_operation(chance: random.Random, topology: Topology, at_s: float, for_s: float) -> Step:
    action = chance.choice([*sorted(OPERATIONS - WITH_BUNDLES), Action.DRAIN, Action.SWITCHOVER])
    region = chance.choice(topology.regions)
    step = Step(action, region, at_s, for_s)
    if action in OVERRIDES:
        # Never the second server: nothing keeps an operator from taking out a region's last one.
        target = chance.choice([region, region, topology.servers_of(region)[0]])
        on = chance.choice([*topology.edges, topology.nodes_of(region)[0]])
        amount = chance.choice((0, 25, 50)) if action is Action.WEIGHT else 0
        return replace(
            step, host=target, on=on, amount=amount, variant=chance.choice(("", EXPIRES))
        )
    match action:
        case Action.RELOAD | Action.ROLLBACK:
            return replace(step, host="")
        case Action.BAD_RELOAD:
            return replace(step, host="", variant=chance.choice(BAD_CONFIGURATIONS))
        case Action.RESTART:
            return replace(step, host=chance.choice(topology.nodes), for_s=10.0)
        case Action.SWITCHOVER:
            return replace(step, for_s=chance.choice((0.0, 3.0)))
        case _:
            return replace(step, for_s=0.0)

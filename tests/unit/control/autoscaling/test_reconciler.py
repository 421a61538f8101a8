"""Pools and their machines over long random histories: the driver is late, fails and lies, and control crashes.

`Cloud` is what really runs, and `Node` is control as control/autoscaling/component.py does it, but for the clock.
"""

import json
import random
from dataclasses import dataclass

import pytest

from gslb.common.json_documents import from_json, to_json
from gslb.control.autoscaling.decisions import Load
from gslb.control.autoscaling.models import (
    Machine,
    OfferedServer,
    PoolServer,
    SavedJournal,
    ScalingPeers,
)
from gslb.control.autoscaling.reconciler import PoolView, Reconciler
from gslb.model import ScalingDriver, ScalingRule, State, Thresholds
from gslb.model.autoscaling import Cooldown, ScalingStep

ADMIN = ("127.0.0.1", 9472)
UNIX = 1_700_000_000.0
DECLARED = 3


def rule(*, lists=True, **settings):
    settings = {
        "min": 3,
        "max": 6,
        "window_s": 10.0,
        "cooldown": Cooldown(20.0, 30.0),
        "drain_s": 10.0,
        "step": ScalingStep(up=2),
        **settings,
    }
    return ScalingRule(
        up=Thresholds(cpu=0.7),
        down=Thresholds(cpu=0.3),
        driver=ScalingDriver("http://x/", lists=lists),
        **settings,
    )


@dataclass
class Computer:
    """A machine that somebody pays for."""

    server_id: str
    port: int
    request: str
    from_s: float
    broken: bool = False


class Cloud:
    """What really runs. With `chaos` 0 the driver is perfect."""

    def __init__(self, seed, naive=False):
        """`naive`: it starts new servers for every call, and may call a server ended that still runs."""
        self.random = random.Random(seed)
        self.chaos = 0.3
        self.naive = naive
        self.computers = {}
        self.foreign = {}
        self.most = self.serial = 0
        self.asked = []

    def happens(self, share=1.0):
        return self.random.random() < self.chaos * share

    def up(self, request, count, now):
        """Returns (answer or None, whether the failure is ambiguous). The same id never starts more than `count`."""
        self.asked.append((request, count))
        if self.happens(0.5):
            return None, False  # no quota
        late_s = self.random.uniform(1, 400) if self.happens() else 0.0
        requested = [
            computer
            for computer in self.computers.values()
            if computer.request == request and not self.naive
        ]
        for _ in range(count - len(requested)):
            self.serial += 1
            requested.append(
                Computer(
                    f"x{self.serial}",
                    10_000 + self.serial,
                    request,
                    now + late_s,
                    self.happens(0.2),
                )
            )
            self.computers[requested[-1].server_id] = requested[-1]
        if late_s or self.happens():
            return None, True  # it times out, but goes on
        names = [
            OfferedServer(computer.server_id, "10.0.0.1", computer.port) for computer in requested
        ]
        if self.happens():  # lies
            names += [
                OfferedServer("admin", *ADMIN),
                OfferedServer("web-1", "10.0.0.9", 1),
                names[0],
            ]
            names += [OfferedServer(f"lie{n}", "10.9.9.9", n) for n in range(50)]
        return names, False

    def end(self, server_id, now):
        if self.happens():
            return "it fails"
        assert server_id not in self.foreign, "a machine of somebody else was ended"
        if not (self.naive and self.happens()):
            self.computers.pop(server_id, None)
        return ""

    def listing(self, now):
        if self.happens():
            return None
        if self.happens():
            return []
        running = [
            computer
            for computer in (*self.computers.values(), *self.foreign.values())
            if computer.from_s <= now
        ]
        return [
            OfferedServer(computer.server_id, "10.0.0.1", computer.port, computer.request)
            for computer in running
        ]


class Crash(Exception):
    """Control is killed here."""


class Node:
    """Control with its disk and its registry."""

    def __init__(self, cloud, rules, name="node"):
        self.cloud = cloud
        self.rules = rules
        self.name = name
        self.reported = ((), frozenset())
        self.others = []
        self.leader = ""
        self.registry = {}
        self.disk = None
        self.dead = set()
        self.crashes = True
        self.now = 0.0
        self.cpu = 0.5
        self.locked = False
        self.start()

    def start(self):
        self.core = Reconciler(f"{self.name}/web", self.rules)
        if self.disk:
            self.core.restore(from_json(SavedJournal, json.loads(self.disk)), self.now)

    def step(self):
        """A place where control may be killed."""
        if self.crashes and self.cloud.happens(0.05):
            raise Crash

    def save(self):
        self.step()
        self.disk = json.dumps(to_json(self.core.journal.dump(self.now)))
        self.step()

    def view(self):
        servers = {
            f"web-{n}": PoolServer(
                f"web-{n}", "10.0.0.2", n, State.DOWN if f"web-{n}" in self.dead else State.UP
            )
            for n in range(DECLARED)
        }
        for key, (host, port, created, draining) in self.registry.items():
            real = self.cloud.computers.get(key) or self.cloud.foreign.get(key)
            works = real is not None and real.from_s <= self.now and not real.broken
            state = (
                State.UNKNOWN
                if self.now < created - UNIX + 4
                else State.UP
                if works
                else State.DOWN
            )
            servers[key] = PoolServer(key, host, port, state, draining, 0, created)
        active = sum(
            server.state is not State.DOWN and not server.draining for server in servers.values()
        )
        return PoolView(
            servers,
            Load(len(servers), active, cpu=self.cpu),
            UNIX + self.now,
            "the registry is locked" if self.locked else "",
            frozenset(self.registry),
            own=(ADMIN,),
            peers=self.peers(),
        )

    def peers(self):
        """What the other nodes have reported."""
        start_requests = tuple(request for peer in self.others for request in peer.reported[0])
        terminating = frozenset(machine for peer in self.others for machine in peer.reported[1])
        return ScalingPeers(self.leader, len(self.others), start_requests, terminating)

    def tick(self, seconds=1.0):
        self.now += seconds
        journal = self.core.journal
        self.reported = tuple(journal.shared_requests()), frozenset(journal.terminating())
        try:
            actions = self.core.decide(self.view(), self.now)
            if self.core.journal.changed:
                self.save()
                self.core.journal.changed = False
            for action in actions:
                self.act(action)
        except Crash:
            self.start()

    def act(self, action):
        if action.verb == "up":
            answer, ambiguous = self.cloud.up(action.request.id, action.request.count, self.now)
            self.step()
            if answer is None:
                self.core.journal.fail(action.request, self.now, ambiguous=ambiguous)
                return
            started, _ = self.core.record_start(action.request, answer)
            self.save()
            for machine in started:
                self.register(machine)
        elif action.verb == "list":
            listed = self.cloud.listing(self.now)
            if listed is None:
                self.core.record_list_failure("it fails", self.now)
                return
            for machine in self.core.record_list(listed, self.now):
                self.save()
                self.register(machine)
        elif action.verb == "register":
            self.register(action.machines[0])
        elif action.verb == "remove":
            del self.registry[action.machines[0].server_id]
        elif action.verb == "drain":
            host, port, created, _ = self.registry[action.machines[0].server_id]
            self.registry[action.machines[0].server_id] = (host, port, created, True)
        elif action.verb == "terminate":
            (machine,) = action.machines
            self.registry.pop(machine.server_id, None)
            self.step()
            reason = self.cloud.end(machine.server_id, self.now)
            self.step()
            self.core.journal.record_termination(machine, reason, self.now)

    def register(self, machine):
        self.step()
        self.registry[machine.server_id] = (machine.host, machine.port, UNIX + self.now, False)


def running(cloud, now):
    return [computer for computer in cloud.computers.values() if computer.from_s <= now]


@pytest.mark.parametrize("seed", [*range(7), 12])  # only 12 gets to the bound on machines
def test_no_machine_is_lost_none_is_foreign_and_the_limit_holds(seed):
    history(seed)


@pytest.mark.parametrize("seed", range(2))
def test_a_driver_that_cannot_list_works_within_the_same_limit(seed):
    history(seed, calm_s=4500, lists=False)  # servers that nobody has seen count for an hour


@pytest.mark.parametrize("seed", range(3))
def test_what_a_naive_driver_starts_beyond_a_request_is_terminated(seed):
    history(seed, naive=True)


def history(seed, steps=1000, calm_s=2000, *, lists=True, naive=False):
    """One history, with its invariants."""
    cloud = Cloud(seed, naive)
    cloud.foreign["theirs"] = Computer("theirs", 7, "somebody", 0.0)
    rules = rule(
        min=cloud.random.choice((3, 4)),
        step=ScalingStep(cloud.random.choice((1, 2, 4))),
        lists=lists,
    )
    node = Node(cloud, rules)
    for _ in range(steps):
        node.cpu = cloud.random.choice((0.1, 0.9)) if cloud.happens(0.05) else node.cpu
        node.locked = cloud.happens() if cloud.happens(0.05) else node.locked
        if cloud.happens(0.01):
            node.dead = {"web-1"} if not node.dead else set()
        if cloud.happens(0.01) and cloud.computers:
            cloud.random.choice(list(cloud.computers.values())).broken = True
        node.tick()
        assert naive or DECLARED + len(running(cloud, node.now)) <= rules.max + rules.step.up
        assert all(count <= rules.step.up for _, count in cloud.asked)
        assert ADMIN not in {row[:2] for row in node.registry.values()}
    # calm: all is found again, and the pool becomes what it should be
    cloud.chaos = 0.0
    node.cpu = 0.5
    node.locked = False
    node.dead = set()
    for computer in cloud.computers.values():
        computer.broken = False
    for _ in range(calm_s // 5):
        node.tick(5.0)
    journal = node.core.journal
    journaled = {machine.server_id for machine in journal.running()}
    assert journaled == node.registry.keys()
    if lists:
        assert {computer.server_id for computer in running(cloud, node.now)} == journaled
        assert {machine.server_id for machine in journal.unknown} == {"theirs"}
    assert rules.min <= DECLARED + len(journaled) <= rules.max
    assert not any(machine.terminating for machine in journal.running())
    assert not node.core.suspended_reason


@pytest.mark.parametrize("seed", range(2))
def test_of_two_nodes_one_calls_the_driver_and_the_other_continues_if_it_dies(seed):
    """Two nodes of a region; the first one is lost after half of the time."""
    cloud = Cloud(seed)
    rules = rule(min=4, step=ScalingStep(2))
    first = Node(cloud, rules, "a")
    second = Node(cloud, rules, "b")
    first.others, second.others, second.leader = [second], [first], "a"
    cloud.foreign["theirs"] = Computer("theirs", 7, "somebody", 0.0)
    for now in range(4000):
        if cloud.happens(0.05):
            first.cpu = second.cpu = cloud.random.choice((0.1, 0.9))
        if now == 500:
            cloud.chaos = 0.0
            first.cpu = 0.5
        if now == 1500:
            assert (
                first.registry.keys()
                == second.registry.keys()
                == {computer.server_id for computer in running(cloud, now)}
            )
            assert all(request.startswith("a/") for request, _ in cloud.asked)
            cloud.chaos = 0.3
        if now == 2000:
            second.others = []
            second.leader = ""
        if now == 2500:
            cloud.chaos = 0.0
            second.cpu = 0.5
            for computer in cloud.computers.values():
                computer.broken = False
        if cloud.chaos or now % 5 == 4:  # little happens in calm times
            for node in (first, second) if now < 2000 else (second,):
                node.tick(now + 1 - node.now)
        assert DECLARED + len(running(cloud, second.now)) <= rules.max + rules.step.up
    journaled = {machine.server_id for machine in second.core.journal.running()}
    assert (
        journaled
        == second.registry.keys()
        == {computer.server_id for computer in running(cloud, second.now)}
    )
    assert rules.min <= DECLARED + len(journaled) <= rules.max


# Single situations


def server(name, state=State.UP, created_at=0.0, **settings):
    number = int(name.rpartition("-")[2])
    return PoolServer(name, "10.0.0.1", number, state, created_at=created_at, **settings)


class Pool:
    """A pool whose driver does what the test says."""

    def __init__(self, rules, *servers):
        self.core = Reconciler("node/web", rules)
        self.servers = {server.server_id: server for server in servers}
        self.now = 0.0
        self.cpu = 0.5
        self.words = {}

    def run(self, seconds, *verbs):
        """The first action of these kinds within the time; None if there is none."""
        for _ in range(seconds):
            self.now += 1.0
            active = sum(
                server.state is not State.DOWN and not server.draining
                for server in self.servers.values()
            )
            load = Load(len(self.servers), active, cpu=self.cpu)
            view = PoolView(
                self.servers,
                load,
                UNIX + self.now,
                registered=frozenset(self.servers),
                **self.words,
            )
            for action in self.core.decide(view, self.now):
                if action.verb in verbs:
                    return action
                if action.verb == "list":
                    self.core.record_list([], self.now)
        return None

    def add(self, request, *names, state=State.UP):
        """The driver has started servers, and they are in the pool."""
        offered = [OfferedServer(name, "10.0.0.1", int(name.rpartition("-")[2])) for name in names]
        accepted, refused = self.core.record_start(request, offered)
        for offer in accepted:
            self.servers[offer.server_id] = server(offer.server_id, state, UNIX + self.now)
        return refused


def three(**settings):
    return Pool(rule(**settings), *(server(f"web-{n}") for n in (1, 2, 3)))


def test_a_dead_server_is_replaced_also_at_max():
    pool = three(min=1, max=3)
    pool.servers["web-2"] = server("web-2", State.DOWN)
    request = pool.run(40, "up")
    assert request.decision.reason == "web-2 down for more than 10 s"
    assert (request.request.count, request.request.replaces) == (1, ["web-2"])
    pool.add(request.request, "new-4")
    assert pool.run(200, "up", "terminate", "down") is None  # once, and the one in the files stays


def test_a_dead_machine_is_terminated_when_its_replacement_works():
    pool = three(min=4, max=4)
    pool.add(pool.run(40, "up").request, "new-4")
    pool.run(60)
    pool.servers["new-4"] = server("new-4", State.DOWN, UNIX + 30)
    request = pool.run(40, "up").request
    pool.add(request, "new-5", state=State.UNKNOWN)
    assert pool.run(5, "drain") is None
    pool.servers["new-5"] = server("new-5", State.UP, UNIX + 70)
    assert [machine.server_id for machine in pool.run(5, "drain").machines] == ["new-4"]


def test_if_half_of_the_pool_is_down_nothing_is_started_or_terminated():
    pool = Pool(
        rule(min=1),
        *(server(f"web-{n}") for n in (1, 2)),
        server("own-3", created_at=1),
        server("own-4"),
    )
    own = pool.servers["own-3"]
    pool.core.journal.machines[own.server_id] = Machine(
        own.server_id, own.host, own.port, pool.core.journal.name
    )
    for name in ("web-1", "own-3"):
        pool.servers[name] = server(name, State.DOWN, pool.servers[name].created_at)
    for pool.cpu in (0.99, 0.01):
        assert pool.run(500, "up", "terminate", "drain", "down") is None
    assert "2 of 4 servers are down" in pool.core.problems()[0]


def test_after_a_replacement_that_never_passed_a_check_no_other_is_bought():
    pool = three(min=3)
    pool.servers["web-2"] = server("web-2", State.DOWN)
    request = pool.run(40, "up").request
    pool.add(request, "new-4", state=State.UNKNOWN)
    pool.cpu = 0.99
    assert pool.run(1000, "up", "terminate", "drain") is None
    assert request.id in pool.core.problems()[0]
    machine = pool.core.journal.machines["new-4"]
    pool.core.journal.mark_terminating(machine, pool.now, dismissed=True)  # an operator removes it
    assert pool.run(5, "drain").machines == (machine,)
    del pool.servers["new-4"]
    assert pool.run(60, "up").request.id != request.id


@pytest.mark.parametrize("lists", [True, False])
def test_more_servers_do_not_wait_for_an_end_that_fails(lists):
    pool = three(min=4, max=4, lists=lists)
    pool.add(pool.run(40, "up").request, "new-4")
    pool.run(60)
    pool.core.configure(rule(min=3, max=3, lists=lists))
    machine = pool.run(60, "drain").machines[0]
    pool.servers["new-4"] = server("new-4", State.UP, UNIX + 30, draining=True)
    for _ in range(4):
        end = pool.run(400, "terminate")
        assert end.id == machine.termination_id
        pool.core.journal.record_termination(machine, "no permission", pool.now)
        pool.servers.pop("new-4", None)
    assert "failed to terminate new-4: no permission" in pool.core.problems()[0]
    pool.core.configure(rule(min=4, max=5, lists=lists))
    pool.add(pool.run(60, "up").request, "new-5")


def test_what_is_unknown_is_not_few():
    pool = three(min=3)
    pool.words = {"discovered": 3}
    pool.run(60)
    removed = pool.servers.pop("web-1")
    pool.words = {"discovered": 2}
    assert pool.run(500, "up") is None  # the name answers short
    pool.servers["web-1"] = removed
    pool.words = {"discovered": 3}
    pool.run(60)
    pool.servers = {}
    pool.words = {"problem": "the registry is locked"}
    assert pool.run(500, "up", "register") is None
    pool.words = {"discovered": 3}
    assert pool.run(9, "up") is None  # a new window
    assert pool.run(9, "up") is not None


def test_whatever_a_driver_answers_only_what_was_asked_for_counts():
    pool = three(min=4)
    pool.servers["hand-9"] = server("hand-9", created_at=UNIX - 1)
    pool.core.configure(rule(min=6, step=ScalingStep(2)))
    pool.words = {"pool": "web", "owners": {("10.0.0.1", 77): "api"}, "own": (("10.0.0.1", 99),)}
    request = pool.run(40, "up").request
    assert request.count == 2
    names = (
        "web-1",
        "hand-9",
        "other-77",
        "admin-99",
        "new-4",
        "new-4",
        *(f"new-{n}" for n in range(5, 50)),
    )
    refused = pool.add(request, *names)
    assert pool.core.journal.machines.keys() == {"new-4", "new-5"}
    assert [text.partition(": ")[2] for text in refused[:6]] == [
        "it was in the pool before",
        "it was in the pool before",
        "it is a server of pool api",
        "gslb itself listens at this address",
        "it is already known",
        "only 2 were requested",
    ]


def test_a_driver_without_list_gets_the_same_request_again_within_the_limit():
    pool = three(min=4, max=4, step=ScalingStep(2), lists=False)
    tried = []
    while (action := pool.run(600, "up")) is not None:
        tried.append(action.id)
        pool.core.journal.fail(action.request, pool.now, ambiguous=True)
    assert len(tried) == 3  # each may have started one: 3 + 3 are max + step.up
    assert len(set(tried)) == 1
    assert "3 servers were requested but never seen" in pool.core.problems()[0]
    # it registers itself after all
    pool.servers["self-8"] = server("self-8", created_at=UNIX + pool.now)
    pool.run(5)
    assert pool.core.journal.machines["self-8"].request_id == tried[0]


def test_a_clear_failure_is_tried_for_ever():
    pool = three(min=4, lists=False)
    for _ in range(20):
        action = pool.run(700, "up")
        pool.core.journal.fail(action.request, pool.now, ambiguous=False)
    assert action.request.tries == 20
    assert pool.core.journal.missing() == 0

"""Computes the actions that give a pool the servers that it needs.

Once a second, control passes in a `PoolView` and receives actions. They follow from comparing the
journal with that view: a machine that is missing from the pool is registered, an unneeded machine
is drained and then terminated, and a call that a crash interrupted is repeated.

Missing information (a locked registry, an incomplete DNS answer, a node that has just started)
never counts as a lack of servers.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from gslb.balancer.own_address import is_own_address
from gslb.common.json_documents import json_fields
from gslb.common.text import counted
from gslb.control.autoscaling.decisions import Load, Scaler, ScalingDecision
from gslb.control.autoscaling.machine_journal import RETRY_S, MachineJournal, backoff_s
from gslb.control.autoscaling.models import (
    Address,
    Machine,
    OfferedServer,
    PoolServer,
    SavedJournal,
    ScalingPeers,
    StartRequest,
)
from gslb.control.autoscaling.responses import (
    PoolScaling,
    RunningMachine,
    UnknownMachine,
)
from gslb.model import ScalingRule, State

# After this time, no worker sends requests to a draining server, and all requests are counted.
SETTLE_S = 2.0
LIST_INTERVAL_S = 60.0  # the interval between `list` calls
DNS_SHRINK_S = 600.0  # how long scaling is suspended after DNS returns fewer servers than before
TERMINATIONS_MAX = 4  # concurrent `terminate` calls
TRIES_MAX = 3  # a driver's problem is reported after this many failures in a row


@dataclass(frozen=True, slots=True)
class PoolView:
    """The state of a pool at one moment.

    Attributes:
        servers: The pool's servers, by id.
        load: The load on these servers.
        at: When the view was taken, in Unix seconds.
        problem: Why the view may be incomplete; "" if it is complete.
        registered: The ids of the pool's rows in the registry, including those that aren't in use.
        pool: The name of the pool.
        owners: Maps the address of each server of any pool to the name of its pool.
        own: The addresses on which this node listens.
        discovered: The number of servers that were found through DNS.
        peers: The other nodes of the region that scale this pool.
    """

    servers: Mapping[str, PoolServer]
    load: Load
    at: float
    problem: str = ""
    registered: Collection[str] = ()
    pool: str = ""
    owners: Mapping[Address, str] = field(default_factory=dict)
    own: tuple[Address, ...] = ()
    discovered: int = 0
    peers: ScalingPeers = field(default_factory=ScalingPeers)


@dataclass(frozen=True, slots=True)
class ScalingAction:
    """An action for control to perform.

    Attributes:
        verb: "register", "drain" and "remove" change a machine in the registry. "up", "list"
            and "terminate" call the driver. "down" only reports that `machines` will be removed.
        id: The id of the call to the driver.
    """

    verb: Literal["register", "drain", "remove", "up", "down", "terminate", "list"]
    id: str = ""
    machines: tuple[Machine, ...] = ()
    request: StartRequest | None = None
    decision: ScalingDecision | None = None


class Reconciler:
    """Works out which machines to start, register, drain and terminate for one pool.

    The reconciler does no I/O. `decide` returns actions, and the caller performs them and reports
    the results back. In all methods, `now` is the time in seconds on a monotonic clock.

    Args:
        name: The prefix of the ids of all calls. It must be unique for the node and the pool.
        rule: The pool's scaling rule.

    Attributes:
        suspended_reason: Why scaling is suspended; "" if it isn't.
        check_problem: Why the health check seems to be faulty; "" if it doesn't.
    """

    def __init__(self, name: str, rule: ScalingRule) -> None:
        self.rule = rule
        self.scaler = Scaler(rule)
        self.journal = MachineJournal(name, lists=rule.driver.lists)
        self.suspended_reason = ""
        self.check_problem = ""
        self._view = PoolView({}, Load(0, 0), 0.0)

        # This maps the id of each server that is down to the time when it was first seen down.
        self._down_since: dict[str, float] = {}

        # The largest number of servers that DNS has returned recently, and when it last did.
        self._dns_peak = (0, -math.inf)

        # The state of the `list` calls, which ask the driver for all of its machines.
        self._list_ended_at = -math.inf
        self._list_began_at = 0.0
        self._is_listing = False
        self._list_failures = 0
        self._list_problem = ""

    def configure(self, rule: ScalingRule) -> None:
        """Apply a rule. The journal is kept, and so are the samples if the rule is unchanged."""
        if rule != self.rule:
            self.rule = rule
            self.scaler = Scaler(rule)
            self.journal.lists = rule.driver.lists

    def restore(self, saved: SavedJournal, now: float) -> None:
        """Load a saved journal."""
        self.journal.restore(saved, now)
        request = self.journal.open_request()
        if request is not None:
            # The driver may still be processing the call that control was waiting for.
            request.retry_at = now + self.rule.driver.timeout_s

    # Deciding

    def decide(self, view: PoolView, now: float) -> list[ScalingAction]:
        """Return the actions to perform now.

        The caller reports the result of each call to the driver with `record_start`, `record_list`,
        `record_list_failure` or `record_interruption`, or with the journal's `fail` or
        `record_termination`.
        """
        self._observe(view, now)

        incomplete = view.problem or self._check_dns_answer(view.discovered, now)
        self.check_problem = "" if view.peers.is_follower else self._health_check_problem(now)
        self.suspended_reason = incomplete or self.check_problem

        # First carry out what the journal already calls for.
        actions = [
            *self._list_actions(now),
            *self._register_actions(now),
            *self._termination_actions(now),
            *self._cleanup_actions(now),
        ]

        # Only the leader makes new decisions, and only from a complete view. Discard the samples,
        # so that the next decision is based on a whole window of valid ones.
        if incomplete or view.peers.is_follower:
            self.scaler.forget()
            return actions

        self.scaler.add(replace(view.load, servers=len(self._needed_servers())), now)

        # While a start request is in progress, the number of servers is about to change.
        is_starting = any(request.calling for request in self.journal.start_requests.values())
        if not self.suspended_reason and not is_starting:
            actions += self._scale(now)
        return actions

    def _observe(self, view: PoolView, now: float) -> None:
        """Update the journal from a new view of the pool."""
        self._view = view
        self.journal.expire(now)
        self._merge_peer_reports(now)

        down = {key for key, server in view.servers.items() if server.state is State.DOWN}
        self._down_since = {key: self._down_since.get(key, now) for key in down}

        if not self.journal.lists:
            self._adopt_self_registered()
        self._forget_recovered_servers(down)
        self._update_machines()

    def _merge_peer_reports(self, now: float) -> None:
        """Copy the start requests and the removals of the region's other nodes to the journal."""
        peers = self._view.peers
        self.journal.learn(peers.start_requests, now)

        for machine in self.journal.running():
            is_removed_by_peer = (machine.server_id, machine.request_id) in peers.terminating
            if is_removed_by_peer and not machine.terminating:
                self.journal.mark_terminating(machine, now + self.rule.drain_s)

    def _forget_recovered_servers(self, down: Collection[str]) -> None:
        """Stop counting a server as replaced when it is in the pool, and no longer down."""
        servers = self._view.servers
        for request in self.journal.start_requests.values():
            dead = [key for key in request.replaces if key in down or key not in servers]
            if dead != request.replaces and not request.is_open:
                request.replaces = dead
                self.journal.changed = True

    def _update_machines(self) -> None:
        """Record which machines are healthy, and release those that an operator has taken over."""
        journal = self.journal
        for machine in list(journal.running()):
            server = self._view.servers.get(machine.server_id)
            if server is None:
                continue

            origin = journal.start_requests.get(machine.request_id)
            if server.is_configured:
                # An operator has added the machine to the configuration, and wants to keep it.
                # Once it is out of the journal, it is never terminated.
                del journal.machines[machine.server_id]
                journal.changed = True
            elif server.state is State.UP and origin is not None and not origin.passed:
                origin.passed = True
                journal.changed = True

    def _adopt_self_registered(self) -> None:
        """Attribute servers that registered themselves to requests, if the driver can't list."""
        journal = self.journal
        for request in journal.start_requests.values():
            for server in self._view.servers.values():
                if not request.missing:
                    break

                # The driver can't confirm which servers it has started, so assume that any server
                # that has registered since the request belongs to it.
                is_newer = server.created_at >= request.created_at
                if is_newer and server.server_id not in journal.machines:
                    journal.adopt(
                        request, OfferedServer(server.server_id, server.host, server.port)
                    )

    def _check_dns_answer(self, discovered: int, now: float) -> str:
        """Return a problem if DNS suddenly has fewer servers: its answer may be incomplete."""
        peak, peak_at = self._dns_peak

        # A lower number is accepted as real once it has lasted for DNS_SHRINK_S.
        if discovered >= peak or now >= peak_at + DNS_SHRINK_S:
            self._dns_peak = discovered, now
            return ""

        return f"DNS returns {counted(discovered, 'server')}, fewer than the previous {peak}"

    def _live_servers(self) -> list[PoolServer]:
        """Return the servers that are neither draining nor being removed."""
        machines = self.journal.machines
        return [
            server
            for key, server in self._view.servers.items()
            if not server.draining and not (key in machines and machines[key].terminating)
        ]

    def _needed_servers(self) -> list[PoolServer]:
        """Return the live servers, excluding dead ones that have been replaced."""
        replaced = self.journal.replaced()
        return [server for server in self._live_servers() if server.server_id not in replaced]

    def _health_check_problem(self, now: float) -> str:
        """Return why the health check seems faulty rather than the servers; "" if it doesn't."""
        live = self._live_servers()

        # When half of the servers fail at once, a faulty check is the likelier cause.
        down = sum(1 for server in live if server.state is State.DOWN)
        if down and 2 * down >= len(live):
            return f"{down} of {len(live)} servers are down, so the health check may be faulty"

        # New servers get a window and the cooldown to pass a check. If none does, further servers
        # would probably fail in the same way.
        last = self.journal.last_request()
        if (
            last is not None
            and not last.passed
            and now >= max(self.scaler.up_from, last.at + self.rule.window_s)
        ):
            return f"no server of the last start request has passed a health check: {last.id}"

        return ""

    # Actions from the journal

    def _list_actions(self, now: float) -> Iterator[ScalingAction]:
        """Request a list periodically, and more often while it is expected to change."""
        # A follower learns only from the list that the leader has terminated a machine.
        awaits_termination = self._view.peers.is_follower and any(self._terminating_machines())
        if self._list_failures:
            interval_s = backoff_s(self._list_failures)
        elif self.journal.expects_changes or awaits_termination:
            interval_s = RETRY_S
        else:
            interval_s = LIST_INTERVAL_S

        if self.journal.lists and not self._is_listing and now >= self._list_ended_at + interval_s:
            self._is_listing = True
            self._list_began_at = now
            yield ScalingAction("list", self.journal.new_id(self._view.at))

    def _register_actions(self, now: float) -> Iterator[ScalingAction]:
        """Register machines that are missing from the pool.

        Either control exited before it registered them, or the registry was locked.
        """
        view = self._view

        # In an incomplete view, a machine may only appear to be missing.
        if view.problem:
            return

        for machine in self.journal.running():
            is_present = machine.server_id in view.servers or machine.server_id in view.registered
            if not machine.terminating and not is_present and now >= machine.retry_at:
                machine.retry_at = now + RETRY_S
                yield ScalingAction("register", machines=(machine,))

    def _terminating_machines(self) -> Iterator[Machine]:
        return (machine for machine in self.journal.running() if machine.terminating)

    def _termination_actions(self, now: float) -> Iterator[ScalingAction]:
        """Drain marked machines, and terminate them when they are idle or at their deadline."""
        servers = self._view.servers
        peers = self._view.peers
        calls = sum(1 for machine in self.journal.running() if machine.calling)

        for machine in self._terminating_machines():
            # While scaling is suspended, only the removals that an operator asked for go ahead.
            is_suspended = self.suspended_reason and not machine.dismissed
            if machine.calling or now < machine.retry_at or is_suspended:
                continue

            # First stop sending new requests to the machine.
            server = servers.get(machine.server_id)
            if server is not None and not server.draining:
                machine.retry_at = now + SETTLE_S
                yield ScalingAction("drain", machines=(machine,))
                continue

            # Its count of active requests is reliable only once all workers know that it drains.
            if machine.settled_at is None:
                machine.settled_at = now + SETTLE_S

            # With peers, a server never counts as idle: they may still have requests there.
            is_idle = server is None or not (server.active or peers.count)
            is_drained = now >= machine.settled_at and (is_idle or now >= machine.until)
            if is_drained and calls < TERMINATIONS_MAX and not peers.is_follower:
                calls += 1
                machine.calling = True
                yield ScalingAction("terminate", machine.termination_id, machines=(machine,))

    def _cleanup_actions(self, now: float) -> Iterator[ScalingAction]:
        """Remove terminated machines that are still in the pool."""
        for machine in self.journal.machines.values():
            if not machine.terminated or now < machine.retry_at:
                continue

            # Compare the address as well, because another server may have reused the id.
            server = self._view.servers.get(machine.server_id)
            if (
                server is not None
                and server.draining
                and (server.host, server.port) == machine.address
            ):
                machine.retry_at = now + RETRY_S
                yield ScalingAction("remove", machines=(machine,))

    # Scaling up and down

    def _scale(self, now: float) -> Iterator[ScalingAction]:
        """Yield the actions that replace dead servers, or else those that the load requires."""
        # Replace nothing until a server of the previous request has passed a health check.
        last = self.journal.last_request()
        if last is None or last.passed:
            self._terminate_replaced(now)
            dead = self._dead_servers(now)
            decision = self._replacement_decision(dead) if dead else None
            if decision is not None:
                yield from self._request_servers(decision, dead, now)
                return

        decision = self.scaler.decide(now)
        if decision is None:
            return

        if decision.action == "up":
            yield from self._request_servers(decision, [], now)
        elif chosen := self._choose_for_removal(decision.servers - decision.desired):
            for machine in chosen:
                self.journal.mark_terminating(machine, now + self.rule.drain_s)
            yield ScalingAction(
                "down", self.journal.new_id(self._view.at), tuple(chosen), decision=decision
            )

    def _dead_servers(self, now: float) -> list[str]:
        """Return the servers that have been down for a whole window, and aren't replaced yet."""
        needed = {server.server_id for server in self._needed_servers()}
        return [
            key
            for key, down_since in self._down_since.items()
            if key in needed and now >= down_since + self.rule.window_s
        ]

    def _replacement_decision(self, dead: Sequence[str]) -> ScalingDecision | None:
        """Return a decision to replace these dead servers; None if the rule's limits forbid it."""
        working = len(self._needed_servers()) - len(dead)
        count = min(len(dead), self.rule.step.up, self.rule.max - working)
        reason = f"{', '.join(dead[:count])} down for more than {self.rule.window_s:g} s"
        return ScalingDecision(working, working + count, reason, (reason,)) if count > 0 else None

    def _terminate_replaced(self, now: float) -> None:
        """Mark dead machines for removal once their replacements are healthy."""
        replaced = self.journal.replaced()
        for machine in self.journal.running():
            if (
                machine.server_id in replaced
                and machine.server_id in self._down_since
                and not machine.terminating
            ):
                self.journal.mark_terminating(machine, now)

    def _choose_for_removal(self, count: int) -> list[Machine]:
        """Choose machines to remove: first those that are down, then the least busy and newest."""
        servers = self._view.servers
        candidates = [
            machine
            for machine in self.journal.running()
            if not machine.terminating and machine.server_id in servers
        ]

        def rank(machine: Machine) -> tuple[bool, int, float]:
            server = servers[machine.server_id]
            return server.state is not State.DOWN, server.active, -server.created_at

        return sorted(candidates, key=rank)[:count]

    def _request_servers(
        self, decision: ScalingDecision, dead: Sequence[str], now: float
    ) -> Iterator[ScalingAction]:
        """Repeat the open start request or send a new one, within `remaining_capacity`."""
        journal = self.journal
        count = decision.desired - decision.servers

        # Abandon an open request that has started nothing, and is larger than what is needed now.
        request = journal.open_request()
        if request is not None and request.count > count and not request.missing:
            request.is_open = False
            request = None
            journal.changed = True

        capacity = self.remaining_capacity()
        if request is None:
            if min(count, capacity) <= 0:
                return
            request = journal.add_request(min(count, capacity), self._view.at, now)
        else:
            # Before a retry, a list must show what the previous attempt has started, if possible.
            must_wait = now < request.retry_at or (journal.lists and not request.listed)
            # Each attempt may start machines that are never reported. Those of earlier attempts
            # already count against the capacity, so only the increase has to fit.
            additional_machines = journal.missing_during(request) - request.missing
            if must_wait or additional_machines > capacity:
                return

        request.replaces = list(dead[: request.count])
        journal.begin(request, now)
        self.scaler.begin("up", now)
        yield ScalingAction("up", request.id, request=request, decision=decision)

    def remaining_capacity(self) -> int:
        """Return how many more machines may be started.

        The limit is `max` plus `step.up`, counting all machines that the driver may have started.
        """
        return self.rule.max + self.rule.step.up - self.journal.total(self._view.servers)

    # Responses of the driver

    def _address_refusal(self, address: Address) -> str:
        """Return why a machine can't have this address; "" if it can."""
        if is_own_address(*address, self._view.own):
            return "gslb itself listens at this address"
        owner = self._view.owners.get(address, self._view.pool)
        return f"it is a server of pool {owner}" if owner != self._view.pool else ""

    def record_start(
        self, request: StartRequest, offered: Sequence[OfferedServer]
    ) -> tuple[list[Machine], list[str]]:
        """Handle the driver's response to a start request.

        Returns:
            The machines that the request started, and a message for each rejected server.
        """
        return self.journal.record_response(
            request, offered, self._view.servers, self._address_refusal
        )

    def record_list(self, servers: Sequence[OfferedServer], now: float) -> list[Machine]:
        """Handle the driver's list of machines, and return those that were recovered."""
        self._is_listing = False
        self._list_ended_at = now
        self._list_failures = 0
        self._list_problem = ""

        return self.journal.record_list(
            servers,
            self._view.servers,
            self._address_refusal,
            began=self._list_began_at,
            now=now,
            is_follower=self._view.peers.is_follower,
        )

    def record_list_failure(self, reason: str, now: float) -> None:
        """Record that a `list` call failed. The journal stays unchanged."""
        self._is_listing = False
        self._list_ended_at = now
        self._list_problem = reason
        self._list_failures += 1

    def record_interruption(self, action: ScalingAction, now: float) -> None:
        """Record that control has stopped waiting for a call. Do nothing if it has completed."""
        # The driver may have acted on a start request, even though its response never arrived.
        if action.request is not None and action.request.calling:
            self.journal.fail(action.request, now, ambiguous=True)

        for machine in action.machines:
            if machine.calling:
                self.journal.record_termination(machine, "interrupted", now)

        if action.verb == "list" and self._is_listing:
            self.record_list_failure("interrupted", now)

    # Status

    def problems(self) -> list[str]:
        """Return a message for each problem that needs an operator."""
        problems = [self.check_problem] if self.check_problem else []
        if self._list_failures >= TRIES_MAX:
            problems.append(f"the driver can't list its servers: {self._list_problem}")
        problems += [
            f"the driver failed to terminate {machine.server_id}: {machine.reason}"
            for machine in self.journal.running()
            if machine.tries >= TRIES_MAX
        ]

        # Machines that were never seen are a problem only once they prevent further starts.
        missing = self.journal.missing()
        if missing and self.remaining_capacity() <= 0:
            problems.append(f"{missing} servers were requested but never seen: they may be running")
        return problems

    def describe(self, now: float) -> PoolScaling:
        """Return the pool's entry in `/scaling`."""
        journal = self.journal
        request = journal.open_request()
        machines = [
            RunningMachine(
                machine.server_id,
                machine.host,
                machine.port,
                machine.request_id,
                machine.terminating,
            )
            for machine in journal.running()
        ]
        unknown = [
            UnknownMachine(server.server_id, server.host, server.port, server.request_id)
            for server in journal.unknown
        ]

        return PoolScaling(
            **json_fields(self.scaler.describe(now)),
            machines=machines,
            missing=journal.missing(),
            unknown=unknown,
            terminating=[machine.server_id for machine in self._terminating_machines()],
            retry_after_s=0.0 if request is None else round(max(0.0, request.retry_at - now), 1),
            suspended_reason=self.suspended_reason,
            leader=self._view.peers.leader,
            problems=self.problems(),
        )

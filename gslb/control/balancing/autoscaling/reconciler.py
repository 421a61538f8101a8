"""Decides which servers of a pool to register, drain and remove, and what to ask of the driver.

The driver knows which servers exist. A call has an absolute count, and the names of drained
servers, so it is safe to repeat after a lost response or a restart, or from another node.

Only the node that decides calls the driver and changes the registry. The others follow it: they get
its servers through the registry, and report when they have drained one.

Missing information (a locked registry, an incomplete DNS answer or list of the driver) never counts
as a lack of servers.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

from gslb.common.json_documents import json_fields
from gslb.common.text import counted, quoted, some_names
from gslb.control.balancing.autoscaling.decisions import Load, Scaler, ScalingDecision
from gslb.control.balancing.autoscaling.models import (
    Address,
    ListedServer,
    PeerPool,
    PoolServer,
    SavedPool,
)
from gslb.control.balancing.autoscaling.responses import DriverCall, PoolScaling
from gslb.model import ScalingRule, State
from gslb.model.server_address import is_host_local

# After this time, no worker sends requests to a draining server, and all requests are counted.
SETTLE_S = 2.0
CALL_INTERVAL_S = 10.0
RETRY_MAX_S = 300.0  # the interval doubles with each failure, up to this
PROVISION_S = 600.0  # the time that a server may take to be listed, to boot, or to stop
DNS_SHRINK_S = 600.0  # how long scaling is suspended after DNS returns fewer servers than before
FAILURES_MAX = 3  # a driver's problem is reported after this many failures in a row


@dataclass(frozen=True, slots=True)
class PoolView:
    """The state of a pool at one moment.

    Attributes:
        servers: The pool's servers, by id.
        load: The load on these servers.
        problem: Why the view may be incomplete; "" if it is complete.
        registered: The ids of the pool's rows in the registry, including those that aren't in use.
        from_driver: Those of them that any node has registered for the driver.
        addresses: The addresses of the servers of all pools.
        discovered: The number of servers that were found through DNS.
        has_old_workers: Whether workers from before a restart still have uncounted requests.
        peers: The reports of the region's other nodes that scale this pool.
        serving_peers: Those of them that serve the pool: see health/regions/serving.py.
        leader: The one of them that decides; "" if this node does.
        is_following: Whether the leader's servers arrive through the registry.
    """

    servers: Mapping[str, PoolServer]
    load: Load
    problem: str = ""
    registered: Collection[str] = ()
    from_driver: Collection[str] = ()
    addresses: Collection[Address] = ()
    discovered: int = 0
    has_old_workers: bool = False
    peers: Mapping[str, PeerPool] = field(default_factory=dict)
    serving_peers: Collection[str] = ()
    leader: str = ""
    is_following: bool = False

    @property
    def down_here(self) -> list[str]:
        """The ids of the servers that fail this node's checks."""
        return [key for key, server in self.servers.items() if server.state is State.DOWN]

    @property
    def down_everywhere(self) -> list[str]:
        """Those of them that no serving node reaches. One on loopback is another at each node."""
        elsewhere = [set(self.peers[node].down) for node in self.serving_peers]
        return [
            key
            for key in self.down_here
            if is_host_local(self.servers[key].host) or all(key in down for down in elsewhere)
        ]


class Reconciler:
    """Scales one pool. In all methods, `now` is the time in seconds on a monotonic clock.

    Once a second, call `decide`. Then apply `to_register`, `to_drain` and `to_remove` to the
    registry, unless it `is_following`, and make the call that `begin_call` returns.

    Attributes:
        own_load: This node's active requests and requests per second. The owner sets them.
        event_counts: The number of the pool's events, by action. The owner counts them.
    """

    def __init__(self, rule: ScalingRule, saved: SavedPool) -> None:
        self.rule = rule
        self.own_load = (0.0, 0.0)
        self.event_counts = Counter[str]()
        self._scaler = Scaler(rule)
        self._view = PoolView({}, Load(0, 0))
        self._suspended_reason = ""
        # The largest number of servers that DNS has returned recently, and when it last did.
        self._dns_peak = (0, -math.inf)

        # The servers, by id.
        self._listed: dict[str, ListedServer] = {}  # in the driver's last response
        self._owned = set(saved.servers)  # listed now or earlier, and not configured
        self._draining = set(saved.draining)  # those of them that are to be stopped
        self._unused_since: dict[str, float] = {}  # those of them that get no new requests
        self._down_since: dict[str, float] = {}
        self._booting_since: dict[str, float] = {}  # listed, but never seen up
        self._booted_before = saved.servers - saved.booting  # until the first response
        self._last_boot_at = -math.inf  # when one of them was last seen up

        # The calls.
        self._wanted = 0  # the driver's servers without the draining ones; 0 if none is to start
        self._ordered_at = -math.inf  # when the driver accepted that, until it lists a new server
        self._last_call: DriverCall | None = None
        self._is_calling = False
        self._has_response = False
        self._next_call_at = -math.inf
        self._retry_s = CALL_INTERVAL_S
        self._failures = 0
        self._error = ""

    def configure(self, rule: ScalingRule) -> None:
        """Apply a rule. The samples are kept if it is unchanged."""
        if rule != self.rule:
            self.rule = rule
            self._scaler = Scaler(rule)
            self._wanted = 0
            self._next_call_at = -math.inf

    @property
    def is_following(self) -> bool:
        return self._view.is_following

    def report(self, now: float) -> PeerPool:
        """Return what the region's other nodes need to know."""
        is_local = any(is_host_local(one.address[0]) for one in self._listed.values())
        return PeerPool(self.own_load, self.draining(now), tuple(self._view.down_here), is_local)

    def saved(self) -> SavedPool:
        has_list = self._has_response or self._listed
        booting = self._booting_since if has_list else self._owned - self._booted_before
        return SavedPool(frozenset(self._owned), frozenset(self._draining), frozenset(booting))

    def dismiss(self, server_id: str) -> None:
        """Stop a server that was removed from the registry, if it is the driver's."""
        if server_id in self._owned:
            self._draining.add(server_id)

    # Decisions

    def decide(self, view: PoolView, now: float) -> ScalingDecision | None:
        """Take a new view of the pool, and return the decision that it leads to, if any."""
        self._observe(view, now)
        self._suspended_reason = view.problem or self._dns_problem(now) or self._fault()
        if not self._may_act():
            # The next decision needs a whole window of valid samples.
            self._scaler.forget()
            self._wanted = 0
            return None

        if self._ordered_at > -math.inf and now >= self._ordered_at + PROVISION_S:
            # The load may have changed since then, so decide again.
            self._ordered_at = -math.inf
            self._wanted = 0

        count = len(self._working_servers(now))
        self._scaler.add(replace(view.load, servers=count), now)
        if self._is_calling or self._awaited(now):
            return None
        return self._replace_dead(count, now) or self._scale(now)

    def _observe(self, view: PoolView, now: float) -> None:
        self._view = view
        servers = view.servers.values()

        if view.is_following:
            self._follow(view, now)
        elif self._has_response:
            self._owned = self._owned.intersection(view.registered).union(self._listed)
        # An operator who configures a server wants to keep it, whatever the driver calls it.
        configured = {server.address for server in servers if server.is_configured}
        self._owned -= {server.server_id for server in servers if server.is_configured}
        self._owned -= {key for key, server in self._listed.items() if server.address in configured}

        for peer in view.peers.values():
            self._draining.update(peer.draining)
        self._draining &= self._owned
        unused = self._draining.difference(self.to_drain())
        self._unused_since = {key: self._unused_since.get(key, now) for key in unused}

        self._down_since = {key: self._down_since.get(key, now) for key in view.down_everywhere}

        up = {server.address for server in servers if server.state is State.UP}
        for key in list(self._booting_since):
            is_drained_by_hand = key in view.servers and view.servers[key].draining
            if key not in self._listed or key in self._draining or is_drained_by_hand:
                del self._booting_since[key]
            elif self._listed[key].address in up:
                del self._booting_since[key]
                self._last_boot_at = now

    def _follow(self, view: PoolView, now: float) -> None:
        """Take the registry for the driver's list, so that this node is ready to take over."""
        # A server that an operator has removed is no longer registered, but must still be stopped.
        leaving = {key for key, is_drained in self.draining(now).items() if not is_drained}
        leaving.update(view.peers[view.leader].draining)
        self._owned = self._owned.intersection(view.registered).union(view.from_driver, leaving)
        in_pool = (view.servers[key] for key in sorted(self._owned & view.servers.keys()))
        self._record_list([ListedServer(one.server_id, one.address) for one in in_pool], now)

        # After a takeover, it calls the driver at once, and decides nothing before the response.
        self._has_response = False
        self._next_call_at = -math.inf
        self._failures = 0

    def _may_act(self) -> bool:
        return self._has_response and not self._suspended_reason and not self._view.leader

    def _dns_problem(self, now: float) -> str:
        """Return a problem if DNS suddenly has fewer servers: its answer may be incomplete."""
        discovered = self._view.discovered
        peak, peak_at = self._dns_peak
        if discovered >= peak or now >= peak_at + DNS_SHRINK_S:
            self._dns_peak = discovered, now
            return ""
        return f"DNS returns {counted(discovered, 'server')}, fewer than the previous {peak}"

    def _fault(self) -> str:
        """Return why the driver or the health check seems faulty; "" if neither does."""
        live = self._live_servers()
        # A driver that doesn't see its own servers would start them all again.
        if omitted := (self._unlisted() & live) - self._down_since.keys():
            return f"the driver doesn't list servers that are in use: {some_names(omitted)}"
        booted = live - self._booting_since.keys()
        down = len(booted & self._down_since.keys())
        if down and 2 * down >= len(booted):
            return f"{down} of {len(booted)} servers are down, so the health check may be faulty"
        return ""

    def _awaited(self, now: float) -> str:
        """Return what the last start lacks. Further servers would probably fare no better."""
        if now < self._ordered_at + PROVISION_S:
            return "the driver lists none of the requested servers"
        newest = {key for key, since in self._booting_since.items() if since > self._last_boot_at}
        newest -= self._inactive()  # these aren't checked
        return f"no new server has passed a health check: {some_names(newest)}" if newest else ""

    def _inactive(self) -> set[str]:
        return set(self._view.registered) - self._view.servers.keys()

    def _unlisted(self) -> set[str]:
        return self._owned - self._listed.keys() if self._has_response else set()

    def _live_servers(self) -> set[str]:
        in_use = {key for key, server in self._view.servers.items() if not server.draining}
        return in_use - self._draining

    def _working_servers(self, now: float) -> set[str]:
        """Return the live servers, except those that have been down for a whole window."""
        working = self._live_servers()
        for key, down_since in self._down_since.items():
            is_booting = now < self._booting_since.get(key, -math.inf) + PROVISION_S
            if now >= down_since + self.rule.window_s and not is_booting:
                working.discard(key)
        return working

    def _replace_dead(self, count: int, now: float) -> ScalingDecision | None:
        all_dead = self._live_servers() - self._working_servers(now)
        dead = sorted(all_dead & self._owned)[: self.rule.step.up]
        if not dead:
            return None
        self._draining.update(dead)
        self._add_servers(len(dead))
        self._scaler.begin("up", now)
        reason = f"{some_names(dead)} down for more than {self.rule.window_s:g} s"
        return ScalingDecision(count, count + len(dead), reason)

    def _scale(self, now: float) -> ScalingDecision | None:
        decision = self._scaler.decide(now)
        if decision is None:
            return None
        if decision.action == "up":
            wanted_before = self._wanted
            self._add_servers(decision.desired - decision.servers)
            return decision if self._wanted > wanted_before else None

        def rank(key: str) -> tuple[bool, int, float]:
            server = self._view.servers[key]
            return server.state is not State.DOWN, server.active, -server.created_at

        candidates = sorted(self._live_servers() & self._owned, key=rank)
        self._draining.update(candidates[: decision.servers - decision.desired])
        self._wanted = 0
        return decision if candidates else None

    def _add_servers(self, count: int) -> None:
        self._wanted = max(self._wanted, len(self._listed.keys() - self._draining) + count)

    # The registry

    def to_register(self) -> list[ListedServer]:
        """Return the listed servers that are new, or have a new address."""
        needed = self._owned - self._draining - self._inactive()
        return [
            server
            for key, server in self._listed.items()
            if key in needed and server.address not in self._view.addresses
        ]

    def to_drain(self) -> list[str]:
        servers = self._view.servers
        return [key for key in self._draining if key in servers and not servers[key].draining]

    def to_remove(self, now: float) -> list[str]:
        """Return the servers that are gone. A wrong list never removes one that is in use."""
        drained = self.draining(now)
        return [key for key in self._unlisted() if drained.get(key) or key in self._down_since]

    def draining(self, now: float) -> dict[str, bool]:
        """Return the servers that are to be stopped, and whether this node has drained each."""
        drained = {}
        for key in sorted(self._draining):
            # The requests of a server that has left the pool are no longer counted.
            server = self._view.servers.get(key)
            is_idle = server is not None and not server.active and not self._view.has_old_workers
            wait_s = SETTLE_S if is_idle else max(SETTLE_S, self.rule.drain_s)
            drained[key] = now >= self._unused_since.get(key, math.inf) + wait_s
        return drained

    # The driver

    def begin_call(self, region: str, pool: str, now: float) -> DriverCall | None:
        """Return the call that is due. It must end with `record_response` or `record_failure`."""
        if self.is_following:
            return None
        drained = self._drained_everywhere(now) if self._may_act() else []
        desired = self._desired(len(drained), now)
        call = DriverCall(region=region, pool=pool, drained=drained, desired=desired)
        is_urgent = (drained or desired) and call != self._last_call and not self._failures
        if self._is_calling or (now < self._next_call_at and not is_urgent):
            return None
        self._is_calling = True
        self._last_call = call
        return call

    def _drained_everywhere(self, now: float) -> list[str]:
        by_node = [self.draining(now), *(peer.draining for peer in self._view.peers.values())]
        return [key for key in self._listed if all(drained.get(key) for drained in by_node)]

    def _desired(self, stopping: int, now: float) -> int | None:
        """Return how many servers the driver should have, or None if it needn't start any."""
        if not self._wanted:
            return None
        listed = {server.address for server in self._listed.values()}
        working = {self._view.servers[key].address for key in self._working_servers(now)}
        limit = self.rule.max - len(working - listed)
        still_draining = len(self._draining & self._listed.keys()) - stopping
        desired = min(self._wanted + still_draining, limit)
        return desired if desired > len(self._listed) - stopping else None

    def record_response(
        self, call: DriverCall, servers: Iterable[ListedServer], now: float
    ) -> None:
        # The count is repeated until the driver lists as many servers: it may lack capacity now.
        if call.desired is not None and self._ordered_at == -math.inf:
            self._ordered_at = now
        self._record_list(servers, now)
        if len(self._listed.keys() - self._draining) >= self._wanted:
            self._wanted = 0
        # An earlier leader may have registered servers that have stopped since.
        self._owned.update(self._view.from_driver)
        self._has_response = True
        self._is_calling = False
        self._failures = 0
        self._retry_s = CALL_INTERVAL_S
        self._next_call_at = now + CALL_INTERVAL_S

    def _record_list(self, servers: Iterable[ListedServer], now: float) -> None:
        listed = {server.server_id: server for server in servers}
        if new := listed.keys() - self._listed.keys():
            self._ordered_at = -math.inf
            self._booting_since |= dict.fromkeys(new - self._booted_before, now)
            # Another node, or this one before a restart, may have asked for them.
            self._scaler.begin("up", now)
        self._listed = listed
        self._booted_before = frozenset()

    def record_failure(self, error: str, now: float) -> None:
        self._is_calling = False
        self._failures += 1
        self._error = error
        self._next_call_at = now + self._retry_s
        self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)

    # Status

    def problems(self, now: float) -> list[str]:
        """Return a message for each problem that needs an operator."""
        problems = [self._fault()]
        started_at = max([self._ordered_at, *self._booting_since.values()])
        if now >= started_at + max(self.rule.window_s, self.rule.cooldown.up_s):
            problems.append(self._awaited(now))
        if self._failures >= FAILURES_MAX:
            problems.append(f"the driver keeps failing: {quoted(self._error)}")
        limit_s = self.rule.drain_s + PROVISION_S
        if overdue := [key for key, since in self._unused_since.items() if now > since + limit_s]:
            problems.append(f"drained servers are still running: {some_names(overdue)}")
        return [problem for problem in problems if problem]

    def describe(self, now: float) -> PoolScaling:
        """Return the pool's entry in `/scaling`."""
        return PoolScaling(
            **json_fields(self._scaler.describe(now)),
            listed=list(self._listed),
            draining=sorted(self._draining),
            suspended_reason=self._suspended_reason or self._awaited(now),
            leader=self._view.leader,
            problems=self.problems(now),
        )

"""The overrides of one node: stores them on disk, and exchanges them with the other nodes.

An override takes effect at once, without any other node. health/overrides/ defines what it
means, api.py checks the requests of operators, and resolution.py applies overrides to the Status.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.lww_map import Stamp
from gslb.control.cluster.members import Member, Members
from gslb.control.overrides.delayed_failback import failback_drains
from gslb.control.overrides.effects import (
    ServerOverrides,
    apply_to_claims,
    overrides_by_server,
    weight_factors,
)
from gslb.control.overrides.holds import Epochs, stopped_by
from gslb.control.overrides.leases import is_renewal
from gslb.control.overrides.models import (
    DRAINED,
    INTERNAL_CONNECTIONS,
    MAINTENANCE_OVERRIDES,
    OVERRIDES,
    OverrideRequest,
    OverridesStatus,
)
from gslb.control.overrides.problems import forced_up, forgotten_overrides
from gslb.control.overrides.requests import Proposal, apply_request
from gslb.control.overrides.undo import UndoLog
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused
from gslb.health.overrides.display import ActiveOverride, describe_override, without_covered_holds
from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import (
    FAILBACK,
    STATE_SLOT,
    DelayedFailback,
    Drain,
    DrillForward,
    ForceUp,
    Hold,
    Maintenance,
    Override,
    Removal,
    ServicePause,
    StateOverride,
    action_of,
    requested_state,
    states_in,
    stops_clients,
    weights_in,
)
from gslb.health.overrides.override_map import OVERRIDES_MAX, Overrides
from gslb.health.overrides.targets import matches
from gslb.model import Factor, NodeId, OverrideTarget, ServerKey, State, service_key
from gslb.model.problems import Problem
from gslb.model.steering import Claims
from gslb.runtime.clock import has_rebooted
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher

RECENT_CHANGES = 20  # see `_shared`
LEASE_CHECK_S = 1.0


log = logging.getLogger("gslb.overrides")


class OverrideControl(Component):
    """Holds the overrides that one node knows, and computes their effects.

    An override arrives either from an operator, through `apply`, or in the report of another node.
    Every change is saved on disk and takes effect at once. The evaluator passes the
    `active` ones to resolution.py, and gets those of servers from `servers` and `weights`.

    Args:
        context: The identity, the clock and the state directory of the node.
        plans: Provides the current Plan.
        publisher: Provides the current Status.
        members: The other nodes.
        evaluate: Makes a new Status at once.
        failing_checks: Returns the last error of each region, and of each overridden server, whose
            check fails. The keys are region names, or `pool/server id` in this node's region.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        evaluate: Callable[[], None],
        failing_checks: Callable[[], Mapping[str, str]],
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._evaluate = evaluate
        self._failing_checks = failing_checks
        self.overrides = Overrides(context.node)
        self._undo_log = UndoLog()
        context.directory.restore("overrides", self._restore)
        # The result of `_by_server`, with the inputs from which it was computed.
        self._server_cache: tuple[object, ServerOverrides] = None, ServerOverrides({}, {})
        self._claims_cache: tuple[object, Mapping[str, Claims]] = None, {}  # likewise for `claims`
        self._report_cache: tuple[object, Mapping[str, object]] = None, {}  # and for `report`
        members.watch(self._merge, OVERRIDES, MAINTENANCE_OVERRIDES)

    def _restore(self, saved: JsonObject) -> None:
        self.overrides.restore(saved.get("overrides", ()), *self._context.clock.resume(saved))
        if saved and has_rebooted(saved):
            # Only the time of day could tell what is left of a pause, and it may have been set back.
            for key, override in self.overrides.entries.items():
                if isinstance(override, ServicePause):
                    self.overrides.entries[key] = replace(override, expires_ms=1)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(LEASE_CHECK_S)
            self._record_expired_leases()
            self._undo_log.forget_ended(self.active())

    # Changes

    def apply(self, request: OverrideRequest, violation: str | None = None) -> str | None:
        """Set, renew or remove an override, save it, and make a new Status.

        Args:
            request: As OverrideApi has checked it, with its normalized target.
            violation: The safety rule that the operator breaks with it, if any.

        Returns:
            `OverrideList.change_id`.

        Raises:
            ChangeRefused: See `apply_request`.
        """
        now_ms = self._context.now_ms()
        entries = list(self.overrides.entries.values())
        before = {one.key: one for one in entries if one.is_active(now_ms)}
        changes = apply_request(
            self.overrides, request, now_ms, breaks_glass=bool(violation), undo_log=self._undo_log
        )
        for change in changes:
            if self._is_news(change, before.get(change.key)):
                # A restored override keeps its author, but the event names who has restored it.
                author = request.author if request.undo else ""
                self._emit_change(replace(change, author=author or change.author), violation)
        if (ended := before.get(changes[0].key)) and ended.expires_ms and not ended.lease_id:
            self._forestall_holds(ended, Epochs(entries))
        if request.action == "auto" and not request.lease:
            self._end_unknown_holds(changes[0])
        self._save()
        self._evaluate()  # the operator's override counts at once
        if request.is_removal or request.lease:
            return None
        return self._undo_log.add(changes[0], before.get(changes[0].key))

    def _is_news(self, change: Override, old: Override | None) -> bool:
        """Whether the history should have a change that replaces the active override `old`."""
        if old is None and isinstance(change, Removal):
            # The tombstone is stored all the same. If this node doesn't hear the others, it may end
            # an override that only they know.
            return not self._members.knows_enough(time.monotonic())
        return not is_renewal(change, old)

    def after(self, request: OverrideRequest) -> Proposal:
        """Return what `apply` would do, or raise what that would."""
        now_ms = self._context.now_ms()
        copy = Overrides(self._context.node)
        copy.merge_entries(self.overrides.entries.values(), now_ms)
        override, *_ = apply_request(copy, request, now_ms, undo_log=self._undo_log)
        return Proposal(override, copy.active(now_ms))

    def apply_pause(self, pause: ServicePause) -> None:
        """Like `apply`, for a step of a pause that PauseApi has checked."""
        try:
            self.overrides.add(pause, self._context.now_ms())
        except ValueError as error:
            raise ChangeRefused(str(error), 409, "service") from None
        if pause.is_over or not pause.is_resuming:
            self._emit_change(pause)
        self._save()
        self._evaluate()

    def apply_maintenance(self, changes: Iterable[Maintenance]) -> None:
        """Like `apply`, for the starts or ends that MaintenanceApi has checked, and has room for."""
        now_ms = self._context.now_ms()
        active = self.overrides.maintenance()
        for change in changes:
            self.overrides.add(change, now_ms)
            if not change.is_over or change.parsed_target.service in active:
                self._emit_change(change)
        self._save()
        self._evaluate()

    def complete_maintenance(self, maintenance: Maintenance) -> None:
        """End a maintenance whose time is up and whose servers are back. Call it in an evaluation."""
        # Without a new stamp, the end applies only to this node. Nodes that still see an outage stay
        # in maintenance, and an extension that this node has missed still wins.
        self.overrides.entries[maintenance.key] = over = replace(maintenance, is_over=True)
        self._save()
        if self._context.role == "edge":
            text = f"the maintenance of {over.parsed_target.service} is over"
            emit(log, "override", over.target, action_of(over), text)

    def _record_expired_leases(self) -> None:
        """Tell the history of the end of a lease, which wasn't known at its start."""
        now_ms = self._context.now_ms()
        for key, one in self.overrides.entries.items():
            is_lease = one.lease_id and isinstance(one, StateOverride | DrillForward)
            if is_lease and not one.is_active(now_ms):
                # It keeps its stamp, so a renewal that this node has missed still wins.
                self.overrides.entries[key] = Removal(
                    target=one.target, author=one.author, stamp=one.stamp, lease_id=one.lease_id
                )
                self._save()
                if self._context.role == "edge":
                    text = f"override expired, because it wasn't renewed: {one.target}"
                    emit(log, "override", one.target, "auto", text)

    def _emit_change(self, override: Override, violation: str | None = None) -> None:
        """Log an event for an override that an operator has set or removed."""
        details: JsonObject = {}
        action = action_of(override)
        if override.is_active(override.since_ms):
            text = f"override: {action} {override.target}"
            details["reason"] = override.reason or "no reason given"
            details["until"] = "it is removed"
            if override.expires_ms and not override.lease_id:
                details["until"] = self._format_time(override.expires_ms)
            if isinstance(override, Drain) and override.sessions_until_ms:
                details["sessions_until"] = self._format_time(override.sessions_until_ms)
            if isinstance(override, Maintenance) and override.excepted:
                details["excepted"] = " ".join(override.excepted)
            if violation:
                details["violated_rule"] = violation
        else:
            text = f"override removed: {override.target}"
        emit(log, "override", override.target, action, text, author=override.author, **details)

    def _format_time(self, at_ms: int) -> str:
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self._context.unix_s(at_ms)))

    def delay_failback(self, recovered: Iterable[str]) -> None:
        """Keep recovered regions and services drained if their `failback` setting requires it.

        `recovered` has regions, and `service@region` where only a service was down.
        """
        now_ms = self._context.now_ms()
        for name in recovered:
            for target, until_ms in failback_drains(name, self._plans.plan, self.active(), now_ms):
                delay = DelayedFailback(
                    target=target,
                    reason="it has recovered, and its failback is delayed",
                    author=FAILBACK,
                    stamp=self.overrides.tick(now_ms),
                    since_ms=now_ms,
                    expires_ms=until_ms,
                )
                text = f"{target} has recovered, and gets no new clients until its failback"
                self._add_automatic(delay, text)
                self._save()

    def hold(self, epochs: Mapping[str, Stamp | None], *, is_confirmed: bool = True) -> None:
        """Hold regions for manual failback.

        Args:
            epochs: By target: None after a failure. If the hold continues an override that
                expires, the newest stamp that this node knows for the target. The hold then loses
                against every later command, such as an `undrain` that hasn't arrived here yet.
            is_confirmed: Whether the holds apply at all nodes, and not only at this one.
        """
        now_ms = self._context.now_ms()
        for target, epoch in epochs.items():
            hold = Hold(
                target=target,
                reason="held for manual failback",
                author=FAILBACK,
                stamp=self.overrides.successor(epoch) if epoch else self.overrides.tick(now_ms),
                since_ms=now_ms,
                is_confirmed=is_confirmed,
            )
            why = ", although its override expires" if epoch else ""
            text = f"{target} gets no clients until `gslb undrain`{why}"
            self._add_automatic(hold, text)
        if epochs:
            self._save()

    def withdraw_hold(self, hold: Hold, text: str) -> None:
        """Forget a hold that was never shared."""
        emit(log, "failback", hold.target, "withdrawn", text)
        # A removal would spread. Instead, take up again what the hold has hidden.
        del self.overrides.entries[hold.key]
        for member in self._members.known.values():
            self._merge_from(member)
        self._save()

    def _forestall_holds(self, ended: Override, epochs: Epochs) -> None:
        """Cancel in advance the holds that a timed override would have become at its expiry.

        An edge that is cut off misses the removal of the override, and sets these holds anyway: see
        `hold`. Tombstones with a slightly newer stamp overrule them when that edge returns, but no
        hold that was set later, for a real failure.

        Args:
            ended: The override that an operator has just replaced or removed.
            epochs: The entries from before that change.
        """
        now_ms = self._context.now_ms()
        active = [one for one in epochs.entries if one.is_active(now_ms)]
        pairs = stopped_by(ended, self._plans.plan.services.values(), active)
        stamps: dict[str, Stamp] = {}
        for service, region in islice(pairs, OVERRIDES_MAX):
            stamp = (epochs.of(service.name, region) or ended).stamp
            stamps[service_key(service.name, region)] = stamp
            if not ended.parsed_target.service:
                stamps[region] = max(stamp, stamps.get(region, stamp))
        in_use = {one.key for one in self.active()}
        successor = self.overrides.successor
        removals = [
            Removal(
                target=target, author=FAILBACK, stamp=successor(successor(stamp)), since_ms=now_ms
            )
            for target, stamp in stamps.items()
            if (target, STATE_SLOT) not in in_use
        ]
        self.overrides.merge_entries(removals, now_ms)

    def _end_unknown_holds(self, undrain: Override) -> None:
        """Let the undrain of a region end the holds of its services that this node may have missed.

        The operator has decided that its data counts. The clients must not leave it again when a
        node returns that still has such a hold.
        """
        services = self._plans.plan.services
        names = sorted(self._publisher.status.may_be_held & services.keys())
        in_use = {one.key for one in self.active()}
        targets = [
            target
            for name in names
            if undrain.target in services[name].region_names
            if (target := service_key(name, undrain.target), STATE_SLOT) not in in_use
        ]
        removals = [replace(undrain, target=target) for target in targets[:OVERRIDES_MAX]]
        self.overrides.merge_entries(removals, self._context.now_ms())

    def _add_automatic(self, override: Hold | DelayedFailback, text: str) -> None:
        """Add an override that delays a failback, and log `text`."""
        target = override.target
        try:
            self.overrides.add(override, self._context.now_ms())
        except ValueError as error:
            text = f"{target} gets its clients back at once, because `failback` can't be applied: {error}"
            emit(log, "failback", target, "refused", text, level=logging.ERROR)
        else:
            emit(log, "failback", target, "pending", text, reason=override.reason)

    # Reports between nodes

    def merge(self, overrides: Iterable[Override], ahead_ms: int) -> None:
        """Merge what an edge has answered through a witness. Its clock is `ahead_ms` ahead of ours."""
        now_ms = self._context.now_ms()
        if self.overrides.merge_entries(overrides, now_ms, now_ms + ahead_ms):
            log.info("new overrides through a witness: %d are active", len(self.active()))
            self._save()
            self._evaluate()

    def _merge(self, member: Member) -> None:
        """Merge the overrides of another node, and apply any that are new."""
        before = dict(self.overrides.entries)
        if self._merge_from(member):
            changes = ((new, before.get(key)) for key, new in self.overrides.entries.items())
            if any(new is not old and not is_renewal(new, old) for new, old in changes):
                active = self.overrides.active(self._context.now_ms())
                log.info("new overrides from other nodes: %d are active", len(active))
            self._save()
            self._evaluate()

    def _merge_from(self, member: Member) -> bool:
        now_ms = self._context.now_ms()
        entries = *member.get(OVERRIDES), *member.get(MAINTENANCE_OVERRIDES)
        return self.overrides.merge_entries(entries, now_ms, now_ms + member.ahead_ms)

    def report(self) -> Mapping[str, object]:
        inputs = dict(self.overrides.entries), self.overrides.pauses(self._context.now_ms())
        if inputs != self._report_cache[0]:
            values: dict[str, list[JsonObject]] = {}
            for override in self._shared():
                key = MAINTENANCE_OVERRIDES if isinstance(override, Maintenance) else OVERRIDES
                values.setdefault(key.name, []).append(json_fields(override))
            self._report_cache = inputs, values
        return self._report_cache[1]

    def _shared(self) -> Iterator[Override]:
        """Yield the overrides that this node passes on.

        Old removals are left to the edges, their region and their origin. Otherwise each change
        would make every node fetch all removals from every other node.
        """
        context = self._context
        now_ms = context.now_ms()
        for position, override in enumerate(self.overrides.newest_first()):
            if isinstance(override, ServicePause) and override.expires_ms <= now_ms:
                continue  # it has expired at every node, so none needs its tombstone
            if isinstance(override, Hold) and not override.is_confirmed:
                continue
            _, _, origin = override.stamp
            is_own = origin == context.node or matches(
                override.parsed_target.region, context.region
            )
            is_current = position < RECENT_CHANGES or override.is_active(now_ms)
            if context.role == "edge" or is_own or is_current:
                yield override

    def _save(self) -> None:
        """Save a change, and announce it to the other nodes."""
        self._context.directory.save(
            "overrides", {"overrides": self.overrides.rows(), **self._context.clock.mark()}
        )
        self._members.own_changed.send()

    # Effects

    def active(self) -> list[Override]:
        """Return the active overrides, the oldest first."""
        return self.overrides.active(self._context.now_ms())

    def recent_states(self, within_s: float) -> list[Override]:
        """Return the entries for states that are active, or have ended within this time."""
        now_ms = self._context.now_ms()
        return [
            one
            for one in self.overrides.entries.values()
            if one.key == (one.target, STATE_SLOT)
            if one.is_active(now_ms) or now_ms - max(one.since_ms, one.expires_ms) < 1000 * within_s
        ]

    def by_region(self) -> dict[str, StateOverride]:
        """Return the override that sets the state of each region, for those that have one."""
        index = OverrideIndex(states_in(self.active()))
        return {name: one for name in self._plans.plan.regions if (one := index.latest(name))}

    def draining(self) -> dict[str, StateOverride]:
        """Return the regions whose nodes drain because of an override, as soon as they know it."""
        return {name: one for name, one in self.by_region().items() if stops_clients(one)}

    def taken_out(self) -> set[str]:
        """Return the regions that get no clients on purpose.

        These are regions that an override drains or marks down, and those whose nodes are stopping.
        """
        names = {name for name, one in self.draining().items() if not isinstance(one, Hold)}
        regions = self._publisher.status.regions
        return names | {name for name in regions if regions[name].state is State.DRAINING}

    def claims(self, claims: Mapping[str, Claims]) -> Mapping[str, Claims]:
        """Return `claims` with the overrides for their names, as in `Status.claims`."""
        active, plan = self.active(), self._plans.plan
        inputs = active, plan.generation, claims
        if inputs != self._claims_cache[0]:
            self._claims_cache = inputs, apply_to_claims(active, plan, claims)
        return self._claims_cache[1]

    def servers(self) -> dict[str, tuple[State, str]]:
        """Return the forced states of a region node's servers, by `pool/server id`."""
        states = self._by_server().states
        return {str(key): (requested_state(one), one.text) for key, one in states.items()}

    def weights(self) -> dict[ServerKey, float]:
        """Return the factors that overrides apply to the weights of servers."""
        return {key: weight.factor for key, weight in self._by_server().weights.items()}

    def _by_server(self) -> ServerOverrides:
        """Return the overrides of this node's servers. This runs often, so the result is cached."""
        plan = self._plans.plan
        active = [override for override in self.active() if override.parsed_target.pool]
        inputs = active, plan.generation
        if inputs != self._server_cache[0]:
            self._server_cache = inputs, overrides_by_server(active, self._context.region, plan)
        return self._server_cache[1]

    def region_weights(self) -> dict[str, Factor]:
        """Return the weights that overrides set, by region and by `service@region`."""
        return weight_factors(self.active(), self._plans.plan)

    def of_node(self) -> Drain | ForceUp | None:
        """Return the override that drains this region node alone, or forces it up.

        The name of a node has the form of a pool's. So a pattern such as `eu-west/*` means only
        pools, and so does a name that both have.
        """
        node = self._context.node
        balancer = self._plans.plan.balancer
        if balancer is None or NodeId.parse(node).instance in balancer.pools:
            return None
        override = self.overrides.entries.get((node, STATE_SLOT))
        if isinstance(override, Drain | ForceUp) and override.is_active(self._context.now_ms()):
            return override
        return None

    # Status and metrics

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        now_ms = self._context.now_ms()
        active = self.overrides.active(now_ms)
        yield from forgotten_overrides(active, now_ms, self._context.unix_s())
        yield from forced_up(self._overridden_failures())

    def _overridden_failures(self) -> list[tuple[StateOverride, str, str]]:
        """Return the override, the name and the error of each region or server that fails."""
        errors = self._failing_checks()
        if not errors:
            return []
        targets = {name: (override, name) for name, override in self.by_region().items()}
        for key, override in self._by_server().states.items():
            targets[str(key)] = (override, f"{key.server} in {self._context.region}")
        return [(*targets[key], error) for key, error in errors.items() if key in targets]

    def describe(self) -> OverridesStatus:
        now_ms = self._context.now_ms()
        ttls = self._plans.plan.ttls_by_region()
        active = without_covered_holds(self.overrides.active(now_ms))
        return OverridesStatus(
            [self._with_progress(describe_override(one, now_ms, ttls)) for one in active]
        )

    def _with_progress(self, override: ActiveOverride) -> ActiveOverride:
        """Add to the drain of a region what its nodes report."""
        target = OverrideTarget.parse(override.target)
        if override.action != "drain" or target.pool or target.service:
            return override
        region = self._publisher.status.regions.get(override.target)
        if region is not None and not region.session_share:  # see `pairs_without_sessions`
            override = replace(override, sessions_end_in_s=0.0)
        members = self._members.alive(time.monotonic())
        nodes = [each for each in members if each.region and matches(override.target, each.region)]
        if not nodes:
            return override
        return replace(
            override,
            busy_nodes=tuple(sorted(each.node for each in nodes if not each.get(DRAINED))),
            internal_connections=sum(each.get(INTERNAL_CONNECTIONS) for each in nodes),
        )

    def gauge(self, put: Callable[..., None]) -> None:
        active = self.active()
        actions = [action_of(override) for override in states_in(active)]
        for action in ("drain", "up", "down"):
            put("gslb_overrides", actions.count(action), action=action)
        put("gslb_overrides", len(weights_in(active)), action="weight")

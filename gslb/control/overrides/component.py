"""The overrides of one node: stores them on disk, and exchanges them with the other nodes.

An override takes effect at once, without any other node. health/overrides.py defines what it
means, api.py checks the requests of operators, and effects.py applies overrides to the Status.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, json_fields
from gslb.control.cluster.members import Member, Members
from gslb.control.overrides.effects import (
    apply_session_shares,
    apply_to_claims,
    forced_services,
    overrides_by_region,
    overrides_by_server,
    weight_factors,
)
from gslb.control.overrides.failback import failback_drains
from gslb.control.overrides.leases import is_renewal, leased
from gslb.control.overrides.models import (
    DRAINED,
    INTERNAL_CONNECTIONS,
    OVERRIDES,
    OverrideRequest,
    OverridesStatus,
)
from gslb.control.overrides.problems import forced_up, forgotten_overrides
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused
from gslb.health.overrides import (
    FAILBACK,
    NODE_ACTIONS,
    PAUSE_REMOVED,
    STATES,
    TEXT_MAX,
    ActiveOverride,
    Override,
    Overrides,
    matches,
)
from gslb.model import Factor, NodeId, OverrideTarget, RegionStatus, ServerKey, State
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
    Every change is saved on disk and takes effect at once. The evaluator calls `regions`,
    `services`, `servers` and `weights` to get the forced states for each new Status.

    Args:
        context: The identity, the clock and the state directory of the node.
        plans: Provides the current Plan.
        publisher: Provides the current Status.
        members: The other nodes.
        evaluate: Makes a new Status at once.
        failing_checks: Returns the last error of each overridden region or server whose health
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
        context.directory.restore("overrides", self._restore)
        # The results of `_by_server`, each with the inputs from which it was computed.
        self._server_cache: dict[str, tuple[object, Mapping[ServerKey, Override]]] = {}
        self._claims_cache: tuple[object, Mapping[str, Claims]] = None, {}  # likewise for `claims`
        self._report_cache: tuple[object, list[JsonObject]] = None, []  # and for `report`
        members.watch(self._merge, OVERRIDES)

    def _restore(self, saved: JsonObject) -> None:
        self.overrides.restore(saved.get("overrides", ()), *self._context.clock.resume(saved))
        if saved and has_rebooted(saved):
            # Only the time of day could tell what is left of a pause, and it may have been set back.
            for key, override in self.overrides.entries.items():
                if override.pause_id:
                    self.overrides.entries[key] = replace(override, expires_ms=1)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(LEASE_CHECK_S)
            self._record_expired_leases()

    # Changes

    def apply(self, change: OverrideRequest, target: OverrideTarget, violation: str | None) -> None:
        """Set or remove an override, save it, and make a new Status.

        Args:
            change: The operator's request, which OverrideApi has checked.
            target: Its normalized target.
            violation: The safety rule that the operator breaks with it, if any.

        Raises:
            ChangeRefused: There are too many overrides, or this one would end a hold unnoticed.
        """
        now_ms = self._context.now_ms()
        author = change.author or "anonymous"
        expires_ms = 0
        if change.duration:
            expires_ms = now_ms + int(change.duration * 1000)
        sessions_until_ms = 0
        if change.sessions_until is not None:
            sessions_until_ms = now_ms + int(change.sessions_until * 1000)
        hold_stamp = None
        replaced = self.overrides.entries.get((str(target), False))
        if replaced is not None and change.full_action in {"drain", "down"}:
            hold_stamp = replaced.stamp if replaced.is_hold else replaced.hold_stamp
        if hold_stamp is not None:
            if expires_ms:
                message = f"{target} is held for manual failback, so this override must not expire"
                raise ChangeRefused(message, 409, "for")
            sessions_until_ms = now_ms  # they have left already
        try:
            override = self.overrides.set(
                str(target),
                change.full_action,
                reason=change.reason,
                author=author,
                now_ms=now_ms,
                expires_ms=expires_ms,
                broke_glass=bool(violation),
                sessions_until_ms=sessions_until_ms,
                hold_stamp=hold_stamp,
            )
        except ValueError as error:
            raise ChangeRefused(str(error), 409, "target") from None
        self._emit_change(override, violation)
        if change.full_action == "auto":
            self._release_holds_in(str(target), author)
        self._save()
        self._evaluate()  # the operator's override counts at once

    def apply_pause(self, override: Override) -> None:
        """Like `apply`, for a step of a pause that PauseApi has checked."""
        try:
            self.overrides.add(override, self._context.now_ms())
        except ValueError as error:
            raise ChangeRefused(str(error), 409, "service") from None
        if override.action == PAUSE_REMOVED or not override.is_resuming:
            self._emit_change(override, "")
        self._save()
        self._evaluate()

    def apply_lease(self, change: OverrideRequest, target: OverrideTarget) -> None:
        """Like `apply`, for a request with a `lease`. A renewal is no event."""
        now_ms = self._context.now_ms()
        wanted = Override(
            target=str(target),
            action=change.full_action,
            reason=change.reason,
            author=change.author[:TEXT_MAX] or "anonymous",
            stamp=self.overrides.tick(now_ms),
            expires_ms=now_ms + int(change.duration * 1000) if change.duration else 0,
            since_ms=now_ms,
            lease_id=change.lease,
            forwards_sessions=change.forwards_sessions,
            has_passed=change.has_passed and change.action == "auto",
        )
        current = self.overrides.entries.get(wanted.key)
        override = leased(wanted, change.sequence, current, now_ms)
        try:
            self.overrides.add(override, now_ms)
        except ValueError as error:
            raise ChangeRefused(str(error), 409, "target") from None
        if not is_renewal(override, current):
            self._emit_change(override, None)
        self._save()
        self._evaluate()

    def _record_expired_leases(self) -> None:
        """Tell the history of the end of a lease, which wasn't known at its start."""
        now_ms = self._context.now_ms()
        for key, override in self.overrides.entries.items():
            if override.lease_id and override.action != "auto" and not override.is_active(now_ms):
                # It keeps its stamp, so a renewal that this node has missed still wins.
                self.overrides.entries[key] = replace(override, action="auto")
                self._save()
                if self._context.role == "edge":
                    text = f"override expired, because it wasn't renewed: {override.target}"
                    emit(log, "override", override.target, "auto", text)

    def _release_holds_in(self, region: str, author: str) -> None:
        """End the holds of single services. A service's check often fails before its region does."""
        now_ms = self._context.now_ms()
        for hold in self.overrides.states(now_ms):
            if hold.is_hold and hold.parsed_target.region == region:
                removal = self.overrides.set(
                    hold.target, "auto", reason="", author=author, now_ms=now_ms
                )
                self._emit_change(removal, "")

    def _emit_change(self, override: Override, violation: str | None) -> None:
        """Log an event for an override that an operator has set or removed."""
        details: JsonObject = {}
        if override.action.endswith("auto"):
            text = f"override removed: {override.target}"
        else:
            text = f"override: {override.action} {override.target}"
            details["reason"] = override.reason or "no reason given"
            details["until"] = "it is removed"
            if override.expires_ms and not override.lease_id:
                details["until"] = self._format_time(override.expires_ms)
            if override.sessions_until_ms:
                details["sessions_until"] = self._format_time(override.sessions_until_ms)
            if violation:
                details["violated_rule"] = violation
        emit(
            log,
            "override",
            override.target,
            override.action,
            text,
            author=override.author,
            **details,
        )

    def _format_time(self, at_ms: int) -> str:
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self._context.unix_s(at_ms)))

    def delay_failback(self, recovered: Iterable[str]) -> bool:
        """Keep recovered regions and services drained if their `failback` setting requires it.

        Args:
            recovered: Regions, and `service@region` where only a service was down.

        Returns:
            Whether any drain was set.
        """
        now_ms = self._context.now_ms()
        drained = False
        for name in recovered:
            for target, until_ms in failback_drains(name, self._plans.plan, self.overrides, now_ms):
                reason = "it has recovered, and its failback is delayed"
                text = f"{target} has recovered, and gets no new clients until its failback"
                if self._set_failback_drain(target, reason, text, until_ms):
                    drained = True
        if drained:
            self._save()
        return drained

    def begin_holds(self, targets: Collection[str]) -> None:
        """Drain what has just lost its clients, and has a manual failback, at this edge only."""
        for target in targets:
            text = f"{target} is held for manual failback: it gets no clients until `gslb undrain`"
            self._set_failback_drain(
                target, "this edge sent its clients elsewhere", text, is_unconfirmed=True
            )
        if targets:
            self._save()

    def settle_hold(self, hold: Override, *, is_confirmed: bool) -> None:
        """Share a drain of `begin_holds` with all nodes, or withdraw it."""
        if is_confirmed:
            text = f"{hold.target} is held for manual failback at all nodes"
            self._set_failback_drain(hold.target, "held for manual failback", text)
        else:
            text = f"{hold.target} gets its clients back, because only this edge saw it down"
            emit(log, "failback", hold.target, "withdrawn", text)
            # A removal would spread. Instead, take up again what the drain has hidden.
            del self.overrides.entries[hold.key]
            for member in self._members.known.values():
                self._merge_from(member)
        self._save()

    def _set_failback_drain(
        self,
        target: str,
        reason: str,
        text: str,
        expires_ms: int = 0,
        *,
        is_unconfirmed: bool = False,
    ) -> bool:
        """Set a drain that delays a failback, and log `text`. Return False if it was refused."""
        try:
            self.overrides.set(
                target,
                "drain",
                reason=reason,
                author=FAILBACK,
                now_ms=self._context.now_ms(),
                expires_ms=expires_ms,
                is_unconfirmed=is_unconfirmed,
            )
        except ValueError as error:
            text = f"{target} gets its clients back at once, because `failback` can't be applied: {error}"
            emit(log, "failback", target, "refused", text, level=logging.ERROR)
            return False
        emit(log, "failback", target, "pending", text, reason=reason)
        return True

    # Reports between nodes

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
        return self.overrides.merge_entries(member.get(OVERRIDES), now_ms, now_ms + member.ahead_ms)

    def report(self) -> Mapping[str, object]:
        inputs = dict(self.overrides.entries), self.overrides.pauses(self._context.now_ms())
        if inputs != self._report_cache[0]:
            self._report_cache = inputs, [*map(json_fields, self._shared())]
        _, rows = self._report_cache
        return {OVERRIDES.name: rows} if rows else {}

    def _shared(self) -> Iterator[Override]:
        """Yield the overrides that this node passes on.

        Old removals are left to the edges, their region and their origin. Otherwise each change
        would make every node fetch all removals from every other node.
        """
        context = self._context
        now_ms = context.now_ms()
        for position, override in enumerate(self.overrides.newest_first()):
            if override.pause_id and override.expires_ms <= now_ms:
                continue  # it has expired at every node, so none needs its tombstone
            _, _, origin = override.stamp
            is_own = origin == context.node or matches(
                override.parsed_target.region, context.region
            )
            is_current = position < RECENT_CHANGES or override.is_active(now_ms)
            if (context.role == "edge" or is_own or is_current) and not override.is_unconfirmed:
                yield override

    def _save(self) -> None:
        """Save a change, and announce it to the other nodes."""
        self._context.directory.save(
            "overrides", {"overrides": self.overrides.rows(), **self._context.clock.mark()}
        )
        self._members.own_changed.send()

    # Effects

    def regions(self) -> dict[str, tuple[State, str]]:
        """Return the forced states by region, each with the reason and its author.

        A hold for manual failback is applied later, by `with_holds`.
        """
        return {
            name: (STATES[override.action], override.text)
            for name, override in self._by_region().items()
            if not override.is_hold
        }

    def taken_out(self) -> set[str]:
        """Return the regions that get no clients on purpose.

        These are regions that an override drains or marks down, and those whose nodes are stopping.
        """
        names = {name for name, (state, _) in self.regions().items() if state is not State.UP}
        for name, region in self._publisher.status.regions.items():
            if region.state is State.DRAINING:
                names.add(name)
        return names

    def services(self) -> dict[str, RegionStatus]:
        """Return the forced states by `service@region`, as in `Status.services`."""
        return forced_services(self.overrides, self._plans.plan, self._context.now_ms())

    def claims(self, claims: Mapping[str, Claims]) -> Mapping[str, Claims]:
        """Return `claims` with the overrides for their names, as in `Status.claims`."""
        if not claims:
            return claims
        now_ms = self._context.now_ms()
        states = [each for each in self.overrides.states(now_ms) if each.parsed_target.service]
        weights = [each for each in self.overrides.weights(now_ms) if each.parsed_target.service]
        if not states and not weights:
            return claims
        plan = self._plans.plan
        inputs = (states, weights, plan.generation, claims)
        if inputs != self._claims_cache[0]:
            self._claims_cache = inputs, apply_to_claims(states, weights, plan, claims)
        return self._claims_cache[1]

    def servers(self) -> dict[str, tuple[State, str]]:
        """Return the forced states of a region node's servers, by `pool/server id`."""
        overrides = self._by_server("states", self.overrides.states(self._context.now_ms()))
        return {
            str(key): (STATES[override.action], override.text)
            for key, override in overrides.items()
        }

    def weights(self) -> dict[ServerKey, float]:
        """Return the factors that overrides apply to the weights of servers."""
        overrides = self._by_server("weights", self.overrides.weights(self._context.now_ms()))
        return {
            key: override.weight
            for key, override in overrides.items()
            if override.weight is not None
        }

    def _by_region(self) -> dict[str, Override]:
        return overrides_by_region(self.overrides, self._plans.plan.regions, self._context.now_ms())

    def _by_server(self, kind: str, active: Iterable[Override]) -> Mapping[ServerKey, Override]:
        """Return the override in `active` that applies to each server of this node.

        This runs four times a second, so the result is cached under the name `kind`.
        """
        plan = self._plans.plan
        server_overrides = tuple(override for override in active if override.parsed_target.pool)
        inputs = (server_overrides, plan.generation)
        cached_inputs, by_server = self._server_cache.get(kind, (None, {}))
        if cached_inputs != inputs:
            by_server = overrides_by_server(server_overrides, self._context.region, plan)
            self._server_cache[kind] = (inputs, by_server)
        return by_server

    def region_weights(self) -> dict[str, Factor]:
        """Return the weights that overrides set, by region and by `service@region`."""
        return weight_factors(self.overrides.weights(self._context.now_ms()), self._plans.plan)

    def with_session_shares(
        self, regions: Mapping[str, RegionStatus]
    ) -> Mapping[str, RegionStatus]:
        """Return `regions` with the share of its sessions that each of them still serves."""
        now_ms = self._context.now_ms()
        return apply_session_shares(self.overrides, self._plans.plan, regions, now_ms)

    def draining(self, *, has_servers: bool) -> str:
        """Return why an override drains this region node; "" if none does."""
        if not self._context.region:
            return ""
        override = self.overrides.of_region(self._context.region, self._context.now_ms())
        if override is None or override.action not in {"drain", "down"}:
            return ""
        # The self-report "draining" would end the alert about a region that has no servers yet.
        return "" if override.is_hold and not has_servers else override.text

    def of_node(self) -> Override | None:
        """Return the override that drains this region node alone, or forces it up.

        The name of a node has the form of a pool's. So a pattern such as `eu-west/*` means only
        pools, and so does a name that both have.
        """
        node = self._context.node
        balancer = self._plans.plan.balancer
        override = self.overrides.entries.get((node, False))
        if override is None or balancer is None or NodeId.parse(node).instance in balancer.pools:
            return None
        is_for_nodes = override.action in NODE_ACTIONS
        return override if is_for_nodes and override.is_active(self._context.now_ms()) else None

    def sessions(self) -> tuple[float, float | None]:
        """Return how this region node treats its sticky sessions during a drain.

        Returns:
            The share of its sessions that it still serves, and for how many more seconds it serves
            them. None means that it serves them until they end.
        """
        now_ms = self._context.now_ms()
        override = self.overrides.of_region(self._context.region, now_ms)
        if override is None:
            return 1.0, None
        return override.session_share(now_ms), override.sessions_end_in_s(now_ms)

    # Status and metrics

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        now_ms = self._context.now_ms()
        active = self.overrides.active(now_ms)
        yield from forgotten_overrides(active, now_ms, self._context.unix_s())
        yield from forced_up(self._overridden_failures(now_ms))

    def _overridden_failures(self, now_ms: int) -> list[tuple[Override, str, str]]:
        """Return the override, the name and the error of each region or server that fails."""
        errors = self._failing_checks()
        if not errors:
            return []
        targets = {name: (override, name) for name, override in self._by_region().items()}
        by_server = self._by_server("states", self.overrides.states(now_ms))
        for key, override in by_server.items():
            targets[str(key)] = (override, f"{key.server} in {self._context.region}")
        return [(*targets[key], error) for key, error in errors.items() if key in targets]

    def describe(self) -> OverridesStatus:
        now_ms = self._context.now_ms()
        ttls = self._plans.plan.ttls_by_region()
        active = self.overrides.active(now_ms)
        return OverridesStatus(
            [self._with_progress(override.describe(now_ms, ttls)) for override in active]
        )

    def _with_progress(self, override: ActiveOverride) -> ActiveOverride:
        """Add to the drain of a region what its nodes report."""
        target = OverrideTarget.parse(override.target)
        if override.action != "drain" or target.pool or target.service:
            return override
        region = self._publisher.status.regions.get(override.target)
        if region is not None and not region.session_share:  # see `without_sessions`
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
        now_ms = self._context.now_ms()
        actions = [override.action for override in self.overrides.states(now_ms)]
        for action in STATES:
            put("gslb_overrides", actions.count(action), action=action)
        put("gslb_overrides", len(self.overrides.weights(now_ms)), action="weight")

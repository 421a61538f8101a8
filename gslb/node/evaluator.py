"""Combines the evidence of the components into a Status, and publishes it to the workers.

The Status is evaluated four times a second, and at once when a component has news. Only a Status
that changes the steering gets a new generation.
"""

import asyncio
import logging
import os
import time
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, to_json
from gslb.control.health.models import SavedRegions, SavedServers, SavedServices
from gslb.control.health.servers.capacity import could_serve
from gslb.control.overrides.client_return import ClientReturn
from gslb.control.overrides.resolution import Facts, resolve, resolve_regions
from gslb.health.overrides.kinds import StateOverride, requested_state, sessions_end_in_s
from gslb.model import FULL_WEIGHT, ServerKey, State, Status, TrafficWeight
from gslb.model.steering import Claims
from gslb.node.components import Components
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import READY, STATUS_GENERATION, STATUS_NUMBER, SUPERVISOR_BEATS
from gslb.runtime.stall_timer import StallTimer
from gslb.steering.engine import steering_key

TICK_S = 0.25  # the interval between two regular evaluations
# An edge waits this long for its first probes. A region node doesn't wait: it uses its servers
# until a check has failed.
FIRST_ROUND_S = 0.8
# Without saved states it waits longer, or the clients of a distant region would be sent elsewhere.
FIRST_PROBES_S = 2.5
FIRST_ROUND_POLL_S = 0.02
SAVE_INTERVAL_S = 60.0  # how often the last good state is saved, even if it is unchanged
SUPERVISOR_HANG_S = 2.0  # the node drains if the supervisor has no heartbeat for this time

log = logging.getLogger("gslb.control")


class _OwnDrain(NamedTuple):
    """Why this node drains: because of an `override` of its region, or a `fault` of its own."""

    override: StateOverride | None
    fault: str | None

    @property
    def reason(self) -> str:
        """It is "" if the node doesn't drain."""
        return self.override.text if self.override else self.fault or ""


class StatusEvaluator:
    """Builds the Status of one node from its components, and publishes it when it changes.

    The Status tells the workers which regions and servers are healthy. Control runs `run` as a
    task, and also calls `evaluate` whenever a component has new evidence.
    """

    def __init__(self, context: NodeContext, publisher: Publisher, components: Components) -> None:
        self._context = context
        self._publisher = publisher
        self._components = components
        self._control_row = context.scoreboard.rows[0]
        self._saved_at = time.monotonic()
        self._saved_states: object = None  # the content of `last-good`, without its times
        self._saved_replaced: set[str] = set()
        # By pool, the end of the write that records its replaced primary.
        self._replacement_writes: dict[str, asyncio.Event] = {}
        self._client_return = ClientReturn(context.region)
        self._supervisor_stall = StallTimer(time.monotonic())

    async def run(self) -> None:
        """Publish the first Status, and then evaluate at every tick."""
        if self._context.role == "edge":
            await self._wait_for_first_round()
            await self._components.signing.wait_for_start()
        self.update_status(force=True)
        self._control_row.header[READY] = 1
        while True:
            self._control_row.beat()
            await asyncio.sleep(TICK_S)
            now = time.monotonic()
            self._components.breakers.tick(now)
            self.evaluate()
            if now - self._saved_at >= SAVE_INTERVAL_S:
                self._save_last_good(self._publisher.status)
            self._publisher.settle()
            self._components.breakers.grant_permits(now)

    async def _wait_for_first_round(self) -> None:
        """Wait briefly for other edges, the first probe results and the serials of the zones."""
        components = self._components
        regions = components.regions
        began = time.monotonic()
        while components.failback.catch_up.is_listening(time.monotonic()):
            await asyncio.sleep(FIRST_ROUND_POLL_S)
        while not (regions.health.restored or regions.complete()):
            if time.monotonic() >= began + FIRST_PROBES_S:
                return
            await asyncio.sleep(FIRST_ROUND_POLL_S)

        deadline = began + FIRST_ROUND_S
        while time.monotonic() < deadline:
            if (
                regions.complete()
                and components.leaders.complete()
                and components.updates.has_serials()
            ):
                return
            await asyncio.sleep(FIRST_ROUND_POLL_S)

    def evaluate(self) -> None:
        """Bring weights and Status up to date. Do nothing before the first Status."""
        if not self._publisher.number:
            return
        if not self.apply_weights():  # a new Plan leads to an evaluation of its own
            self.update_status()

    def apply_weights(self) -> bool:
        """Apply the weights from overrides. Return whether that made a new Plan."""
        components = self._components
        weights = components.overrides.weights()
        if weights == components.plans.weight_factors:
            return False
        components.plans.set_weight_factors(weights)
        return True

    def update_status(self, *, force: bool = False) -> None:
        """Make a Status from all evidence, and publish it if it has changed, or with `force`."""
        old = self._publisher.status
        new, drain_reason = self._build_status(time.monotonic())
        if new == old and not force:
            return
        self._log_changes(old, new)
        if force or steering_key(new) != steering_key(old):
            self._control_row.header[STATUS_GENERATION] += 1
            new = replace(new, generation=self._control_row.header[STATUS_GENERATION])
            self._save_last_good(new)
        node = self._context.node
        if new.draining and not old.draining:
            emit(log, "node", node, "draining", f"{node} is draining: {drain_reason}")
        elif old.draining and not new.draining:
            emit(log, "node", node, "serving", f"{node} is no longer draining", level=logging.INFO)
        self_report = self._components.servers.report()
        self._publish(new)
        if self._components.servers.report() != self_report:
            self._components.members.own_changed.send()
        if force or new.servers != old.servers:
            self.save_servers()

    def _build_status(self, now: float) -> tuple[Status, str]:
        """Return the new Status with the old generation, and why this node drains, or "".

        The steps are those of "An evaluation" in ARCHITECTURE.md.
        """
        components = self._components

        # 1. The monitors report on the regions and services, and on this node.
        facts = self._gather_facts(now)
        drain = self._own_drain()
        observed = components.maintenance.evaluate(self._observe_node(facts, drain, now), now)

        # 2. The table of precedence turns the facts into states.
        resolved = resolve(facts, observed)

        # 3. Failures are timed, and holds begin. Both must count in this very Status (rule 34).
        if revised := components.failback.evaluate(facts, resolved, now):
            facts, resolved = revised, resolve(revised, resolved)
        components.what_if.observed = facts

        # 4. All that depends on the states is added.
        status = self._complete(resolved, drain, now)

        is_region = self._context.role == "region"
        sessions_s = (
            sessions_end_in_s(drain.override, facts.now_ms) if status.session_share else 0.0
        )
        components.drain.update(drain.reason if is_region else "", now, sessions_s)
        return status, drain.reason

    def _gather_facts(self, now: float) -> Facts:
        """Step 1: return the health of regions and services, and the overrides."""
        components = self._components
        overrides = components.overrides
        regions = components.regions.evaluate(now, overrides.draining())
        services = components.services.evaluate(regions, now)
        if self._context.role == "edge":
            overrides.delay_failback(components.regions.recovered(regions))
            overrides.delay_failback(components.services.recovered(regions))
        services = components.automatic_certificates.with_missing_certificates(regions, services)
        services |= components.failback.without_pools(
            Status(regions=regions, services=services), now
        )

        plan = components.plans.plan
        facts = Facts(plan, regions, services, overrides.active(), self._context.now_ms())
        # A slow start, for example, begins only when the region gets clients.
        return replace(
            facts, evidence=components.regions.share_evidence(resolve_regions(facts), now)
        )

    def _observe_node(self, facts: Facts, drain: _OwnDrain, now: float) -> Status:
        """Step 1: return the last Status with this node's present state, servers and addresses."""
        components = self._components
        overrides = components.overrides
        plan = components.plans.plan
        drain_reason = drain.reason
        status = replace(
            self._publisher.status,
            servers=self._evaluate_servers(),
            server_flags=components.servers.flags(is_draining=bool(drain_reason)),
            awaits_servers=components.awaits_servers(now),
            start_wait=components.start_wait.status,
            stale=components.regions.health.stale,
            draining=bool(drain_reason),
            breakers=components.breakers.states(),
            addresses=components.regions.usable_addresses(facts.regions)
            | components.services.usable_addresses(),
            aliases=components.regions.names.aliases(),
            claims=overrides.claims(components.claims.names),
            challenges=components.http_challenges.responses,
            spillover_key=plan.spillover_key,
        )
        if self._context.role != "region":
            return status

        last = self._publisher.status
        unable_because = "it is stopping" if components.presence.is_leaving else drain.fault
        # If no other region is up, DNS must not prefer this one, which takes no new clients.
        is_replaced = drain.override and any(one.state is State.UP for one in last.regions.values())
        return replace(
            status,
            is_withdrawn=components.serving.evaluate(overrides.of_node(), unable_because, now),
            keeps_sessions=bool(is_replaced) and could_serve(components.servers.health, status),
            unreachable_primaries=components.primaries.evaluate(now),
            reconnects=self._client_return.evaluate(plan, last, now),
        )

    def _complete(self, resolved: Status, drain: _OwnDrain, now: float) -> Status:
        """Step 4: add what follows from the states. Each part may read those before it."""
        components = self._components
        plan = components.plans.plan
        forced_here = requested_state(drain.override) if drain.override else None

        status = components.failback.with_results(resolved)
        status = replace(
            status,
            healthy=components.capacity.measure(plan, status, now),
            limit_shares=components.server_limits.evaluate(status, now),
        )
        status = components.spillover.evaluate(status, now)
        status = replace(
            status,
            last_resort=components.regions.last_resort(
                plan, status, now, components.failback.last_resort()
            ),
            leaders=components.leaders.evaluate(status, forced_here, now),
            geo_missing=components.plans.config.geo.database is not None and plan.geo is None,
        )
        status = replace(
            status,
            paused=components.pauses.evaluate(status, now),
            passed_drills=components.overrides.overrides.passed_drills(),
            drill=components.drills.evaluate(),
        )
        return components.signing.with_signatures(self._with_zones(status, now))

    def _with_zones(self, status: Status, now: float) -> Status:
        """Let the zones follow an almost complete Status, and add their dynamic records to it."""
        regions, updates = self._components.regions, self._components.updates
        self._observe_claims(status.claims)
        updates.observe(status, regions.names.known, now, is_isolated=regions.health.isolated)
        return replace(status, updates=updates.zones())

    def _evaluate_servers(self) -> Mapping[str, State]:
        """Return `Status.servers`. A replaced primary is saved before its successor gets clients."""
        monitor = self._components.servers
        states = monitor.evaluate(self._components.overrides.servers())
        writes = {pool: end for pool, end in self._replacement_writes.items() if not end.is_set()}
        if (replaced := monitor.roles.replaced()) != self._saved_replaced:
            pools = [ServerKey.parse(key).pool for key in replaced - self._saved_replaced]
            self.save_servers()  # such a server is down already, so the Status may be the same
            end = self._context.directory.pending("server-states")
            if end and self._publisher.number:  # those of the first Status are from the disk
                writes |= dict.fromkeys(pools, end)
        self._replacement_writes = writes
        if not writes:
            return states
        still_down = {
            key: state
            for key, state in self._publisher.status.servers.items()
            if state is State.DOWN and ServerKey.parse(key).pool in writes
        }
        return {**states, **still_down}

    def _observe_claims(self, claims: Mapping[str, Claims]) -> None:
        sync = self._components.claims
        # Secondaries must get neither a zone that lacks names, nor a region that may be held.
        is_incomplete = bool(sync.waiting_for() or self._components.failback.catch_up.possibly_held)
        self._components.updates.observe_claims(
            claims, sync.namespaces, is_incomplete=is_incomplete
        )

    def _own_drain(self) -> _OwnDrain:
        fault = self._own_fault()
        return _OwnDrain(self._components.overrides.draining().get(self._context.region), fault)

    def _own_fault(self) -> str | None:
        """Return why this node should have no clients, whatever the state of its region.

        It lacks its first certificates or domains, or its supervisor hangs, so that a process that
        failed could not be replaced.
        """
        now = time.monotonic()
        beats = self._control_row.header[SUPERVISOR_BEATS] or now  # 0: there is no supervisor
        stalled_s = self._supervisor_stall.look(os.getppid(), beats, now)
        components = self._components
        if reason := components.automatic_certificates.draining or components.domains.draining:
            return reason
        return "the supervisor is not responding" if stalled_s > SUPERVISOR_HANG_S else None

    def _publish(self, status: Status) -> None:
        self._publisher.publish(status)
        self._control_row.header[STATUS_NUMBER] = self._publisher.number

    def _log_changes(self, old: Status, new: Status) -> None:
        for name, region in new.regions.items():
            previous = old.regions.get(name)
            state = region.displayed_state
            _, voters = region.votes
            is_saved = previous is None and new.stale and not voters
            if is_saved and (state is State.UP or (state is State.DOWN and not region.forced)):
                # This is no news for the history.
                log.info("region %s was %s before this start", name, state.value)
            elif state is not (previous.displayed_state if previous else State.UNKNOWN):
                level = logging.INFO if state is State.UP else logging.WARNING
                emit(log, "region", name, state.value, level=level, reason=region.reason)
            if region.state is State.UP:
                _log_traffic_weight(
                    name,
                    previous.traffic_weight if previous else FULL_WEIGHT,
                    region.traffic_weight,
                )
        self._components.servers.events.log_changes(old.servers, new.servers)

    # Statuses that must reach the workers before a new Plan

    def announce_new_servers(self) -> None:
        """Publish the states of the servers that the next Plan adds.

        Workers treat a server without a state as up, so they must get this before the Plan.
        """
        if not self._publisher.number:
            return
        old = self._publisher.status
        states = self._components.servers.evaluate(self._components.overrides.servers())
        if states.keys() - old.servers.keys():
            self._publish(replace(old, servers={**states, **old.servers}))

    def announce_new_addresses(self) -> None:
        """Publish the addresses of the host names that the next Plan adds.

        Workers must get this before the Plan, or some answers would have no address.
        """
        if not self._publisher.number:
            return
        old = self._publisher.status
        names = self._components.regions.names
        aliases = names.aliases()
        addresses = {}
        if self._context.role == "edge":
            mirrors = self._components.plans.config.mirrors
            for name, region in self._components.plans.plan.regions.items():
                if region.names and name not in old.addresses and name not in mirrors:
                    addresses[name] = names.addresses(region)
        if addresses or aliases.keys() - old.aliases.keys():
            aliases.update(old.aliases)
            addresses.update(old.addresses)
            self._publish(replace(old, aliases=aliases, addresses=addresses))

    # The last good state, which is saved across restarts

    def restore_claims(self) -> None:
        """Add the saved claims to the zones. Call this before any task of the components runs.

        Otherwise the signer would drop the signatures of all claimed names, and make them again.
        """
        components = self._components
        if self._context.role == "edge":
            self._observe_claims(components.overrides.claims(components.claims.names))

    def restore_servers(self, *, is_recent: bool) -> None:
        """Load the states of a region's servers. Call this before the first Plan is applied."""

        def restore(document: JsonObject) -> None:
            self._components.servers.restore(from_json(SavedServers, document), is_recent=is_recent)

        self._context.directory.restore("server-states", restore)

    def save_servers(self) -> None:
        """Save the states of a region's servers for the next control process."""
        if self._context.role == "region":
            self._saved_replaced = self._components.servers.roles.replaced()
            saved = self._components.servers.saved_state()
            self._context.directory.save("server-states", to_json(saved))

    def restore_last_good(self) -> None:
        """Load the last good states of regions and services, for a start without any evidence."""
        self._context.directory.restore("last-good", self._restore_last_good)

    def _restore_last_good(self, document: JsonObject) -> None:
        self._components.regions.restore(from_json(SavedRegions, document))
        self._components.services.restore(from_json(SavedServices, document))

    def _save_last_good(self, status: Status) -> None:
        """Save the states if they have changed, and else the uptimes every SAVE_INTERVAL_S.

        Shares and counts of failed probes change the steering far more often than the states.
        """
        if status.stale:
            return
        regions = self._components.regions.saved_state()
        services = self._components.services.saved_state()
        uptimes = regions.uptimes and ({*regions.uptimes.up_for_s}, {*regions.uptimes.good_ago_s})
        states = replace(regions, uptimes=None), uptimes, services
        now = time.monotonic()
        if states != self._saved_states or now - self._saved_at >= SAVE_INTERVAL_S:
            self._saved_states = states
            self._saved_at = now
            self._context.directory.save("last-good", to_json(regions) | to_json(services))


def _log_traffic_weight(region: str, old: TrafficWeight, new: TrafficWeight) -> None:
    """Log that a region begins or ceases to lose clients. Overrides have their own events."""
    cause = _lowered_by(new)
    if (cause, new.health.value) == (_lowered_by(old), old.health.value):
        return
    if not cause:
        text = f"region {region} gets all its clients again"
        if new.weight.value < 1.0:
            text = f"region {region} has recovered, but an override still lowers its traffic weight"
        emit(log, "traffic", region, "restored", text, level=logging.INFO)
        return
    text = f"region {region} has a reduced traffic weight"
    level = logging.INFO if cause == "returning" else logging.WARNING
    emit(log, "traffic", region, cause, text, level=level, reason=str(new))


def _lowered_by(traffic_weight: TrafficWeight) -> str:
    causes = {
        "returning": traffic_weight.slow_start,
        "overloaded": traffic_weight.passive_health,
        "degraded": traffic_weight.health,
    }
    return next((cause for cause, factor in causes.items() if factor.value < 1.0), "")

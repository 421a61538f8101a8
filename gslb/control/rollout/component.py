"""Carries out reloads and rollbacks, so that no change reaches all edges or regions at once.

One reload runs at a time. Requests that arrive meanwhile share the next one, which reads the files
after they arrived. So the newest files win, and any number of requests costs at most two reloads.
The rules are in decisions.py, canary.py and judgement.py. source.py provides the revisions.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from functools import partial
from typing import Any

from gslb.admin.reload_responses import ReloadResult
from gslb.common.events import RESTART_REFUSED, emit
from gslb.common.json_documents import to_json
from gslb.config.files.revisions import Baseline, Revisions, Rollback
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.control.rollout import decisions
from gslb.control.rollout.canary import (
    Canary,
    CanaryDecision,
    CanaryStep,
    changed_first,
    evaluate_canary,
    has_missed_canary,
    refusal_by_peers,
    restarts_before,
    undone_elsewhere,
)
from gslb.control.rollout.client_precheck import client_findings
from gslb.control.rollout.client_watch import ClientWatch
from gslb.control.rollout.credentials import CredentialKeeper
from gslb.control.rollout.decisions import ReloadRequest
from gslb.control.rollout.models import (
    CONFIGURATION,
    ROLLBACK,
    TEXT_MAX,
    ConfigurationReport,
    ConfigurationState,
    ReloadCounts,
    RolloutStatus,
)
from gslb.control.rollout.peers import Peers
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.control.rollout.source import ConfigSource
from gslb.errors import ConfigError, ConfigProblem
from gslb.model import AdminAccess
from gslb.model.findings import ConfigFinding, refuse_unaccepted
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.shared_memory import HUPS, HUPS_ANSWERED, READY

CHECK_INTERVAL_S = 1.0
# How long to wait for the canary's report: `gslb reload` reloads that node just before this one.
REPORT_WAIT_MAX_S = 2.0
REPORT_POLL_S = 0.05
ANNOUNCE_S = 1.0  # an urgent value reaches a distant Redis in this time
SKIP_HINT = "`gslb reload --skip-canary` or `gslb apply --skip-canary` applies it anyway"

log = logging.getLogger("gslb.control")


@dataclass(slots=True)
class _Candidate:
    """A revision that has passed its checks.

    Attributes:
        confirmed: The findings of its checks, which an operator has accepted.
        changed_regions: The regions in which it differs from the active revision.
        decision: What it waits for.
        is_announced: Whether it is this node's turn, and the others are being told.
    """

    config: Config
    revision: Revision
    options: ReloadRequest
    canary: Canary
    needs_restart: Sequence[str]
    confirmed: Sequence[ConfigFinding]
    changed_regions: Collection[str]
    decision: CanaryDecision | None = None
    is_announced: bool = False


class Rollout(Component):
    """Takes the revisions of one node through the states in decisions.py.

    `reload` checks a revision, and activates it or keeps it as the candidate. `run` continues with
    that in the background, restarts the node, and follows the rollbacks of other nodes.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        precheck: ServerPreCheck,
        clients: ClientWatch,
        workers: WorkerMonitor,
        regions: RegionMonitor,
        peers: Peers,
        sign_config: Callable[[Config], Awaitable[None]],
    ) -> None:
        self._sign_config = sign_config
        self._context = context
        self.plans = plans
        self._precheck = precheck
        self._clients = clients
        self._workers = workers
        self._regions = regions
        self.peers = peers
        self._members = peers.members
        self._header = context.scoreboard.rows[0].header
        self._directory = str(context.config_directory)
        self.source = ConfigSource(
            context.config_directory, lambda: plans.revisions, context.unix_s, plans.ledger_file
        )
        self._credentials = CredentialKeeper(
            plans, self.source, lambda new: self._with_restart(plans.revisions, new, is_new=False)
        )
        self._reload_counts = {"ok": 0, "refused": 0}
        # The reload that is queued, but hasn't begun to read the files yet.
        self._next: asyncio.Task[ReloadResult] | None = None
        self._queued_requests: list[ReloadRequest] = []  # `_next` will carry these out
        self._candidate: _Candidate | None = None
        self._refusal: dict[str, str] = {}  # the last one, by the version that was the latest
        # Whether the latest version changes this node's region, by that version.
        self._changes_region: dict[str, bool] = {}
        self._stuck_at = ""  # a version that it should have left for its clients, but couldn't
        self._held_back = ""  # why this node doesn't begin to serve
        # Whether this process has yet to finish a reload that was due when it started.
        self._is_reload_due = False

    async def prepare(self) -> None:
        """Watch the servers and clients as after a reload, if the node starts with a new revision."""
        self.source.restore(self._context.directory)
        self._is_reload_due = self._needs_reload()
        if self.plans.revisions.phase == "joining":
            self._watch(self._baseline(self.plans.config.reload.canary))
        elif baseline := self.plans.revisions.baseline:
            self._watch(baseline)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            async with self.plans.reload_lock:
                await self._follow_rollback()
                if self._candidate and not self.source.allows(self.pending_version):
                    self._candidate = None  # the source has a newer one
                await self._credentials.enforce(is_pending=self._candidate is not None)
                with contextlib.suppress(ConfigError), self._refusing():
                    if self._candidate:
                        await self._advance(self._candidate)
                    await self._finish_restart()
                    await self._watch_revision()

    def access(self) -> AdminAccess:
        """Return who may use the admin API. A candidate counts, since no client is affected."""
        return (self._candidate or self.plans).config.admin

    def admin_token(self) -> str | None:
        """Return the token that operators share. A candidate counts, as for `access`."""
        return (self._candidate or self.plans).config.secrets.admin_token

    @property
    def pending_version(self) -> str:
        """The version that waits for its canary; "" if there is none."""
        return "" if self._candidate is None else self._candidate.revision.version

    # Reloads

    async def reload(self, request: ReloadRequest | None = None) -> ReloadResult:
        """Read a revision from the source, and activate it or start its canary.

        It is read after this call has begun. `request` applies to all callers that share the reload.

        Raises:
            ConfigError: The revision was refused. The active one has only read its secrets again.
        """
        if request is not None:
            self._queued_requests.append(request)
        if self._next is None:
            self._next = asyncio.create_task(self._reload_next())
        return await asyncio.shield(self._next)

    def has_missed_reload(self) -> bool:
        """Return whether a new control process must make up for a reload that was missed.

        Each SIGHUP counts only once, since it may be what ended the last process.
        """
        missed = self._needs_reload()
        self._header[HUPS_ANSWERED] = self._header[HUPS]
        return missed

    def _needs_reload(self) -> bool:
        has_new_hup = self._header[HUPS] != self._header[HUPS_ANSWERED]
        return has_new_hup or self.source.has_unfinished_reload

    async def _reload_next(self) -> ReloadResult:
        """Wait until the running reload has ended, and then carry out the queued requests."""
        async with self.plans.reload_lock:
            self._next = None  # from here on, this reload may miss changes of the files
            request = decisions.merged(self._queued_requests)
            self._queued_requests = []
            hups = self._header[HUPS]
            try:
                # A node that was cut off learns of a revision and its rollback at the same time.
                await self._follow_rollback()
                with self._refusing():
                    await self._finish_restart()  # only what has started may become `previous`
                    self.source.read_keys(request.accepted)
                    saved = self.source.revision()
                    accepted = request.accepted | self.source.options(saved).accepted
                    config, revision = await self.plans.read(saved, accepted)
                self._credentials.receive(config, revision)
                await self._offer(revision)
                with self._refusing(revision.version):
                    canary = await self._roll_out(config, revision, request)
                return ReloadResult(
                    self._context.node, self.plans.plan.generation, self.state().pending, canary
                )
            except ConfigError:
                await self._credentials.read_secrets(request.accepted)
                raise
            finally:
                self._header[HUPS_ANSWERED] = hups
                self._is_reload_due = False
                self._members.own_changed.send()

    async def _offer(self, revision: Revision) -> None:
        """Record the latest version, so that a restart can't bypass its checks."""
        if self.pending_version != revision.version:
            self._candidate = None
        await self.plans.save_revisions(decisions.offered(self.plans.revisions, revision.version))

    async def _roll_out(self, config: Config, revision: Revision, request: ReloadRequest) -> str:
        """Check a revision, and take its first step. Return a note if this node is a canary."""
        context = self._context
        confirmed: Sequence[ConfigFinding] = ()
        if not self._held_back:  # a held node has nothing to compare with
            confirmed = await self.check(config, revision, request)
        self._credentials.admit(config, revision)
        if request.accepted:
            await self.plans.save_revisions(
                decisions.confirmed(self.plans.revisions, request.accepted, context.now_ms())
            )
        options = self._with_signed_options(request, revision)
        self._refusal = {}

        canary = Canary(revision.version, context.now_ms(), int(config.reload.canary * 1000))
        if self._candidate:
            canary = self._candidate.canary
        canary = replace(canary, outlasts_refusal=bool(request.accepted))
        needs_restart = self.plans.needs_restart_for(config)
        changed = await self.plans.in_thread(
            partial(decisions.changed_regions, self.plans.config, config)
        )
        candidate = _Candidate(config, revision, options, canary, needs_restart, confirmed, changed)
        is_new = revision.version != self.plans.revisions.active.version
        if is_new:
            self._changes_region = {revision.version: context.name in changed}
        author = options.author or "an operator"
        if is_new and options.accepted:
            log.warning("%s accepts the findings %s", author, ", ".join(sorted(options.accepted)))
        if is_new and options.skip_canary:
            log.warning("%s applies the new configuration at once, without a canary", author)
        elif is_new and self._needs_canary(candidate):
            await self._await_canary_report(candidate)
            return await self._advance(candidate)
        await self._activate(candidate)
        return ""

    def _with_signed_options(self, request: ReloadRequest, revision: Revision) -> ReloadRequest:
        return decisions.merged([request, self.source.options(revision)])

    async def check(
        self, config: Config, revision: Revision, request: ReloadRequest
    ) -> list[ConfigFinding]:
        """Return the findings of a revision. Raises ConfigError unless all are accepted."""
        objection = decisions.objection(self.plans.revisions, revision.version)
        if objection and decisions.ROLLED_BACK not in request.accepted:
            raise self._error(objection)
        self.check_addresses(config)
        options = self._with_signed_options(request, revision)
        findings = []
        if options.catches_up_with != revision.version:
            findings = await client_findings(self.plans, config)
            findings += self._credentials.findings(config, revision)
            refuse_unaccepted(findings, options.accepted, self._context.config_directory)
        if revision.version != self.plans.revisions.active.version:
            findings += await self._check_servers(config, options)
        return findings

    async def _check_servers(self, config: Config, options: ReloadRequest) -> list[ConfigFinding]:
        findings = await self._precheck.findings(config)
        refuse_unaccepted(findings, options.accepted, self._context.config_directory)
        return findings

    def check_addresses(self, config: Config) -> None:
        """Raise ConfigError if no client could reach this node."""
        # This can't be accepted: nobody intends it, and a canary wouldn't notice it.
        if missing := self._precheck.unusable_addresses(config):
            raise self._error(
                f"this machine has none of the addresses {', '.join(missing)}",
                "behind NAT, listen on 0.0.0.0; beside a virtual address, list one of this machine",
            )

    def _error(self, text: str, remedy: str = "") -> ConfigError:
        return ConfigError([ConfigProblem(self._directory, 0, "", text, remedy)])

    @contextlib.contextmanager
    def _refusing(self, version: str = "") -> Iterator[None]:
        """Record a ConfigError as the refusal of a version; by default, of the latest one."""
        version = version or self.source.latest
        try:
            yield
        except ConfigError as error:
            self._candidate = None
            self._refusal = {version: error.summary_in(self._directory)}
            self._reload_counts["refused"] += 1
            text = "the new configuration is refused; the previous one stays active"
            self._emit("refused", text, level=logging.ERROR, reason=str(error))
            raise

    def _emit(self, state: str, text: str, **details: Any) -> None:
        emit(log, "configuration", self._directory, state, text, **details)

    # Canaries

    def _needs_canary(self, candidate: _Candidate) -> bool:
        context = self._context
        if self._held_back or has_missed_canary(
            candidate.canary, context.node, self.peers.serving()
        ):
            return False
        has_store = self._members.has_store
        return decisions.needs_canary(candidate.config, context.role, has_shared_store=has_store)

    async def _await_canary_report(self, candidate: _Candidate) -> None:
        """Wait briefly for a canary to begin: the next report of its node may show that it has."""
        deadline = time.monotonic() + REPORT_WAIT_MAX_S
        while time.monotonic() < deadline:
            decision = self._evaluate_canary(candidate)
            if decision.step is CanaryStep.APPLY or decision.until_ms:
                return
            await asyncio.sleep(REPORT_POLL_S)

    def _order(self, candidate: _Candidate) -> Sequence[str]:
        context = self._context
        order = decisions.canary_order(candidate.config, context.role)
        if context.role == "edge":
            return order
        version = candidate.revision.version
        reports = self.peers.serving()
        return changed_first(order, candidate.changed_regions, version, context.node, reports)

    def _evaluate_canary(self, candidate: _Candidate) -> CanaryDecision:
        node = self._context.node
        order = self._order(candidate)
        reports = self.peers.running()
        decision = evaluate_canary(candidate.canary, node, order, reports, self._context.now_ms())
        is_due = decision.step is CanaryStep.APPLY and candidate.needs_restart
        version = candidate.revision.version
        if is_due and (other := restarts_before(version, node, order, reports or {})):
            return CanaryDecision(CanaryStep.WAIT, f"{other} restarts first")
        return decision

    async def _advance(self, candidate: _Candidate) -> str:
        """Activate the candidate if it is this node's turn. Return a note if others follow it."""
        reason = undone_elsewhere(candidate.revision.version, self.peers.reports())
        if reason and decisions.ROLLED_BACK not in candidate.options.accepted:
            raise self._error(reason, "`gslb history` says how; correct it, or run `gslb rollback`")
        decision = self._evaluate_canary(candidate)
        if decision.step is CanaryStep.REFUSE:
            raise self._error(decision.reason, SKIP_HINT)
        self._candidate = candidate
        if decision.step is CanaryStep.WAIT:
            if decision.canary_node:
                candidate.canary = replace(candidate.canary, canary_node=decision.canary_node)
            # The time isn't updated, since its estimate varies with each report.
            if candidate.decision is None or candidate.decision.reason != decision.reason:
                candidate.decision = decision
                self._emit("pending", f"the new configuration is pending: {self.state().pending}")
            return ""

        if candidate.decision:  # servers may have changed meanwhile
            await self._check_servers(candidate.config, candidate.options)
        followers = ", ".join(self.peers.followers(self._order(candidate)))
        if followers and self._members.is_connected:
            # If the revision killed this node unannounced, the others would choose the next canary,
            # and so die one after another.
            candidate.is_announced = True
            self._members.own_changed.send()
            await asyncio.sleep(ANNOUNCE_S)
        await self._activate(candidate)
        until = self._format_time(self._context.now_ms() + candidate.canary.duration_ms)
        return followers and f"it is the canary until {until}, then {followers} can follow"

    # Activation

    async def _activate(self, candidate: _Candidate) -> None:
        """Begin to use a revision. Raises ConfigError if it can't be served."""
        config = candidate.config
        if problems := await self._regions.names.resolve_new(config):
            raise ConfigError(problems)
        await self._sign_config(config)
        await self.plans.open_databases(config)

        before = self.plans.revisions
        skips_active = self.source.skips_active(candidate.revision)
        revisions = decisions.activated(before, candidate.revision, skips_active=skips_active)
        is_new = revisions.active.version != before.active.version
        accepted = candidate.options.accepted
        if is_new or (self._held_back and decisions.REFUSED_BY_PEER in accepted):
            self._watch(await self._baseline_for(candidate))
            self._held_back = ""
        revisions = self._with_restart(revisions, config, is_new=is_new)
        self._candidate = None
        self._reload_counts["ok"] += 1
        await self.plans.apply(config, revisions, candidate.options.author)

    def _baseline(self, watch_s: float, accepted: Collection[str] = ()) -> Baseline:
        pools = self._precheck.served_pools()
        is_isolated = self._regions.health.isolated
        return Baseline(
            served_pools=pools, was_isolated=is_isolated, watch_s=watch_s, accepted=tuple(accepted)
        )

    async def _baseline_for(self, candidate: _Candidate) -> Baseline:
        """Return what a candidate must not make worse."""
        options = candidate.options
        watch_s = 0.0 if options.skip_canary else candidate.config.reload.canary
        if not watch_s:
            return self._baseline(watch_s, options.accepted)

        configs = self.plans.config, candidate.config
        old, new = await self.plans.in_thread(lambda: list(map(self.plans.compile_draft, configs)))
        is_affected = await self.plans.in_thread(partial(decisions.affects_clients, old, new))
        baseline = self._baseline(watch_s, options.accepted)
        # The errors of a node that has missed revisions may be their confirmed effect.
        if not is_affected or options.catches_up_with == candidate.revision.version:
            return baseline
        confirmed = {*options.accepted, *(finding.name for finding in candidate.confirmed)}
        return self._clients.with_clients(baseline, new, confirmed, time.monotonic())

    def _watch(self, baseline: Baseline) -> None:
        self._precheck.watch(baseline)
        self._clients.watch(baseline, time.monotonic())

    async def _watch_revision(self) -> None:
        """Leave a new revision, and raise ConfigError, if its clients fare worse with it."""
        clients = self._clients
        reported = clients.is_watching, clients.rises
        findings = await self._precheck.lost_servers()
        findings = findings or clients.update(self.peers.reports(), time.monotonic())
        if (clients.is_watching, clients.rises) != reported:
            self._members.own_changed.send()
        if findings:
            more = f" (and {len(findings) - 1} more)" if len(findings) > 1 else ""
            names = dict.fromkeys(finding.name for finding in findings)
            await self._give_up(f"{findings[0].text}{more}", list(names))

    def _with_restart(self, revisions: Revisions, config: Config, *, is_new: bool) -> Revisions:
        """Return the state with a restart in place due, if `config` needs one."""
        if revisions.phase == "joining" or not self.plans.must_restart_for(config):
            return revisions
        baseline = self._precheck.baseline if is_new else None
        return replace(revisions, phase="restarting", baseline=baseline)

    async def _finish_restart(self) -> None:
        """Carry out a restart that is due. This process ends, and the next one continues here."""
        revisions = self.plans.revisions
        if revisions.phase != "restarting":
            return
        failure = ""
        if self.plans.must_restart_for(self.plans.config):
            failure = f"it doesn't start: {await self._restart()}"
        elif not all(row.header[READY] for row in self._context.scoreboard.workers):
            if not self.plans.processes_lost():
                return
            failure = "its workers don't start"
        try:
            if failure and revisions.baseline:
                await self._give_up(failure)
            if failure:
                raise self._error(failure)
        finally:
            if self.plans.revisions == revisions:
                await self.plans.save_revisions(decisions.restarted(revisions))

    async def _restart(self) -> str:
        """Request a restart in place. This returns only if it is refused, with the reason."""
        if self._context.directory.unsaved:
            return (
                "the state directory can't be written"  # the new program reads the revision there
            )
        self._emit("restart", f"restarting in place for {', '.join(self.plans.needs_restart)}")
        self._members.own_changed.send()
        began = time.monotonic()
        assert self._context.restart is not None
        self._context.restart()
        while True:  # the supervisor limits the time
            await asyncio.sleep(REPORT_POLL_S)
            for event in tuple(self._context.events):
                if event.state == RESTART_REFUSED and event.at_s >= began:
                    return event.details["reason"]

    # Starting with a new revision

    async def wait_until_admitted(self) -> None:
        """Return when the node may serve: not with a revision that its peers have refused."""
        while self.plans.revisions.phase == "joining":
            if self.peers.has_heard_all() or not self.peers.is_starting:
                async with self.plans.reload_lock:
                    await self._ask_peers()
            if self.plans.revisions.phase == "joining":
                self._context.scoreboard.rows[0].beat()
                await asyncio.sleep(CHECK_INTERVAL_S if self._held_back else REPORT_POLL_S)
        self._held_back = ""

    async def _ask_peers(self) -> None:
        revisions = self.plans.revisions
        if revisions.phase != "joining" or (self._held_back and self.peers.running() is None):
            return
        version = revisions.active.version
        reason = refusal_by_peers(
            version, self._context.node, self.peers.serving(), self._held_back
        )
        if not reason:
            revisions = replace(revisions, phase="serving")
            revisions = self._with_restart(revisions, self.plans.config, is_new=False)
            await self.plans.save_revisions(revisions)
        elif not self._held_back:
            self._held_back = reason
            self._emit("refused", f"this node doesn't serve with its configuration: {reason}")
            if revisions.previous.version:
                with contextlib.suppress(ConfigError), self._refusing():
                    await self._give_up(reason)

    def waiting_for(self) -> str:
        # Anybody may read this, and the peer's reason may quote the output of a check.
        refusal, _, _ = self._held_back.partition(": ")
        return refusal and f"a corrected or confirmed configuration: {refusal} (see `gslb status`)"

    # Rollbacks

    def rollback_target(self) -> Revision:
        """Return the revision that would be active after a rollback, or raise ConfigError."""
        revisions = self.plans.revisions
        latest = self.source.latest
        if not latest or not decisions.can_roll_back(revisions, latest):
            raise self._error("this node has no previous configuration", "apply the older files")
        return revisions.previous if latest == revisions.active.version else revisions.active

    async def roll_back(self, author: str = "") -> ReloadResult:
        """Undo the latest version, here and at all nodes that have it. Raises ConfigError."""
        async with self.plans.reload_lock:
            self.rollback_target()
            now_ms = self._context.now_ms()
            revisions = self.plans.revisions
            await self._undo(decisions.new_rollback(revisions, self.source.latest, author, now_ms))
            self._members.own_changed.send()
            return ReloadResult(self._context.node, self.plans.plan.generation)

    async def _follow_rollback(self) -> None:
        """Carry out a rollback that an operator has requested at another node."""
        revisions = self.plans.revisions
        rollback = revisions.rollback
        for other in self.peers.rollbacks():
            if decisions.supersedes(other, rollback, self.source.newest.version):
                rollback = other
        if rollback == revisions.rollback:
            return
        version = rollback.version
        is_known = version and version in {self.source.latest, revisions.active.version}
        if is_known and self.source.allows(version):
            with contextlib.suppress(ConfigError), self._refusing():
                await self._undo(rollback)
        await self.plans.save_revisions(replace(self.plans.revisions, rollback=rollback))

    async def _undo(self, rollback: Rollback) -> None:
        text = f"{rollback.author or 'an operator'} rolls back the configuration {rollback.version}"
        self._emit("rolled back", text, author=rollback.author)
        self._refusal.pop(rollback.version, None)
        if self.pending_version == rollback.version:
            self._candidate = None
        revisions = replace(self.plans.revisions, rollback=rollback)
        if revisions.active.version == rollback.version:
            await self._revert(revisions)
        else:
            await self.plans.save_revisions(revisions)

    async def _give_up(self, failure: str, findings: Sequence[str] = ()) -> None:
        """Leave a revision that doesn't work, and raise the reason as a ConfigError."""
        try:
            await self._revert(self.plans.revisions, failure, findings)
        except ConfigError as error:
            if not findings:
                raise
            self._stuck_at = self.plans.revisions.active.version
            reason = error.summary_in(self._directory)
            raise self._error(f"{failure}; and it can't go back: {reason}") from None
        raise self._error(decisions.objection(self.plans.revisions, self.plans.revisions.latest))

    async def _revert(
        self, revisions: Revisions, failure: str = "", findings: Sequence[str] = ()
    ) -> None:
        """Activate `revisions.previous`. Raises ConfigError if it can't be loaded any more."""
        if not revisions.previous.version:
            raise self._error(failure or "this node has no previous configuration")
        self._watch(self._baseline(0.0))
        config, _ = await self.plans.read(revisions.previous)
        if not failure:
            self.check_addresses(config)
        # A name that can't be resolved doesn't stop a rollback: its last addresses are still known.
        await self._regions.names.resolve_new(config)
        await self._sign_config(config)
        # With the same paths, the open databases stay, since those on disk may have been refused.
        if config.geo != self.plans.config.geo:
            await self.plans.open_databases(config)
        reverted = decisions.reverted(revisions, failure, findings)
        reverted = self._with_restart(reverted, config, is_new=not failure)
        if reverted.baseline:  # the older revision may not start on this host
            reverted = replace(reverted, previous=revisions.active)
        await self.plans.apply(config, reverted)

    async def add_missed(self, revision: Revision, expected: Revisions, *, use: bool) -> None:
        """Make a revision that the node has missed its previous one, or `use` it as in a rollback.

        Nothing happens unless the state is still `expected`. Raises ConfigError.
        """
        async with self.plans.reload_lock:
            if self.plans.revisions != expected:
                return
            carry_out = self._revert if use else self.plans.save_revisions
            with self._refusing():
                if use and expected.failure and expected.latest == revision.version:
                    raise self._error(expected.failure)
                await carry_out(replace(expected, previous=revision))

    # Reports, status and metrics

    def state(self) -> ConfigurationState:
        revisions = self.plans.revisions
        state = self.source.describe()
        refused = self._refusal.get(state.latest, state.refused)
        if self._held_back:
            refused = f"{self._held_back} ({decisions.remedy_for(decisions.REFUSED_BY_PEER)})"
        has_left = bool(revisions.failure and revisions.findings)
        state = replace(
            state,
            version="" if self._held_back else revisions.active.version,
            refused=refused,
            activating=revisions.phase == "restarting",
            watching=self._clients.is_watching,
            undone=bool(state.latest)
            and state.latest == (revisions.latest if has_left else self._stuck_at),
            note=self._clients.note,
            rolled_back=revisions.rollback.version,
            needs_restart=tuple(self.plans.needs_restart),
            reload_due=self._is_reload_due,
            secrets_unread=self._credentials.unread,
        )
        candidate = self._candidate
        if candidate is None or self.pending_version != state.latest:
            return state
        state = replace(state, needs_restart=tuple(candidate.needs_restart))
        if candidate.is_announced or candidate.decision is None:
            return replace(state, activating=True)
        pending = candidate.decision.reason
        if candidate.decision.until_ms:
            pending += f" until {self._format_time(candidate.decision.until_ms)}"
        return replace(state, pending=pending)

    def _format_time(self, at_ms: int) -> str:
        return time.strftime("%H:%M:%S", time.localtime(self._context.unix_s(at_ms)))

    def _canary_problems(self) -> Iterator[str]:
        """Yield why other nodes must not follow this one to its revision, the worst first."""
        if self.plans.processes_lost():
            yield "a process crashed or hung"
        yield from self._workers.problems(time.monotonic()).values()
        if servers := self._precheck.problem():
            yield servers
        is_isolated = self._context.role == "edge" and self._regions.health.isolated
        if is_isolated and not self._precheck.baseline.was_isolated:
            yield "it sees no region up"

    def report(self) -> Mapping[str, object]:
        revisions = self.plans.revisions
        state = self.state()
        state = replace(state, refused=state.refused[:TEXT_MAX])
        if revisions.phase == "joining":  # two new nodes must not vouch for each other
            state = replace(state, version="")
        own = ConfigurationReport(
            state,
            self.plans.since_ms,
            problem=next(self._canary_problems(), ""),
            changes_region=self._changes_region.get(state.latest),
            rises=self._clients.rises,
        )
        report: dict[str, object] = {CONFIGURATION.name: to_json(own)}
        if revisions.rollback.at_ms:
            report[ROLLBACK.name] = list(astuple(revisions.rollback))
        return report

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        state = self.state()
        if refused := state.refused:
            use = "stays" if state.version == self._stuck_at != "" else "isn't"
            text = f"the new configuration {use} in use at {{nodes}}: {refused}"
            yield Problem("config_refused", "configuration", text)
        yield from self._credentials.problems()

    def describe(self) -> RolloutStatus:
        return RolloutStatus(self.state(), ReloadCounts(**self._reload_counts))

    def gauge(self, put: Callable[..., None]) -> None:
        for result, count in self._reload_counts.items():
            put("gslb_config_reloads_total", count, result=result)

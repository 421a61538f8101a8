"""Carries out reloads and rollbacks, so that no change reaches all edges or regions at once.

One reload runs at a time. Requests that arrive meanwhile share the next one, which reads the files
after they arrived. So the newest files win, and any number of requests costs at most two reloads.
The rules are in decisions.py and canary.py. A bundle takes the place of the files: see source.py.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from gslb.admin.reload_responses import ReloadResult
from gslb.common.events import emit
from gslb.common.json_documents import json_fields
from gslb.common.lww_map import AHEAD_MAX_MS
from gslb.config.files.accepted import Accepted, Rollback
from gslb.config.files.texts import PackedTexts
from gslb.config.schema.config import Config
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.control.rollout import decisions
from gslb.control.rollout.canary import (
    Canary,
    CanaryDecision,
    CanaryStep,
    evaluate_canary,
    has_passed_canary,
)
from gslb.control.rollout.client_precheck import check_clients
from gslb.control.rollout.config_versions import ConfigVersions
from gslb.control.rollout.decisions import ReloadRequest
from gslb.control.rollout.models import (
    CONFIGURATION,
    ROLLBACK,
    ConfigurationReport,
    ConfigurationState,
    ReloadCounts,
    RolloutStatus,
)
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.control.rollout.source import ConfigSource
from gslb.errors import ConfigError, ConfigProblem
from gslb.model import AdminAccess
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.shared_memory import HUPS, HUPS_ANSWERED

CHECK_INTERVAL_S = 1.0
# How long to wait for the canary's report: `gslb reload` reloads that node just before this one.
REPORT_WAIT_MAX_S = 2.0
REPORT_POLL_S = 0.05
ANNOUNCE_S = 1.0  # an urgent value reaches a distant Redis in this time

log = logging.getLogger("gslb.control")


@dataclass(frozen=True, slots=True)
class _PendingConfig:
    """A new configuration that waits for its canary.

    Attributes:
        config: The loaded configuration.
        texts: Its source texts.
        canary: The canary that this node follows.
        decision: The result of the last evaluation of that canary.
        confirmed: Whether an operator has accepted the configuration regardless of its impact.
    """

    config: Config
    texts: PackedTexts
    canary: Canary
    decision: CanaryDecision
    confirmed: bool


class Reloads(Component):
    """Decides whether and when a node applies a new configuration, and rolls it back.

    `reload` reads the files and checks their impact on clients and servers. It then applies them,
    refuses them, or keeps them pending until another node has tried them as the canary. `run`
    finishes pending reloads in the background, and follows the rollbacks of other nodes.

    Attributes:
        refused: Why the configuration on disk is not in use; "" if it is, or is pending.
        source: Provides the newest bundle, if the node doesn't use its files.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        precheck: ServerPreCheck,
        workers: WorkerMonitor,
        regions: RegionMonitor,
        versions: ConfigVersions,
        sign_config: Callable[[Config], Awaitable[None]],
    ) -> None:
        self._sign_config = sign_config
        self._context = context
        self.plans = plans
        self._precheck = precheck
        self._workers = workers
        self._regions = regions
        self._versions = versions
        self._members = versions.members
        self._header = context.scoreboard.rows[0].header
        self._directory = str(context.config_directory)
        self.refused = ""
        self.source = ConfigSource(context.config_directory, lambda: plans.accepted, context.unix_s)
        self._author = ""  # of the last reload, whose configuration may be applied much later
        self._reload_counts = {"ok": 0, "refused": 0}
        # The reload that is queued, but hasn't begun to read the files yet.
        self._next: asyncio.Task[ReloadResult] | None = None
        self._queued_requests: list[ReloadRequest] = []  # `_next` will carry these out
        self._pending: _PendingConfig | None = None
        # The refused version that other nodes must not wait for: see ConfigurationReport.
        self._refused_version = ""
        self._announced: ConfigurationReport | None = None  # see `_apply_as_canary`
        # Whether this process has yet to finish a reload that was due when it started.
        self._is_reload_due = self._needs_reload()
        # Whether this node reached no region when the active configuration was applied.
        self._was_isolated = False

    async def prepare(self) -> None:
        """Watch the servers as after a reload, if the node starts with a new configuration."""
        self.source.restore(self._context.directory)
        self._is_reload_due = self._needs_reload()
        saved = Accepted.saved(self._context.directory)
        if saved.current.version != self.plans.accepted.current.version:
            self._precheck.watch(self.plans.config.reload.canary)

    async def run(self) -> None:
        """Follow rollbacks at other nodes, end canaries, and watch the servers."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            async with self.plans.reload_lock:
                await self._follow_rollback()
                if self._pending is not None:
                    await self._check_pending(self._pending)
                await self._roll_back_if_servers_lost()

    def access(self) -> AdminAccess:
        """Return the settings for access to the admin API.

        Those of a pending configuration apply at once, because they don't affect clients.
        """
        config = self.plans.config if self._pending is None else self._pending.config
        return config.admin

    @property
    def pending_version(self) -> str:
        """The version that waits for its canary; "" if there is none."""
        return "" if self._pending is None else self._pending.texts.version

    @property
    def _source_name(self) -> Literal["files", "bundles"]:
        return "bundles" if self.source.is_bundles else "files"

    # Reloads

    async def reload(self, request: ReloadRequest | None = None) -> ReloadResult:
        """Read the configuration files, and apply them or start their canary.

        The files are always read after this call has begun.

        The options of `request` apply to all callers that share this reload.

        Raises:
            ConfigError: The configuration was refused, and nothing has changed.
        """
        if request is not None:
            self._queued_requests.append(request)
        if self._next is None:
            self._next = asyncio.create_task(self._reload_next())
        return await asyncio.shield(self._next)

    def has_missed_reload(self) -> bool:
        """Return whether a new control process must make up for a reload that was missed.

        That is the case if a configuration is pending, or if no control process has handled the
        last SIGHUP. Each SIGHUP counts only once, since it may be what ended the last process.
        """
        missed = self._needs_reload()
        self._header[HUPS_ANSWERED] = self._header[HUPS]
        return missed

    def _needs_reload(self) -> bool:
        has_new_hup = self._header[HUPS] != self._header[HUPS_ANSWERED]
        # BundleSync takes up a pending bundle, once it knows that this is still the newest.
        return has_new_hup or (bool(self.plans.accepted.pending) and not self.source.is_bundles)

    async def _reload_next(self) -> ReloadResult:
        """Wait until the running reload has ended, and then carry out the queued requests."""
        async with self.plans.reload_lock:
            self._next = None  # from here on, this reload may miss changes of the files
            requests = self._queued_requests
            self._queued_requests = []
            hups = self._header[HUPS]
            try:
                return replace(await self._reload(requests), source=self._source_name)
            except ConfigError as error:
                self._record_refusal(error.summary, str(error))
                raise
            finally:
                self._header[HUPS_ANSWERED] = hups
                self._is_reload_due = False
                self._members.own_changed.send()

    async def _reload(self, requests: Sequence[ReloadRequest]) -> ReloadResult:
        """Reload the files, or else the newest bundle."""
        self.source.read_keys()
        # A node that was cut off learns of a bundle and of its rollback at the same time.
        if self.source.is_bundles:
            await self._follow_rollback()
        bundle = self.source.texts()
        if bundle is None:
            return await self._roll_out(*await self.plans.read(), requests)
        if bundle.version == self.plans.accepted.current.version:
            return await self._roll_out(*await self.plans.read(bundle), requests)
        self._refused_version = ""
        try:
            config, _ = await self.plans.read(bundle, is_new=True)
            return await self._roll_out(
                config, bundle, [*requests, decisions.signed_request(bundle)]
            )
        except ConfigError:
            self._refused_version = bundle.version
            self._pending = None
            raise

    async def _roll_out(
        self, config: Config, texts: PackedTexts, requests: Sequence[ReloadRequest]
    ) -> ReloadResult:
        """Check a configuration, and apply it at once or through a canary."""
        is_new = texts.version != self.plans.accepted.current.version
        confirmation = next((request for request in requests if request.accept), None)
        confirmed = confirmation is not None
        self._author = next((request.author for request in requests if request.author), "")
        if confirmation is None:
            await self._run_prechecks(config, texts, requests, is_new=is_new)
        elif is_new:
            author = confirmation.author or "an operator"
            log.warning("%s confirms the new configuration, regardless of its impact", author)
        self.refused = ""

        if is_new and not self._has_missed_canary(config, texts):
            urgent = next((request for request in requests if request.skip_canary), None)
            role = self._context.role
            if urgent is not None:
                author = urgent.author or "an operator"
                log.warning("%s applies the new configuration at once, without a canary", author)
            elif decisions.needs_canary(config, role, has_shared_store=self._members.has_store):
                return await self._reload_with_canary(config, texts, confirmed=confirmed)
        return await self._apply(config, texts, confirmed=confirmed)

    async def _run_prechecks(
        self, config: Config, texts: PackedTexts, requests: Sequence[ReloadRequest], *, is_new: bool
    ) -> None:
        """Raise ConfigError if this configuration needs an operator's confirmation."""
        accepted = self.plans.accepted
        if decisions.is_rolled_back(accepted, texts.version):
            raise ConfigError([decisions.rolled_back_error(self._directory, accepted.rollback)])
        if not any(request.catches_up_with == texts.version for request in requests):
            await check_clients(self.plans, config, self._context.config_directory)
        if is_new:
            await self._check_servers(config, texts)

    async def _apply(self, config: Config, texts: PackedTexts, *, confirmed: bool) -> ReloadResult:
        """Make `config` the active configuration. Raises ConfigError if it can't be served."""
        if problems := await self._regions.names.resolve_new(config):
            raise ConfigError(problems)
        await self._sign_config(config)
        self._pending = None
        now_ms = self._context.now_ms()
        accepted = decisions.after_reload(self.plans.accepted, texts, now_ms, confirmed=confirmed)
        await self.plans.open_databases(config)
        if confirmed or texts.version != self.plans.accepted.current.version:
            self._refused_version = ""
            self._precheck.watch(config.reload.canary, confirmed=confirmed)
        self._was_isolated = self._regions.health.isolated
        self._reload_counts["ok"] += 1
        return await self.plans.apply(config, accepted, self._author)

    def _record_refusal(self, summary: str, reason: str) -> None:
        """Count and log a refused configuration. `/status` shows `summary`, the log `reason`."""
        self._reload_counts["refused"] += 1
        self.refused = summary
        text = "the new configuration is refused; the previous one stays active"
        emit(
            log,
            "configuration",
            self._directory,
            "refused",
            text,
            level=logging.ERROR,
            reason=reason,
        )

    @property
    def _skip_canary_hint(self) -> str:
        command = "apply" if self.source.is_bundles else "reload"
        return f"`gslb {command} --skip-canary` applies it anyway"

    # Canaries

    def _has_missed_canary(self, config: Config, texts: PackedTexts) -> bool:
        """Return whether this is a bundle whose canary was over before this node could try it."""
        if not texts.manifest or texts.version == self.pending_version:
            return False
        others = (self._versions.running() or {}).values()
        canary_ms = int(config.reload.canary * 1000)
        return has_passed_canary(texts.version, others, canary_ms, self._context.now_ms())

    async def _reload_with_canary(
        self, config: Config, texts: PackedTexts, *, confirmed: bool
    ) -> ReloadResult:
        """Apply a new configuration if it is this node's turn, or else keep it pending."""
        if self._pending is not None and self._pending.texts.version == texts.version:
            canary = self._pending.canary
        else:
            canary = Canary(texts.version, self._context.now_ms(), int(config.reload.canary * 1000))
        decision = await self._await_canary_report(config, canary)

        if decision.step is CanaryStep.WAIT:
            await self._keep_pending(_PendingConfig(config, texts, canary, decision, confirmed))
            return ReloadResult(
                self.plans.plan.generation,
                needs_restart=[f"{key} changed" for key in self.plans.needs_restart_for(config)],
                pending=self._describe_decision(decision),
            )
        if decision.step is CanaryStep.REFUSE:
            self._pending = None
            await self.plans.save_accepted(replace(self.plans.accepted, pending=texts.version))
            reason = self._describe_decision(decision)
            raise ConfigError(
                [ConfigProblem(self._directory, 0, "", reason, self._skip_canary_hint)]
            )

        followers = self._versions.followers(decisions.canary_order(config, self._context.role))
        until = self._format_time(self._context.now_ms() + canary.duration_ms)
        result = await self._apply_as_canary(config, texts, confirmed=confirmed)
        if not followers:
            return result
        names = ", ".join(followers)
        return replace(result, canary=f"it is the canary until {until}, then {names} can follow")

    async def _apply_as_canary(
        self, config: Config, texts: PackedTexts, *, confirmed: bool
    ) -> ReloadResult:
        """Apply a configuration when it is this node's turn. Raises ConfigError.

        A bundle is reported as in use shortly before it is. If it killed this node at once, the
        others would otherwise choose the next canary, and so die one after another.
        """
        order = decisions.canary_order(config, self._context.role)
        try:
            if texts.manifest and self._members.has_store and self._versions.followers(order):
                self._announced = ConfigurationReport(self._context.now_ms(), texts.version)
                self._members.own_changed.send()
                await asyncio.sleep(ANNOUNCE_S)
            return await self._apply(config, texts, confirmed=confirmed)
        finally:
            self._announced = None

    async def _await_canary_report(self, config: Config, canary: Canary) -> CanaryDecision:
        """Evaluate a canary, and wait up to REPORT_WAIT_MAX_S for it to begin.

        If the canary node doesn't seem to use the configuration, or has refused it before, its next
        report may show that it does.
        """
        deadline = time.monotonic() + REPORT_WAIT_MAX_S
        while True:
            decision = self._evaluate_canary(config, canary)
            if (
                decision.step is CanaryStep.APPLY
                or decision.until_ms
                or time.monotonic() >= deadline
            ):
                return decision
            await asyncio.sleep(REPORT_POLL_S)

    def _evaluate_canary(self, config: Config, canary: Canary) -> CanaryDecision:
        context = self._context
        order = decisions.canary_order(config, context.role)
        return evaluate_canary(
            canary, context.node, order, self._versions.running(), context.now_ms()
        )

    async def _keep_pending(self, pending: _PendingConfig) -> None:
        """Remember a configuration that waits for its canary, and log why it waits."""
        if self._pending is None or self._pending.decision.reason != pending.decision.reason:
            text = f"the new configuration is pending: {self._describe_decision(pending.decision)}"
            emit(log, "configuration", self._directory, "pending", text)
        self._pending = pending
        await self.plans.save_accepted(replace(self.plans.accepted, pending=pending.texts.version))

    async def _check_pending(self, pending: _PendingConfig) -> None:
        """Apply the pending configuration if its canary has passed; refuse it if that failed."""
        if not self.source.allows(pending.texts.version):
            self._pending = None  # a newer bundle has arrived
            return
        decision = self._evaluate_canary(pending.config, pending.canary)
        if decision.step is CanaryStep.WAIT:
            canary = replace(
                pending.canary, canary_node=decision.canary_node or pending.canary.canary_node
            )
            await self._keep_pending(replace(pending, decision=decision, canary=canary))
        elif decision.step is CanaryStep.REFUSE:
            self._drop_pending(pending)
            reason = self._describe_decision(decision)
            self._record_refusal(f"{reason} ({self._skip_canary_hint})", reason)
        else:
            try:
                if not pending.confirmed:
                    await self._check_servers(pending.config, pending.texts)
                await self._apply_as_canary(
                    pending.config, pending.texts, confirmed=pending.confirmed
                )
            except ConfigError as error:
                self._drop_pending(pending)
                self._record_refusal(error.summary, str(error))

    def _drop_pending(self, pending: _PendingConfig) -> None:
        """Give up a pending configuration. With a bundle, the nodes that follow this one do, too."""
        self._pending = None
        if pending.texts.manifest:
            self._refused_version = pending.texts.version

    # Rollbacks

    async def roll_back(self, author: str = "") -> ReloadResult:
        """Return to the previous configuration, here and at all nodes with the same version.

        If a configuration is pending, it is dropped instead. A second rollback changes nothing, and
        the files on disk are never changed. With bundles, it always undoes the newest one.

        Raises:
            ConfigError: There is no previous configuration, or it can't be used any more.
        """
        async with self.plans.reload_lock:
            rollback = self._requested_rollback(author)
            result = await self._apply_rollback(rollback)
            self._members.own_changed.send()
            return replace(result, source=self._source_name)

    def _requested_rollback(self, author: str) -> Rollback:
        """Return the rollback that an operator requests now, or raise ConfigError."""
        accepted = self.plans.accepted
        now_ms = self._context.now_ms()
        if self.source.is_bundles:
            if not self.source.newest.version:
                raise ConfigError([decisions.no_bundle_error(self._directory)])
            return decisions.new_rollback(accepted, self.source.newest.version, author, now_ms)
        rollback = decisions.requested_rollback(accepted, self.pending_version, author, now_ms)
        if rollback is None:
            raise ConfigError([decisions.no_previous_error(self._directory)])
        return rollback

    async def _follow_rollback(self) -> None:
        """Carry out a rollback that an operator has requested at another node."""
        accepted = self.plans.accepted
        rollback = self._latest_rollback()
        if rollback == accepted.rollback:
            return
        if self.source.is_bundles:
            must_roll_back = self.source.allows(rollback.version) and not self.source.is_rolled_back
        else:
            must_roll_back = decisions.must_roll_back(accepted, self.pending_version, rollback)
        if must_roll_back:
            try:
                await self._apply_rollback(rollback)
            except ConfigError as error:
                self._record_refusal(error.summary, str(error))
            else:
                return
        await self.plans.save_accepted(replace(accepted, rollback=rollback))

    async def _apply_rollback(self, rollback: Rollback) -> ReloadResult:
        """Drop the pending configuration, or roll back the active one. Raises ConfigError."""
        author = rollback.author or "an operator"
        text = f"{author} rolls back the configuration {rollback.version}"
        emit(log, "configuration", self._directory, "rolled back", text, author=rollback.author)
        accepted = replace(self.plans.accepted, rollback=rollback, auto_rolled_back="")
        if self.source.is_bundles:
            self.refused = ""
            is_in_use = accepted.current.version == rollback.version
        else:
            self.refused = str(decisions.rolled_back_error(self._directory, rollback))
            is_in_use = self.pending_version != rollback.version
        if not is_in_use:
            self._pending = None
            await self.plans.save_accepted(replace(accepted, pending=""))
            return ReloadResult(self.plans.plan.generation)
        return await self._restore_previous(accepted)

    async def _restore_previous(self, accepted: Accepted) -> ReloadResult:
        """Apply `accepted.previous`. Raises ConfigError if it can't be loaded any more."""
        self._precheck.watch(0.0)
        config, texts = await self.plans.read(accepted.previous)
        # A name that can't be resolved doesn't stop a rollback: its last addresses are still known.
        await self._regions.names.resolve_new(config)
        await self._sign_config(config)
        # With the same paths, the open databases stay, since those on disk may have been refused.
        if config.geo != self.plans.config.geo:
            await self.plans.open_databases(config)
        return await self.plans.apply(config, replace(accepted, current=texts))

    # The bundle that the newest one replaces

    async def keep_as_previous(self, bundle: PackedTexts, expected: Accepted) -> None:
        """Make a bundle the target of a rollback, if the node's state is still `expected`."""
        async with self.plans.reload_lock:
            if self.plans.accepted == expected:
                await self.plans.save_accepted(replace(expected, previous=bundle))

    async def fall_back_to(self, bundle: PackedTexts, expected: Accepted) -> bool:
        """Use a bundle as after a rollback to it, if the node's state is still `expected`.

        Returns:
            False if it can't be loaded.
        """
        async with self.plans.reload_lock:
            if self.plans.accepted != expected:
                return True
            try:
                await self._restore_previous(replace(expected, previous=bundle))
            except ConfigError as error:
                self._record_refusal(error.summary, str(error))
                return False
            return True

    # Clients without servers

    async def _check_servers(self, config: Config, texts: PackedTexts) -> None:
        """Raise ConfigError if clients would lose their last server, or did with this version."""
        accepted = self.plans.accepted
        if texts.version == accepted.auto_rolled_back:
            problems = [decisions.servers_lost_error(self._directory)]
        else:
            problems = await self._precheck.check(config)
        self._refused_version = texts.version if problems else ""
        if problems:
            # A restart must not apply it, either.
            await self.plans.save_accepted(replace(accepted, pending=texts.version))
            raise ConfigError(problems)

    async def _roll_back_if_servers_lost(self) -> None:
        """Return to the previous configuration if the new one has left clients without servers."""
        accepted = self.plans.accepted
        try:
            problems = await self._precheck.lost_servers()
            if problems:
                version = accepted.current.version
                self._refused_version = version
                self._record_refusal(ConfigError(problems).summary, "\n".join(map(str, problems)))
                await self._restore_previous(
                    replace(accepted, pending=version, auto_rolled_back=version)
                )
        except ConfigError as error:
            self._precheck.watch(0.0)
            log.warning(
                "the previous configuration can't be used any more", extra={"reason": str(error)}
            )

    # Reports between nodes

    def _canary_problems(self) -> Iterator[str]:
        """Yield why other nodes must not follow this one to the active configuration."""
        is_isolated = self._context.role == "edge" and self._regions.health.isolated
        yield from decisions.canary_problems(
            process_lost=self.plans.processes_lost(),
            workers=self._workers.problems(time.monotonic()).values(),
            servers=self._precheck.problem(),
            became_isolated=is_isolated and not self._was_isolated,
        )

    def report(self) -> Mapping[str, object]:
        accepted = self.plans.accepted
        configuration = ConfigurationReport(
            version=accepted.current.version,
            since_ms=self.plans.since_ms,
            problem=next(self._canary_problems(), ""),
            refused=self._refused_version,
        )
        if self._announced and self._announced.version != accepted.current.version:
            configuration = self._announced
        report: dict[str, object] = {CONFIGURATION.name: json_fields(configuration)}
        if accepted.rollback.at_ms:
            report[ROLLBACK.name] = accepted.rollback.to_json()
        return report

    def _latest_rollback(self) -> Rollback:
        """Return the rollback that supersedes all others, even if its node has failed since."""
        latest = self.plans.accepted.rollback
        for member in self._members.known.values():
            reported = member.get(ROLLBACK)
            if reported is None or reported.at_ms >= self._context.now_ms() + AHEAD_MAX_MS:
                continue
            rollback = Rollback(reported.version, reported.at_ms, reported.author)
            if decisions.supersedes(rollback, latest, self.source.newest.version):
                latest = rollback
        return latest

    # Status and metrics

    def _describe_decision(self, decision: CanaryDecision) -> str:
        if decision.is_canary_behind and not self.source.is_bundles:
            return f"{decision.reason}: run `gslb reload` there, too"
        if not decision.until_ms:
            return decision.reason
        return f"{decision.reason} until {self._format_time(decision.until_ms)}"

    def _format_time(self, at_ms: int) -> str:
        return time.strftime("%H:%M:%S", time.localtime(self._context.unix_s(at_ms)))

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self.refused:
            # Without the directory, there is more room for the remedy.
            reason = re.sub(rf"(^|; ){re.escape(self._directory)}(/|: )", r"\1", self.refused)
            text = f"the new configuration isn't in use at {{nodes}}: {reason}"
            yield Problem("config_refused", "configuration", text)

    def describe(self) -> RolloutStatus:
        if self._pending is None:
            pending = ""
            needs_restart = self.plans.needs_restart
        else:
            pending = self._describe_decision(self._pending.decision)
            needs_restart = self.plans.needs_restart_for(self._pending.config)
        configuration = ConfigurationState(
            version=self.plans.accepted.current.version,
            source=self._source_name,
            refused=self.refused,
            pending=pending,
            needs_restart=needs_restart,
            reload_due=self._is_reload_due,
        )
        return RolloutStatus(configuration, ReloadCounts(**self._reload_counts))

    def gauge(self, put: Callable[..., None]) -> None:
        for result, count in self._reload_counts.items():
            put("gslb_config_reloads_total", count, result=result)

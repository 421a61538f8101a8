"""Makes a node use the revision that its state asks for, and judges it while it is on trial.

transitions.py has the states, and judgement.py the rules for clients. The state may change at any
time, as when a command aborts. The work here follows it, one job at a time.

For example, `gslb apply` changes a route. Twice a second, `run` does what the state asks for:

1. The candidate is "checking". `_stage` loads it with this host's secrets, and looks for findings.
2. It is "trying". `_activate` records the baseline, and gives the workers a new Plan. If a setting
   needed a restart in place, `_finish_restart` would now request that.
3. `_judge` finds that the route fails its clients, and ends the candidate.
4. The state now asks for the confirmed revision, so `_activate` switches to it. Going back needs no
   code of its own.

A trial of `gslb apply` keeps the credentials of the confirmed revision. After the confirmation, the
old shared keys stay valid for a short *overlap*, because nodes don't all switch at the same moment.
__init__.py defines the other terms.

Reloads that arrive during another one share the next, which reads the files after they arrived. So the
newest files win, and any number of requests costs at most two reloads.
"""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from gslb.admin.reload_responses import ReloadResult
from gslb.common.events import RESTART_REFUSED, emit
from gslb.common.json_documents import to_json
from gslb.common.text import some_names
from gslb.config.files import credentials
from gslb.config.files.bundle import manifest_of, serial_at
from gslb.config.files.deploy_keys import has_public_keys, read_public_keys, still_listed
from gslb.config.files.revisions import (
    STATE_FILE,
    Baseline,
    CandidateRevision,
    Declined,
    LoadedRevision,
    Revisions,
)
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.load import load
from gslb.config.requests.changes import reopened
from gslb.config.schema.config import Config
from gslb.control.cluster.members import DISCOVERY_S, Members
from gslb.control.cluster.nodes.worker_monitor import WorkerMonitor
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.control.rollout import judgement, transitions
from gslb.control.rollout.client_precheck import client_findings, rollback_findings
from gslb.control.rollout.client_watch import ClientWatch
from gslb.control.rollout.judgement import ISOLATED, QUIET_S
from gslb.control.rollout.models import (
    CONFIGURATION,
    KEY_PREFIX,
    NAMES_MAX,
    TEXT_MAX,
    CandidateState,
    ConfigurationState,
    ReloadCounts,
    RolloutStatus,
)
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.control.rollout.start_wait import StartWaitControl
from gslb.errors import ConfigError, ConfigProblem
from gslb.model.findings import ConfigFinding, accept_option, refuse_unaccepted, unaccepted
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.shared_memory import HUPS, HUPS_ANSWERED, READY

RESTART_POLL_S = 0.05
# An urgent value reaches a distant Redis in this time. A node waits for that before a change that
# could cut it off, since it may be the only one that passes on the command's step.
ANNOUNCE_S = 1.0
OVERLAP_S = 5.0  # all nodes get a confirmation within this time, and sign with its keys
SWITCH_MAX_S = 30.0  # the workers of a busy node switch to the largest configuration in this time
CATCH_UP_MAX_S = 60.0  # an edge that is outdated for longer pages

log = logging.getLogger("gslb.control")


@dataclass(frozen=True, slots=True)
class ReloadRequest:
    """The options of a reload.

    Attributes:
        accepted: The findings that the operator accepts: see model/findings.py.
        skip_canary: Confirm it without a trial.
        author: The operator.
    """

    accepted: frozenset[str] = frozenset()
    skip_canary: bool = False
    author: str = ""


def merged(requests: Sequence[ReloadRequest]) -> ReloadRequest:
    """Return the options of a reload that several requests share."""
    # The log must name who has bypassed a check.
    bypassing = [request for request in requests if request.accepted or request.skip_canary]
    return ReloadRequest(
        accepted=frozenset(name for request in requests for name in request.accepted),
        skip_canary=any(request.skip_canary for request in requests),
        author=next((each.author for each in (*bypassing, *requests) if each.author), ""),
    )


class Rollout(Component):
    """Stages, activates and judges the revisions of one node.

    Attributes:
        is_leaving: Whether the node is being stopped, and not restarted in place.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        precheck: ServerPreCheck,
        clients: ClientWatch,
        workers: WorkerMonitor,
        regions: RegionMonitor,
        members: Members,
        sign_config: Callable[[Config], Awaitable[None]],
        start_wait: StartWaitControl,
    ) -> None:
        self.start_wait = start_wait
        self._sign_config = sign_config
        self._context = context
        self.plans = plans
        self._precheck = precheck
        self._clients = clients
        self._workers = workers
        self._regions = regions
        self._members = members
        self._header = context.scoreboard.rows[0].header
        self._directory = str(context.config_directory)
        self._started_at = time.monotonic()
        self._has_key_file = False
        self.is_leaving = False

        # The loaded configurations of the confirmed revision and the candidate, by version. With
        # these, a node can go back even if a file that its confirmed revision names is gone.
        self._configs: dict[str, Config] = {}
        if plans.loaded.credentials == "own":
            self._configs[plans.loaded.version] = plans.config
        self._baseline = Baseline()
        self._overlap_until = 0.0
        self._unusable: LoadedRevision | None = None  # the confirmed one, if it can't be used
        self._refusal: str | None = None  # why the node can't use that, or can't read its secrets
        self._newest_since = self._started_at
        # What the last undo of a trial has opened again; None while that is being worked out.
        self._reopened: str | None = ""

        self._reload_counts = {"ok": 0, "refused": 0}
        # The reload that is queued, but hasn't begun to read the files yet.
        self._next: asyncio.Task[ReloadResult] | None = None
        self._queued_requests: list[ReloadRequest] = []  # `_next` will carry these out
        # Whether this process has yet to finish a reload that was due when it started.
        self._is_reload_due = False

    async def prepare(self) -> None:
        """Read the deploy keys, and continue a trial from before a restart in place."""
        try:
            self._read_keys()
        except ConfigError as error:
            self._has_key_file = True
            log.error("this node accepts no bundle", extra={"reason": str(error)})
        self._is_reload_due = self._header[HUPS] != self._header[HUPS_ANSWERED]
        if candidate := self.plans.revisions.on_trial:
            self._watch(candidate.baseline)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self.start_wait.check_interval_s)
            async with self.plans.reload_lock:
                self._join()
                # Otherwise other nodes may yet report a newer confirmation.
                if not self.is_starting or self.start_wait.knows_newest():
                    self.update(transitions.catching_up(self.plans.revisions))
                with contextlib.suppress(ConfigError):  # it is logged and reported
                    await self._activate()
                    await self._finish_restart()
                    await self._stage()
                    await self._judge()
                await self.plans.save()

    async def stop(self) -> None:
        """Forget a trial of the node's own. A planned stop says nothing against the revision."""
        revisions = self.plans.revisions
        if self.is_leaving and revisions.pending and not revisions.is_from_apply:
            self.plans.set_revisions(replace(revisions, candidate=None, restart=""))
        await self.plans.save()

    @property
    def is_starting(self) -> bool:
        """Whether the reports of the other nodes may be about to arrive."""
        return self._members.is_discovering(self._started_at, time.monotonic())

    @property
    def uses_bundles(self) -> bool:
        """Whether the node ignores its YAML files."""
        return self._has_key_file and self.plans.revisions.has_bundles

    @property
    def _is_joining(self) -> bool:
        return self._has_key_file and self.plans.revisions.is_joining

    def _join(self) -> None:
        if not self._is_joining:
            return
        states = self._members.values(CONFIGURATION, time.monotonic()).values()
        self.update(transitions.joined(self.plans.revisions, [one.newest for one in states if one]))
        if not self.plans.revisions.is_joining:
            log.info("no other node knows of a bundle, so this node trusts the tokens in its files")

    def update(self, revisions: Revisions) -> None:
        """Replace the state, and log the end of a candidate. The node then follows."""
        before = self.plans.revisions
        if revisions == before:
            return
        self.plans.set_revisions(revisions)
        self._members.own_changed.send()
        if revisions.newest.version != before.newest.version:
            self._newest_since = time.monotonic()
        if revisions.confirmed != before.confirmed:
            self._clients.confirm()
        versions = revisions.confirmed.version, revisions.pending and revisions.pending.version
        self._configs = {key: one for key, one in self._configs.items() if key in versions}

        declined = revisions.declined
        if declined.cause != "rollback" and declined.reason and declined != before.declined:
            self._log_refusal(declined.reason)
        candidate = revisions.candidate
        has_ended = (
            candidate is not None and not revisions.pending and candidate != before.candidate
        )
        if candidate and has_ended and not candidate.is_aborted:
            self._log_refusal(candidate.reason)

    def _log_refusal(self, reason: str) -> None:
        self._reload_counts["refused"] += 1
        text = "the new configuration is refused; the node uses its confirmed one"
        self._emit("refused", text, level=logging.ERROR, reason=reason)

    def _emit(self, state: str, text: str, **details: Any) -> None:
        emit(log, "configuration", self._directory, state, text, **details)

    def _error(self, text: str, remedy: str = "") -> ConfigError:
        return ConfigError([ConfigProblem(self._directory, 0, "", text, remedy)])

    def _read_keys(self) -> None:
        """Read `deploy.pub`. Raises ConfigError, but even then a removed key is void."""
        directory = self._context.config_directory
        try:
            keys = read_public_keys(directory)
        except ConfigError:
            remaining = still_listed(directory, self.plans.deploy_keys)
            if remaining != self.plans.deploy_keys:
                self._trust(remaining)
            raise
        self._has_key_file = has_public_keys(directory)
        self._trust(keys)

    def _trust(self, keys: tuple[str, ...]) -> None:
        self.plans.deploy_keys = keys
        serial_now = serial_at(self._context.unix_s())
        self.update(transitions.with_keys(self.plans.revisions, keys, serial_now))

    # Reloads

    async def reload(self, request: ReloadRequest | None = None) -> ReloadResult:
        """Begin a trial of the files. A node with bundles reads only its secrets again.

        They are read after this call has begun. `request` applies to all callers that share the reload.

        Raises:
            ConfigError: They were refused, and nothing has changed.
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
        missed = self._header[HUPS] != self._header[HUPS_ANSWERED]
        self._header[HUPS_ANSWERED] = self._header[HUPS]
        return missed

    async def _reload_next(self) -> ReloadResult:
        """Wait until the running job has ended, and then carry out the queued requests."""
        async with self.plans.reload_lock:
            self._next = None  # from here on, this reload may miss changes of the files
            request = merged(self._queued_requests)
            self._queued_requests = []
            hups = self._header[HUPS]
            try:
                with contextlib.suppress(ConfigError):
                    await self._finish_restart()
                with self._recording_refusal():
                    self._read_keys()
                await (self._reload_secrets() if self.uses_bundles else self._reload_files(request))
                self._reload_counts["ok"] += 1
                ignores_edits = self.uses_bundles and await self._notice_edits()
                return ReloadResult(self._context.node, self.plans.plan.generation, ignores_edits)
            finally:
                await self.plans.save()
                self._header[HUPS_ANSWERED] = hups
                self._is_reload_due = False
                self._members.own_changed.send()

    @contextlib.contextmanager
    def _recording_refusal(self) -> Iterator[None]:
        """Record a ConfigError that no candidate has caused."""
        try:
            yield
        except ConfigError as error:
            self._refusal = error.summary_in(self._directory)
            self._log_refusal("\n".join(one.public_text for one in error.problems))
            raise

    async def _reload_secrets(self) -> None:
        """Read the secrets of the revisions in use again, and retry a bundle that has failed."""
        revisions = self.plans.revisions
        self._unusable = None
        if revisions.declined.cause != "rollback":
            revisions = replace(revisions, declined=Declined())
        revisions = transitions.with_texts(revisions, transitions.held_texts(revisions))
        self.update(transitions.catching_up(revisions))

        revisions = self.plans.revisions
        needed = (
            [revisions.active, revisions.confirmed]
            if revisions.is_from_apply
            else [revisions.active]
        )
        with self._recording_refusal():
            try:
                configs = {one.version: (await self.plans.read(one))[0] for one in needed}
            except ConfigError:
                if revisions.active == revisions.confirmed or revisions.is_from_apply:
                    raise
                # The newest bundle still lacks something, but a replaced key must not stay in use.
                with contextlib.suppress(ConfigError):
                    await self._activate()
                configs = {
                    revisions.confirmed.version: (await self.plans.read(revisions.confirmed))[0]
                }
        self._configs = configs
        await self._activate(is_reload=True)
        await self._judge()

    async def _notice_edits(self) -> bool:
        """Return whether the ignored files have changed since the last reload, to other texts."""
        context = self._context
        active = self.plans.revisions.active

        def read() -> tuple[str, bool]:
            texts = ConfigTexts(context.config_directory)
            with contextlib.suppress(ConfigError):  # loading only finds the files that belong to it
                load(
                    texts.directory,
                    environment=context.environment,
                    zones=context.zones,
                    texts=texts,
                )
            return texts.pack().version, texts.contents == active.unpack()

        version, is_in_use = await self.plans.in_thread(read)
        is_edited = self.plans.revisions.files not in {None, version} and not is_in_use
        self.update(replace(self.plans.revisions, files=version))
        if is_edited:
            log.error("the files have changed, but this node uses only those of `gslb apply`")
        return is_edited

    async def _reload_files(self, request: ReloadRequest) -> None:
        version = ""
        try:
            config, revision = await self.plans.read()
            version = revision.version
            findings = await self.check_files(config, revision, request.accepted)
        except ConfigError as error:
            declined = Declined(version, error.summary_in(self._directory))
            if declined == self.plans.revisions.declined:
                self._log_refusal(declined.reason)
            self.update(replace(self.plans.revisions, declined=declined))
            raise

        candidate = CandidateRevision(revision=revision, kind="reload", author=request.author)
        if version != self.plans.revisions.confirmed.version:
            candidate = await self._checked(candidate, config, request, findings)
        revisions = self.plans.revisions
        if revisions.is_from_apply:
            raise self._error("`gslb apply` is changing the configuration")
        if (running := revisions.on_trial) and running.version == version:
            candidate = replace(running, is_judged=running.is_judged and not request.skip_canary)
        self.update(replace(revisions, candidate=candidate, declined=Declined()))
        self._configs[version] = config
        await self._activate(is_reload=True)
        await self._judge()

    async def check_files(
        self, config: Config, revision: Revision, accepted: Collection[str]
    ) -> list[ConfigFinding]:
        """Return the findings of a reload. Raises ConfigError unless all are accepted."""
        self.check_addresses(config)
        findings = await client_findings(self.plans, config)
        refuse_unaccepted(findings, accepted, self._context.config_directory)
        if revision.version != self.plans.loaded.version:
            findings += await self._precheck.findings(config)
            refuse_unaccepted(findings, accepted, self._context.config_directory)
        return findings

    def check_addresses(self, config: Config) -> None:
        """Raise ConfigError if no client could reach this node."""
        # This can't be accepted: nobody intends it, and a trial wouldn't notice it.
        if missing := self._precheck.unusable_addresses(config):
            raise self._error(
                f"this machine has none of the addresses {', '.join(missing)}",
                "behind NAT, listen on 0.0.0.0; beside a virtual address, list one of this machine",
            )

    # Staging

    async def _stage(self) -> None:
        """Check the candidate of an apply with this host's secrets. Nothing changes."""
        candidate = self.plans.revisions.pending
        if candidate is None or candidate.phase != "checking" or not candidate.revision.packed:
            return
        await self.plans.save()  # this attempt must not begin again after a crash
        manifest = manifest_of(candidate.revision.manifest)
        try:
            config, _ = await self.plans.read(candidate.revision)
            self.check_addresses(config)
            findings = credentials.credential_findings(
                self.plans.config, config, self._context.region
            )
            if manifest.is_rollback:  # an emergency must not wait for probes and other questions
                findings += await rollback_findings(self.plans, config)
            else:
                findings += await client_findings(self.plans, config)
                findings += await self._precheck.findings(config)
        except ConfigError as error:
            self._end(candidate, error.summary_in(self._directory))
            return
        if listed := unaccepted(findings, manifest.accepted):
            self._end(candidate, "; ".join(finding.text for finding in listed), listed)
            return

        request = ReloadRequest(frozenset(manifest.accepted), manifest.skip_canary, manifest.author)
        staged = replace(await self._checked(candidate, config, request, findings), phase="staged")
        staged = self._clients.with_joins(staged, config, time.monotonic())
        if self.plans.revisions.candidate == candidate:
            self.update(replace(self.plans.revisions, candidate=staged))
            self._configs[candidate.version] = config

    async def _checked(
        self,
        candidate: CandidateRevision,
        config: Config,
        request: ReloadRequest,
        findings: Sequence[ConfigFinding],
    ) -> CandidateRevision:
        """Return a candidate that has passed its checks, with what its trial needs to know."""
        author = request.author or "an operator"
        if request.accepted:
            log.warning("%s accepts the findings %s", author, ", ".join(sorted(request.accepted)))
        if request.skip_canary:
            log.warning("%s applies the new configuration at once, without a canary", author)

        plans = self.plans
        configs = plans.config, config
        if candidate.is_from_apply:
            configs = plans.config, credentials.on_trial(config, plans.config)
        differs = await plans.in_thread(
            lambda: judgement.affects_clients(*map(plans.compile_draft, configs))
        )
        name = self._context.region
        return replace(
            candidate,
            is_judged=bool(config.reload.canary) and not request.skip_canary,
            accepted=tuple(sorted({*request.accepted, *(finding.name for finding in findings)})),
            # During another trial, `differs` compares with that candidate, and so misses the
            # unconfirmed changes that both have.
            affects_clients=differs or plans.revisions.on_trial is not None,
            changes_region=plans.config.balancers.get(name) != config.balancers.get(name),
            needs_restart=plans.must_restart_for(config),
        )

    def _end(
        self,
        candidate: CandidateRevision,
        reason: str,
        findings: Sequence[ConfigFinding] = (),
        *,
        has_run: bool = True,
    ) -> None:
        if findings and not candidate.is_from_apply:
            reason += f" (if intended: `gslb reload {accept_option(findings)}`)"
        names = list(dict.fromkeys(finding.name for finding in findings))
        revisions = self.plans.revisions
        self.update(transitions.ended(revisions, candidate.version, reason, names, has_run=has_run))

    # Activation

    def _wanted(self) -> LoadedRevision:
        """Return what the node should use now."""
        wanted = LoadedRevision.of(self.plans.revisions)
        loaded = self.plans.loaded
        is_overlapping = loaded.credentials == "overlap" and time.monotonic() < self._overlap_until
        return loaded if is_overlapping and loaded.version == wanted.version else wanted

    @property
    def _is_activating(self) -> bool:
        wanted = LoadedRevision.of(self.plans.revisions)
        is_switching = wanted not in {self.plans.loaded, self._unusable} or self._reopened is None
        return is_switching or bool(self.plans.revisions.restart)

    async def _activate(self, *, is_reload: bool = False) -> None:
        """Switch to the active revision, if the node doesn't use it. Raises ConfigError."""
        plans = self.plans
        revisions = plans.revisions
        candidate = revisions.on_trial
        wanted = self._wanted()
        if wanted in {plans.loaded, self._unusable} and not is_reload:
            return
        await plans.save()
        try:
            config = await self._config_for(revisions)
            # The trial was just confirmed: the version stays, but it now gets its own credentials.
            if plans.loaded == (wanted.version, "confirmed") != wanted:
                config, wanted = await self._after_confirmation(config, revisions.active)
            if config != plans.config or is_reload:
                await self._warm_up(config, candidate, is_reload=is_reload)
            is_new = wanted.version != plans.loaded.version
            baseline = await self._baseline_for(candidate, config) if is_new else self._baseline
        except ConfigError as error:
            self._record_failed_activation(candidate, wanted, error)
            raise
        if plans.revisions.active.version != wanted.version:  # the candidate has ended meanwhile
            if config.geo != plans.config.geo:
                await plans.open_databases(plans.config)
            return

        self._unusable = None
        self._refusal = None
        revisions = replace(plans.revisions, trusted=credentials.fingerprints_of(config))
        if is_new:
            self._watch(baseline)
            revisions = transitions.updated(revisions, wanted.version, baseline=baseline)
        if plans.must_restart_for(config):
            revisions = replace(revisions, restart="due")
        self.update(revisions)
        if is_new and candidate is None:
            await self._undo(config, wanted)
        elif is_new or is_reload or config != plans.config:
            self._reopened = ""
            author = candidate.author if candidate else ""
            await plans.apply(config, wanted, author, is_rollback=False)
        else:
            plans.set_loaded(wanted)
        self._members.own_changed.send()

    async def _undo(self, config: Config, wanted: LoadedRevision) -> None:
        """Return to the confirmed revision. Nobody can be asked, so say afterwards what that opens."""
        tried, self._reopened = self.plans.config, None
        try:
            await self.plans.apply(config, wanted, "", is_rollback=True)
            self._reopened = await self.plans.in_thread(lambda: reopened(tried, config))
        finally:
            self._reopened = self._reopened or ""
        if self._reopened:
            self._emit("reopened", self._reopened, level=logging.WARNING)

    @property
    def _refused(self) -> str:
        """Why the node doesn't use the newest configuration, or "" if it does."""
        reason = self._refusal or self.plans.revisions.declined.reason
        return f"{reason}. {self._reopened}" if reason and self._reopened else reason

    def _record_failed_activation(
        self, candidate: CandidateRevision | None, wanted: LoadedRevision, error: ConfigError
    ) -> None:
        reason = error.summary_in(self._directory)
        if candidate is not None:
            self._end(candidate, reason, has_run=False)
            return
        self._unusable = wanted
        self._refusal = f"its confirmed configuration can't be used: {reason}"
        self._log_refusal(self._refusal)

    async def _config_for(self, revisions: Revisions) -> Config:
        """Return the configuration of the active revision. Raises ConfigError."""
        config = await self.config_of(revisions.active)
        if revisions.on_trial is None:
            return _still_signed(config, self.plans.config)
        if revisions.is_from_apply:
            return credentials.on_trial(config, await self.config_of(revisions.confirmed))
        return config

    async def config_of(self, revision: Revision) -> Config:
        """Return the configuration of the confirmed revision or the candidate. Raises ConfigError."""
        if revision.version not in self._configs:
            self._configs[revision.version], _ = await self.plans.read(revision)
        return self._configs[revision.version]

    async def _after_confirmation(
        self, config: Config, revision: Revision
    ) -> tuple[Config, LoadedRevision]:
        """Return what replaces the trial of a revision that is now confirmed."""
        if config != self.plans.config:
            await self._announce()
        overlapping = credentials.also_accepting(config, self.plans.config)
        # After a compromise, old keys get no overlap.
        if overlapping == config or manifest_of(revision.manifest).skip_canary:
            return config, LoadedRevision(revision.version)
        self._overlap_until = time.monotonic() + OVERLAP_S
        return overlapping, LoadedRevision(revision.version, "overlap")

    async def _announce(self) -> None:
        self._members.own_changed.send()
        if self._members.is_connected:
            await asyncio.sleep(ANNOUNCE_S)

    async def _warm_up(
        self, config: Config, candidate: CandidateRevision | None, *, is_reload: bool
    ) -> None:
        """Resolve, sign and open what a configuration needs. Raises ConfigError."""
        if candidate is not None:
            self.check_addresses(config)
        if transitions.needs_trust_check(self.plans.revisions):
            accepted = manifest_of(self.plans.revisions.active.manifest).accepted
            findings = credentials.credential_findings(
                self.plans.config, config, self._context.region
            )
            if listed := unaccepted(findings, accepted):
                text = "; ".join(finding.text for finding in listed)
                raise self._error(
                    f"the change was planned against another version than this node's: {text}"
                )
        # A name that can't be resolved must not stop the way to a revision that has worked.
        is_new = candidate is not None and _is_untried(candidate)
        if (problems := await self._regions.names.resolve_new(config)) and is_new:
            raise ConfigError(problems)
        await self._sign_config(config)
        # With the same paths, the open databases stay, since those on disk may have been refused.
        if is_new or is_reload or config.geo != self.plans.config.geo:
            await self.plans.open_databases(config)

    async def _finish_restart(self) -> None:
        """Carry out a restart that is due. This process ends, and the next one continues here."""
        plans = self.plans
        if not plans.revisions.restart:
            return
        loaded = plans.loaded
        failure = None
        if plans.must_restart_for(plans.config):
            if plans.revisions.active.version != loaded.version:
                return  # the new program would load another revision
            failure = f"it doesn't start: {await self._restart()}"
        elif not all(row.header[READY] for row in self._context.scoreboard.workers):
            if not plans.processes_lost():
                return
            failure = "its workers don't start"
        self.update(replace(plans.revisions, restart=""))
        if failure is None:
            return
        candidate = plans.revisions.on_trial
        if candidate is not None and candidate.version == loaded.version:
            self._end(candidate, failure)
        elif plans.revisions.confirmed.version == loaded.version:
            self._refusal = failure
            self._log_refusal(failure)

    async def _restart(self) -> str:
        """Request a restart in place. This returns only if it is refused, with the reason."""
        self.update(replace(self.plans.revisions, restart="due"))
        await self._announce()
        await self.plans.save()
        if self._context.directory.unsaved:
            # The new program reads the revision there.
            return "the state directory can't be written"
        self._emit("restart", f"restarting in place for {', '.join(self.plans.needs_restart)}")
        began = time.monotonic()
        assert self._context.restart is not None
        self._context.restart()
        while True:  # the supervisor limits the time
            await asyncio.sleep(RESTART_POLL_S)
            for event in tuple(self._context.events):
                if event.state == RESTART_REFUSED and event.at_s >= began:
                    return event.details["reason"]

    # The trial

    async def _baseline_for(self, candidate: CandidateRevision | None, config: Config) -> Baseline:
        """Return what a candidate must not make worse, and how long its trial lasts."""
        baseline = Baseline(problems=tuple(self._problems()))
        if candidate is None or not candidate.is_judged:
            return baseline
        baseline = replace(baseline, accepted=candidate.accepted)
        if candidate.affects_clients:
            plan = await self.plans.in_thread(lambda: self.plans.compile_draft(config))
            replaces_trial = self.plans.loaded.version != self.plans.revisions.confirmed.version
            now = time.monotonic()
            baseline = self._clients.with_clients(baseline, plan, now, is_on_trial=replaces_trial)

        # Without clients to compare, the full time would show nothing more than a short one.
        watch_s = config.reload.canary
        if not (
            judgement.has_enough_clients(baseline.errors)
            or (baseline.served and candidate.is_from_apply)
        ):
            watch_s = min(watch_s, QUIET_S) if candidate.is_from_apply else 0.0
        return replace(baseline, watch_s=watch_s)

    def _watch(self, baseline: Baseline) -> None:
        self._baseline = baseline
        self._precheck.watch()
        self._clients.watch(baseline, time.monotonic())

    async def _judge(self) -> None:
        """End the trial if the node fails or its error rate rises, or pass it when its time is over."""
        candidate = self.plans.revisions.on_trial
        if candidate is None or self._is_activating:
            return
        if candidate.is_judged:
            await self._clients.follow(candidate, self.config_of, time.monotonic())
            findings = unaccepted(await self._precheck.lost_servers(), candidate.accepted)
            findings = findings or self._clients.update(time.monotonic())
            if findings:
                more = f" (and {len(findings) - 1} more)" if len(findings) > 1 else ""
                self._end(candidate, f"{findings[0].text}{more}", findings)
            elif problem := self._new_problem():
                self._end(candidate, problem)
            if self._clients.is_watching:
                return
        baseline = replace(self._baseline, has_too_few_clients=self._clients.has_too_few)
        revisions = transitions.updated(
            self.plans.revisions,
            candidate.version,
            baseline=baseline,
            seen=self._clients.seen,
            watched_edges=self._clients.watched_edges if candidate.joins else None,
        )
        self.update(transitions.passed(revisions, candidate.version))

    def _problems(self) -> dict[str, str]:
        """Return what is wrong with the node itself, by a name that stays the same."""
        problems = {
            f"worker {slot}": text
            for slot, text in self._workers.problems(time.monotonic()).items()
        }
        if self._context.role == "edge" and self._regions.health.isolated:
            problems[ISOLATED] = "it sees no region up"
        return problems

    def _new_problem(self) -> str | None:
        if self.plans.processes_lost():
            return "a process crashed or hung"
        known = self._baseline.problems
        return next((text for name, text in self._problems().items() if name not in known), None)

    # A rollback of this node

    def rollback_target(self) -> Revision:
        """Return the revision that would be active after a rollback, or raise ConfigError."""
        revisions = self.plans.revisions
        # An outdated node refuses tokens, since the revision that it has missed may revoke them. A
        # rollback would mark that revision as declined on purpose, and so make them valid again.
        if revisions.is_outdated and not (revisions.on_trial and revisions.is_from_apply):
            text = f"this node doesn't use the version {revisions.newest.version} yet"
            raise self._error(text, "see `gslb status`, or roll back in the cluster's folder")
        if revisions.on_trial:
            return revisions.confirmed
        if not revisions.previous.version:
            raise self._error("this node has no previous configuration", "apply the older files")
        return revisions.previous

    async def check_rollback(self, accepted: Collection[str]) -> Config:
        """Return the configuration after a rollback. Raises ConfigError."""
        target = self.rollback_target()
        config = self._configs.get(target.version) or (await self.plans.read(target))[0]
        self.check_addresses(config)
        findings = await rollback_findings(self.plans, config)
        if target != self.plans.revisions.confirmed:
            region = self._context.region
            findings += credentials.credential_findings(self.plans.config, config, region)
        if listed := unaccepted(findings, accepted):
            text = "; ".join(finding.text for finding in listed)
            option = accept_option(listed, accepted)
            raise self._error(text, f"if it is intended, run `gslb rollback {option}`")
        return config

    async def roll_back(self, accepted: Collection[str], author: str) -> ReloadResult:
        """End a trial, or else return to the previous revision. Raises ConfigError."""
        async with self.plans.reload_lock:
            config = await self.check_rollback(accepted)
            revisions = self.plans.revisions
            target = self.rollback_target()
            text = "a rollback of this node was requested"
            self._emit("rolled back", text, author=author)
            if revisions.on_trial and revisions.on_trial.is_from_apply:
                self._end(revisions.on_trial, f"{text} by {author or 'an operator'}")
            elif target == revisions.confirmed:
                self.update(transitions.rolled_back(revisions, author))
            else:
                candidate = CandidateRevision(revision=target, kind="rollback", author=author)
                self.update(replace(revisions, candidate=candidate))
                self._configs[target.version] = config
            await self._activate()
            await self._judge()
            await self.plans.save()
            return ReloadResult(self._context.node, self.plans.plan.generation)

    # Reports, status and metrics

    def outdated(self, is_change: bool = True) -> str | None:
        """Return why a node must not trust its tokens and TSIG keys; None if it may."""
        revisions = self.plans.revisions
        if self._is_joining and not revisions.is_outdated:
            return (
                f"{self._context.node} has started without state, and accepts tokens only for an "
                "apply until it learns the current configuration from another node; "
                "`sudo gslb status` on its host shows what it can reach"
            )
        if self._context.role != "edge" and not self._is_joining:
            return None
        was_away = self.is_starting and not self._context.old_workers
        if is_change and was_away and self._has_key_file:
            return (
                f"{self._context.node} has just started, and may have missed a revocation; "
                f"try again in {DISCOVERY_S:g} s"
            )
        if not revisions.is_outdated:
            return None
        return (
            f"{self._context.node} refuses tokens and dynamic updates until it uses the confirmed "
            f"version {revisions.newest.version}, which may have revoked them"
        )

    def waiting_for(self) -> str | None:
        """Keep a load balancer from sending clients to a node that is about to catch up."""
        expects_bundle = self.is_starting or self.plans.revisions.is_outdated
        is_late = time.monotonic() - self._started_at > CATCH_UP_MAX_S
        if self.start_wait.is_waiting or (self._is_joining and expects_bundle and not is_late):
            return "the cluster's current configuration"
        return None

    def state(self) -> ConfigurationState:
        revisions = self.plans.revisions
        # Commands wait while the node is activating, so they return only once clients get the change.
        outdated = self.plans.outdated_workers()
        is_overdue = time.monotonic() - self.plans.applied_at > SWITCH_MAX_S
        refused = self._refused
        if outdated and is_overdue and not refused:
            refused = (
                f"after {SWITCH_MAX_S:g} s, the previous configuration is still in use in "
                f"{some_names(outdated)}: see the node's log, and run `gslb restart`"
            )
        return ConfigurationState(
            version=self.plans.loaded.version,
            confirmed=revisions.confirmed.version,
            candidate=CandidateState.of(revisions.candidate) if revisions.candidate else None,
            newest=revisions.newest.version,
            highest=revisions.highest,
            source="bundles" if self.uses_bundles else "files",
            declined=revisions.declined.version,
            refused=refused,
            activating=self._is_activating or (bool(outdated) and not is_overdue),
            needs_restart=tuple(self.plans.needs_restart[:NAMES_MAX]),
            keys=tuple(key[:KEY_PREFIX] for key in self.plans.deploy_keys),
            unsaved=self._context.directory.unsaved.get(STATE_FILE, ""),
            reload_due=self._is_reload_due,
            is_settled=self._members.knows_enough(time.monotonic()),
        )

    def report(self) -> Mapping[str, object]:
        state = self.state()
        return {CONFIGURATION.name: to_json(replace(state, refused=state.refused[:TEXT_MAX]))}

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        revisions = self.plans.revisions
        refused = self._refused
        is_stuck = revisions.declined.version == revisions.newest.version
        is_late = snapshot.now - self._newest_since > CATCH_UP_MAX_S
        outdated = self.outdated(is_change=False)
        if outdated and revisions.is_outdated and (is_stuck or is_late):
            reason = refused or "it can't be fetched from any other node"
            yield Problem(
                "config_refused", Subject(node=self._context.node), outdated, (reason,), "page"
            )
        elif refused:
            headline = "The new configuration isn't in use at {nodes}"
            yield Problem("config_refused", Subject(aspect="configuration"), headline, (refused,))
        elif outdated and is_late:  # no page, since it may be the first node of a new cluster
            node = self._context.node
            yield Problem(
                "config_refused", Subject(node=node), f"{node} refuses tokens", (outdated,)
            )
        if revisions.overruled:
            headline = "A configuration change was lost"
            details = (revisions.overruled, "merge both changes, and apply them")
            yield Problem("config_refused", Subject(aspect="concurrent changes"), headline, details)

    def describe(self) -> RolloutStatus:
        return RolloutStatus(self.state(), ReloadCounts(**self._reload_counts))

    def gauge(self, put: Callable[..., None]) -> None:
        for result, count in self._reload_counts.items():
            put("gslb_config_reloads_total", count, result=result)


def _is_untried(candidate: CandidateRevision) -> bool:
    """Whether no node has ever confirmed the texts of a candidate."""
    if candidate.is_from_apply:
        return not manifest_of(candidate.revision.manifest).is_rollback
    return candidate.kind == "reload"


def _still_signed(config: Config, running: Config) -> Config:
    """Keep the zones signed that a trial or a start has signed: resolvers may have their DS."""
    signed = {
        name: zone.model_copy(update={"dnssec": True})
        for name, zone in config.zones.items()
        if not zone.dnssec and name in running.zones and running.zones[name].dnssec
    }
    return config.model_copy(update={"zones": config.zones | signed}) if signed else config

"""The endpoints `POST /reload`, `/rollback` and `/restart`, and their dry runs."""

import asyncio
import logging
from collections import Counter
from collections.abc import Collection, Sequence

from aiohttp import hdrs, web

from gslb import __version__
from gslb.admin.config_responses import ActiveConfig
from gslb.admin.handlers import FROM_OWN_HOST, IDENTITY, Operations, Reply
from gslb.admin.operators import REVISION, Identity
from gslb.admin.reload_responses import ReloadPreview, ReloadResult, RestartAccepted
from gslb.admin.request_schema import AcceptQuery, NodeCommandQuery, ReloadQuery, RevisionQuery
from gslb.common.events import emit
from gslb.common.remarks import Remark, as_remarks
from gslb.config.files.revisions import AUTHOR_MAX
from gslb.config.schema.config import Config
from gslb.control.cluster.sync.outbox import Outbox
from gslb.control.domains.changes import StoredDomains
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import compare_config
from gslb.control.rollout.component import ReloadRequest, Rollout
from gslb.control.rollout.route_changes import lost_routes
from gslb.errors import ChangeRefused, ConfigError, GeoError, NodeError
from gslb.model.findings import parse_names
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.shared_memory import REFUSED

CHANGES_MAX = 50  # lines in a response
REMARKS_MAX = 20_000  # two for each service of the largest configuration
# Only this many requests of one identity may wait for a reload, so that it can still send others.
RELOADS_MAX = 32
NO_WORKERS = "a node with workers: 0 can't restart in place: stop it and start it again"
DETAILS_HIDDEN = "this line is invalid (the details need sudo, or a token with the scope `operate`)"

log = logging.getLogger("gslb.control")


class ReloadApi(Component):
    """Passes the commands of operators to the rollout. A dry run makes the same checks."""

    def __init__(self, context: NodeContext, rollout: Rollout, outbox: Outbox) -> None:
        self._context = context
        self._rollout = rollout
        self._outbox = outbox
        self._pending_reloads = Counter[Identity]()
        # One dry run at a time: any user of this host may request one, and it takes a second.
        self._lock = asyncio.Lock()

    def add_routes(self, api: Operations) -> None:
        text = "Reload the configuration"
        api.change("POST", "/reload", text, self._reload, self._preview_reload)
        text = "Roll back this node to its previous configuration; only on its own host"
        api.change("POST", "/rollback", text, self._roll_back, self._preview_rollback)
        text = "Restart this node without losing a request"
        api.change("POST", "/restart", text, self._restart, self._preview_restart)
        text = "The files of a revision with their secrets; only for those who may roll back"
        api.get(REVISION, text, self._revision)

    async def _reload(self, request: web.Request, query: ReloadQuery) -> ReloadResult:
        """Respond with the result of a reload that reads the files after this request has arrived."""
        options = ReloadRequest(
            parse_names(query.accept), query.skip_canary == "yes", query.author[:AUTHOR_MAX]
        )
        identity = request[IDENTITY]
        if self._pending_reloads[identity] >= RELOADS_MAX:
            raise web.HTTPServiceUnavailable(
                reason=f"{RELOADS_MAX} requests are waiting for a reload",
                headers={hdrs.RETRY_AFTER: "1"},
            )

        self._pending_reloads[identity] += 1
        try:
            return await self._rollout.reload(options)
        finally:
            self._pending_reloads -= Counter([identity])

    async def _roll_back(self, request: web.Request, query: AcceptQuery) -> ReloadResult:
        """Respond once the node uses the previous configuration."""
        # A stolen token must neither bring back other credentials, nor end the trial that revokes
        # it, not even through a local proxy.
        _require_own_host(request)
        return await self._rollout.roll_back(parse_names(query.accept), query.author[:AUTHOR_MAX])

    def _revision(self, request: web.Request, query: RevisionQuery) -> ActiveConfig:
        _require_own_host(request)
        revision = self._rollout.plans.revisions.active
        if query.which == "rollback":
            revision = self._rollout.rollback_target()
        is_bundle = bool(revision.manifest)
        return ActiveConfig(self._context.node, revision.version, is_bundle, revision.packed)

    def _restart(self, query: NodeCommandQuery) -> Reply[RestartAccepted]:
        """Respond before the restart in place, which then increases `incarnation` in `/status`."""
        context = self._context
        if context.restart is None:
            raise NodeError(NO_WORKERS)
        text = f"{context.node} restarts in place"
        author = query.author[:AUTHOR_MAX]
        emit(log, "node", context.node, "restart", text, author=author, level=logging.INFO)
        before = RestartAccepted(
            node=context.node,
            version=__version__,
            incarnation=self._outbox.incarnation,
            restarts_refused=context.scoreboard.rows[0].header[REFUSED],
        )
        context.restart()
        return Reply(before, 202)

    # Dry runs

    async def _preview_reload(self, request: web.Request, query: ReloadQuery) -> ReloadPreview:
        return await self._preview(parse_names(query.accept), request[IDENTITY])

    async def _preview_restart(self, request: web.Request) -> ReloadPreview:
        """Preview a restart, which applies a new configuration however much it changes."""
        if self._context.restart is None:
            return ReloadPreview(allowed=False, problems=[NO_WORKERS])
        return await self._preview(None, request[IDENTITY])

    async def _preview(self, accepted: Collection[str] | None, caller: Identity) -> ReloadPreview:
        """Preview a reload. With None, its impact isn't checked."""
        rollout = self._rollout
        plans = rollout.plans
        saved = plans.revisions.active if rollout.uses_bundles else None
        changes = []
        async with self._lock:
            try:
                config, revision = await plans.read(saved)
                changes = change_lines(await asyncio.to_thread(describe_changes, plans, config))
                if accepted is not None and saved is None:
                    await rollout.check_files(config, revision, accepted)
            except ConfigError as error:
                problems = _problems_for(caller, error)
                return ReloadPreview(allowed=False, problems=problems, changes=changes)
        return ReloadPreview(allowed=True, changes=changes)

    async def _preview_rollback(self, request: web.Request, query: AcceptQuery) -> ReloadPreview:
        accepted = parse_names(query.accept)
        plans = self._rollout.plans
        async with self._lock:
            try:
                config = await self._rollout.check_rollback(accepted)
            except ConfigError as error:
                return ReloadPreview(
                    allowed=False, problems=_problems_for(request[IDENTITY], error)
                )
            effects = await asyncio.to_thread(describe_changes, plans, config)
            keys = await asyncio.to_thread(changed_settings, plans.config, config)
        changed = [f"changed: {key}" for key in keys[:CHANGES_MAX]]
        return ReloadPreview(
            allowed=True,
            changes=[*change_lines(effects), *changed],
            effects=effects,
            settings=keys[:CHANGES_MAX],
        )


def _require_own_host(request: web.Request) -> None:
    if not request[FROM_OWN_HOST]:
        raise ChangeRefused("this needs the deploy key, or root on the node's host", 403)


def _problems_for(caller: Identity, error: ConfigError) -> list[str]:
    """Describe the errors. Readers may not see the files, so they learn only which lines are wrong."""
    if caller.scope == "operate":
        return list(map(str, error.problems))
    return [
        f"{one.file}:{one.line}: {DETAILS_HIDDEN}" if one.line else one.public_text
        for one in error.problems
    ]


def describe_changes(plans: Plans, config: Config) -> list[Remark]:
    """Return what a configuration changes for clients, and what needs a restart. It is slow."""
    notes = [f"{key} changed: nodes restart in place" for key in plans.needs_restart_for(config)]
    try:
        comparison = compare_config(plans.plan, config, plans.recent.sample())
    except GeoError as error:
        return as_remarks([*notes, f"the answers for clients can't be compared: {error}"])
    routes = [finding.text for finding in lost_routes(plans.config, config)]
    domains = StoredDomains.under(plans.config, plans.domain_services()).effects(config)
    effects = as_remarks([*notes, *routes, *domains, *comparison.effects()])
    if (more := len(effects) - REMARKS_MAX) > 0:
        effects[REMARKS_MAX:] = [Remark("", f"and {more} more changes")]
    return effects


def change_lines(effects: Sequence[Remark]) -> list[str]:
    """Return the first of these as lines of text."""
    lines = list(map(str, effects[:CHANGES_MAX]))
    if more := len(effects) - len(lines):
        lines.append(f"and {more} more changes")
    return lines

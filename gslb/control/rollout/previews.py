"""Shows what a reload, a rollback or a restart would do, without doing it."""

from __future__ import annotations

import asyncio
from itertools import chain, islice

from gslb.admin.reload_responses import ReloadPreview
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import compare_config
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.decisions import ReloadRequest
from gslb.control.rollout.route_changes import lost_routes
from gslb.errors import ConfigError, GeoError

CHANGES_MAX = 50  # lines in a response


class ReloadPreviews:
    """Answers the dry runs of reloads and rollbacks, with the checks of a real reload."""

    def __init__(self, rollout: Rollout) -> None:
        self._rollout = rollout
        # One at a time: any user of this host may request one, and it takes a second of CPU time.
        self._lock = asyncio.Lock()

    async def reload(self, request: ReloadRequest | None) -> ReloadPreview:
        """Preview a reload. Without a request, its impact isn't checked."""
        return await self._preview(self._rollout.source.revision(), request)

    async def rollback(self) -> ReloadPreview:
        """Preview a rollback."""
        try:
            return await self._preview(self._rollout.rollback_target(), None)
        except ConfigError as error:
            return ReloadPreview(allowed=False, problems=[str(error)])

    async def _preview(
        self, saved: Revision | None, request: ReloadRequest | None
    ) -> ReloadPreview:
        """Preview a change to the `saved` revision, or to the files on disk if it is None."""
        plans = self._rollout.plans
        changes = []
        async with self._lock:
            try:
                config, revision = await plans.read(saved, request.accepted if request else ())
                changes = await asyncio.to_thread(describe_changes, plans, config)
                if saved == plans.revisions.previous:
                    keys = await asyncio.to_thread(changed_settings, plans.config, config)
                    changes += [f"changed: {key}" for key in keys[:CHANGES_MAX]]
                    changes += [f"stays revoked: {name}" for name in config.withheld[:CHANGES_MAX]]
                    self._rollout.check_addresses(config)
                if request is not None:
                    await self._rollout.check(config, revision, request)
            except ConfigError as error:
                problems = list(map(str, error.problems))
                return ReloadPreview(allowed=False, problems=problems, changes=changes)
        return ReloadPreview(allowed=True, changes=changes)


def describe_changes(plans: Plans, config: Config) -> list[str]:
    """Return what a configuration changes for clients, and what needs a restart. It is slow."""
    notes = [f"{key} changed: nodes restart in place" for key in plans.needs_restart_for(config)]
    try:
        comparison = compare_config(plans.plan, config, plans.recent.sample())
    except GeoError as error:
        return [*notes, f"the answers for clients can't be compared: {error}"]
    routes = (finding.text for finding in lost_routes(plans.config, config))
    texts = chain(routes, comparison.texts())
    notes += islice(texts, CHANGES_MAX)
    if more := sum(1 for _ in texts):
        notes.append(f"and {more} more changes")
    return notes

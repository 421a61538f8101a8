"""Shows what a reload, a rollback or a restart would do, without doing it."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from itertools import chain, islice

from gslb.admin.reload_responses import ReloadPreview
from gslb.config.schema.config import Config
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import compare_config
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.route_changes import lost_routes
from gslb.errors import ConfigError, GeoError

CHANGES_MAX = 50  # lines in a response


class ReloadPreviews:
    """Answers the dry runs of reloads and rollbacks, with the checks of a real reload."""

    def __init__(self, rollout: Rollout) -> None:
        self._rollout = rollout
        # One at a time: any user of this host may request one, and it takes a second of CPU time.
        self._lock = asyncio.Lock()

    async def reload(self, accepted: Collection[str] | None) -> ReloadPreview:
        """Preview a reload. With None, its impact isn't checked."""
        rollout = self._rollout
        plans = rollout.plans
        saved = plans.revisions.active if rollout.uses_bundles else None
        changes = []
        async with self._lock:
            try:
                config, revision = await plans.read(saved)
                changes = await asyncio.to_thread(describe_changes, plans, config)
                if accepted is not None and saved is None:
                    await rollout.check_files(config, revision, accepted)
            except ConfigError as error:
                problems = list(map(str, error.problems))
                return ReloadPreview(allowed=False, problems=problems, changes=changes)
        return ReloadPreview(allowed=True, changes=changes)

    async def rollback(self, accepted: Collection[str]) -> ReloadPreview:
        """Preview a rollback of this node."""
        plans = self._rollout.plans
        async with self._lock:
            try:
                config = await self._rollout.check_rollback(accepted)
            except ConfigError as error:
                return ReloadPreview(allowed=False, problems=list(map(str, error.problems)))
            changes = await asyncio.to_thread(describe_changes, plans, config)
            keys = await asyncio.to_thread(changed_settings, plans.config, config)
        changed = [f"changed: {key}" for key in keys[:CHANGES_MAX]]
        return ReloadPreview(allowed=True, changes=[*changed, *changes])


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

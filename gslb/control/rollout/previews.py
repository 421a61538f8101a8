"""Shows what a reload, a rollback or a restart would do, without doing it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import islice

from gslb.admin.reload_responses import ReloadPreview
from gslb.config.files.texts import PackedTexts
from gslb.config.schema.config import Config
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import compare_config
from gslb.control.rollout.client_precheck import check_clients
from gslb.control.rollout.decisions import (
    is_rolled_back,
    no_previous_error,
    rolled_back_error,
    servers_lost_error,
)
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.control.rollout.source import ConfigSource
from gslb.errors import ConfigError, ConfigProblem, GeoError
from gslb.runtime.context import NodeContext

CHANGES_MAX = 50  # lines in a response


class ReloadPreviews:
    """Answers the dry runs of reloads and rollbacks, with the checks of a real reload."""

    def __init__(
        self, context: NodeContext, plans: Plans, precheck: ServerPreCheck, source: ConfigSource
    ) -> None:
        self._source = source
        self._directory = context.config_directory
        self._plans = plans
        self._precheck = precheck
        # One at a time: any user of this host may request one, and it takes a second of CPU time.
        self._lock = asyncio.Lock()

    async def reload(self, *, accept: bool) -> ReloadPreview:
        """Preview a reload. With `accept`, its impact isn't checked."""
        return await self._preview(self._source.texts(), accept=accept)

    async def rollback(self, pending: str) -> ReloadPreview:
        """Preview a rollback.

        Args:
            pending: What a pending configuration waits for; "" if there is none. A rollback only
                drops it.
        """
        if pending:
            return ReloadPreview(
                allowed=True, changes=[f"the pending configuration is dropped: {pending}"]
            )
        if not self._source.allows(self._plans.accepted.current.version):
            return ReloadPreview(allowed=bool(self._source.newest.version))  # nothing changes here
        previous = self._plans.accepted.previous
        if not previous.version:
            error = no_previous_error(str(self._directory))
            return ReloadPreview(allowed=False, problems=[str(error)])
        return await self._preview(previous, accept=True)

    async def _preview(self, saved: PackedTexts | None, *, accept: bool) -> ReloadPreview:
        """Preview a change to the `saved` configuration, or to the files on disk if it is None."""
        async with self._lock:
            try:
                config, texts = await self._plans.read(saved)
                problems = [] if accept else await self._refusals(config, texts)
            except ConfigError as error:
                return ReloadPreview(allowed=False, problems=list(map(str, error.problems)))
            changes = await asyncio.to_thread(describe_changes, self._plans, config)
        return ReloadPreview(
            allowed=not problems, problems=list(map(str, problems)), changes=changes
        )

    async def _refusals(self, config: Config, texts: PackedTexts) -> Sequence[ConfigProblem]:
        """Return why a reload would refuse this configuration, or raise it as a ConfigError."""
        accepted = self._plans.accepted
        if is_rolled_back(accepted, texts.version):
            return [rolled_back_error(str(self._directory), accepted.rollback)]
        try:
            await check_clients(self._plans, config, self._directory)
        except ConfigError as error:
            return error.problems
        if texts.version == accepted.current.version:
            return []
        if texts.version == accepted.auto_rolled_back:
            return [servers_lost_error(str(self._directory))]
        return await self._precheck.check(config)


def describe_changes(plans: Plans, config: Config) -> list[str]:
    """Return what a configuration changes for clients, and what needs a restart. It is slow."""
    notes = [f"{key} changed: this needs a restart" for key in plans.needs_restart_for(config)]
    try:
        comparison = compare_config(plans.plan, config, plans.recent.sample())
    except GeoError as error:
        return [*notes, f"the answers for clients can't be compared: {error}"]
    texts = comparison.texts()
    notes += islice(texts, CHANGES_MAX)
    if more := sum(1 for _ in texts):
        notes.append(f"and {more} more changes")
    return notes

"""Reloads a configuration that is mounted from a Kubernetes ConfigMap, whenever that changes.

The kubelet writes all files into a new directory, and then points the link `..data` to it. So,
unlike files that somebody edits, they are always complete.
"""

import asyncio
import contextlib
from pathlib import Path

from gslb.config.files.texts import volume_version
from gslb.control.rollout.component import Rollout
from gslb.errors import ConfigError
from gslb.runtime.component import Component

POLL_S = 1.0


class ConfigMapReloads(Component):
    """Starts an ordinary reload, with its checks and its trial, when the volume has changed."""

    def __init__(self, directory: Path, reloads: Rollout) -> None:
        self._directory = directory
        self._reloads = reloads

    async def run(self) -> None:
        version = volume_version(self._directory)
        if not version:
            return
        # The volume may have changed while no control process was running.
        is_due = await self._has_other_files()
        while True:
            if is_due:
                with contextlib.suppress(ConfigError):  # `reload` logs it, and raises an alert
                    await self._reloads.reload()
            await asyncio.sleep(POLL_S)
            previous = version
            version = volume_version(self._directory)
            is_due = version != previous

    async def _has_other_files(self) -> bool:
        plans = self._reloads.plans
        try:
            _, texts = await plans.read()
        except ConfigError:
            return True
        declined = plans.revisions.declined
        has_failed = texts.version == declined.version and declined.cause != "refused"
        return texts.version != plans.revisions.active.version and not has_failed

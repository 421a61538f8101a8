"""Learns of bundles from the reports of other nodes, fetches them, and starts their rollout.

Each node reports the signed manifest of the newest bundle that it knows, and transfers.py moves the
texts. control/rollout/ then checks and applies a bundle as it does with files.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping

from gslb.config.files.bundle import Manifest, bundle_version, manifest_of, verified_manifest
from gslb.config.files.texts import Revision
from gslb.control.cluster.members import Members
from gslb.control.rollout.bundle_versions import BundleStep, next_step
from gslb.control.rollout.bundles.models import MANIFEST
from gslb.control.rollout.bundles.transfers import BundleTransfers
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.decisions import ReloadRequest
from gslb.control.rollout.models import ROLLBACK
from gslb.errors import ConfigError, InvalidBundle
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

CHECK_INTERVAL_S = 0.5


class BundleSync(Component):
    """Keeps a node at the newest bundle, and helps other nodes to get there."""

    def __init__(self, context: NodeContext, reloads: Rollout, members: Members) -> None:
        self._context = context
        self._reloads = reloads
        self._plans = reloads.plans
        self._source = reloads.source
        self._members = members
        self.transfers = BundleTransfers(
            context.config.cluster, reloads.source, members, self._for_others
        )
        self._tried = ""  # the last bundle whose reload this process has finished
        self._tried_fallback = ""  # the last bundle in whose place it has tried the replaced one

    # This node

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            self.read_manifests()
            await self._source.save(self._context.directory)
            newest = self._source.manifest
            # Other nodes may yet report a newer bundle, or a rollback of this one.
            if newest is not None and not self._reloads.peers.is_starting:
                await self._take_step(newest)

    async def _take_step(self, newest: Manifest) -> None:
        revisions = self._plans.revisions
        step = BundleStep.NOTHING
        if self._reloads.pending_version != newest.version:
            is_given_up = self._tried == newest.version or self._source.is_rolled_back
            step = next_step(newest, revisions, is_given_up=is_given_up)
        if step is BundleStep.NOTHING or self._tried_fallback == newest.version:
            self.transfers.cancel()
            return

        version = newest.version if step is BundleStep.TRY_NEWEST else newest.replaces
        bundle = self._held(version) or await self.transfers.fetch(version)
        if bundle is None or self._source.manifest != newest:
            return
        self.transfers.cancel()
        if step is BundleStep.TRY_NEWEST:
            await self._try(newest, bundle)
            return
        try:
            await self._reloads.add_missed(bundle, revisions, use=step is BundleStep.USE_REPLACED)
        except ConfigError:
            self._tried_fallback = newest.version

    async def _try(self, manifest: Manifest, bundle: Revision) -> None:
        """Reload with the newest bundle. The rollout logs and reports a refusal."""
        self._source.offer(bundle)
        await self._source.save(self._context.directory)
        has_missed_versions = manifest.replaces != bundle_version(self._plans.revisions.active)
        reports = self._reloads.peers.reports().values()
        is_in_use = any(report.state.version == manifest.version for report in reports)
        request = ReloadRequest(
            catches_up_with=manifest.version if has_missed_versions and is_in_use else ""
        )
        with contextlib.suppress(ConfigError):
            await self._reloads.reload(request)
        self._tried = manifest.version

    def _held(self, version: str) -> Revision | None:
        """Return the texts of a version if this node has them; for "", those of its files."""
        revisions = self._plans.revisions
        for texts in (self._source.newest, revisions.active, revisions.previous):
            if texts.packed and bundle_version(texts) == version:
                return texts
        return None

    def _for_others(self) -> dict[str, Revision]:
        """Return the bundles that other nodes would accept."""
        newest = self._source.manifest
        if newest is None:
            return {}
        return {
            version: bundle
            for version in (newest.version, newest.replaces)
            if version and (bundle := self._held(version))
            if manifest_of(bundle.manifest).key in self._source.keys
        }

    # Reports between nodes

    def report(self) -> Mapping[str, object]:
        if not self._source.keys:
            return {}
        return {MANIFEST.name: self._source.newest.manifest}

    def read_manifests(self) -> None:
        """Adopt any manifest that is newer than ours."""
        source = self._source
        manifests = {
            member.get(MANIFEST)
            for member in self._members.alive(time.monotonic())
            if ROLLBACK.name not in member.missing_since  # a bundle must not overtake its rollback
        }
        for signed in manifests - {"", source.newest.manifest}:
            with contextlib.suppress(InvalidBundle):
                manifest = verified_manifest(signed, source.keys, self._context.config.cluster)
                source.offer(Revision(manifest.version, "", signed))

"""Learns of bundles from the reports of other nodes, fetches them, and starts their rollout.

Each node reports the signed manifest of the newest bundle that it knows, and transfers.py moves the
texts. control/rollout/ then checks and applies a bundle as it does with files.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping

from gslb.common.json_documents import json_fields
from gslb.config.files.bundle import (
    Manifest,
    bundle_version,
    manifest_of,
    verified_manifest,
)
from gslb.config.files.texts import PackedTexts
from gslb.control.cluster.members import Members
from gslb.control.rollout.bundles.decisions import BundleStep, is_out_of_reach, next_step
from gslb.control.rollout.bundles.models import (
    BUNDLE,
    KEY_PREFIX,
    MANIFEST,
    RESTART_KEYS_MAX,
    TEXT_MAX,
    BundleState,
)
from gslb.control.rollout.bundles.transfers import BundleTransfers
from gslb.control.rollout.component import Reloads
from gslb.control.rollout.decisions import ReloadRequest
from gslb.control.rollout.models import ROLLBACK
from gslb.errors import ConfigError, InvalidBundle
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

CHECK_INTERVAL_S = 0.5
OUT_OF_REACH = "it goes back at most to its own previous version: apply the older files"


class BundleSync(Component):
    """Keeps a node at the newest bundle, and helps other nodes to get there."""

    def __init__(self, context: NodeContext, reloads: Reloads, members: Members) -> None:
        self._context = context
        self._reloads = reloads
        self._plans = reloads.plans
        self._source = reloads.source
        self._members = members
        self.transfers = BundleTransfers(
            context.config.cluster, reloads.source, members, self._for_others
        )
        self._started_at = time.monotonic()
        self._tried = ""  # the last bundle whose reload this process has finished
        self._tried_fallback = ""  # the last bundle in whose place it has tried the replaced one

    @property
    def is_starting(self) -> bool:
        """Whether the reports of the other nodes may be about to arrive."""
        return self._members.is_discovering(self._started_at, time.monotonic())

    # This node

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            self.read_manifests()
            await self._source.save(self._context.directory)
            newest = self._source.manifest
            # Other nodes may yet report a newer bundle, or a rollback of this one.
            if newest is not None and not self.is_starting:
                await self._take_step(newest)

    async def _take_step(self, newest: Manifest) -> None:
        accepted = self._plans.accepted
        step = BundleStep.NOTHING
        if self._reloads.pending_version != newest.version:
            is_given_up = self._tried == newest.version or self._source.is_rolled_back
            step = next_step(newest, accepted, is_given_up=is_given_up)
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
        elif step is BundleStep.KEEP_REPLACED:
            await self._reloads.keep_as_previous(bundle, accepted)
        elif not await self._reloads.fall_back_to(bundle, accepted):
            self._tried_fallback = newest.version

    async def _try(self, manifest: Manifest, bundle: PackedTexts) -> None:
        """Reload with the newest bundle. The rollout logs and reports a refusal."""
        self._source.offer(bundle)
        await self._source.save(self._context.directory)
        has_missed_versions = manifest.replaces != bundle_version(self._plans.accepted.current)
        is_in_use = any(state.uses == manifest.version for state in self.others().values())
        request = ReloadRequest(
            catches_up_with=manifest.version if has_missed_versions and is_in_use else ""
        )
        with contextlib.suppress(ConfigError):
            await self._reloads.reload(request)
        self._tried = manifest.version
        self._members.own_changed.send()

    def _held(self, version: str) -> PackedTexts | None:
        """Return the texts of a version if this node has them; for "", those of its files."""
        accepted = self._plans.accepted
        for texts in (self._source.newest, accepted.current, accepted.previous):
            if texts.packed and bundle_version(texts) == version:
                return texts
        return None

    def _for_others(self) -> dict[str, PackedTexts]:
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

    def state(self) -> BundleState:
        """Return how far this node has got."""
        source = self._source
        rollout = self._reloads.describe().configuration
        is_decided = self._tried == source.newest.version or source.is_rolled_back
        is_pending = self._reloads.pending_version == source.newest.version
        refused = rollout.refused[:TEXT_MAX] if is_decided else ""
        newest = source.manifest
        if newest and source.is_rolled_back and is_out_of_reach(newest, self._plans.accepted):
            refused = OUT_OF_REACH
        return BundleState(
            uses=bundle_version(self._plans.accepted.current),
            newest=source.newest.version,
            rolled_back=source.is_rolled_back,
            wants=self.transfers.wants,
            pending=rollout.pending[:TEXT_MAX] if is_pending else "",
            refused=refused,
            needs_restart=tuple(rollout.needs_restart[:RESTART_KEYS_MAX]),
            keys=tuple(key[:KEY_PREFIX] for key in source.keys),
        )

    def others(self) -> dict[str, BundleState]:
        """Return the state of each other node that reports."""
        return {
            member.node: member.get(BUNDLE) or BundleState()
            for member in self._members.alive(time.monotonic())
            if self._source.keys and (member.has_values or member.get(BUNDLE))
        }

    def report(self) -> Mapping[str, object]:
        if not self._source.keys:
            return {}
        return {BUNDLE.name: json_fields(self.state()), MANIFEST.name: self._source.newest.manifest}

    def read_manifests(self) -> None:
        """Adopt any manifest that is newer than ours."""
        source = self._source
        for node, state in self.others().items():
            member = self._members.known[node]
            if state.rolled_back and ROLLBACK.name in member.missing_since:
                continue  # the bundle must not overtake its rollback
            if state.newest > source.highest:  # otherwise it isn't worth a verification
                signed = member.get(MANIFEST)
                with contextlib.suppress(InvalidBundle):
                    manifest = verified_manifest(signed, source.keys, self._context.config.cluster)
                    source.offer(PackedTexts(manifest.version, "", signed))

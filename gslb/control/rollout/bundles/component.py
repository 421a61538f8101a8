"""Carries the signed steps of `gslb apply` between nodes, and keeps a candidate's trial deadline.

For example, the command sends "try" to edge-1, which puts it into its report for up to 30 s. dublin/a
reads it from Redis, verifies the operator's signature, and extends its trial deadline. Reading the
same message again extends nothing, so the deadline passes if the command dies.

It doesn't wait for the work of the rollout, so a node that takes minutes to check a revision still
extends its deadline, and hears an abort. transfers.py moves the texts.
"""

import asyncio
import contextlib
import time
from collections.abc import Mapping
from dataclasses import replace

from gslb.config.files.bundle import manifest_of, signed_digest, verified_manifest
from gslb.config.files.revisions import NOTHING
from gslb.config.files.texts import Revision
from gslb.control.cluster.members import Members
from gslb.control.rollout import transitions
from gslb.control.rollout.bundles.models import CONFIRMATION, STEP
from gslb.control.rollout.bundles.transfers import BundleTransfers
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.transitions import TRIAL_DEADLINE_S, TrialDeadline
from gslb.errors import InvalidBundle
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


class BundleSync(Component):
    """Takes steps from the admin API and from the reports of other nodes.

    Attributes:
        uploaded: The last texts that an operator has sent to this node, usually for a preview.
    """

    def __init__(self, context: NodeContext, reloads: Rollout, members: Members) -> None:
        self._context = context
        self._reloads = reloads
        self._plans = reloads.plans
        self._members = members
        self.transfers = BundleTransfers(members, self.held)
        self.uploaded = NOTHING
        self._deadline = TrialDeadline()
        self._step = NOTHING  # the last one from the admin API
        self._step_until = 0.0
        # By signed manifest: the keys with which it was verified, and the step if it is valid.
        self._verified: dict[str, tuple[tuple[str, ...], Revision | None]] = {}

    def held(self) -> dict[str, str]:
        """Return the compressed texts that this node has, by digest."""
        texts = transitions.held_texts(self._plans.revisions)
        if self.uploaded.packed:
            texts[signed_digest(self.uploaded)] = self.uploaded.packed
        return texts

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._reloads.start_wait.check_interval_s)
            self.read_steps()
            revisions = self._plans.revisions
            now = time.monotonic()
            if (pending := revisions.pending) and pending.is_from_apply:
                # After a restart in place, the trial deadline is set anew.
                staged = manifest_of(pending.revision.manifest)
                self._deadline = transitions.extended(self._deadline, revisions, staged, now)
                self._reloads.update(transitions.unless_expired(revisions, self._deadline, now))
            await self._find_texts()
            await self._plans.save()

    async def _find_texts(self) -> None:
        self._reloads.update(transitions.with_texts(self._plans.revisions, self.held()))
        digest = transitions.missing_digest(self._plans.revisions)
        if not digest:
            self.transfers.cancel()
        elif packed := await self.transfers.fetch(digest):
            texts = self.held() | {digest: packed}
            self._reloads.update(transitions.with_texts(self._plans.revisions, texts))

    def receive(self, step: Revision) -> None:
        """Take a step whose signature was verified."""
        self._reloads.update(transitions.received(self._plans.revisions, step, self._context.node))
        manifest = manifest_of(step.manifest)
        now = time.monotonic()
        self._deadline = transitions.extended(self._deadline, self._plans.revisions, manifest, now)

    def pass_on(self, step: Revision) -> None:
        """Publish a step from the admin API, unless a later one has overtaken it."""

        def order(one: Revision) -> tuple[str, int]:
            return one.version, manifest_of(one.manifest).counter

        now = time.monotonic()
        if now >= self._step_until or order(step) > order(self._step):
            self._step = replace(step, packed="")
            self._step_until = now + TRIAL_DEADLINE_S
            self._members.own_changed.send()

    # Reports between nodes

    def report(self) -> Mapping[str, object]:
        if not self._plans.deploy_keys:
            return {}
        step = self._step.manifest if time.monotonic() < self._step_until else ""
        return {STEP.name: step, CONFIRMATION.name: self._plans.revisions.newest.manifest}

    def read_steps(self) -> None:
        """Take the confirmations and the steps that nodes pass on, in the order of their versions."""
        signed = {
            member.get(field)
            for member in self._members.alive(time.monotonic())
            for field in (CONFIRMATION, STEP)
        }
        if time.monotonic() < self._step_until:
            signed.add(self._step.manifest)  # the node may have been busy when it arrived
        self._verified = {one: self._verify(one) for one in signed - {""}}
        if self._step.manifest in self._verified and not self._verified[self._step.manifest][1]:
            self._step_until = 0.0  # its key was removed, and its version must not hold up others
        steps = [step for _, step in self._verified.values() if step is not None]
        for step in sorted(steps, key=lambda step: (step.version, step.manifest)):
            self.receive(step)

    def _verify(self, signed: str) -> tuple[tuple[str, ...], Revision | None]:
        keys = self._plans.deploy_keys
        if signed in self._verified and self._verified[signed][0] == keys:
            return self._verified[signed]
        with contextlib.suppress(InvalidBundle):
            manifest = verified_manifest(signed, keys, self._context.config.cluster)
            return keys, Revision(manifest.version, "", signed)
        return keys, None

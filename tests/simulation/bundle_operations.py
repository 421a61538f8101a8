"""The operators of a scenario who use `gslb apply`, and an attacker who sends bundles of their own."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from gslb.admin import client
from gslb.cli import apply, rollout
from gslb.config.files.bundle import Manifest, bundle_version, serialized, sign
from gslb.config.files.revisions import Revisions
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.plans.component import Plans
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.bundles.models import MANIFEST
from gslb.control.rollout.bundles.transfers import BundleTransfers
from gslb.control.rollout.models import RolloutOverview
from gslb.control.rollout.progress import bundle_in_use, newest_manifest
from tests.simulation.bundles import (
    DEPLOY_KEY,
    FUTURE,
    OTHER_KEY,
    apply_command,
    packed_configuration,
    supply,
    upload,
    use_bundles,
)
from tests.simulation.cluster import Cluster
from tests.simulation.operations import Activity, Operator
from tests.simulation.processes import clock, current_process
from tests.simulation.scenario import SKIP_CANARY, Action, Step
from tests.simulation.trace import UsedBundle

TIMEOUT_S = 90.0  # three canaries in a row fit twice


class BundleOperator(Operator):
    """Also plays the steps with bundles, and adds the signed and the used ones to the trace.

    Args:
        cluster: A cluster that hasn't started yet.
        play_others: Lets the other activities run for some seconds. `gslb apply` calls it instead
            of sleeping, so anything can happen during a rollout, including another `gslb apply`.
    """

    def __init__(self, cluster: Cluster, play_others: Callable[[float], None]) -> None:
        super().__init__(cluster)
        self._signed: list[Revision] = []
        self._announced: dict[str, bytes] = {}  # the false bundle in the reports of a host
        use_bundles(cluster)
        rollout.time = SimpleNamespace(time=time.time, monotonic=time.monotonic, sleep=play_others)
        self._record_bundles()
        self._falsify_reports()

    def play(self, step: Step) -> Activity[bool]:
        match step.action:
            case Action.APPLY:
                return self.apply(step)
            case Action.UNDO_APPLY:
                return self._undo_apply(step)
            case Action.FORGE:
                return self._forge(step)
            case _:
                return super().play(step)

    # Operators

    def apply(self, step: Step, timeout_s: float = TIMEOUT_S) -> Activity[bool]:
        """Apply a harmless change, and follow its rollout."""
        self._change_harmlessly()
        options = ["--json", "--timeout", f"{timeout_s:g}s"]
        if step.variant == SKIP_CANARY:
            options.append("--skip-canary")
        return self._run(step.on, *apply_command(self._cluster, *options))

    def _undo_apply(self, step: Step) -> Activity[bool]:
        yield from self.apply(step, timeout_s=step.for_s)
        options = ["--yes", "--json", "--timeout", f"{TIMEOUT_S:g}s"]
        return (yield from self._run(step.on, "rollback", *options))

    def _overviews(self) -> dict[str, RolloutOverview]:
        views = {}
        for node in self._topology.nodes:
            with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
                document = self._cluster.api("/rollout", on=node)
                views[node] = client.parse(RolloutOverview, document, node)
        return views

    def disagreements(self) -> Iterator[str]:
        """Describe each node that doesn't use the newest bundle, or the one before its rollback."""
        views = self._overviews()
        states = {node: view.own for node, view in views.items()}
        newest = newest_manifest(list(views.values()))
        if newest is None:
            return
        is_rolled_back = any(state.rolled_back == newest.version for state in states.values())
        expected = newest.replaces if is_rolled_back else newest.version
        for node, state in states.items():
            if (bundle_in_use(state), state.latest) != (expected, newest.version):
                yield f"{node} should use {expected or 'its files'}: {state}"

    # The attacker

    def _forge(self, step: Step) -> Activity[bool]:
        """Offer a bundle with an operator's token, and in the reports of a node.

        Returns:
            Whether the upload was accepted.
        """
        for _ in range(2):
            if step.variant == "replayed" and len(self._known_to(step.on)) < 2:
                yield from self.apply(replace(step, variant=SKIP_CANARY))
        data = self._forgery(step)
        is_accepted = False
        with contextlib.suppress(client.NodeRefused, client.NodeUnreachable):
            upload(self._cluster, data, on=step.on)
            is_accepted = True
        self._announced[step.peer] = data
        yield step.for_s
        del self._announced[step.peer]
        return is_accepted

    def _known_to(self, node: str) -> list[Revision]:
        """Return the bundles that a node has used, the oldest first."""
        used = {use.version for use in self._cluster.trace.used_bundles if use.node == node}
        return sorted(
            (bundle for bundle in self._signed if bundle.version in used),
            key=lambda bundle: bundle.version,
        )

    def _forgery(self, step: Step) -> bytes:
        manifest = Manifest(cluster="simulated", version=FUTURE, skip_canary=True)
        packed = packed_configuration(self._cluster)
        match step.variant:
            case "replayed" if len(self._known_to(step.on)) > 1:
                return serialized(self._known_to(step.on)[0])
            case "other_key":
                return serialized(sign(manifest, packed, OTHER_KEY))
            case "other_cluster":
                return serialized(sign(replace(manifest, cluster="staging"), packed, DEPLOY_KEY))
            case "preview":
                return serialized(sign(manifest, packed, DEPLOY_KEY, preview=True))
            case _:  # also if faults have left nothing to replay
                genuine = sign(replace(manifest, version="1"), packed, DEPLOY_KEY)
                return serialized(genuine).replace(b'"1"', f'"{FUTURE}"'.encode(), 1)

    # These replacements last as long as the process, which plays only one scenario.

    def _record_bundles(self) -> None:
        trace = self._cluster.trace
        apply_config = Plans.apply

        def sign_and_record(manifest: Manifest, *arguments: Any, **options: bool) -> Revision:
            bundle = sign(manifest, *arguments, **options)
            if not options.get("preview"):
                self._signed.append(bundle)
                trace.signed_bundles[manifest.version] = manifest.replaces
            return bundle

        def apply_and_record(
            plans: Plans, config: Config, revisions: Revisions, *others: str
        ) -> Any:
            texts = revisions.active
            is_signed = not texts.manifest or texts in self._signed
            host = current_process.get().host.name
            use = UsedBundle(clock.elapsed_s, host, bundle_version(texts), is_signed)
            trace.used_bundles.append(use)
            return apply_config(plans, config, revisions, *others)

        apply.sign = sign_and_record
        Plans.apply = apply_and_record

    def _falsify_reports(self) -> None:
        report = BundleSync.report
        texts = BundleTransfers.report

        def false_report(sync: BundleSync) -> Any:
            fields = report(sync)
            data = self._announced.get(current_process.get().host.name)
            if data is None:
                return fields
            manifest = data.decode().partition("\n")[0]
            return {MANIFEST.name: manifest}

        def false_texts(transfers: BundleTransfers) -> Any:
            data = self._announced.get(current_process.get().host.name)
            return supply(data, texts(transfers)) if data else texts(transfers)

        BundleSync.report = false_report
        BundleTransfers.report = false_texts

"""The operators of a scenario who use `gslb apply`, and an attacker who sends bundles of their own."""

import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from gslb.admin import client
from gslb.cli import rollout
from gslb.config.files.bundle import OWN_FILES, Manifest, digest_of, serialized, sign
from gslb.config.files.revisions import LoadedRevision
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.plans.component import Plans
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.bundles.models import CONFIRMATION, STEP
from gslb.control.rollout.bundles.transfers import BundleTransfers
from gslb.control.rollout.models import RolloutOverview
from tests.simulation.bundles import (
    DEPLOY_KEY,
    FUTURE,
    OTHER_KEY,
    apply_command,
    packed_configuration,
    rollback_command,
    supply,
    upload,
    use_bundles,
)
from tests.simulation.cluster import Cluster
from tests.simulation.operations import Activity, Operator
from tests.simulation.processes import clock, current_process
from tests.simulation.scenario import SKIP_CANARY, Action, Step
from tests.simulation.trace import UsedBundle


class BundleOperator(Operator):
    """Also plays the steps with bundles, and adds the signed and the used ones to the trace.

    Args:
        cluster: A cluster that hasn't started yet.
        play_others: Lets the other activities run for some seconds. `gslb apply` calls it instead
            of sleeping, so anything can happen during a rollout, including another `gslb apply`.
    """

    def __init__(self, cluster: Cluster, play_others: Callable[[float], None]) -> None:
        super().__init__(cluster)
        self._confirmations: dict[str, Revision] = {}  # by version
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

    def apply(self, step: Step) -> Activity[bool]:
        """Apply a harmless change."""
        self._change_harmlessly()
        options = ["--skip-canary"] if step.variant == SKIP_CANARY else []
        return self._run(step.on, *apply_command(self._cluster, "--json", *options))

    def _undo_apply(self, step: Step) -> Activity[bool]:
        yield from self.apply(step)
        yield step.for_s
        return (yield from self._run(step.on, *rollback_command(self._cluster, "--json")))

    def _overviews(self) -> dict[str, RolloutOverview]:
        views = {}
        for node in self._topology.nodes:
            with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
                document = self._cluster.api("/rollout", on=node)
                views[node] = client.parse(RolloutOverview, document, node)
        return views

    def disagreements(self) -> Iterator[str]:
        """Describe each node that doesn't use the newest confirmed bundle."""
        states = {node: view.own for node, view in self._overviews().items()}
        newest = max((state.newest for state in states.values()), default="")
        for node, state in states.items():
            if state.version != (newest or state.confirmed):
                yield f"{node} should use {newest or 'its files'}: {state}"

    # The attacker

    def _forge(self, step: Step) -> Activity[bool]:
        """Offer a bundle with an operator's token, and in the reports of a node.

        Returns:
            Whether the node has taken the upload for the newest bundle.
        """
        for _ in range(2):
            if step.variant == "replayed" and len(self._known_to(step.on)) < 2:
                yield from self.apply(replace(step, variant=SKIP_CANARY))
        data = self._forgery(step)
        is_accepted = False
        with contextlib.suppress(client.NodeRefused, client.NodeUnreachable):
            newest = upload(self._cluster, data, on=step.on)["own"]["newest"]
            is_accepted = f'"{newest}"'.encode() in data.partition(b'"digest"')[0]
        self._announced[step.peer] = data
        yield step.for_s
        del self._announced[step.peer]
        return is_accepted

    def _known_to(self, node: str) -> list[Revision]:
        """Return the confirmations of the bundles that a node has used, the oldest first."""
        used = {use.version for use in self._cluster.trace.used_bundles if use.node == node}
        return [
            self._confirmations[version] for version in sorted(used & self._confirmations.keys())
        ]

    def _forgery(self, step: Step) -> bytes:
        packed = packed_configuration(self._cluster)
        manifest = Manifest(
            cluster="simulated", version=FUTURE, digest=digest_of(packed), action="confirm"
        )
        match step.variant:
            case "replayed" if len(self._known_to(step.on)) > 1:
                return serialized(self._known_to(step.on)[0])
            case "other_key":
                return serialized(sign(manifest, OTHER_KEY, packed))
            case "other_cluster":
                return serialized(sign(replace(manifest, cluster="staging"), DEPLOY_KEY, packed))
            case "preview":
                return serialized(sign(replace(manifest, action="preview"), DEPLOY_KEY, packed))
            case _:  # also if faults have left nothing to replay
                genuine = sign(replace(manifest, version="1"), DEPLOY_KEY, packed)
                return serialized(genuine).replace(b'"1"', f'"{FUTURE}"'.encode(), 1)

    # These replacements last as long as the process, which plays only one scenario.

    def _record_bundles(self) -> None:
        trace = self._cluster.trace
        digests: dict[str, str] = {}  # of the attempts, by version
        apply_config = Plans.apply

        def sign_and_record(manifest: Manifest, *arguments: Any) -> Revision:
            step = sign(manifest, *arguments)
            digests[manifest.version] = manifest.digest
            if manifest.action == "confirm":
                self._confirmations[manifest.version] = step
                trace.confirmed_at_s.setdefault(manifest.version, clock.elapsed_s)
            return step

        def apply_and_record(
            plans: Plans, config: Config, loaded: LoadedRevision, *others: str, **options: bool
        ) -> Any:
            texts = plans.revisions.active
            if loaded.version != plans.loaded.version:
                is_signed = digests.get(texts.version) in {digest_of(texts.packed), OWN_FILES}
                use = UsedBundle(
                    clock.elapsed_s,
                    current_process.get().host.name,
                    texts.version if texts.manifest else "",
                    is_signed=is_signed or not texts.manifest,
                    is_on_trial=loaded.credentials == "confirmed",
                )
                trace.used_bundles.append(use)
            return apply_config(plans, config, loaded, *others, **options)

        rollout.sign = sign_and_record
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
            return {STEP.name: manifest, CONFIRMATION.name: manifest}

        def false_texts(transfers: BundleTransfers) -> Any:
            data = self._announced.get(current_process.get().host.name)
            return supply(data, texts(transfers)) if data else texts(transfers)

        BundleSync.report = false_report
        BundleTransfers.report = false_texts

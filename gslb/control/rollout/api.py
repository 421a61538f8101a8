"""The endpoints for the state of a rollout, and for the plan and the upload of `gslb apply`."""

from __future__ import annotations

import logging
import time
from dataclasses import replace

from aiohttp import web

from gslb.admin.api import BUNDLE_PATH, read_large_body
from gslb.admin.handlers import Operations
from gslb.common.events import emit
from gslb.config.files import revocations
from gslb.config.files.bundle import BUNDLE_BYTES_MAX, manifest_of
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.config.files.texts import Revision
from gslb.config.validate.notes import added_notes
from gslb.control.cluster.members import Members
from gslb.control.cluster.nodes.problems import misread_text
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.plans.plan_comparison import large_changes
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.bundles.models import BundlePreview, BundleQuery
from gslb.control.rollout.client_precheck import client_findings
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.models import CONFIGURATION, UNKNOWN_VERSION, RolloutOverview
from gslb.control.rollout.previews import describe_changes
from gslb.errors import ChangeRefused
from gslb.model.findings import unaccepted
from gslb.model.identifiers import NodeId
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

LISTED_MAX = 200  # settings or notes in a preview

log = logging.getLogger("gslb.control")


class RolloutApi(Component):
    """Accepts bundles from operators. A token allows the upload, but only a signature counts."""

    def __init__(
        self, context: NodeContext, reloads: Rollout, bundles: BundleSync, members: Members
    ) -> None:
        self._context = context
        self._rollout = reloads
        self._plans = reloads.plans
        self._source = reloads.source
        self._bundles = bundles
        self._members = members

    def add_routes(self, api: Operations) -> None:
        api.get("/rollout", "The revision on each node, and the newest bundle", self._overview)
        api.change(
            "POST",
            BUNDLE_PATH,
            "Roll out the signed bundle in the body to all nodes, for `gslb apply`",
            self._accept,
            self._preview,
        )

    def _overview(self) -> RolloutOverview:
        config = self._plans.config
        now = time.monotonic()
        members = self._members.known
        self._bundles.read_manifests()
        reports = self._rollout.peers.reports()
        others = {node: report.state for node, report in reports.items()}
        for node, report in reports.items():
            # Its last good state, if it has one, would never change.
            if CONFIGURATION.name in members[node].invalid:
                reason = misread_text(self._context.node, members[node])
                others[node] = replace(report.state, version=UNKNOWN_VERSION, pending=reason)
        nodes = {*others, self._context.node}
        known = {node for node, member in members.items() if not member.has_left} - nodes
        sites = {NodeId.parse(node).name for node in (*nodes, *known)}
        return RolloutOverview(
            node=self._context.node,
            cluster=self._context.config.cluster,
            highest=self._source.highest,
            newest=self._source.manifest,
            own=self._rollout.state(),
            others=others,
            unreachable=sorted(known | ({*config.edges, *config.balancers} - sites)),
            report_age_s={node: now - members[node].heard_at for node in others},
            has_redis=bool(self._context.config.state.redis),
            is_starting=self._rollout.peers.is_starting,
        )

    async def _read(self, request: web.Request, *, preview: bool) -> Revision:
        if not self._source.keys:
            raise ChangeRefused(
                f"this node takes its configuration from files: it has no key in {PUBLIC_FILE}; "
                "see docs/howto/apply.md",
                409,
            )
        data = await read_large_body(request, BUNDLE_BYTES_MAX)
        return await self._bundles.transfers.verify(data, preview=preview)

    async def _preview(self, request: web.Request) -> BundlePreview:
        """Load a bundle with this node's secrets, and compare it with the active configuration.

        Servers aren't probed: a check may run a program, and the operator hasn't agreed yet.
        """
        plans = self._plans
        bundle = await self._read(request, preview=True)
        accepted = manifest_of(bundle.manifest).accepted
        config, _ = await plans.read(bundle, accepted)
        findings = await client_findings(plans, config)
        findings += revocations.restore_findings(config.withheld)
        revoked = revocations.stepped_forward(plans.ledger_file.ledger, config).revoked
        if config.balancers and plans.recent.sample():
            # Region nodes get no queries, so they compare with the even sample of clients. They
            # shouldn't ask about a move only when the edges have applied it.
            findings += await plans.in_thread(lambda: large_changes(plans.plan, config, {}))
        settings = await plans.in_thread(lambda: changed_settings(plans.config, config))
        notes = await plans.in_thread(lambda: added_notes(plans.config, config))
        return BundlePreview(
            settings=settings[:LISTED_MAX],
            changes=await plans.in_thread(lambda: describe_changes(plans, config)),
            notes=notes[:LISTED_MAX],
            findings=unaccepted(findings, accepted),
            revokes=revocations.owners(plans.config, revoked)[:LISTED_MAX],
            revoked=revocations.public(revoked),
        )

    async def _accept(self, request: web.Request, query: BundleQuery) -> RolloutOverview:
        """Make a bundle the newest one. Its rollout continues in the background."""
        bundle = await self._read(request, preview=False)
        if bundle.version != self._source.newest.version:
            self._check_version(bundle, query.after)
            author = manifest_of(bundle.manifest).author
            text = f"{author} applies the configuration {bundle.version}"
            directory = str(self._context.config_directory)
            emit(log, "configuration", directory, "sent", text, author=author, level=logging.INFO)
        self._source.offer(bundle)
        await self._source.save(self._context.directory)
        self._members.own_changed.send()
        return self._overview()

    def _check_version(self, bundle: Revision, after: str) -> None:
        """Raise ChangeRefused unless this bundle is known to be newer than all others."""
        self._bundles.read_manifests()
        highest = self._source.highest
        if bundle.version <= highest or after < highest:
            newest = self._source.manifest
            author = "an operator" if newest is None else newest.author
            raise ChangeRefused(f"{author} has applied the version {highest} meanwhile", 409)
        has_heard_others = self._members.is_connected and not self._rollout.peers.is_starting
        if not highest and self._context.config.state.redis and not has_heard_others:
            raise ChangeRefused(
                "this node has no bundle yet, and can't ask the others through Redis whether this "
                "one is old; try again when it can",
                503,
            )

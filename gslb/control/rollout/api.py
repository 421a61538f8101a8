"""The endpoints for the state of a rollout, and for the plan and the steps of `gslb apply`."""

import asyncio
import logging
import time
from dataclasses import replace

from aiohttp import web
from pydantic import Field

from gslb.admin.api import BUNDLE_PATH, PROBES_PATH, read_large_body, token_of
from gslb.admin.handlers import Operations
from gslb.admin.operators import identify
from gslb.admin.request_schema import ChangeQuery
from gslb.common.events import emit
from gslb.common.remarks import grouped
from gslb.config.files import credentials
from gslb.config.files.bundle import BUNDLE_BYTES_MAX, manifest_of, signed_digest, verified
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.config.validate.notes import added_notes
from gslb.control.cluster.members import Members
from gslb.control.cluster.nodes.problems import misread_node
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.plans.plan_comparison import large_changes
from gslb.control.rollout.bundles.component import BundleSync
from gslb.control.rollout.bundles.models import BundlePreview
from gslb.control.rollout.client_precheck import client_findings, rollback_findings
from gslb.control.rollout.component import Rollout
from gslb.control.rollout.models import (
    CONFIGURATION,
    ConfigurationState,
    ProbeRound,
    RolloutOverview,
)
from gslb.control.rollout.readiness_probes import own_dns_target, probe_once, readiness_targets
from gslb.control.rollout.reload_api import REMARKS_MAX, change_lines, describe_changes
from gslb.control.rollout.route_changes import closed_ports, early_removals, region_changes
from gslb.control.rollout.server_precheck import ServerPreCheck
from gslb.errors import ChangeRefused
from gslb.health.overrides.display import without_covered_holds
from gslb.health.overrides.kinds import Hold
from gslb.health.overrides.override_map import Overrides
from gslb.model.findings import ConfigFinding, unaccepted
from gslb.model.identifiers import NodeId
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

LISTED_MAX = 200  # settings or notes in a preview
REGION_SETTINGS = "balancers", "services", "secrets", "state", "node_keys"

log = logging.getLogger("gslb.control")


class ProbesQuery(ChangeQuery):
    """What to probe, besides the name servers."""

    candidate: str = Field("", description="its version; default: the revision in use")
    regions: str = Field("", description="their names, separated by commas")


class RolloutApi(Component):
    """Accepts bundles from operators. A token allows the upload, but only a signature counts."""

    def __init__(
        self,
        context: NodeContext,
        reloads: Rollout,
        bundles: BundleSync,
        members: Members,
        precheck: ServerPreCheck,
        *,
        overrides: Overrides,
    ) -> None:
        self._overrides = overrides
        self._context = context
        self._rollout = reloads
        self._plans = reloads.plans
        self._bundles = bundles
        self._members = members
        self._precheck = precheck

    def add_routes(self, api: Operations) -> None:
        api.get("/rollout", "The revisions of each node", self._overview)
        api.change(
            "POST",
            BUNDLE_PATH,
            "Take a signed step of `gslb apply`, and pass it on to all nodes",
            self._take_step,
            self._preview,
        )
        # It changes nothing, but a reader must not be able to send requests to the applications.
        summary = "Send the readiness probes of `gslb apply` once"
        api.change("POST", PROBES_PATH, summary, self._probe, self._probe_nothing)

    async def _probe(self, query: ProbesQuery) -> ProbeRound:
        plans = self._plans
        config = plans.config
        if query.candidate:
            pending = plans.revisions.pending
            if pending is None or pending.version != query.candidate or pending.phase == "checking":
                raise ChangeRefused("this node hasn't staged that version", 409)
            config = await self._rollout.config_of(pending.revision)
        plan = replace(
            await plans.draft(config),
            probe_tokens=plans.plan.probe_tokens,
            session_secret=plans.plan.session_secret,
        )
        regions = query.regions.split(",")
        targets = await plans.in_thread(lambda: list(readiness_targets(config, plan, regions)))
        listen = self._context.settings(plans.config).dns_listen
        targets += own_dns_target(plans.config, self._context.node, listen)
        return ProbeRound(await probe_once(self._precheck, targets))

    def _probe_nothing(self) -> ProbeRound:
        return ProbeRound()

    def _overview(self) -> RolloutOverview:
        config = self._plans.config
        now = time.monotonic()
        self._bundles.read_steps()
        others = {}
        for member in self._members.alive(now):
            if CONFIGURATION.name in member.invalid:  # its last good state would never change
                reason = misread_node(self._context.node, member).text
                others[member.node] = ConfigurationState(refused=reason)
            elif not member.has_left and (state := member.get(CONFIGURATION)):
                others[member.node] = state  # it arrives some time after the first heartbeat
        members = self._members.known
        nodes = {*others, self._context.node}
        silent = {node for node, member in members.items() if not member.has_left} - nodes
        sites = {NodeId.parse(node).name for node in (*nodes, *silent)}
        overrides = without_covered_holds(self._overrides.active(self._context.now_ms()))
        return RolloutOverview(
            node=self._context.node,
            cluster=self._context.config.cluster,
            own=self._rollout.state(),
            others=others,
            report_age_s={node: now - members[node].current_at(CONFIGURATION) for node in others},
            confirmation=self._plans.revisions.newest.manifest,
            digests=sorted(self._bundles.held()),
            unreachable=sorted(silent | ({*config.edges, *config.balancers} - sites)),
            stopped=sorted(node for node, member in members.items() if member.has_left),
            regions=sorted(config.balancers),
            has_redis=bool(self._context.config.state.redis),
            is_starting=self._rollout.is_starting,
            holds=sorted(one.target for one in overrides if isinstance(one, Hold)),
        )

    async def _read(self, request: web.Request, *, is_preview: bool) -> Revision:
        keys = self._plans.deploy_keys
        if not keys:
            raise ChangeRefused(
                f"this node takes its configuration from files: it has no key in {PUBLIC_FILE}; "
                "see docs/howto/apply.md",
                409,
            )
        data = await read_large_body(request, BUNDLE_BYTES_MAX)
        bundle = await asyncio.to_thread(verified, data, keys, self._context.config.cluster)
        if keys != self._plans.deploy_keys:
            raise ChangeRefused(f"{PUBLIC_FILE} has just changed", 409)
        # Otherwise the node that shows a plan could apply what the operator has then declined.
        if (manifest_of(bundle.manifest).action == "preview") != is_preview:
            raise ChangeRefused("a dry run needs the step `preview`, and a change another one", 400)
        if bundle.packed:
            self._bundles.uploaded = bundle
        return bundle

    async def _preview(self, request: web.Request) -> BundlePreview:
        """Load a bundle with this node's secrets, and compare it with the active configuration.

        Servers aren't probed: a check may run a program, and the operator hasn't agreed yet.
        """
        plans = self._plans
        sent = await self._read(request, is_preview=True)
        manifest = manifest_of(sent.manifest)
        active = plans.revisions.active
        if not sent.packed and sent.version == active.version:  # a command asks for these texts
            return BundlePreview(packed=active.packed, is_active=True)
        packed = sent.packed or self._bundles.held().get(signed_digest(sent))
        if not packed:
            raise ChangeRefused("this node no longer has the files of this version", 404)
        config, _ = await plans.read(Revision(sent.version, packed, sent.manifest))

        findings = credentials.credential_findings(plans.config, config, self._context.region)
        findings += _lockout(token_of(request), config)
        check = rollback_findings if manifest.is_rollback else client_findings
        findings += await check(plans, config)
        if not manifest.is_rollback and config.balancers and plans.recent.sample():
            # Region nodes get no queries, so they compare with the even sample of clients.
            findings += await plans.in_thread(lambda: large_changes(plans.plan, config, {}))
        old = plans.config
        settings = await plans.in_thread(lambda: changed_settings(old, config))
        notes = await plans.in_thread(lambda: added_notes(old, config))
        regions = await plans.in_thread(lambda: region_changes(old, config))
        if not manifest.skip_canary:
            findings += [*closed_ports(old, config), *early_removals(old, config, regions)]
        differs = any(getattr(old, name) != getattr(config, name) for name in REGION_SETTINGS)
        effects = await plans.in_thread(lambda: describe_changes(plans, config))
        return BundlePreview(
            settings=settings[:LISTED_MAX],
            changes=change_lines(effects),
            effects=effects,
            notes=grouped(notes)[:LISTED_MAX],
            new_notes=notes[:REMARKS_MAX],
            findings=unaccepted(findings, manifest.accepted),
            revokes=credentials.added_credentials(config, old)[:LISTED_MAX],
            affects_regions=differs and bool(config.balancers),
            regions=regions,
            packed="" if sent.packed else packed,
        )

    async def _take_step(self, request: web.Request) -> RolloutOverview:
        step = await self._read(request, is_preview=False)
        self._bundles.read_steps()
        before = self._plans.revisions
        has_heard_others = self._members.is_connected and not self._rollout.is_starting
        if not before.highest and self._context.config.state.redis and not has_heard_others:
            raise ChangeRefused(
                "this node has no bundle yet, and can't ask the others through Redis whether this "
                "one is old; try again when it can",
                503,
            )

        self._bundles.receive(step)
        revisions = self._plans.revisions
        await self._plans.save()
        # The steps of a refused attempt must not displace those of the running one.
        pending = revisions.pending
        if pending is None or not pending.is_from_apply or pending.version == step.version:
            self._bundles.pass_on(step)
        if revisions.newest.version == step.version != before.newest.version:
            self._log(step, "confirmed")
        elif revisions.highest == step.version != before.highest:
            self._log(step, "sent")
        return self._overview()

    def _log(self, step: Revision, state: str) -> None:
        author = manifest_of(step.manifest).author
        text = f"configuration {step.version} was {state}"
        directory = str(self._context.config_directory)
        emit(log, "configuration", directory, state, text, author=author, level=logging.INFO)


def _lockout(token: str, config: Config) -> list[ConfigFinding]:
    """Return a finding if the token of this request could no longer operate the cluster."""
    identity = identify(token, config.admin.operators)
    if not token or (identity is not None and identity.scope == "operate"):
        return []
    text = "your own token could no longer operate the cluster"
    return [ConfigFinding.of(credentials.LOCKOUT, "own", text=text)]

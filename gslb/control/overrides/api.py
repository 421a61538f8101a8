"""The endpoints `GET /overrides` and `POST /overrides` of the admin API."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace

from aiohttp import web

from gslb.admin.handlers import Operations
from gslb.config.compile.plan import safety_rules
from gslb.control.health.serving_monitor import ServingMonitor
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.holds import is_replaced, stopped_by
from gslb.control.overrides.models import (
    ACCEPTED_FIELD,
    Effect,
    OverrideList,
    OverrideRequest,
    RegionRisks,
)
from gslb.control.overrides.preview_responses import OverridePreview
from gslb.control.overrides.previews import OverridePreviews
from gslb.control.overrides.request_evidence import RequestEvidence
from gslb.control.overrides.resolution import Facts, resolve
from gslb.control.overrides.safety import (
    FailingServices,
    SafetyCheck,
    last_node_violation,
)
from gslb.control.overrides.server_outlook import TABLE_LAG_S, ServerOutlook, Tables
from gslb.control.overrides.validation import OverrideValidator
from gslb.control.overrides.wording import (
    earlier_failure_effects,
    expiry_effects,
    in_words,
    risk_effects,
)
from gslb.control.plans.component import Plans
from gslb.control.traffic.server_table import ServerRows
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import Drain, action_of
from gslb.health.overrides.targets import matches
from gslb.model import Leadership, OverrideTarget, Status
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


class OverrideApi(Component):
    """Checks the requests of operators, and passes them to OverrideControl.

    Args:
        context: The identity and the clock of the node.
        plans: Provides the current Plan and configuration.
        facts: Returns the current facts: see `WhatIf.facts`.
        control: Stores the overrides.
        previews: Answers requests with `dry_run`.
        serving: Knows the nodes of the regions.
        leaders: Returns the leader of each service that has one.
        remote_servers: Returns the servers of other regions as `region/pool/server`, or None if an
            override from this node wouldn't reach them.
        server_tables: Fetches the tables of a region's nodes, which may take some seconds.
        failing: Returns what the regions report about their requests: see `WhatIf.failing`.
        evidence: Knows more about these requests.
    """

    def __init__(  # noqa: PLR0913 - each is a source of evidence
        self,
        context: NodeContext,
        plans: Plans,
        facts: Callable[[], Facts],
        control: OverrideControl,
        previews: OverridePreviews,
        serving: ServingMonitor,
        *,
        leaders: Callable[[], Mapping[str, Leadership]],
        remote_servers: Callable[[], Sequence[str] | None],
        server_tables: Callable[[str], Awaitable[Mapping[str, ServerRows]]],
        failing: Callable[..., FailingServices],
        evidence: RequestEvidence,
    ) -> None:
        self._context = context
        self._plans = plans
        self._facts = facts
        self._control = control
        self._previews = previews
        self._serving = serving
        self._leaders = leaders
        self._remote_servers = remote_servers
        self._server_tables = server_tables
        self._failing = failing
        self._evidence = evidence

    def add_routes(self, api: Operations) -> None:
        api.get("/overrides", "List the active overrides", self._list_overrides)
        summary = "Set or remove an override of a region, a service in a region, a node, a pool or a server"
        api.change("POST", "/overrides", summary, self._change, self._preview)

    def _list_overrides(self) -> OverrideList:
        return OverrideList(self._control.describe().overrides, self._control.overrides.refused)

    async def _preview(self, body: OverrideRequest) -> OverridePreview:
        request = self._validate(body)
        servers = await self._fetch_servers(request)
        violation = self._violation(request, servers, self._leaders())
        as_standby = violation and self._violation(request, servers, {})
        new, proposed = self._control.after(request)
        verdict = OverridePreview(
            target=request.target,
            action=action_of(new),
            allowed=not violation,
            violation=violation or "",
            violation_as_standby=as_standby or "",
            risks=self._risks(request, servers),
        )
        preview = await self._previews.complete(verdict, request, proposed, servers)
        warnings = [*await self._earlier_failures(request), *self._expiry_effects(request)]
        return in_words(preview, request, warnings)

    async def _change(self, body: OverrideRequest, request: web.Request) -> OverrideList:
        if ACCEPTED_FIELD not in request.headers:
            await self._wait_for_reports(body)
        # The states of servers matter only while another region fails. At other times, and for the
        # servers of the failing region, a change must not wait for them.
        region = OverrideTarget.parse(body.target).region
        is_critical = any(own for name, own in self._failing().items() if name != region)
        servers = None
        if is_critical and (body.undo or not body.is_removal):
            servers = await self._fetch_servers(self._validate(body))
        earlier = await self._earlier_failures(body)
        response = self.apply(body, servers)
        if not body.lease:  # the next renewal restores a lease
            await self._context.directory.wait_before_response("overrides")
        return replace(response, effects=[*earlier, *response.effects])

    async def _wait_for_reports(self, body: OverrideRequest) -> None:
        """Wait for fresh reports from the regions that would get the clients: they may just have failed.

        A drill doesn't wait, because each renewal is checked again. Nor does the drain of a failing
        region, whose clients are getting errors.
        """
        failing = self._failing()
        region = OverrideTarget.parse(body.target).region
        is_exempt = body.break_glass or body.lease or body.is_removal or failing.get(region)
        others = {name for name in failing if not matches(region, name)}
        if is_exempt or not others:
            return
        request, servers = self._validate(body), self._outlook({})
        if self._violation(request, servers, self._leaders()):
            return
        all_failing = dict.fromkeys(others, self._plans.plan.services.keys())
        if self._violation(request, servers, {}, all_failing):
            await self._evidence.wait_for_reports(others)

    async def _earlier_failures(self, request: OverrideRequest) -> list[Effect]:
        """For an undrain or the like, warn of what was failing when the target was taken out."""
        if not request.is_removal or request.lease:
            return []
        problems = await self._evidence.hidden_problems(request.target)
        return [*earlier_failure_effects(problems, self._context.unix_s())]

    def apply(self, body: OverrideRequest, servers: ServerOutlook | None = None) -> OverrideList:
        """Set or remove an override, and return all active ones.

        Raises:
            ChangeRefused: The change is invalid, or breaks a safety rule without `break_glass`.
        """
        request = self._validate(body)
        servers = servers or self._outlook({})
        violation = self._violation(request, servers, self._leaders())
        # Renewals are checked, too, so a lease ends when the other regions no longer suffice.
        if violation and not body.break_glass:
            remedy = "" if body.lease else "; --break-glass ignores this rule, and is recorded"
            raise ChangeRefused(violation + remedy, 409, "target")
        risks = None if body.lease else self._risks(request, servers)
        effects = [*risk_effects(risks), *self._expiry_effects(request)] if risks else []
        change_id = self._control.apply(request, violation)
        return replace(self._list_overrides(), risks=risks, effects=effects, change_id=change_id)

    def _validate(self, body: OverrideRequest) -> OverrideRequest:
        """Return the request with its normalized target. Raises ChangeRefused if it is invalid."""
        facts = self._facts()
        validator = OverrideValidator(
            node=self._context.node,
            region=self._context.region,
            plan=facts.plan,
            has_node_keys=bool(self._plans.config.node_keys),
            active=facts.overrides,
            remote_servers=self._remote_servers(),
            claims=facts.claims,
            nodes=self._serving.nodes(),
        )
        return body.model_copy(update={"target": str(validator.validate(body))})

    async def _fetch_servers(self, request: OverrideRequest) -> ServerOutlook:
        """Return the outlook with the tables of the regions whose servers a request names."""
        target = OverrideTarget.parse(request.target)
        names_servers = target.pool and request.target not in self._serving.nodes()
        balancers = self._plans.config.balancers if names_servers else ()
        regions = [name for name in balancers if matches(target.region, name)]
        tables = await asyncio.gather(*map(self._server_tables, regions))
        return self._outlook(dict(zip(regions, tables, strict=True)))

    def _outlook(self, tables: Tables) -> ServerOutlook:
        recent = self._control.recent_states(TABLE_LAG_S)
        return ServerOutlook(self._plans.config, self._plans.plan, tables, recent)

    def _violation(
        self,
        request: OverrideRequest,
        servers: ServerOutlook,
        leaders: Mapping[str, Leadership],
        failing: FailingServices | None = None,
    ) -> str | None:
        """Return the safety rule that a valid request would break. `failing` replaces the reports."""
        if request.action == "forward":  # a drill that forwards clients ends with a drain
            request = request.model_copy(update={"action": "drain"})
        facts = self._facts()
        new, proposed = self._control.after(request)
        target = new.parsed_target
        if request.target in self._serving.nodes() and isinstance(new, Drain):
            reports = self._serving.reports(target.region, time.monotonic())
            return last_node_violation(request.target, reports, facts.overrides)
        if target.pool:
            facts = replace(facts, overrides=servers.with_lost_pools(facts.overrides))
            proposed = servers.with_lost_pools(proposed)
        rules = safety_rules(self._plans.config)
        # A drill can end at any renewal, so it needn't fail for the errors of a deployment.
        failing = failing or self._failing(with_brief=not request.lease)
        return SafetyCheck(facts, proposed, rules, leaders, failing).violation(new)

    def _expiry_effects(self, request: OverrideRequest) -> list[Effect]:
        """Say if the clients won't return when the time of a request is up."""
        if not request.duration or request.is_removal or request.lease:
            return []
        facts = self._facts()
        new, proposed = self._control.after(request)
        status = resolve(replace(facts, overrides=proposed), Status())
        held = [
            (service.name, region)
            for service, region in stopped_by(new, facts.plan.services.values(), proposed)
            if new.expires_ms
            if is_replaced(service, region, status.held.get(service.name, ()), status)
        ]
        return [*expiry_effects(new, request.duration, held)]

    def _risks(self, request: OverrideRequest, servers: ServerOutlook) -> RegionRisks:
        before, after = servers.predict(self._facts(), self._control.after(request).active)
        failing = self._evidence.with_shared_pools(self._failing(), servers)
        return SafetyCheck(before, after.overrides, (), {}, failing, after.evidence).risks()

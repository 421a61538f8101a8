"""The endpoints `GET /overrides` and `POST /overrides` of the admin API."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.config.compile.plan import safety_rules
from gslb.control.health.serving_monitor import ServingMonitor
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.models import OverrideList, OverrideRequest, RegionRisks
from gslb.control.overrides.preview_responses import OverridePreview
from gslb.control.overrides.previews import OverridePreviews
from gslb.control.overrides.requests import override_for
from gslb.control.overrides.resolution import Facts
from gslb.control.overrides.safety import (
    FailingServices,
    SafetyCheck,
    last_node_violation,
    with_lost_pools,
)
from gslb.control.overrides.validation import OverrideValidator
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused
from gslb.model import Leadership, OverrideTarget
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
        failing: Returns what the regions report about their requests: see `WhatIf.failing`.
    """

    def __init__(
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
        failing: Callable[[], FailingServices],
    ) -> None:
        self._context = context
        self._plans = plans
        self._facts = facts
        self._control = control
        self._previews = previews
        self._serving = serving
        self._leaders = leaders
        self._remote_servers = remote_servers
        self._failing = failing

    def add_routes(self, api: Operations) -> None:
        api.get("/overrides", "List the active overrides", self._list_overrides)
        summary = "Set or remove an override of a region, a service in a region, a node, a pool or a server"
        api.change("POST", "/overrides", summary, self._change, self._preview)

    def _list_overrides(self) -> OverrideList:
        return OverrideList(self._control.describe().overrides, self._control.overrides.refused)

    async def _preview(self, body: OverrideRequest) -> OverridePreview:
        request, violation = self.check(body)
        as_standby = violation and self.check(body, ignores_leaders=True)[1]
        preview = await self._previews.preview(request, self._control.after(request), violation)
        return replace(preview, violation_as_standby=as_standby or "", risks=self._risks(request))

    async def _change(self, body: OverrideRequest) -> OverrideList:
        response = self.apply(body)
        if not body.lease:  # the next renewal restores a lease
            await self._context.directory.wait_before_response("overrides")
        return response

    def apply(self, body: OverrideRequest) -> OverrideList:
        """Set or remove an override, and return all active ones.

        Raises:
            ChangeRefused: The change is invalid, or breaks a safety rule without `break_glass`.
        """
        request, violation = self.check(body)
        # Renewals are checked, too, so a lease ends when the other regions no longer suffice.
        if violation and not body.break_glass:
            remedy = "" if body.lease else "; --break-glass ignores this rule, and is recorded"
            raise ChangeRefused(violation + remedy, 409, "target")
        risks = None if body.lease else self._risks(request)
        self._control.apply(request, violation)
        return replace(self._list_overrides(), risks=risks)

    def _risks(self, request: OverrideRequest) -> RegionRisks:
        return self._safety_check(request, self._facts(), {}).risks()

    def _safety_check(
        self, request: OverrideRequest, facts: Facts, leaders: Mapping[str, Leadership]
    ) -> SafetyCheck:
        config = self._plans.config
        proposed = self._control.after(request)
        if OverrideTarget.parse(request.target).pool:
            facts = replace(facts, overrides=with_lost_pools(config, facts.plan, facts.overrides))
            proposed = with_lost_pools(config, facts.plan, proposed)
        return SafetyCheck(facts, proposed, safety_rules(config), leaders, self._failing())

    def check(
        self, body: OverrideRequest, *, ignores_leaders: bool = False
    ) -> tuple[OverrideRequest, str | None]:
        """Return the request with its normalized target, and the safety rule that it would break.

        Raises:
            ChangeRefused: The change is invalid.
        """
        config = self._plans.config
        facts = self._facts()
        validator = OverrideValidator(
            node=self._context.node,
            region=self._context.region,
            plan=facts.plan,
            has_node_keys=bool(config.node_keys),
            active=facts.overrides,
            remote_servers=self._remote_servers(),
            claims=facts.claims,
            nodes=self._serving.nodes(),
        )
        target = validator.validate(body)
        request = body.model_copy(update={"target": str(target)})
        if request.target in validator.nodes and body.action == "drain":
            reports = self._serving.reports(target.region, time.monotonic())
            return request, last_node_violation(request.target, reports, facts.overrides)

        # A drill that forwards clients ends with a drain, so it must be as safe as that.
        tested = (
            request.model_copy(update={"action": "drain"}) if body.action == "forward" else request
        )
        leaders = {} if ignores_leaders else self._leaders()
        safety = self._safety_check(tested, facts, leaders)
        return request, safety.violation(override_for(tested))

"""The verdicts of live drills. Each is an event, so the history shares and stores it."""

import logging
import math
from collections.abc import Collection
from typing import Any

from gslb.admin.handlers import Operations
from gslb.common.events import emit
from gslb.control.plans.component import Plans
from gslb.control.status.history.component import History
from gslb.control.status.history.entries import EventFilter
from gslb.control.status.history.models import (
    READ_MAX,
    DrillVerdictRequest,
    DrillVerdictsResponse,
    EventResponse,
    PastDrill,
)
from gslb.errors import ChangeRefused, UnknownName
from gslb.model.identifiers import region_of_node
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

KIND = "drill"

log = logging.getLogger("gslb.history")


def past_drill(event: EventResponse) -> PastDrill:
    """Return the drill whose verdict an event records."""
    return PastDrill(
        region=event.subject,
        verdict=event.state,
        reason=event.details.get("reason", ""),
        author=event.author,
        at_unix_s=event.at,
    )


def recovery_of(event: EventResponse) -> float | None:
    """Return the recovery time in the event of a verdict. Its details can only be texts."""
    text = event.details.get("recovery_s", "")
    return float(text) if text.replace(".", "", 1).isdecimal() else None


async def last_drills(history: History, regions: Collection[str], to_s: float) -> list[PastDrill]:
    """Return the last drill of each of these regions up to a Unix time, newest first."""
    drills: dict[str, PastDrill] = {}
    for event in await history.events(EventFilter(to_s=to_s, kind=KIND), READ_MAX):
        # Any node can share events, but a region must not judge another one.
        is_from_edge = not region_of_node(event.node)
        if is_from_edge and event.subject in regions and event.subject not in drills:
            drills[event.subject] = past_drill(event)
    return list(drills.values())


class DrillVerdictApi(Component):
    """Serves `/drill-verdicts`."""

    def __init__(self, context: NodeContext, plans: Plans, history: History) -> None:
        self._context = context
        self._plans = plans
        self._history = history

    def add_routes(self, api: Operations) -> None:
        api.get("/drill-verdicts", "The verdict of each region's last live drill", self._list)
        summary = "Record the verdict of a live drill; only at an edge"
        api.change("POST", "/drill-verdicts", summary, self._record, self._preview)

    async def _list(self) -> DrillVerdictsResponse:
        drills = await last_drills(self._history, self._plans.config.regions, math.inf)
        return DrillVerdictsResponse(drills)

    def _preview(self, body: DrillVerdictRequest) -> PastDrill:
        if self._context.role != "edge":
            raise ChangeRefused("only an edge records the verdict of a drill", 404, "region")
        regions = self._plans.config.regions
        if body.region not in regions:
            raise ChangeRefused(str(UnknownName("region", body.region, regions)), 404, "region")
        return PastDrill(
            region=body.region,
            verdict=body.verdict,
            reason=body.reason,
            author=body.author or "anonymous",
            at_unix_s=self._context.unix_s(),
        )

    def _record(self, body: DrillVerdictRequest) -> PastDrill:
        drill = self._preview(body)
        text = f"{drill.verdict}: drill of {drill.region}"
        details: dict[str, Any] = {"author": drill.author, "reason": drill.reason}
        if body.recovery_s is not None:
            details["recovery_s"] = f"{body.recovery_s:.1f}"
        emit(log, KIND, drill.region, drill.verdict, text, **details)
        return drill

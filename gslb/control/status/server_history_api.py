"""Serves `GET /cluster/server-metrics`: the history of the servers of any region.

Operators reach only the edges, and each region node keeps its own history. So an edge that is asked
about eu-west puts the request into its report. The nodes of eu-west put their replies into theirs,
until the edge has them all and withdraws the request.
"""

import asyncio
import contextlib
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Annotated

from gslb.admin.handlers import Operations
from gslb.common.json_documents import to_json
from gslb.common.report_fields import Name
from gslb.control.cluster.members import Members
from gslb.control.plans.component import Plans
from gslb.control.status.history.models import PeriodQuery
from gslb.control.status.history.period import period
from gslb.control.traffic.history.models import (
    HISTORY_REPLIES,
    HISTORY_REQUESTS,
    REQUESTS_MAX,
    HistoryReply,
    HistoryRequest,
    RegionSeries,
    ServerMetrics,
)
from gslb.control.traffic.history.samples import merge
from gslb.errors import ChangeRefused
from gslb.model.identifiers import region_of_node
from gslb.model.keys import doc
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
lazy from gslb.control.traffic.history.component import ServerHistory

WAIT_S = 25.0  # for all replies; a node takes several seconds to read a full database
POLL_S = 0.1
RECHECK_S = 5.0  # a member that dies doesn't withdraw its requests


class ServerMetricsQuery(PeriodQuery):
    """A query for the history of servers."""

    region: Annotated[Name | None, doc("only this region")] = None
    pool: Annotated[Name | None, doc("only this pool")] = None
    server: Annotated[Name | None, doc("only the servers with this id")] = None


class ServerHistoryApi(Component):
    """Asks the region nodes for their history, and answers others. `history` is None at an edge."""

    def __init__(
        self, context: NodeContext, plans: Plans, history: ServerHistory | None, members: Members
    ) -> None:
        self._context = context
        self._plans = plans
        self._history = history
        self._members = members
        self._requests: list[HistoryRequest] = []  # of this node
        self._request_slots = asyncio.Semaphore(REQUESTS_MAX)
        self._replies: dict[HistoryRequest, object] = {}  # to other nodes, as JSON
        self._requests_changed = asyncio.Event()
        members.watch(lambda _: self._requests_changed.set(), HISTORY_REQUESTS)

    def report(self) -> Mapping[str, object]:
        fields: dict[str, object] = {}
        if self._requests:
            fields[HISTORY_REQUESTS.name] = to_json(self._requests)
        if self._replies:
            fields[HISTORY_REPLIES.name] = list(self._replies.values())
        return fields

    # Answering

    async def run(self) -> None:
        while self._history is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RECHECK_S):
                    await self._requests_changed.wait()
            self._requests_changed.clear()
            await self._answer(self._history)

    async def _answer(self, history: ServerHistory) -> None:
        wanted = [
            request
            for requests in self._members.values(HISTORY_REQUESTS, time.monotonic()).values()
            for request in requests
            if request.region in {None, self._context.region}
        ]
        self._replies = {key: reply for key, reply in self._replies.items() if key in wanted}
        for request in wanted:
            if request not in self._replies and len(self._replies) < REQUESTS_MAX:
                reply = await history.read(request)
                self._replies[request] = await asyncio.to_thread(to_json, reply)
                self._members.own_changed.send()

    # Asking

    def add_routes(self, api: Operations) -> None:
        api.get(
            "/cluster/server-metrics",
            "The history of the servers of all regions; by default of the last hour",
            self._get,
        )

    async def _get(self, query: ServerMetricsQuery) -> ServerMetrics:
        if query.region is not None and query.region not in self._plans.config.balancers:
            raise ChangeRefused(f"gslb balances no region {query.region!r}", 404, "region")
        unix_s = self._context.unix_s()
        times = period(query.begin or "1h", query.end, unix_s)
        from_s, to_s = (min(max(at_s, 0.0), unix_s) for at_s in times)
        request = HistoryRequest(from_s, to_s, query.region, query.pool, query.server)
        regions = self._regions_of(request)
        replies = await self._ask(request, regions)

        servers: list[RegionSeries] = []
        omitted = 0
        for region in regions:
            own = [reply for node, reply in replies.items() if region_of_node(node) == region]
            listed, unlisted = await asyncio.to_thread(merge, region, own)
            servers += listed
            omitted += unlisted

        # A pool that was removed may still have samples.
        balancers = self._plans.config.balancers
        pools = {pool for name in balancers.keys() & regions for pool in balancers[name].pools}
        errors = self._errors(regions, replies)
        if query.pool and query.pool not in pools and not servers and not errors:
            message = f"no pool {query.pool!r} is configured, or has samples in this time"
            raise ChangeRefused(message, 404, "pool")
        return ServerMetrics(
            from_unix_s=request.start_s,
            to_unix_s=to_s,
            step_s=request.step_s,
            servers=servers,
            omitted=omitted,
            errors=errors,
        )

    def _regions_of(self, request: HistoryRequest) -> Sequence[str]:
        return [request.region] if request.region else sorted(self._plans.config.balancers)

    async def _ask(
        self, request: HistoryRequest, regions: Collection[str]
    ) -> dict[str, HistoryReply]:
        """Return the replies that arrive within WAIT_S, by node."""
        replies = {}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S), self._request_slots:
                self._requests.append(request)
                try:
                    self._announce_requests()
                    if self._history is not None and self._context.region in regions:
                        replies[self._context.node] = await self._history.read(request)
                    while not self._live_nodes(regions) <= replies.keys():
                        await asyncio.sleep(POLL_S)
                        replies |= self._replies_to(request)
                finally:
                    self._requests.remove(request)
                    self._announce_requests()
        return replies

    def _announce_requests(self) -> None:
        regions = {region for request in self._requests for region in self._regions_of(request)}
        self._members.want(HISTORY_REPLIES, regions)
        self._members.own_changed.send()

    def _live_nodes(self, regions: Collection[str]) -> set[str]:
        alive = self._members.alive(time.monotonic())
        return {member.node for member in alive if member.region in regions}

    def _replies_to(self, request: HistoryRequest) -> dict[str, HistoryReply]:
        return {
            node: reply
            for node, replies in self._members.values(HISTORY_REPLIES, time.monotonic()).items()
            for reply in replies
            if reply.request == request
        }

    def _errors(
        self, regions: Collection[str], replies: Mapping[str, HistoryReply]
    ) -> dict[str, str]:
        """Explain whose samples are missing, so that nobody takes a gap for an idle server."""
        silent = "it isn't reporting"
        if not self._members.is_connected:
            silent = f"no Redis connects it with {self._context.node}"
        late = f"no reply within {WAIT_S:g} s: it may be busy"
        expected = self._live_nodes(regions)
        if self._context.region in regions:
            expected.add(self._context.node)
        known = expected | {node for node in self._members.known if region_of_node(node) in regions}

        errors = {node: reply.error for node, reply in replies.items() if reply.error}
        for node in sorted(known - replies.keys()):
            errors[node] = late if node in expected else silent
        for region in sorted(set(regions) - set(map(region_of_node, known))):
            errors[region] = silent
        return errors

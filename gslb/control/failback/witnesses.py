"""Asks each edge for its view, through resolvers outside the cluster's sites: `probe.witnesses`.

An edge that hears nobody can't tell whether the primary's site is dead, whether its own uplink is,
or only the path between them. A resolver elsewhere can:

    the witness reaches    which means
    not this edge          this site is cut off
    only this edge         the other sites are dead to clients, too
    another edge           its answer counts: if it sees the region up, only a path has failed

A query is for a new name in a zone that only the asked edge serves (config/compile/
witness_zones.py), so no cache can answer it. That edge's DNS worker passes it to this component
(node/worker/witness_relay.py). witness_answers.py has the content of the answer.

A region node asks too, but only for the holds, and only while it hears no edge through Redis.
"""

import asyncio
import contextlib
import itertools
import math
import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import cast

from gslb.common.json_documents import JsonObject
from gslb.common.resolver.client import ask_once
from gslb.common.resolver.dns_query import UnusableReply
from gslb.config.compile.witness_zones import Origins, witness_origins
from gslb.control.cluster.members import Members
from gslb.control.failback.missed_holds import Knowledge
from gslb.control.failback.testimony import Testimony
from gslb.control.failback.witness_answers import (
    LOST,
    AnswerBuilder,
    PagedDocument,
    Summary,
    decrypt,
    read_document,
    read_summary,
)
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.models import OVERRIDES
from gslb.control.plans.component import Plans
from gslb.edge.dns.witness_queries import (
    NONCE_BYTES,
    REGION_NODE,
    SESSION_BYTES,
    SUMMARY,
    WitnessQuery,
    encode_label,
    witness_keys,
)
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import Plan
from gslb.model.problems import Problem, Subject
from gslb.model.units import host_port
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import WitnessAnswer, WitnessRequest
from gslb.runtime.publisher import Publisher
from gslb.steering.restrictions import has_manual_failback
from gslb.store.encoding import Rejected
from gslb.store.signatures import Signer

URGENT_INTERVAL_S = 1.0
CALM_INTERVAL_S = 10.0
TIMEOUT_S = 4.0  # a resolver may first wait for a dead name server of the parent zone
FIRST_ROUND_S = 3.0
ALIVE_S = 1.5 * CALM_INTERVAL_S  # see `Origins`
FAILING_S = 25.0  # three calm rounds without an answer
PAGES_AT_ONCE = 8
_NO_ANSWER = (OSError, EOFError, UnusableReply, Rejected)

Witness = tuple[str, int]  # an address and a port


@dataclass(slots=True)
class _Download:
    """The fetching of one kind of document from one edge. It goes on after each summary.

    Attributes:
        pages: Those that have arrived, by number.
        content: The JSON of `document`, once it is complete.
    """

    document: PagedDocument | None = None
    pages: dict[int, bytes] = field(default_factory=dict)
    content: object = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass(slots=True)
class _Edge:
    """An edge that is asked.

    Attributes:
        alive_at: When it last answered or asked. At first, every edge is taken to be alive.
        merged_digest: Of the holds that were last merged, or needed no merging.
        merged_at: When the query for those holds was sent.
        knowledge: Whether it was sure to know all holds.
    """

    name: str
    origins: Origins
    alive_at: float
    merged_digest: str | None = None
    merged_at: float = -math.inf
    knowledge: Knowledge = Knowledge.LISTENING
    lost: _Download = field(default_factory=_Download)
    holds: _Download = field(default_factory=_Download)


@dataclass(slots=True)
class _Failure:
    """Since when a witness can't reach this edge, and when the witness itself last responded."""

    since: float
    responded_at: float = -math.inf


class Witnesses(Component):
    """Asks all edges through all witnesses, and at an edge answers their queries.

    Attributes:
        lost: What this edge answers with: see `Testimony.lost`. The caller sets it.
        knowledge: What this node knows of the holds. The caller sets it.
        is_urgent: Whether to ask every second. The caller sets it while a region is lost.
        reached_at: When the newest query was sent that this edge itself has answered.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        signer: Signer,
        overrides: OverrideControl,
        evaluate: Callable[[], None],
    ) -> None:
        self.lost: frozenset[str] = frozenset()
        self.knowledge = Knowledge.LISTENING
        self.is_urgent = False
        self.reached_at = -math.inf
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._signer = signer
        self._overrides = overrides
        self._evaluate = evaluate
        self._own = AnswerBuilder(context.node, signer)
        self._position = REGION_NODE  # or that of this edge in `_edges`
        self._key = b""
        self._numbers = itertools.count()
        self._edges: dict[str, _Edge] = {}  # none without a manual failback
        self._testimonies: dict[str, Testimony] = {}
        self._failures: dict[Witness, _Failure] = {}
        self._started_at = math.inf
        publisher.on(WitnessRequest, self._answer)

    @property
    def testimonies(self) -> Mapping[str, Testimony]:
        """The newest answer of each other edge."""
        return self._testimonies

    def peers(self, now: float) -> dict[str, Knowledge]:
        """Return the other edges whose holds have lately arrived, and what they said of them."""
        recent = (edge for edge in self._edges.values() if now - edge.merged_at < ALIVE_S)
        return {edge.name: edge.knowledge for edge in recent}

    @property
    def are_configured(self) -> bool:
        return bool(self._witnesses)

    @property
    def is_first_round_over(self) -> bool:
        """Whether all other edges have answered since the start, or have had their time for it."""
        return time.monotonic() - self._started_at >= FIRST_ROUND_S or all(
            edge.merged_digest is not None and (name in self._testimonies or self._context.region)
            for name, edge in self._edges.items()
            if name != self._context.node
        )

    @cached_property
    def _session(self) -> bytes:
        return secrets.token_bytes(SESSION_BYTES)

    @property
    def _witnesses(self) -> tuple[Witness, ...]:
        return self._plans.config.probe.witnesses or ()

    def configure(self, plan: Plan) -> None:
        now = time.monotonic()
        self._started_at = min(self._started_at, now)
        config, here = self._plans.config, self._context.region
        manual = filter(has_manual_failback, plan.services.values())
        is_needed = any(not here or here in service.region_names for service in manual)
        origins = witness_origins(config) if is_needed and config.secrets.cluster else {}
        self._key = witness_keys(config.cluster, config.secrets.cluster)[0] if origins else b""
        known = {(edge.name, edge.origins): edge for edge in self._edges.values()}
        self._edges = {
            pair[0]: known.get(pair) or _Edge(*pair, now) for pair in sorted(origins.items())
        }
        self._testimonies = {
            name: one for name, one in self._testimonies.items() if name in origins
        }
        if not here:
            self._position = sum(name < self._context.node for name in origins)
        asked = self._witnesses if origins else ()
        self._failures = {key: one for key, one in self._failures.items() if key in asked}

    # Answering

    def _answer(self, slot: int, request: WitnessRequest) -> None:
        """Answer a query that a worker has verified. Before the first Status, `lost` isn't known."""
        edges = list(self._edges.values())
        if request.query.sender < len(edges):
            edges[request.query.sender].alive_at = time.monotonic()
        if self._publisher.number:
            self._update_own()
            data = self._own.answer(request.query, request.key, self._context.now_ms())
            self._publisher.send_to(slot, WitnessAnswer(request.id, data))

    def _update_own(self) -> None:
        rows = self._overrides.report().get(OVERRIDES.name, ())
        self._own.update(self.lost, cast("list[JsonObject]", rows), self.knowledge)

    # Asking

    async def run(self) -> None:
        asked_at: dict[str, float] = {}  # by edge
        async with asyncio.TaskGroup() as queries:
            while True:
                now = time.monotonic()
                is_sure = self.knowledge is Knowledge.SURE
                is_calm = is_sure and not self.is_urgent and self.is_first_round_over
                is_informed = self._context.region and is_sure and self._members.of_region("", now)
                for name, edge in () if is_informed else self._edges.items():
                    if name == self._context.node and not self._publisher.number:
                        continue  # until the first Status, this edge's workers don't answer
                    if is_calm and now - asked_at.get(name, -math.inf) < CALM_INTERVAL_S:
                        continue
                    asked_at[name] = now
                    for witness in self._witnesses:
                        queries.create_task(self._ask(witness, edge))
                await asyncio.sleep(URGENT_INTERVAL_S)

    async def _ask(self, witness: Witness, edge: _Edge) -> None:
        asked_at = time.monotonic()
        is_own = edge.name == self._context.node
        try:
            query, content = await self._fetch(witness, edge)
            summary = read_summary(content, edge.name, query, self._signer)
        except _NO_ANSWER:
            if is_own:
                await self._record_failure(witness, edge, asked_at)
            return
        if is_own:
            self.reached_at = max(self.reached_at, asked_at)
            self._failures.pop(witness, None)
            return
        edge.alive_at = time.monotonic()
        ahead_ms = summary.now_ms - self._context.now_ms()
        await asyncio.gather(
            self._take_lost(witness, edge, summary, asked_at),
            self._take_holds(witness, edge, summary, asked_at, ahead_ms),
        )

    async def _take_lost(
        self, witness: Witness, edge: _Edge, summary: Summary, asked_at: float
    ) -> None:
        if self._context.region:
            return
        lost = summary.lost
        if summary.lost_document is not None:
            lost = LOST.parse(await self._download(witness, edge, edge.lost, summary.lost_document))
        old = self._testimonies.get(edge.name)
        if lost is None or edge.name not in self._edges or (old and old.asked_at >= asked_at):
            return
        self._testimonies[edge.name] = Testimony(asked_at, lost)
        if old is None or old.lost != lost:
            self._evaluate()

    async def _take_holds(
        self, witness: Witness, edge: _Edge, summary: Summary, asked_at: float, ahead_ms: int
    ) -> None:
        self._update_own()
        if summary.holds_digest not in {self._own.holds_digest, edge.merged_digest}:
            rows = await self._download(witness, edge, edge.holds, summary.holds)
            if rows is None:
                return
            self._overrides.merge(OVERRIDES.parse(rows), ahead_ms)
        edge.merged_digest = summary.holds_digest
        if asked_at > edge.merged_at:
            edge.merged_at, edge.knowledge = asked_at, summary.knowledge

    async def _download(
        self, witness: Witness, edge: _Edge, download: _Download, document: PagedDocument
    ) -> object:
        """Return the JSON of a document; None if a page is missing, or another download runs."""
        if download.lock.locked():
            return None
        if download.document != document:
            download.document, download.pages, download.content = document, {}, None
        pages = download.pages

        async def fetch_pages(missing: Iterator[int]) -> None:
            with contextlib.suppress(*_NO_ANSWER):
                for page in missing:
                    _, pages[page] = await self._fetch(
                        witness, edge, bytes.fromhex(document.id), page
                    )

        if download.content is None:
            missing = (page for page in range(document.pages) if page not in pages)
            async with download.lock:
                await asyncio.gather(*(fetch_pages(missing) for _ in range(PAGES_AT_ONCE)))
            if len(pages) == document.pages:
                in_order = [pages.pop(page) for page in range(document.pages)]
                with contextlib.suppress(Rejected):
                    download.content = read_document(in_order, edge.name, document, self._signer)
        return download.content

    async def _fetch(
        self, witness: Witness, edge: _Edge, document: bytes = SUMMARY, page: int = 0
    ) -> tuple[WitnessQuery, bytes]:
        """Send one query, and return it with its decrypted answer. Raises one of _NO_ANSWER."""
        nonce = secrets.token_bytes(NONCE_BYTES)
        number = next(self._numbers) % 2**32
        query = WitnessQuery(self._position, self._session, number, nonce, document, page)
        is_alive = edge.name == self._context.node or time.monotonic() - edge.alive_at < ALIVE_S
        origin = edge.origins.usual if is_alive else edge.origins.retry
        key = self._key
        name = f"{encode_label(query, wire_name(origin), key)}.{origin}"
        async with asyncio.timeout(TIMEOUT_S):
            reply = await ask_once(*witness, name, "TXT")
        return query, decrypt("".join(reply.texts).encode("latin-1"), query, key)

    # Problems

    async def _record_failure(self, witness: Witness, own: _Edge, asked_at: float) -> None:
        """Find out whether a witness that can't reach this edge is itself down.

        A resolver that can't reach a name server may be silent, too. So it is asked without
        recursion, to which it responds at once, if only with a refusal.
        """
        if witness not in self._witnesses or not self._edges:
            return
        failure = self._failures.setdefault(witness, _Failure(asked_at))
        if time.monotonic() - failure.responded_at < CALM_INTERVAL_S:
            return
        with contextlib.suppress(OSError, EOFError):
            with contextlib.suppress(UnusableReply):
                async with asyncio.timeout(TIMEOUT_S):
                    await ask_once(*witness, own.origins.usual, "NS", is_recursive=False)
            failure.responded_at = time.monotonic()

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Each edge reports only on its own answers, so a dead or an older edge causes no problem."""
        node = self._context.node
        for witness, failure in self._failures.items():
            if snapshot.now - failure.since < FAILING_S:
                continue
            address = witness[0] if witness[1] == 53 else host_port(*witness)
            if snapshot.now - failure.responded_at < FAILING_S:
                subject = Subject(node=node, aspect=f"witness {address}")
                headline = f"The witness {address} can't reach {node}"
                detail = f"it responds, but brings no answer from {self._edges[node].origins.usual}"
            else:
                subject = Subject(aspect=f"witness {address}")
                headline = f"The witness {address} doesn't answer"
                detail = "asked by {nodes}"
            yield Problem("witness_failing", subject, headline, (detail,), since=failure.since)

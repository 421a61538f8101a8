"""Keeps a ChangeLog in step with those of other nodes.

Every node reads the log of every edge, and reports how far it has come. An edge publishes the rows
that a reader hasn't confirmed, so a change takes one trip through Redis, to all nodes at once. A
reader that is further behind asks for one page after another.

Each edge's log also has the changes of the others, and so has that of each region node. Nobody needs
to read them twice: a node that has had the digest of another skips to the end of that one's log.
So an edge reads from a region only if their digests keep differing, as after the loss of its disk.
"""

import math
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace

from gslb.common.json_documents import to_json
from gslb.common.report_fields import ReportField
from gslb.control.cluster.members import Member, Members
from gslb.control.domains.store.change_log import ChangeLog, serial_in
from gslb.control.domains.store.reports import (
    PAGE_ROWS_MAX,
    DomainEntry,
    LogPage,
    LogPosition,
    LogRequest,
    LogState,
    ProgressEntry,
)
from gslb.control.domains.store.turns import TURN_S, Turns

NEWS_ROWS_MAX = 500
DIGESTS_MAX = 100  # recent ones, by which a node that merely lags is recognized
REGION_LAG_S = 3.0  # until then, a region that differs probably hasn't got the news yet
REQUEST_TIMEOUT_S = 3 * TURN_S  # then another node is asked, if there is one


@dataclass(slots=True)
class _Source[T]:
    """A live node whose log this node reads."""

    member: Member
    state: LogState[T]
    position: LogPosition | None
    was_read: bool = False
    behind_since: float = math.inf
    failed_at: float = -math.inf

    @property
    def serial(self) -> int:
        return serial_in((self.state.news.until, *self.state.lineage), self.position)

    @property
    def is_read(self) -> bool:
        return self.serial == self.state.news.until.serial


class LogReplication[T: (DomainEntry, ProgressEntry)]:
    """Reads the logs of other nodes, and lets them read this one's. `now` is monotonic.

    Args:
        log: This node's log.
        members: The other nodes.
        fields: The shared values for the state of a log, and for a page.
        merge: Called with each row that arrives, and its sender.
        offers: Returns whether the other nodes accept a row from this region node; None at an edge.

    Attributes:
        values: This node's shared values. The mapping is replaced when they change.
    """

    def __init__(
        self,
        log: ChangeLog[T],
        members: Members,
        fields: tuple[ReportField[LogState[T] | None], ReportField[LogPage[T] | None]],
        merge: Callable[[T, Member], None],
        offers: Callable[[T], bool] | None = None,
    ) -> None:
        self.values: Mapping[str, object] = {}
        self._log: ChangeLog[T] = log
        self._members = members
        self._state_field: ReportField[LogState[T] | None] = fields[0]
        self._page_field: ReportField[LogPage[T] | None] = fields[1]
        self._merge: Callable[[T, Member], None] = merge
        self._offers: Callable[[T], bool] | None = offers
        self._is_edge = offers is None
        self._sources: dict[str, _Source[T]] = {}
        self._digests = deque[str](maxlen=DIGESTS_MAX)
        self._read_digests: dict[str, str] = {}  # of the last log that was read in each region
        self._request: LogRequest | None = None
        self._requested_at = 0.0
        self._turns = Turns[LogRequest]()
        self._state: LogState[T] | None = None

    def update(self, now: float) -> None:
        """Merge what has arrived, and bring `values` up to date."""
        self._find_sources(now)
        for source in self._sources.values():
            self._read(source)
        if self._log.digest not in self._digests:
            self._digests.append(self._log.digest)
        for source in self._sources.values():
            self._skip_if_known(source)
            source.was_read |= source.is_read
            source.behind_since = math.inf if source.is_read else min(source.behind_since, now)
        self._ask(now)
        self._publish_state()
        self._publish_page(now)

    def read_regions_again(self) -> None:
        """Forget what was read from regions, after a change of what they may send."""
        self._read_digests.clear()
        self._sources = {node: one for node, one in self._sources.items() if not one.member.region}

    def peers(self) -> list[Member]:
        """Return the live nodes whose logs this node reads."""
        return [source.member for source in self._sources.values()]

    def unread(self) -> list[Member]:
        """Return the edges that have rows which this node lacks, and the regions that may.

        A region counts only until it was read once, since it differs for a moment at each change.
        """
        sources = self._sources.values()
        return [
            one.member
            for one in sources
            if not (one.was_read if one.member.region else one.is_read)
        ]

    def has_confirmed(self, member: Member, serial: int) -> bool:
        """Return whether another node has read this edge's log up to a serial."""
        state = member.get(self._state_field)
        return state is not None and self._serial_of_reader(state) >= serial

    # Reading

    def _find_sources(self, now: float) -> None:
        previous, self._sources = self._sources, {}
        for member in self._members.alive(now):
            state = member.get(self._state_field)
            if state is not None and (self._is_edge or not member.region):
                position = self._log.positions.get(member.node)
                source = previous.get(member.node) or _Source(member, state, position)
                source.member, source.state = member, state
                self._sources[member.node] = source

    def _read(self, source: _Source[T]) -> None:
        run = source.state.news.until.run
        for page in (source.member.get(self._page_field), source.state.news):
            if page and page.until.run == run and page.after <= source.serial < page.until.serial:
                for row in page.rows:
                    self._merge(row, source.member)
                self._advance(source, page.until)

    def _skip_if_known(self, source: _Source[T]) -> None:
        state, region = source.state, source.member.region
        is_known = state.digest in self._digests or state.digest == self._read_digests.get(region)
        if is_known or source.is_read:
            self._advance(source, state.news.until)
            if region:
                self._read_digests[region] = state.digest

    def _advance(self, source: _Source[T], position: LogPosition) -> None:
        if source.position is None or source.position.run != position.run:
            source.position = position
        source.position = max(source.position, position)  # a page may be newer than the state
        if not source.member.region:
            self._log.positions[source.member.node] = source.position

    def _ask(self, now: float) -> None:
        asked = self._sources.get(self._request.supplier) if self._request else None
        if asked is not None and now - self._requested_at > REQUEST_TIMEOUT_S:
            asked.failed_at = self._requested_at = now
            asked = None
        if asked is None or asked.is_read:
            asked = self._next_supplier(now)

        request = None
        if asked is not None:
            after = LogPosition(asked.state.news.until.run, asked.serial)
            request = LogRequest(asked.member.node, after)
        if request != self._request:
            self._request, self._requested_at = request, now
            self._members.want(self._page_field, [request.supplier] if request else [])

    def _next_supplier(self, now: float) -> _Source[T] | None:
        """Prefer edges, and then the regions with which most others agree.

        The first to send a name keeps it, so that must not be the one host that lies.
        """
        unread = [source for source in self._sources.values() if not source.is_read]
        edges = [source for source in unread if not source.member.region]
        regions = [
            source
            for source in unread
            if not source.state.is_behind and now - source.behind_since >= REGION_LAG_S
        ]
        votes = {(one.member.region, one.state.digest) for one in self._sources.values()}
        support = Counter(digest for _, digest in votes)
        return min(
            edges or regions,
            key=lambda one: (one.failed_at, -support[one.state.digest], one.member.node),
            default=None,
        )

    # Being read

    def _serial_of_reader(self, state: LogState[T]) -> int:
        return self._log.serial_of(state.positions.get(self._members.node))

    def _publish_state(self) -> None:
        log = self._log
        edges = {node: one for node, one in self._sources.items() if not one.member.region}
        state = LogState[T](
            news=LogPage(log.head.serial, log.head, ()),
            lineage=log.lineage,
            digest=log.digest,
            positions={node: one.position for node, one in edges.items() if one.position},
            is_behind=not all(one.is_read for one in edges.values()),
            request=self._request,
        )
        if state == self._state:
            return  # news that all have confirmed isn't worth a new version
        self._state = state
        if self._is_edge:
            serials = (self._serial_of_reader(one.state) for one in self._sources.values())
            near = (serial for serial in serials if log.head.serial - serial <= NEWS_ROWS_MAX)
            state = replace(state, news=log.page(min(near, default=log.head.serial), NEWS_ROWS_MAX))
        self.values = {**self.values, self._state_field.name: to_json(state)}

    def _publish_page(self, now: float) -> None:
        due = self._turns.due(self._requests(), now)
        if due:
            page = self._log.page(self._log.serial_of(due[0].after), PAGE_ROWS_MAX)
            page = replace(page, rows=tuple(filter(self._offers, page.rows)))
            self.values = {**self.values, self._page_field.name: to_json(page)}
            self._turns.record_reply(due[:1], now)
        elif due is not None and self._page_field.name in self.values:
            self.values = {self._state_field.name: self.values[self._state_field.name]}

    def _requests(self) -> Iterable[LogRequest]:
        """Return the requests to this node. Readers at the same position share a page."""
        requests = (source.state.request for source in self._sources.values())
        return (one for one in requests if one and one.supplier == self._members.node)

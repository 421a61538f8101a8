"""Makes all edges transfer the same records, although their lookups and probes differ.

Each edge reports its inputs (damper.py, report_parts.py), and all rank the edges in the same way:
the one that has run longest comes first, and those that reach no region come last. The states are
those of the first edge. Addresses are those of the first edge that has any, and if possible of one
whose last lookup has succeeded.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Annotated, Literal, NamedTuple

from annotated_types import Ge, Le, MaxLen, Predicate
from pydantic import Strict, StrictBool, StrictStr

from gslb.common.report_fields import Count, ReportType, Row
from gslb.edge.dns.transfers.damper import AliasTarget, TransferInputs
from gslb.edge.dns.transfers.report_parts import (
    PART_BYTES,
    PARTS_MAX,
    PartReceiver,
    PartSender,
    TextPart,
)
from gslb.edge.dns.transfers.serials import EDGES_MAX, SILENT_S
from gslb.edge.dns.updates.reports import pack, unpack
from gslb.model import TTL_MAX_S, RegionAddresses, State
from gslb.model.identifiers import OverrideTarget

# The compressed sizes of the two sections of the inputs, which have a comma between them.
HEALTH_BYTES_MAX = 2 * PART_BYTES - 1
# This holds about 900 targets with 4 IPv4 and 8 IPv6 addresses each. For further targets, each
# edge uses its own lookups.
ALIASES_BYTES_MAX = (PARTS_MAX - 2) * PART_BYTES
# The limit on rows in each section.
ROWS_MAX = 5_000
# The limit on addresses of one family in one row.
ADDRESSES_MAX = 64
# The limit on addresses in each section. The size limits aren't enough, because repeated addresses
# compress to almost nothing, but each takes time to validate.
SECTION_ADDRESSES_MAX = 16_000
# The maximum length of a host name, a region's name or `service@region`.
KEY_MAX = 1024


@dataclass(frozen=True, slots=True)
class TransferReport(TextPart):
    """What an edge reports for zone transfers: a part of its encoded inputs, and its rank.

    Attributes:
        isolated: Whether it reaches no region.
        started_s: When it started, as Unix time.
    """

    isolated: StrictBool
    started_s: Count


class _Rank(NamedTuple):
    """The sort key of an edge. The inputs of the edge with the lowest one are preferred."""

    is_isolated: bool  # the edge reaches no region
    started_s: int
    node: str


@dataclass(slots=True)
class _EdgeInputs:
    """The last complete inputs of an edge. `text` is None until all their parts have arrived."""

    rank: _Rank
    text: str | None = None
    inputs: TransferInputs = field(default_factory=TransferInputs)
    received_at: float = 0.0
    receiver: PartReceiver = field(default_factory=PartReceiver)


class Agreement:
    """Collects the transfer inputs of all edges, and selects those that every edge will use.

    The owner passes this edge's own observations to `offer`, and publishes the result of `report`
    in the shared store. It passes the reports of other edges to `receive`, and calls `expire`
    periodically. `agreed` returns the inputs from which zones are transferred.

    In all methods, `now` is on the monotonic clock.
    """

    def __init__(self, node: str, started_s: int) -> None:
        """`started_s` is Unix time. A wrong clock changes only which edge comes first."""
        self._node = node
        self._started_s = started_s

        # This is all that this edge has observed. `_own` has only as much as fits into reports.
        self._observed = TransferInputs()
        text = encode(self._observed)
        self._own = _EdgeInputs(_Rank(False, started_s, node), text)
        self._sender = PartSender()
        self._sender.set_text(text)

        self._others: dict[str, _EdgeInputs] = {}

    def offer(self, inputs: TransferInputs, *, is_isolated: bool) -> bool:
        """Set this edge's inputs; return whether its report has changed."""
        rank = _Rank(is_isolated, self._started_s, self._node)
        if (inputs, rank) == (self._observed, self._own.rank):
            return False

        text = encode(inputs)
        self._observed = inputs
        # Use the decoded text, so that this edge sees exactly what the others will read.
        self._own = _EdgeInputs(rank, text, decode(text))
        self._sender.set_text(text)
        return True

    @property
    def is_complete(self) -> bool:
        """Whether all parts have arrived from each edge that ranks before this one."""
        return all(
            edge.text is not None for edge in self._others.values() if edge.rank < self._own.rank
        )

    def unreported(self) -> tuple[int, int]:
        """Count what this edge has observed but can't report, because of the size limits.

        Returns:
            The number of omitted ALIAS targets, and that of omitted states and addresses.
        """
        observed = self._observed
        reported = self._own.inputs
        states = len(observed.states) - len(reported.states)
        addresses = len(observed.addresses) - len(reported.addresses)
        return len(observed.aliases) - len(reported.aliases), states + addresses

    def report(self, now: float) -> TransferReport:
        """Return the field for this edge's next report."""
        is_isolated, started_s, _ = self._own.rank
        part = self._sender.report(now)
        return TransferReport(part.digests, part.part, is_isolated, started_s)

    def receive(self, node: str, report: TransferReport | None, now: float) -> bool:
        """Record the signed report of another edge; return whether its rank or inputs changed.

        An edge whose `report` is None no longer counts.
        """
        previous = self._others.pop(node, None)
        if report is None or len(self._others) >= EDGES_MAX:
            return previous is not None

        rank = _Rank(report.isolated, report.started_s, node)
        edge = previous or _EdgeInputs(rank)
        # The text is None until all of its parts have arrived.
        text = edge.receiver.receive(report)
        has_changed = edge.rank != rank
        if text is not None and text != edge.text:
            edge.text = text
            edge.inputs = decode(text)
            has_changed = True

        edge.rank = rank
        edge.received_at = now
        self._others[node] = edge
        return has_changed

    def expire(self, now: float) -> bool:
        """Forget the edges that have stopped reporting; return whether there were any."""
        count = len(self._others)
        self._others = {
            node: edge for node, edge in self._others.items() if now - edge.received_at <= SILENT_S
        }
        return len(self._others) < count

    def agreed(self) -> TransferInputs:
        """Return the inputs to use: the same on all edges that have received the same reports."""
        edges = sorted((self._own, *self._others.values()), key=lambda edge: edge.rank)
        ranked = [edge.inputs for edge in edges if edge.text is not None]

        # The first edge that has a value provides it. For an ALIAS target, a fresh lookup by a
        # later edge is preferred to a stale one.
        addresses: dict[str, RegionAddresses] = {}
        aliases: dict[str, AliasTarget] = {}
        for inputs in ranked:
            for name, reported in inputs.addresses.items():
                addresses.setdefault(name, reported)
            for name, target in inputs.aliases.items():
                if name not in aliases or (aliases[name].is_stale and not target.is_stale):
                    aliases[name] = target

        # This edge's own observations fill in whatever didn't fit into any report.
        own = self._observed
        return TransferInputs(
            ranked[0].states, {**own.addresses, **addresses}, {**own.aliases, **aliases}
        )


def encode(inputs: TransferInputs) -> str:
    """Encode as much of the inputs as the limits allow.

    Health comes last, so that a change of it alters only the end of the text. The other edges then
    get it with the next report, however many ALIAS targets there are.
    """
    aliases = pack(_limit_rows(_alias_rows(inputs)), ALIASES_BYTES_MAX)
    health = pack(_limit_rows(_health_rows(inputs)), HEALTH_BYTES_MAX)
    return f"{aliases},{health}"


def _limit_rows(rows: Iterable[object]) -> list[object]:
    """Return the first rows, up to the limits of one section. The rows need not be valid."""
    first = []
    addresses = 0
    for row in islice(rows, ROWS_MAX):
        if isinstance(row, list):
            addresses += sum(len(column) for column in row if isinstance(column, list | tuple))
        if addresses > SECTION_ADDRESSES_MAX:
            break
        first.append(row)
    return first


def _health_rows(inputs: TransferInputs) -> Iterator[list[object]]:
    """Yield the states and the addresses of regions, the most important first."""
    states = sorted(inputs.states.items())
    for key, state in states:
        if not OverrideTarget.parse(key).service:
            yield ["state", key, state.value]
    for name, addresses in sorted(inputs.addresses.items()):
        yield ["region", name, addresses.ipv4, addresses.ipv6, addresses.lost]
    for key, state in states:
        if OverrideTarget.parse(key).service:
            yield ["state", key, state.value]


def _alias_rows(inputs: TransferInputs) -> Iterator[list[object]]:
    for name, target in sorted(inputs.aliases.items()):
        addresses = target.addresses
        yield ["alias", name, addresses.ipv4, addresses.ipv6, addresses.ttl_s, target.is_stale]


def _is_ipv4(address: str) -> bool:
    return ipaddress.ip_address(address).version == 4


def _is_ipv6(address: str) -> bool:
    return ipaddress.IPv6Address(address).version == 6


_Key = Annotated[StrictStr, MaxLen(KEY_MAX)]
_Ipv4s = Annotated[tuple[Annotated[StrictStr, Predicate(_is_ipv4)], ...], MaxLen(ADDRESSES_MAX)]
_Ipv6s = Annotated[tuple[Annotated[StrictStr, Predicate(_is_ipv6)], ...], MaxLen(ADDRESSES_MAX)]


# The columns of the encoded rows, after the first one, which names their type.
class _StateRow(NamedTuple):
    key: _Key
    state: Literal["down", "draining"]


class _RegionRow(NamedTuple):
    name: _Key
    ipv4: _Ipv4s
    ipv6: _Ipv6s
    lost: Literal[0, 4, 6]


class _AliasRow(NamedTuple):
    name: _Key
    ipv4: _Ipv4s
    ipv6: _Ipv6s
    ttl_s: Annotated[int, Strict(), Ge(0), Le(TTL_MAX_S)]
    is_stale: StrictBool


_STATE_ROW: ReportType[_StateRow | None] = ReportType(Row[_StateRow], default=None)
_REGION_ROW: ReportType[_RegionRow | None] = ReportType(Row[_RegionRow], default=None)
_ALIAS_ROW: ReportType[_AliasRow | None] = ReportType(Row[_AliasRow], default=None)


def decode(text: str) -> TransferInputs:
    """Decode the result of `encode`, ignoring invalid rows and those without any address."""
    states: dict[str, State] = {}
    addresses: dict[str, RegionAddresses] = {}
    aliases: dict[str, AliasTarget] = {}

    rows = []
    for section in text.split(",", 1):
        rows += _limit_rows(unpack(section))

    for row in rows:
        match row:
            case ["state", *columns]:
                health = _STATE_ROW.parse(columns)
                if health is not None:
                    states[health.key] = State(health.state)
            case ["region", *columns]:
                region = _REGION_ROW.parse(columns)
                if region is not None and (region.ipv4 or region.ipv6):
                    addresses[region.name] = RegionAddresses(
                        region.ipv4, region.ipv6, lost=region.lost
                    )
            case ["alias", *columns]:
                alias = _ALIAS_ROW.parse(columns)
                if alias is not None and (alias.ipv4 or alias.ipv6):
                    resolved = RegionAddresses(alias.ipv4, alias.ipv6, alias.ttl_s)
                    aliases[alias.name] = AliasTarget(resolved, alias.is_stale)
    return TransferInputs(states, addresses, aliases)

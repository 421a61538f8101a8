"""What features know of the cluster: its members, their shared values, and who acts.

docs/concepts/state.md has the design. In all methods, `now` is on the monotonic clock.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any, cast

from gslb.common.report_fields import NAME_MAX, Displayed, ReportField, declare_field
from gslb.common.signals import Signal
from gslb.common.tasks import Contained
from gslb.model.identifiers import is_region_node, region_of_node
from gslb.model.regions import MEMBERS_MAX

ALIVE_S = 10.0  # a member without a new heartbeat for this time is silent
FORGET_S = 3600.0  # then it counts as removed
DISCOVERY_S = 5.0  # a node that has connected to Redis hears all others within this time
DISCOVERY_MAX_S = 30.0  # after a start; a Redis that keeps losing its data must not prolong it


# Who has asked the node to stop; "" if that is unknown. It travels in the heartbeat.
STOPPED_BY: ReportField[str | None] = declare_field(
    "stopped_by", Annotated[str, Displayed(NAME_MAX)], default=None, from_any_region=True
)


@dataclass(slots=True)
class Member:
    """Another node, as this node has last heard it.

    Attributes:
        node: Its name.
        region: Its region; "" for an edge.
        since: When this node first heard it after a silence.
        heard_at: When its last new heartbeat arrived.
        ahead_ms: Its NodeClock minus ours. The times in its values refer to its own.
        is_signed: Whether that heartbeat had all signatures.
        has_values: Whether all its values have arrived since it started. Until then, a missing
            value doesn't mean that it has none.
        missing_since: By name, since when it has been announcing a version that hasn't arrived.
        values: Its last good values, by name.
        invalid: The names of the values whose latest version is invalid, as a whole or in part.
    """

    node: str
    region: str = field(init=False)
    since: float
    heard_at: float
    ahead_ms: int = 0
    is_signed: bool = False
    has_values: bool = False
    missing_since: Mapping[str, float] = field(default_factory=dict)
    values: Mapping[str, object] = field(default_factory=dict)
    invalid: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.region = region_of_node(self.node)

    @property
    def has_left(self) -> bool:
        """Whether it has announced its stop. It stays alive while it finishes its requests."""
        return self.get(STOPPED_BY) is not None

    def is_alive(self, now: float) -> bool:
        return now - self.heard_at <= ALIVE_S

    def current_at(self, key: ReportField[Any]) -> float:
        """Return when this node last knew that it had the latest version of a value."""
        return self.missing_since.get(key.name, self.heard_at)

    def get[T](self, key: ReportField[T]) -> T:
        """Return one of its values, or the default."""
        return cast("T", self.values.get(key.name, key.default))


class Members:
    """The only table of the other nodes. A feature publishes its values in `Component.report`.

    Attributes:
        node: The name of this node, which is not in the table.
        has_store: Whether a Redis is configured.
        hears_all: Whether it reaches every Redis, so that a silent member reaches none.
        connected_at: Since when this node has been exchanging heartbeats; None while it isn't.
        connected_until: When that ends without another exchange, as in a frozen process.
        last_heard_at: When a new heartbeat of any member last arrived.
        known: The members that were heard within FORGET_S, by name.
        rejected: The nodes whose current heartbeats are ignored because of their signatures.
        own: The values that this node has last published, as JSON, even if no Redis has them.
        wanted: The `on_demand` values to fetch now: each name, with a region or a node.
        own_changed: Send it when a value of this node has changed, and others must know at once.
    """

    def __init__(self, node: str, *, has_store: bool) -> None:
        self.node = node
        self.has_store = has_store
        self.hears_all = False
        self.connected_at: float | None = None
        self.last_heard_at = -math.inf
        self.known: dict[str, Member] = {}
        self.rejected: set[str] = set()
        self.own: Mapping[str, object] = {}
        self.connected_until = math.inf
        self._joined_at: dict[str, float] = {}  # the new nodes of regions: see `forget_retired`
        self._judged_at = -math.inf  # when this node could last tell who has failed
        self.wanted: set[tuple[str, str]] = set()
        self.own_changed: Signal[[]] = Signal()
        self._watches: list[tuple[tuple[ReportField[Any], ...], Callable[[Member], None]]] = []

    # Members

    @property
    def is_connected(self) -> bool:
        return self.connected_at is not None

    def knows_enough(self, now: float) -> bool:
        """Whether the silence of another node means anything."""
        return not self.has_store or self.connected_s(now) >= DISCOVERY_S

    def is_discovering(self, started_at: float, now: float) -> bool:
        """Whether a node that has just started should still wait for `knows_enough`."""
        patience_s = DISCOVERY_MAX_S if self.is_connected else DISCOVERY_S
        return not self.knows_enough(now) and now - started_at < patience_s

    def connected_s(self, now: float) -> float:
        """Return for how long this node has been exchanging heartbeats without a break."""
        if self.connected_at is None or now > self.connected_until:
            return 0.0
        return now - self.connected_at

    def has_failed(self, member: Member, now: float) -> bool:
        """Whether a member was silent while this node listened, and has neither left nor a wrong key.

        An outage of Redis neither begins nor ends a failure.
        """
        if self.connected_s(now) >= ALIVE_S:
            self._judged_at = now
        is_explained = member.has_left or member.node in self.rejected
        return not member.is_alive(self._judged_at) and not is_explained

    def failed(self, now: float) -> list[Member]:
        return [member for member in self.known.values() if self.has_failed(member, now)]

    def alive(self, now: float) -> list[Member]:
        return [member for member in self.known.values() if member.is_alive(now)]

    def of_region(self, region: str, now: float) -> list[Member]:
        """Return the live members of a region; for "", the edges."""
        return [member for member in self.alive(now) if member.region == region]

    # Shared values

    def want(self, key: ReportField[Any], senders: Iterable[str]) -> None:
        """Set from whom an `on_demand` value is fetched: see `wanted`."""
        others = {(name, sender) for name, sender in self.wanted if name != key.name}
        self.wanted = others | {(key.name, sender) for sender in senders}

    def values[T](self, key: ReportField[T], now: float) -> dict[str, T]:
        """Return one value of each live member that has it, by node."""
        return {
            member.node: member.get(key) for member in self.alive(now) if key.name in member.values
        }

    def watch(self, on_change: Callable[[Member], None], *keys: ReportField[Any]) -> None:
        """Call `on_change` whenever one of these values of a member appears, changes or goes."""
        self._watches.append((keys, on_change))

    # Input from the transport

    def record_heartbeat(self, node: str, now: float, *, ahead_ms: int, is_signed: bool) -> Member:
        """Record a new heartbeat."""
        if node not in self.known and is_region_node(node) and self.knows_enough(now):
            self._joined_at[node] = now
        member = self.known.pop(node, None) or Member(node, now, now)
        if not member.is_alive(now):
            member.since = now
        member.heard_at = self.last_heard_at = now
        member.ahead_ms = ahead_ms
        member.is_signed = is_signed
        self.known[node] = member  # the longest silent member comes first
        self.expire(now)
        return member

    def record_values(self, member: Member, values: Mapping[str, object]) -> None:
        """Replace all values of a member. Those that haven't changed must be the same objects."""
        previous = member.values
        member.values = values
        for keys, on_change in self._watches:
            if any(values.get(key.name) is not previous.get(key.name) for key in keys):
                with Contained(f"the value {keys[0].name} of {member.node}"):
                    on_change(member)

    def expire(self, now: float) -> None:
        """Forget the members that have long been silent."""
        while self.known:
            oldest = next(iter(self.known.values()))
            if len(self.known) <= MEMBERS_MAX and now - oldest.heard_at < FORGET_S:
                return
            del self.known[oldest.node]
            self._joined_at.pop(oldest.node, None)

    def forget_retired(self, is_configured: Callable[[str], bool], now: float) -> None:
        """Forget the silent members that were removed, or replaced under another host name.

        Each new node of a region replaces one: the last that fell silent before it joined.
        """
        for member in list(self.known.values()):
            if not member.is_alive(now) and not is_configured(member.node):
                del self.known[member.node]
        if not self.hears_all:
            return  # a silent member may be running on the other side of a partition
        for node, joined_at in list(self._joined_at.items()):
            if now - joined_at <= ALIVE_S or self.connected_s(now) < ALIVE_S:
                continue
            del self._joined_at[node]
            for member in reversed(self.known.values()):
                if member.region == region_of_node(node) and member.heard_at < joined_at:
                    del self.known[member.node]
                    break


def ranked(nodes: Iterable[str], prefer: Callable[[str], Any] = lambda _: 0) -> list[str]:
    """Return the order in which nodes act: by the sort key `prefer`, then edges, then by name.

    This is not a lock. In a partition, each side has a first node.
    """
    return sorted(nodes, key=lambda node: (prefer(node), is_region_node(node), node))

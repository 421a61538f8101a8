"""The kinds of overrides, and the map in which nodes share them.

An override has a target, an author, a reason and an optional expiry. The target is `region`,
`region/pool`, `region/pool/server` or `service@region`, and each part may contain `*` and `?`. It
may also be the exact name of a node, `region/host`.
Nodes share their overrides, and the newest one for each target wins (common/lww_map.py). A removed
override is kept as a tombstone, so that its removal spreads to the other nodes, too.

If several targets match a name, the newest override wins, and not the most specific one. For
example:

    time    override                eu-west     eu-north
    12:00   drain eu-* for 1 h      draining    draining
    12:10   force eu-west up        up          draining
    12:20   remove the second one   draining    draining
    13:00   the drain expires       by health   by health

Each kind is a class of its own. To add one, add it to `StateOverride` if it sets a state, and else to
`Override`. mypy then names each `match` that must handle it. CONTRIBUTING.md has the other steps.

A *safety rule* refuses an override that would leave too few regions, unless the operator *breaks
glass* with `--break-glass`.
"""

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cache
from typing import Annotated, Literal, assert_never

from annotated_types import Ge, Le, MaxLen
from pydantic import AfterValidator, BeforeValidator, Discriminator, Strict, StringConstraints

from gslb.common.lww_map import LwwMap, Stamp
from gslb.common.patterns import wildcard_matcher
from gslb.common.report_fields import EntryStamp, ReportType, UnixMilliseconds
from gslb.common.text import quoted
from gslb.model import OverrideTarget, Service, State, service_key
from gslb.model.drills import DrillStep
from gslb.model.keys import NullIs, doc
from gslb.model.regions import REGIONS_MAX
from gslb.model.types import Name, Network, PositiveShare

# A cluster has at most this many active overrides.
OVERRIDES_MAX = 100

# These limit the length of an action, a reason or an author, and that of a target.
TEXT_MAX = 300
TARGET_MAX = 800

# The author that is shown for the overrides that gslb sets itself. An operator may have this name, too.
FAILBACK = "failback"

# In the API, the actions of a `Weight` and a `DrillForward` have these prefixes and a percentage.
WEIGHT = "weight:"
FORWARD = "forward:"
PERCENT_MAX = 1000

EXCEPTED_MAX = 32  # the networks that one maintenance lets through

PAUSE_MAX_S = 30
PauseId = Annotated[str, StringConstraints(strict=True, max_length=16, pattern=r"^[0-9a-f]{16}$")]

# Identifies an override that a command keeps renewing. See control/overrides/leases.py.
LeaseId = PauseId

# The sessions of a draining region leave in this many groups. See `session_share`.
SESSION_STEPS = 20

_PART = r"[A-Za-z0-9_.*?:\[\]-]{1,253}"
_TARGET_PATTERN = re.compile(rf"{_PART}(?:/{_PART}){{0,2}}|{_PART}@{_PART}")


def parse_target(text: str, service_of: Callable[[str], str | None] = str) -> OverrideTarget:
    """Validate a target, and return it with the canonical name of its service.

    Args:
        text: The target.
        service_of: Returns the service that a host name belongs to, or None. By default, names are
            left as they are.

    Raises:
        ValueError: The target is invalid. The message is for the operator.
    """
    if not _TARGET_PATTERN.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a target: "
            "use region, region/node, region/pool, region/pool/server or service@region"
        )
    target = OverrideTarget.parse(text)

    # Compile the patterns now, so that an invalid one raises before the target is stored.
    for part in (target.service, target.region, target.pool, target.server):
        wildcard_matcher(part)

    # A pattern is left as it is. A plain host name is replaced with the name of its service.
    if not target.service or "*" in target.service or "?" in target.service:
        return target
    return replace(target, service=service_of(target.service) or target.service)


def _canonical_target(text: str) -> str:
    return str(parse_target(text))


Target = Annotated[str, Strict(), MaxLen(TARGET_MAX), AfterValidator(_canonical_target)]


def region_of(target: object) -> str | None:
    """Return the region of a target, which may be a pattern; None if `target` is not a string."""
    return OverrideTarget.parse(target).region if isinstance(target, str) else None


def weight_action(percent: float | None) -> str:
    """Return the action that sets a weight, or that removes it if ``percent`` is None."""
    if percent is None:
        return f"{WEIGHT}auto"
    return f"{WEIGHT}{percent:.2f}".rstrip("0").rstrip(".")


@dataclass(frozen=True, slots=True, kw_only=True)
class ActiveOverride:
    """An override that is in effect."""

    target: str
    action: Annotated[
        str,
        doc(
            "`drain`, `up`, `down`, `pause`, `maintenance`, or with a percentage `weight:50` or "
            "`forward:10`"
        ),
    ]
    reason: str = ""
    author: str = ""
    origin_node: Annotated[str, doc("the node at which it was set")] = ""
    age_s: float = 0.0
    ends_in_s: Annotated[float | None, doc("the time until it expires; null for never")] = None
    sessions_end_in_s: Annotated[
        float | None, doc("how long a draining region keeps its sessions; null for no limit")
    ] = None
    dns_ends_in_s: Annotated[
        float | None,
        doc("how long resolvers may cache older answers; null unless it takes out a region"),
    ] = None
    busy_nodes: Annotated[
        tuple[str, ...] | None,
        doc("the other nodes of a drained region that have clients; null if none of them reports"),
    ] = None
    internal_connections: Annotated[
        int, doc("the application's TCP connections at the other nodes of a drained region")
    ] = 0
    broke_glass: Annotated[bool, doc("whether it violated a safety rule when it was set")] = False


# The kinds

_Flag = Annotated[bool, Strict()]
_Text = Annotated[str, Strict(), MaxLen(TEXT_MAX)]
# A target has one state, one weight and one maintenance at a time.
STATE_SLOT = "state"
WEIGHT_SLOT = "weight"
MAINTENANCE_SLOT = "maintenance"


@dataclass(frozen=True, slots=True, kw_only=True)
class _Entry:
    """What all overrides have. The annotations validate those from other nodes and from the disk.

    Attributes:
        since_ms: When it was set.
        expires_ms: When it expires; 0 for never.
        broke_glass: Whether the operator has ignored a safety rule.
        lease_id: Set for a lease and its tombstone.
    """

    target: Target
    reason: _Text = ""
    author: _Text = ""
    stamp: EntryStamp
    since_ms: UnixMilliseconds = 0
    expires_ms: UnixMilliseconds = 0
    broke_glass: _Flag = False
    lease_id: LeaseId | None = None

    @property
    def key(self) -> tuple[str, str]:
        """What a newer override replaces."""
        return self.target, STATE_SLOT

    def is_active(self, now_ms: int) -> bool:
        return not 0 < self.expires_ms <= now_ms

    @property
    def parsed_target(self) -> OverrideTarget:
        return OverrideTarget.parse(self.target)

    @property
    def text(self) -> str:
        """The reason and the author, for display."""
        origin = f"set by {quoted(self.author)}"
        return f"{quoted(self.reason)}, {origin}" if self.reason else origin


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeOut(_Entry):
    """An operator takes the target out of service, and so takes over its holds.

    Attributes:
        hold_stamp: If it has replaced a Hold, the stamp of that. It must not expire then.
    """

    hold_stamp: EntryStamp | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Drain(TakeOut):
    """The target gets new clients only if nothing else can serve them.

    Attributes:
        sessions_until_ms: When the last session leaves a draining region; 0 for never.
        forwards_sessions: For the last step of a drill: see DrillStep.
    """

    kind: Literal["drain"] = "drain"
    sessions_until_ms: UnixMilliseconds = 0
    forwards_sessions: _Flag = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ForceUp(_Entry):
    """The target gets its clients, whatever its checks say."""

    kind: Literal["up"] = "up"


@dataclass(frozen=True, slots=True, kw_only=True)
class ForceDown(TakeOut):
    """The target loses its clients and its sessions."""

    kind: Literal["down"] = "down"


@dataclass(frozen=True, slots=True, kw_only=True)
class Hold(_Entry):
    """An edge has moved the target's clients, and its failback is manual.

    Attributes:
        is_confirmed: False only for a provisional hold that 0.4.0 has saved. It isn't shared
            before control/failback/edge_holds.py has decided on it.
    """

    kind: Literal["hold"] = "hold"
    is_confirmed: _Flag = True


@dataclass(frozen=True, slots=True, kw_only=True)
class DelayedFailback(_Entry):
    """The target has recovered, and drains until this expires, because of `failback: after 10m`."""

    kind: Literal["delayed_failback"] = "delayed_failback"


@dataclass(frozen=True, slots=True, kw_only=True)
class Weight(_Entry):
    """The target gets this percentage of its usual clients."""

    kind: Literal["weight"] = "weight"
    percent: Annotated[float, Strict(), Ge(0), Le(PERCENT_MAX)]

    @property
    def key(self) -> tuple[str, str]:
        return self.target, WEIGHT_SLOT

    @property
    def factor(self) -> float:
        return self.percent / 100


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillForward(_Entry):
    """A region forwards this percentage of its clients for a drill: see DrillStep.

    It takes the place of the region's state, so that a drain or an undrain ends it.
    """

    kind: Literal["forward"] = "forward"
    percent: Annotated[int, Strict(), Ge(0), Le(100)]
    forwards_sessions: _Flag = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicePause(_Entry):
    """The requests of `service@*` wait, because of `gslb pause`. See control/overrides/pauses/.

    Attributes:
        pause_id: Each pause is an entry of its own, so that one operator's steps never replace
            those of another.
        is_resuming: Its command has ended.
        is_over: It is a tombstone.
    """

    kind: Literal["pause"] = "pause"
    pause_id: PauseId
    is_resuming: _Flag = False
    is_over: _Flag = False

    def __post_init__(self) -> None:
        # With `node_keys`, a region may set only overrides whose target names it
        # (store/senders.py). Requiring the region `*` thus keeps one region from pausing the
        # others.
        if not (self.expires_ms and self.target.endswith("@*")):
            raise ValueError("a pause needs an expiry and the target service@*")

    @property
    def key(self) -> tuple[str, str]:
        return self.target, self.pause_id

    def is_active(self, now_ms: int) -> bool:
        return not self.is_over and now_ms < self.expires_ms


@dataclass(frozen=True, slots=True, kw_only=True)
class Maintenance(_Entry):
    """The clients of `service@*` get its 503 page. See control/overrides/maintenance/.

    `expires_ms` is only its planned end: it lasts until its servers are back.

    Attributes:
        excepted: The networks whose clients still reach the servers.
        is_over: It is a tombstone. That isn't a Removal, which 0.4.0 would take for an `undrain`.
    """

    kind: Literal["maintenance"] = "maintenance"
    excepted: Annotated[tuple[Network, ...], MaxLen(EXCEPTED_MAX)] = ()
    is_over: _Flag = False

    def __post_init__(self) -> None:
        if not (self.expires_ms and self.target.endswith("@*")):  # see ServicePause
            raise ValueError("a maintenance needs an expiry and the target service@*")

    @property
    def key(self) -> tuple[str, str]:
        return self.target, MAINTENANCE_SLOT

    def is_active(self, now_ms: int) -> bool:
        return not self.is_over


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal(_Entry):
    """The tombstone of the target's state, or with `of_weight` of its weight.

    Attributes:
        has_passed: It ends a drill that has passed. So no node learns of the end before the
            verdict, and sends sessions home in between.
    """

    kind: Literal["removal"] = "removal"
    of_weight: _Flag = False
    has_passed: _Flag = False

    @property
    def key(self) -> tuple[str, str]:
        return self.target, WEIGHT_SLOT if self.of_weight else STATE_SLOT

    def is_active(self, now_ms: int) -> bool:
        return False


StateOverride = Drain | ForceUp | ForceDown | Hold | DelayedFailback
Override = StateOverride | Weight | DrillForward | ServicePause | Maintenance | Removal


def _has_kind(row: object) -> object:
    # pydantic would print any other value for its message, however deeply it is nested.
    if not (isinstance(row, Mapping) and isinstance(row.get("kind"), str)):
        raise ValueError("it has no `kind`")  # noqa: TRY004 - pydantic needs this type
    return row


# In Redis and on the disk, an override is an object with its fields, of which `kind` selects the class.
StoredOverride = Annotated[Override, Discriminator("kind"), BeforeValidator(_has_kind)]
_OVERRIDE = ReportType[Override | None](StoredOverride, default=None)


def action_of(override: Override) -> str:
    """Return the word that the API, the commands and the history use. Several kinds share one."""
    match override:
        case Drain() | Hold() | DelayedFailback():
            return "drain"
        case ForceUp() | ForceDown():
            return override.kind
        case Weight():
            return weight_action(override.percent)
        case DrillForward():
            return f"{FORWARD}{override.percent}"
        case ServicePause() | Maintenance():
            return f"{override.kind}:auto" if override.is_over else override.kind
        case Removal():
            return weight_action(None) if override.of_weight else "auto"
        case _:
            assert_never(override)


def requested_state(override: StateOverride) -> State:
    """Return the state that an override gives a healthy target."""
    match override:
        case Drain() | Hold() | DelayedFailback():
            return State.DRAINING
        case ForceUp():
            return State.UP
        case ForceDown():
            return State.DOWN
        case _:
            assert_never(override)


def stops_clients(override: Override) -> bool:
    """Whether an override keeps all new clients from its target, as long as they can go elsewhere."""
    if isinstance(override, StateOverride):
        return requested_state(override) is not State.UP
    return isinstance(override, Weight) and not override.percent


def is_automatic(override: Override) -> bool:
    """Whether gslb has set it, and not an operator or a command."""
    match override:
        case Hold() | DelayedFailback():
            return True
        case Drain() | ForceUp() | ForceDown():
            return False
        case Weight() | DrillForward() | ServicePause() | Maintenance() | Removal():
            return False
        case _:
            assert_never(override)


def sessions_end_in_s(override: StateOverride | None, now_ms: int) -> float | None:
    """Return how long a region with this override still serves sessions; None for no limit."""
    match override:
        case ForceDown() | Hold():
            return 0.0
        case Drain(sessions_until_ms=until_ms):
            return max(0, until_ms - now_ms) / 1000 if until_ms else None
        case None | ForceUp() | DelayedFailback():
            return None
        case _:
            assert_never(override)


def session_share(override: StateOverride | None, now_ms: int) -> float:
    """Return the share of its sessions that a region with this override still serves.

    They leave in SESSION_STEPS steps, in the last quarter of the time to `sessions_until_ms`.
    If all clients moved at once, they could overload the other regions. Given an hour, the
    region serves all sessions for 45 minutes, and 40 % of them after 54.
    """
    left_s = sessions_end_in_s(override, now_ms)
    if override is None or left_s is None:
        return 1.0
    if not left_s:
        return 0.0
    quarter_s = (left_s + (now_ms - override.since_ms) / 1000) / 4
    if left_s >= quarter_s:
        return 1.0
    return math.ceil(SESSION_STEPS * left_s / quarter_s) / SESSION_STEPS


def describe_override(override: Override, now_ms: int, ttls: Mapping[str, float]) -> ActiveOverride:
    """Return an override for the admin API.

    Args:
        override: An active one.
        now_ms: The current time.
        ttls: The longest DNS TTL of each region, in seconds. It determines how long resolvers
            may still cache an answer from before the region was drained.
    """
    age_s = max(0, now_ms - override.since_ms) / 1000
    dns_ends_in_s = sessions_s = None
    if isinstance(override, StateOverride) and requested_state(override) is not State.UP:
        if matching := [ttl_s for name, ttl_s in ttls.items() if matches(override.target, name)]:
            dns_ends_in_s = round(max(0.0, max(matching) - age_s), 1)
        if requested_state(override) is State.DRAINING:
            sessions_s = sessions_end_in_s(override, now_ms)

    _, _, origin_node = override.stamp
    left_s = max(0, override.expires_ms - now_ms) / 1000
    return ActiveOverride(
        target=override.target,
        action=action_of(override),
        reason=override.reason,
        author=override.author,
        origin_node=origin_node,
        age_s=round(age_s, 1),
        ends_in_s=round(left_s, 1) if override.expires_ms else None,
        sessions_end_in_s=sessions_s,
        dns_ends_in_s=dns_ends_in_s,
        broke_glass=override.broke_glass,
    )


# The map


def _group_of(override: Override) -> tuple[str, bool, bool, bool]:
    """Return the group of an override: the region and the kind of its target.

    A full map drops the oldest entries of its largest groups. Without groups, a deployment that
    drains a thousand servers one by one would push out the tombstone of a region's drain, and that
    drain could come back. A compromised region could do the same to another.
    """
    target = override.parsed_target
    return (
        target.region,
        bool(target.pool),
        bool(target.service),
        isinstance(override, ServicePause | Maintenance),
    )


class Overrides(LwwMap[Override]):
    """All overrides of the cluster, as far as this node knows them.

    `add` records an override of this node, and the inherited `merge` adds the overrides
    that other nodes report. `now_ms` is always a time on the node's clock (see runtime/clock.py).
    To find the override of a name, pass the `active` ones to an OverrideIndex.
    """

    def __init__(self, node: str) -> None:
        super().__init__(
            node,
            capacity=OVERRIDES_MAX,
            read=_OVERRIDE.parse,
            times=("expires_ms", "sessions_until_ms", "since_ms"),
            group_of=_group_of,
        )

    def tick(self, now_ms: int) -> Stamp:
        """Return a stamp that no renewal of a known lease can overtake, even on a slow clock."""
        leases_ms = [entry.stamp[0] for entry in self.entries.values() if entry.lease_id]
        return super().tick(max(now_ms, max(leases_ms, default=-1) + 1))

    def successor(self, stamp: Stamp) -> Stamp:
        """Return a stamp that wins against `stamp`, but against nothing that was written later."""
        at_ms, count, _ = stamp
        self._clock.receive(at_ms, count + 1)
        return at_ms, count + 1, self._clock.last[2]

    def add(self, override: Override, now_ms: int) -> None:
        """Store an override of this node. Raises ValueError if there are too many."""
        # A hold keeps clients from stale data, and no operator is there to make room for it. So it
        # may displace another override.
        if not self.put(override, now_ms, may_displace=isinstance(override, Hold)):
            raise ValueError(
                f"there are {OVERRIDES_MAX} overrides already: remove one first, see `gslb status`"
            )

    def _to_local_clock(self, entry: Override, ahead_ms: int) -> Override:
        """Convert the times of another node's entry, without extending a pause that is known.

        A report that was delayed makes its times seem later than they are.
        """
        entry = super()._to_local_clock(entry, ahead_ms)
        known = self.entries.get(entry.key)
        if isinstance(entry, ServicePause) and known is not None:
            return replace(entry, expires_ms=min(entry.expires_ms, known.expires_ms))
        return entry

    # Queries

    def pauses(self, now_ms: int) -> dict[str, ServicePause]:
        """Return the pauses that haven't expired, by id. This includes those that are over."""
        return {
            one.pause_id: one
            for one in self.entries.values()
            if isinstance(one, ServicePause) and 0 < one.expires_ms - now_ms <= PAUSE_MAX_S * 1000
        }

    def maintenance(self) -> dict[str, Maintenance]:
        """Return those that aren't over, by service."""
        return {
            one.parsed_target.service: one
            for one in self.entries.values()
            if isinstance(one, Maintenance) and not one.is_over
        }

    def drill(self, now_ms: int) -> DrillStep | None:
        """Return the step of the running drill. A leased drain is its last one."""
        for one in self.active(now_ms):
            if one.lease_id and isinstance(one, DrillForward | Drain):
                percent = one.percent if isinstance(one, DrillForward) else 100
                is_drain = isinstance(one, Drain)
                return DrillStep(one.lease_id, one.target, percent, one.forwards_sessions, is_drain)
        return None

    def passed_drills(self) -> frozenset[str]:
        """Return `Status.passed_drills`."""
        removals = (one for one in self.entries.values() if isinstance(one, Removal))
        return frozenset(one.target for one in removals if one.has_passed)


def without_covered_holds(overrides: Sequence[Override]) -> list[Override]:
    """Leave out the holds of services in a region that is held as a whole, for display.

    One edge may hear that a service has lost its pool just before another sees the region down. It
    is one hold to the operator, who ends both entries with `gslb undrain` of the region.
    """
    held = {one.target for one in overrides if isinstance(one, Hold)}
    return [
        one
        for one in overrides
        if not (
            isinstance(one, Hold) and one.parsed_target.service and one.parsed_target.region in held
        )
    ]


def states_in(overrides: Iterable[Override]) -> list[StateOverride]:
    """Return those that set a state, in the same order."""
    return [override for override in overrides if isinstance(override, StateOverride)]


def weights_in(overrides: Iterable[Override]) -> list[Weight]:
    """Return those that set a weight, in the same order."""
    return [override for override in overrides if isinstance(override, Weight)]


class OverrideIndex[Kind: Override]:
    """Finds the overrides of thousands of names, without comparing each with every override.

    An operator's `*.apps.example.com@eu-west` is a pattern. If gslb has set the override, the same
    target means only the service with exactly this name.

    Args:
        active: The overrides, oldest first.
    """

    def __init__(self, active: Iterable[Kind]) -> None:
        self._active = list(active)
        self._positions = {override.target: index for index, override in enumerate(self._active)}
        self._patterns = {
            target: index
            for target, index in self._positions.items()
            if ("*" in target or "?" in target) and not is_automatic(self._active[index])
        }

    def latest(self, name: str) -> Kind | None:
        """Return the last override that matches a region, a pool, a server or `service@region`."""
        latest = self._positions.get(name, -1)
        for pattern, index in self._patterns.items():
            if index > latest and matches(pattern, name):
                latest = index
        return self._active[latest] if latest >= 0 else None

    def of_pairs(self, services: Iterable[Service]) -> dict[str, Kind]:
        """Return the last override of each `service@region` of these services that has one of its own."""
        targets = [one for override in self._active if (one := override.parsed_target).service]
        patterns = {target.region for target in targets}
        is_named = cache(lambda region: any(matches(pattern, region) for pattern in patterns))
        # Most overrides name one region, so most pairs are ruled out before their key is built.
        keys = (
            service_key(service.name, region.name)
            for service in (services if targets else ())
            for region in service.regions
            if is_named(region.name)
        )
        return {key: override for key in keys if (override := self.latest(key))}

    def of_service(self, service: str | None, region: str) -> Kind | None:
        """Return the last override of a service in a region, or else of the region."""
        own = self.latest(service_key(service, region)) if service else None
        return own or self.latest(region)

    def of_server(self, region: str, pool: str, server: str) -> Kind | None:
        """Return the last override of a server, or else of its pool."""
        of_server = self.latest(str(OverrideTarget(region, pool, server)))
        return of_server or self.latest(str(OverrideTarget(region, pool)))


class ExclusionReason(StrEnum):
    """Why a region takes no new clients. Messages show the values."""

    DRAINED = "drain"
    FORCED_DOWN = "down"
    UNHEALTHY = "unhealthy"
    ZERO_WEIGHT = "weight 0"


def matches(pattern: str, name: str) -> bool:
    """Whether the target `pattern` matches `name`, part by part: `*` doesn't match a slash."""
    # OverrideTarget would be slower, and this runs for every service in every region.
    separator = "@" if "@" in pattern else "/"
    name_parts = name.split(separator)
    pattern_parts = pattern.split(separator)
    if len(name_parts) != len(pattern_parts) or ("@" in name) != ("@" in pattern):
        return False
    return all(
        wildcard_matcher(pattern_part)(name_part)
        for pattern_part, name_part in zip(pattern_parts, name_parts, strict=True)
    )


# Rules that no override may break


@dataclass(frozen=True, slots=True)
class SafetyRule:
    """A rule that no override may break without `--break-glass`."""

    keep_up: Annotated[
        int,
        Ge(1),
        Le(REGIONS_MAX),
        NullIs(0),
        doc("how many of the regions `of` must take new clients"),
    ] = 0
    of: Annotated[tuple[Name, ...], MaxLen(REGIONS_MAX), doc("regions; default: all")] = ()
    capacity: Annotated[
        PositiveShare,
        NullIs(0.0),
        doc("the share of all regions' `capacity` that must take new clients", name="min_capacity"),
    ] = 0.0


def violated_rule(
    rules: Iterable[SafetyRule], capacities: Mapping[str, float], out: Mapping[str, ExclusionReason]
) -> str | None:
    """Return the message of the first safety rule that is violated; None if none is.

    Args:
        rules: The safety rules.
        capacities: The capacity of each region.
        out: The regions that would take no new clients, with the reasons.
    """
    total = sum(capacities.values())
    remaining = sum(capacity for region, capacity in capacities.items() if region not in out)

    for rule in rules:
        up = [region for region in rule.of if region not in out]
        if len(up) < rule.keep_up:
            reasons = ", ".join(f"{region} ({out[region]})" for region in rule.of if region in out)
            return (
                f"at least {rule.keep_up} of {', '.join(rule.of)} must stay up; "
                f"this would take out {reasons}"
            )
        if remaining < rule.capacity * total:
            return (
                f"{remaining / total:.0%} of the capacity would remain, "
                f"but the minimum is {rule.capacity:.0%}"
            )
    return None

"""The kinds of overrides, and what each means for its target.

Each kind is a class of its own. To add one, add it to `StateOverride` if it sets a state, and else to
`Override`. mypy then names each `match` that must handle it. CONTRIBUTING.md has the other steps.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Annotated, Literal, assert_never

from annotated_types import Ge, Le, MaxLen
from pydantic import BeforeValidator, Discriminator, Strict, StringConstraints

from gslb.common.report_fields import EntryStamp, UnixMilliseconds
from gslb.common.text import quoted
from gslb.health.overrides.targets import Target
from gslb.model import OverrideTarget, State
from gslb.model.types import Network

# This limits the length of an action, a reason or an author.
TEXT_MAX = 300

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


def weight_action(percent: float | None) -> str:
    """Return the action that sets a weight, or that removes it if ``percent`` is None."""
    if percent is None:
        return f"{WEIGHT}auto"
    return f"{WEIGHT}{percent:.2f}".rstrip("0").rstrip(".")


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
    """The target's clients were moved, and its failback is manual.

    Attributes:
        is_confirmed: False for a provisional hold, which applies only at its own node. A region node
            sets one (control/failback/region_holds.py), and an edge of 0.4.0 may have saved one.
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


def states_in(overrides: Iterable[Override]) -> list[StateOverride]:
    """Return those that set a state, in the same order."""
    return [override for override in overrides if isinstance(override, StateOverride)]


def weights_in(overrides: Iterable[Override]) -> list[Weight]:
    """Return those that set a weight, in the same order."""
    return [override for override in overrides if isinstance(override, Weight)]

"""Tells operators why the clients of a failing region stay there, and how to move them by hand.

A region node reports the reason as a value. The node that shows it chooses the words, so that the
time until the next trial is current, and no command travels in a report.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Annotated, NamedTuple

from gslb.common.report_fields import Entries, Name, ReportField, Row, UnixSeconds, declare_field
from gslb.common.text import quoted
from gslb.config.schema.config import Config
from gslb.config.schema.services import ServiceSection
from gslb.control.problems.merge import SuggestedOverride
from gslb.health.overrides.kinds import Drain, TakeOut, Weight
from gslb.health.passive.other_region import PAUSE_MAX_S
from gslb.health.passive.spillover_controller import FAILED_MIN_FOR_DNS
from gslb.health.passive.stay import StayReason
from gslb.health.regions.region_reports import Fraction
from gslb.model.identifiers import region_of_node
from gslb.model.keys import FromText
from gslb.steering.restrictions import follows_leader

STAYS_MAX = 300  # services and pools of one node

_TEXTS = {
    StayReason.SPILLOVER_OFF: "{service} has `spillover: off` or a manual failback",
    StayReason.UNKNOWN_SERVICE: "their requests may be for any of several services, and not all of "
    "these can be forwarded",
    StayReason.NO_REGION: "no other region may take them now",
    StayReason.BROKEN_URL: "the URL that fails has not been seen to work",
    StayReason.LATE_FAILURES: "responses that stall after their head, and timeouts of earlier "
    "requests, move no clients",
    StayReason.FEW_ERRORS: "the mean error rate of the client networks is below {limit:.0f} % "
    "(outage.error_rate)",
    StayReason.FEW_NETWORKS: "fewer than {rule.min_networks} client networks keep failing "
    "(outage.min_networks)",
    StayReason.TOO_SHORT: "the errors have not yet lasted for {rule.for_:g} s (outage.for)",
    StayReason.UNCLEAR: "too few requests or client networks fail to rule out chance",
    StayReason.DNS_ONLY: "they can't be forwarded, and DNS moves them only from "
    f"{100 * FAILED_MIN_FOR_DNS:.0f} % errors",
    StayReason.FULL: "{other} is full",
    StayReason.NO_BETTER: "{other} fails, too ({error_rate:.0f} % at the servers when last measured)",
    StayReason.NOT_FORWARDED: "no request of the last trial could be forwarded to {other}",
    StayReason.TRIAL_RUNNING: "a trial is testing whether another region serves them better",
    StayReason.TRIAL_LOST: "the last trial did not show that {other} serves them better",
}
_NOT_BETTER_ELSEWHERE = frozenset({StayReason.FULL, StayReason.NO_BETTER, StayReason.TRIAL_LOST})


class StayRow(NamedTuple):
    """A `Stay` in the report of a region node."""

    service: Name
    pool: Name
    reason: Annotated[StayReason, FromText(StayReason)]
    other: Name | None
    error_rate: Fraction
    next_trial_unix_s: UnixSeconds | None


STAYS: ReportField[tuple[StayRow, ...]] = declare_field(
    "stays",
    Annotated[tuple[Row[StayRow], ...], Entries(STAYS_MAX)],
    default=(),
    from_any_region=True,
    is_urgent=False,
)


class DrainedSpare(NamedTuple):
    """A region that passes its checks, and that only an operator's override keeps from serving.

    Attributes:
        ends_holds: Whether the override also keeps out services with a manual failback.
    """

    region: str
    override: TakeOut | Weight
    ends_holds: bool

    @property
    def command(self) -> str:
        is_weight = isinstance(self.override, Weight)
        return SuggestedOverride(
            self.override.target, "weight:auto" if is_weight else "auto"
        ).command

    @property
    def clauses(self) -> tuple[str, str]:
        state = "is drained" if isinstance(self.override, Drain) else "is taken out by an override"
        if self.override.reason:
            state += f" ({quoted(self.override.reason)})"
        # Without requests, nothing shows whether the fault that it was drained for has ended.
        remedy = (
            f"unless it is broken or under maintenance, `{self.command}` puts it back in service"
        )
        if self.ends_holds:
            remedy += ", also for services with a manual failback, whose data may be stale there"
        return f"the region {self.region} {state}, but passes its health checks", remedy


# Returns the spares of a service, for one of its regions whose requests fail.
FindSpares = Callable[[str, str], Iterable[DrainedSpare]]


@dataclass(frozen=True, slots=True)
class StayNote:
    """A reason in words, for one service and pool of a region.

    Attributes:
        clauses: The reason, and when the next trial is.
        move: Moves the clients by hand. None if they have nowhere to go, or follow a leader.
        spare: The only place for the clients. Its override must end before `move` is allowed.
        is_better_elsewhere: False if another region is known to be full, or to serve them no better.
    """

    region: str
    service: str
    pool: str
    clauses: tuple[str, ...]
    move: SuggestedOverride | None
    spare: DrainedSpare | None = None
    is_better_elsewhere: bool = True

    @property
    def command(self) -> str | None:
        return self.move.command if self.move else None

    @property
    def remedy(self) -> SuggestedOverride | None:
        """`move`, if it would help. A spare may be broken, so its command needs its sentence."""
        return self.move if self.is_better_elsewhere and not self.spare else None

    @property
    def with_command(self) -> tuple[str, ...]:
        remedy = [f"`{self.command}` moves the clients of all services"] if self.command else []
        return *self.clauses, *(self.spare.clauses if self.spare else ()), *remedy

    @property
    def text(self) -> str:
        """Sentences, without the last full stop."""
        return ". ".join(clause[0].upper() + clause[1:] for clause in self.with_command)


def stay_notes(
    reports: Mapping[str, Iterable[StayRow]],
    config: Config,
    unix_s: float,
    find_spares: FindSpares = lambda *_: (),
) -> list[StayNote]:
    """Return one note for each service and pool of a region, given the rows of all live nodes."""
    node_counts = Counter(map(region_of_node, reports))
    notes: dict[tuple[str, str, str], StayNote] = {}
    for node in sorted(reports):
        region = region_of_node(node)
        # Each node decides by its own requests, so another one may be moving its clients.
        place = f"at {node}" if node_counts[region] > 1 else f"in {region}"
        for note in _notes_of_node(region, place, reports[node], config, unix_s, find_spares):
            notes.setdefault((region, note.service, note.pool), note)
    return list(notes.values())


def _notes_of_node(
    region: str,
    place: str,
    rows: Iterable[StayRow],
    config: Config,
    unix_s: float,
    find_spares: FindSpares,
) -> Iterator[StayNote]:
    """Describe the rows of a region's node, except those with names that this node doesn't know."""
    pools = config.balancers[region].pools if region in config.balancers else {}
    for row in rows:
        service = config.services.get(row.service)
        if service is None or row.pool not in pools or row.other not in {None, *service.regions}:
            continue
        clauses = [f"clients stay {place}: {_reason(row, service)}"]
        if row.next_trial_unix_s is not None and row.next_trial_unix_s > unix_s:
            wait_s = math.ceil(min(PAUSE_MAX_S, row.next_trial_unix_s - unix_s))
            clauses.append(f"the next trial is in {wait_s} s")

        move = None
        if row.reason is not StayReason.NO_REGION and not follows_leader(service.steering):
            # A drain would leave sticky sessions where they fail. An override for only the service
            # would leave open connections there, because it changes nothing but the answers.
            move = SuggestedOverride(region, "drain", moves_sessions=bool(pools[row.pool].sticky))
        spares = () if follows_leader(service.steering) else find_spares(row.service, region)
        spare = next(iter(spares), None)
        is_better = row.reason not in _NOT_BETTER_ELSEWHERE
        yield StayNote(region, row.service, row.pool, tuple(clauses), move, spare, is_better)


def _reason(row: StayRow, service: ServiceSection) -> str:
    if follows_leader(service.steering):
        return f"{row.service} follows its leader"
    return _TEXTS[row.reason].format(
        rule=service.outage,
        limit=100 * service.outage.error_rate,
        service=row.service,
        other=row.other,
        error_rate=100 * row.error_rate,
    )

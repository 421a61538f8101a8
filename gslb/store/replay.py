"""Distinguishes new reports from replayed ones, trusting only this node's own clock.

A signature shows who wrote a report, but not when: anyone who can write to the store could insert
an old one again. So each node puts a random *challenge* into its reports, and the others answer it
in theirs. A report that answers a recent challenge is new. From then on, the sequence number and
the sender's monotonic clock show that the next reports are new, too. A sender that has restarted,
or whose reports arrive later and later, has to answer again. This takes two rounds (0.2 s).

The wall clocks in the reports are compared as well. A wrong clock causes an alert, but is no reason
to ignore a report. The times in a report refer to the sender's NodeClock: see `sender_time_ms`.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, NamedTuple, TypeVar

from annotated_types import Gt, Len, Lt, MaxLen
from pydantic import Strict

from gslb.common.report_fields import OrDefault, ReportField, UnixMilliseconds, declare_field
from gslb.model.identifiers import NodeId
from gslb.store.store import NODES_MAX, WATCHER, Report

CHALLENGE_MAX_S = 10.0  # an answer to an older challenge proves nothing
ANSWER_S = 5.0  # how long a challenge is answered
ANSWERS_MAX = 512  # answers in one report
# A report needs a new answer if it is delayed by this much more than the sender's other reports.
LAG_MAX_S = 5.0
TOKEN_MAX = 32
SENDER_S = 15.0  # the clock of a sender without new reports for this time is ignored
CLOCK_MAX_S = 1e12

T = TypeVar("T")
Token = Annotated[str, Strict(), Len(1, TOKEN_MAX)]
ClockReading = Annotated[float, Strict(), Gt(-CLOCK_MAX_S), Lt(CLOCK_MAX_S)]


@dataclass(frozen=True, slots=True)
class Freshness:
    """The field of a report that shows that it is new.

    Attributes:
        at_s: The sender's monotonic clock.
        clock_s: The sender's wall clock.
        challenge: The token that the sender wants other nodes to answer.
        answers: The recent challenges of other nodes.
        now_ms: The sender's NodeClock, to which the times in the report refer; 0 if unknown.
    """

    at_s: ClockReading
    clock_s: ClockReading
    challenge: Token
    answers: Annotated[tuple[Token, ...], MaxLen(ANSWERS_MAX)]
    now_ms: OrDefault[UnixMilliseconds] = 0


FRESHNESS: ReportField[Freshness | None] = declare_field(
    "freshness", Freshness, default=None, from_any_region=True
)


@dataclass(slots=True)
class _Sender:
    """A sender whose last report was new."""

    order: tuple[int, int]
    offset_s: float  # its monotonic clock minus ours
    epoch_s: float  # its wall clock minus our monotonic clock
    received_at: float


class _Challenge(NamedTuple):
    token: str
    received_at: float


class ReplayGuard:
    """Decides whether each report from another node is new, or may be a replay.

    Put the result of `freshness` into each of this node's reports, and pass each received report to
    `accept`.

    In all methods, `now` is this node's monotonic clock and `clock_s` is its wall clock.

    Attributes:
        hurry: Whether there is a new challenge or answer, which should be sent at once.
    """

    def __init__(self, make_token: Callable[[], str]) -> None:
        """`make_token` returns a new random string of at most TOKEN_MAX letters and digits."""
        self._make_token = make_token
        self._challenge = make_token()
        self._challenged_at = -math.inf
        # The key of both tables is the kind of a report and its node.
        self._senders: dict[tuple[str, str], _Sender] = {}
        self._challenges: dict[tuple[str, str], _Challenge] = {}
        self.hurry = False

    def freshness(self, now: float, clock_s: float, now_ms: int = 0) -> Freshness:
        """Return the field for this node's next report. `now_ms` is its NodeClock."""
        if self._challenged_at == -math.inf:
            self._challenged_at = now
        self.hurry = False
        answers = [
            challenge.token
            for challenge in self._challenges.values()
            if now - challenge.received_at <= ANSWER_S
        ]
        return Freshness(
            at_s=round(now, 3),
            clock_s=round(clock_s, 3),
            challenge=self._challenge,
            answers=tuple(answers[:ANSWERS_MAX]),
            now_ms=now_ms,
        )

    def accept(self, report: Report, now: float) -> bool | None:
        """Check a report. This node's challenge is renewed only while a sender has to answer it.

        Returns:
            True if the report is new, None if it was seen before, False if it may be a replay.
        """
        freshness = report.get(FRESHNESS)
        if freshness is None:
            return False
        key = report.kind, report.node
        offset_s = freshness.at_s - now
        epoch_s = freshness.clock_s - now
        self._record_challenge(key, freshness.challenge, now)

        sender = self._senders.get(key)
        if sender is not None and sender.order[0] == report.incarnation:
            if report.order <= sender.order:
                return None
            if abs(offset_s - sender.offset_s) <= LAG_MAX_S:
                sender.order = report.order
                sender.epoch_s = epoch_s
                sender.received_at = now
                return True

        is_recent = now - self._challenged_at <= CHALLENGE_MAX_S
        if is_recent and self._challenge in freshness.answers:
            _make_room(self._senders, key, lambda sender: sender.received_at)
            self._senders[key] = _Sender(report.order, offset_s, epoch_s, now)
            return True
        if not is_recent:
            self._challenge = self._make_token()
            self._challenged_at = now
            self.hurry = True
        return False

    def _record_challenge(self, key: tuple[str, str], token: str, now: float) -> None:
        if not (token.isascii() and token.isalnum()):
            return  # JSON escapes would let one sender fill the reports of all nodes that answer
        previous = self._challenges.get(key)
        if previous is None or previous.token != token:
            _make_room(self._challenges, key, lambda challenge: challenge.received_at)
            self._challenges[key] = _Challenge(token, now)
            self.hurry = True

    def recent_senders(self, now: float) -> set[str]:
        """Return the other nodes that have recently sent a new report."""
        return {
            node
            for (kind, node), sender in self._senders.items()
            if kind != WATCHER and now - sender.received_at <= SENDER_S
        }

    def clock_ahead_s(self, now: float, clock_s: float) -> tuple[float, float]:
        """Compare this node's wall clock with the median of all clocks, including its own.

        Each other edge and region has one vote, because a region's hosts share a time source.

        Returns:
            How far the clock is ahead of the median, and by how much it is certainly wrong.
            Without a majority against it, as with only two clocks, it counts as right.
        """
        votes: dict[tuple[str, str], list[float]] = {}
        for (kind, node), sender in self._senders.items():
            if kind != WATCHER and now - sender.received_at <= SENDER_S:
                voter = kind, NodeId.parse(node).name
                votes.setdefault(voter, []).append(sender.epoch_s - (clock_s - now))
        clocks = [0.0, *map(statistics.median, votes.values())]
        low = statistics.median_low(clocks)
        high = statistics.median_high(clocks)
        median_s = (low + high) / 2
        # With an even number of clocks, anything between the two in the middle may be right.
        nearest_plausible_s = min(max(low, 0.0), high)
        return -median_s, -nearest_plausible_s


def sender_time_ms(report: Report) -> int | None:
    """Return the time on the sender's NodeClock when it wrote the report; None if it is unknown."""
    freshness = report.get(FRESHNESS)
    if freshness is None:
        return None
    return freshness.now_ms or None


def _make_room(
    table: dict[tuple[str, str], T], key: tuple[str, str], received_at: Callable[[T], float]
) -> None:
    """Drop the oldest entry if the table is full and `key` is new."""
    if key not in table and len(table) >= 2 * NODES_MAX:
        del table[min(table, key=lambda other: received_at(table[other]))]

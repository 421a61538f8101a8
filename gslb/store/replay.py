"""Distinguishes new heartbeats from replayed ones, trusting only this node's own clock.

A signature shows who wrote a heartbeat, but not when: anyone who can write to the store could insert
an old one again. So a node puts a random *challenge* into its heartbeats, with the names of the
senders that are new to it, and those answer in theirs. From then on, the sequence number and the
sender's monotonic clock show that the next heartbeats are new, too. A sender that has restarted, or
whose heartbeats arrive later and later, has to answer again.

The wall clocks are compared as well. A wrong clock causes an alert, but is no reason to ignore a node.
"""

import math
import statistics
from collections.abc import Callable
from dataclasses import replace
from typing import NamedTuple

from gslb.model.identifiers import NodeId
from gslb.store.encoding import NODES_MAX, Heartbeat
from gslb.store.senders import WATCHER

CHALLENGE_MAX_S = 10.0  # an answer to an older challenge proves nothing
REPEAT_S = 3.0  # a challenge or an answer is repeated for this time after its last cause
# A heartbeat needs a new answer if it is delayed by this much more than the one that has answered.
LAG_MAX_S = 5.0
TOKEN_MAX = 16
# Replays cause challenges, too. Beyond this rate, proofs wait for the next regular heartbeat.
HURRY_BURST = 20
HURRY_INTERVAL_S = 5.0
SENDER_S = 15.0  # the clock of a sender without new heartbeats for this time is ignored
EVERYBODY = "*"  # challenged by a node that has just started


class _Sender(NamedTuple):
    order: tuple[int, int]
    offset_s: float  # its monotonic clock minus ours
    epoch_s: float  # its wall clock minus our monotonic clock
    received_at: float


class _Challenge(NamedTuple):
    order: tuple[int, int]
    token: str
    received_at: float


class ReplayGuard:
    """Decides whether each heartbeat from another node is new, or may be a replay.

    In all methods, `now` is this node's monotonic clock and `clock_s` is its wall clock.

    Args:
        node: The name of this node.
        make_token: Returns a new random string of at most TOKEN_MAX letters and digits.

    Attributes:
        hurry: Whether there is a new challenge or answer, which should be sent at once.
    """

    def __init__(self, node: str, make_token: Callable[[], str]) -> None:
        self._node = node
        self._make_token = make_token
        self._token = ""
        self._token_at = -math.inf
        self._senders: dict[str, _Sender] = {}
        self._unproven_at: dict[str, float] = {}
        self._challenges: dict[str, _Challenge] = {}
        self.hurry = False
        self._calm_at = -math.inf  # when the whole HURRY_BURST is available again

    def _hurry(self, now: float) -> None:
        if not self.hurry and self._calm_at - now < HURRY_BURST * HURRY_INTERVAL_S:
            self.hurry = True
            self._calm_at = max(self._calm_at, now) + HURRY_INTERVAL_S

    def with_proofs(self, heartbeat: Heartbeat, now: float) -> Heartbeat:
        """Add the challenge and the answers to a heartbeat of this node."""
        self.hurry = False
        self._unproven_at = {
            node: at for node, at in self._unproven_at.items() if now - at <= REPEAT_S
        }
        challenged = list(self._unproven_at) if self._senders else [EVERYBODY]
        if challenged and now - self._token_at > CHALLENGE_MAX_S:
            self._token = self._make_token()
            self._token_at = now
        answers = [token for _, token, at in self._challenges.values() if now - at <= REPEAT_S]
        token = self._token if challenged else ""
        return replace(heartbeat, challenge=token, challenged=challenged, answers=answers)

    def is_outdated(self, node: str, order: tuple[int, int], now: float) -> bool:
        """Whether this heartbeat or a newer one was accepted. Then it needs no verification."""
        sender = self._senders.get(node)
        if sender is None or order > sender.order:
            return False
        # A node that has lost its state may return with a lower incarnation. It can prove that
        # once all challenges have expired that an earlier process may have answered.
        return order[0] == sender.order[0] or now - sender.received_at <= CHALLENGE_MAX_S

    def accept(self, heartbeat: Heartbeat, now: float) -> bool:
        """Return whether a verified heartbeat is new. If that is unknown, challenge its sender."""
        node = heartbeat.node
        if self.is_outdated(node, heartbeat.order, now):
            return False
        # Also if it is unproven, or two nodes that start would wait for each other.
        self._record_challenge(heartbeat, now)

        offset_s = heartbeat.now_ms / 1000 - now
        sender = self._senders.get(node)
        has_expired = now - self._token_at > CHALLENGE_MAX_S
        if (
            sender is not None
            and sender.order[0] == heartbeat.incarnation
            and abs(offset_s - sender.offset_s) <= LAG_MAX_S
        ):
            offset_s = sender.offset_s
        elif has_expired or self._token not in heartbeat.answers:
            if has_expired or node not in self._unproven_at:
                self._hurry(now)
            _put(self._unproven_at, node, now)
            return False
        self._unproven_at.pop(node, None)
        epoch_s = heartbeat.unix_ms / 1000 - now
        _put(self._senders, node, _Sender(heartbeat.order, offset_s, epoch_s, now))
        return True

    def _record_challenge(self, heartbeat: Heartbeat, now: float) -> None:
        token = heartbeat.challenge
        if not (len(token) <= TOKEN_MAX and token.isascii() and token.isalnum()):
            return  # one faulty sender would fill the heartbeats of all nodes that answer
        if self._node not in heartbeat.challenged and EVERYBODY not in heartbeat.challenged:
            return
        last = self._challenges.get(heartbeat.node, _Challenge((-1, -1), "", -math.inf))
        age_s = now - last.received_at
        if heartbeat.order <= last.order and (token == last.token or age_s <= CHALLENGE_MAX_S):
            return  # a replay must not displace the current challenge
        if token != last.token or age_s > REPEAT_S:
            self._hurry(now)
        _put(self._challenges, heartbeat.node, _Challenge(heartbeat.order, token, now))

    def recent_senders(self, now: float) -> set[str]:
        """Return the other nodes that have recently sent a new heartbeat."""
        return {
            node
            for node, sender in self._senders.items()
            if now - sender.received_at <= SENDER_S and not node.startswith(WATCHER)
        }

    def clock_ahead_s(self, now: float, clock_s: float) -> tuple[float, float]:
        """Compare this node's wall clock with the median of all clocks, including its own.

        Each other edge and region has one vote, because a region's hosts share a time source.

        Returns:
            How far the clock is ahead of the median, and by how much it is certainly wrong.
            Without a majority against it, as with only two clocks, it counts as right.
        """
        votes: dict[str, list[float]] = {}
        for node in self.recent_senders(now):
            ahead_s = self._senders[node].epoch_s - (clock_s - now)
            votes.setdefault(NodeId.parse(node).name, []).append(ahead_s)
        clocks = [0.0, *map(statistics.median, votes.values())]
        low = statistics.median_low(clocks)
        high = statistics.median_high(clocks)
        median_s = (low + high) / 2
        # With an even number of clocks, anything between the two in the middle may be right.
        nearest_plausible_s = min(max(low, 0.0), high)
        return -median_s, -nearest_plausible_s


def _put[T](table: dict[str, T], node: str, entry: T) -> None:
    """Set an entry. A full table loses the one that was set longest ago."""
    table.pop(node, None)
    table[node] = entry
    if len(table) > NODES_MAX:
        del table[next(iter(table))]

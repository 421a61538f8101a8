"""Lets DNS follow the weight that spillover_controller.py gives a pool."""

import math
from collections import deque

# DNS follows the pool's highest weight of the last DNS_LAG_S, plus DNS_RESERVE, in steps of DNS_STEP.
# Forwarding then does the fine control. With the current weight in DNS, the load would oscillate, because
# answers are cached, and a resolver that sends no client subnet moves with all its clients.
DNS_LAG_S = 60.0
DNS_RESERVE = 0.2
DNS_STEP = 0.25
DNS_ONLY_STEP = 0.1  # also the lowest weight: some clients must stay, or no recovery would show


class DnsWeight:
    """The fraction of a pool's client networks that DNS should send to its region."""

    def __init__(self) -> None:
        self.weight = 1.0
        self._recent: deque[tuple[float, float]] = deque()  # times and weights

    def follow_at_once(self, weight: float) -> None:
        """Follow the weight of a pool whose clients only DNS can move."""
        self.weight = _rounded_up(weight, DNS_ONLY_STEP)

    def follow(self, weight: float, room: float, now: float, *, is_rising: bool) -> None:
        """Follow a pool's weight after DNS_LAG_S. `room` is the highest weight of a destination."""
        recent = self._recent
        # DNS must not take the clients to a region that has no room for them.
        recent.append((now, 1.0 - room * (1.0 - weight) if recent else 1.0))
        while recent[0][0] < now - DNS_LAG_S:
            recent.popleft()
        lagging = _rounded_up(max(one for _, one in recent) + DNS_RESERVE, DNS_STEP)
        # DNS takes no more clients away while they are returning.
        self.weight = max(self.weight, lagging) if is_rising else lagging


def _rounded_up(weight: float, step: float) -> float:
    return min(1.0, round(math.ceil(round(weight / step, 6)) * step, 2))

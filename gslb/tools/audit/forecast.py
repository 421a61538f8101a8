"""Estimates how long each kind of client waits when an address and its network fail.

The figures come from docs/failover-times.md, where a client sends a request every 3 s and times out
after 5 s. They describe the worst case: the client uses the dead address, and has just cached the
answer. `make clients CLIENTS=--audit` compares them with real clients.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from gslb.model import Record

REQUEST_TIMEOUT_S = 5
# The time from the expiry of the old answer to a new request, for the last of several clients.
RETRY_S = 4
FAMILIES = {"A": "IPv4", "AAAA": "IPv6"}


@dataclass(frozen=True, slots=True)
class Behaviour:
    """The failover behaviour of one kind of client.

    Attributes:
        title: The client's name in the report.
        next_s: The time until the next address of the same family serves it; None if it never
            tries another address.
        ipv4_s: The time until it is served over IPv4 if IPv6 is dead.
        cache_s: How much longer than its resolver it caches an answer.
        connect_s: How long its connection attempts continue after their requests have timed out.
            New requests wait for these attempts.
    """

    title: str
    next_s: int | None
    ipv4_s: int
    cache_s: int = 0
    connect_s: int = 0


CLIENTS = {
    "curl": Behaviour("curl", next_s=6, ipv4_s=3),
    "python": Behaviour("Python", next_s=8, ipv4_s=8),
    "go": Behaviour("Go", next_s=11, ipv4_s=9),
    "java": Behaviour("Java", next_s=None, ipv4_s=3, cache_s=30),
    "chromium": Behaviour("Chromium", next_s=9, ipv4_s=9, cache_s=60, connect_s=140),
}


@dataclass(frozen=True, slots=True)
class Forecast:
    """The longest time that a client waits if an address of one family fails.

    If `needs_change` is true, the client depends on a DNS change, and the time counts from then.
    """

    client: str
    family: str
    wait_s: int
    needs_change: bool
    reason: str


def forecasts(records: Sequence[Record]) -> list[Forecast]:
    """Estimate the waiting time for each client and address family.

    An IPv4 address is evaluated for users without IPv6. The TTL of a CNAME doesn't count.
    """
    results = []
    has_ipv4 = any(record.type == "A" for record in records)
    for kind, family in FAMILIES.items():
        ttls = [record.ttl_s for record in records if record.type == kind]
        if not ttls:
            continue
        for client, behaviour in CLIENTS.items():
            if kind == "AAAA" and has_ipv4:
                results.append(Forecast(client, family, behaviour.ipv4_s, False, "it uses IPv4"))
            elif len(ttls) > 1 and behaviour.next_s is not None:
                results.append(
                    Forecast(client, family, behaviour.next_s, False, "it tries the next address")
                )
            else:
                wait_s, reason = _wait_for_new_answer(behaviour, max(ttls))
                prefix = "one address" if len(ttls) == 1 else "it tries only one"
                results.append(Forecast(client, family, wait_s, True, f"{prefix}: {reason}"))
    return results


def _wait_for_new_answer(behaviour: Behaviour, ttl_s: int) -> tuple[int, str]:
    """Return the seconds until a client uses a changed DNS answer, and the reason."""
    if behaviour.connect_s:
        rounds = math.ceil(max(ttl_s, behaviour.cache_s) / behaviour.connect_s)
        return rounds * behaviour.connect_s, "the TTL, and connections that hang"
    reason = "the TTL"
    if behaviour.cache_s:
        reason += f", and {behaviour.cache_s} s in its cache"
    return ttl_s + behaviour.cache_s + RETRY_S, reason

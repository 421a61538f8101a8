"""Keeps the last good addresses of a host name.

A name that can't be resolved, or no longer has an address, keeps its addresses for `KEEP_S`, since
its DNS may be down while its servers are up. After that, they may belong to someone else.
"""

import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass, replace

from gslb.common.json_documents import JsonObject
from gslb.common.resolver.dns_query import DnsReply

KEEP_S = 86_400.0
ADDRESSES_MAX = 16  # addresses of one name, or of one region, for each family
# The shortest time between two lookups of a name, so a shorter TTL in our answers wouldn't help.
TTL_MIN_S = 5
_UNSPECIFIED = frozenset(map(ipaddress.ip_address, ("0.0.0.0", "::", "::ffff:0.0.0.0")))


@dataclass(frozen=True, slots=True)
class ResolvedName:
    """The state of one name.

    Attributes:
        at: The Unix time of the last good reply.
        problem: Why the last lookup failed, or "".
        was_looked_up: Whether a lookup has finished, possibly before a restart.
        has_failed: Whether the last lookup since the start has failed.
    """

    ipv4: tuple[str, ...] = ()
    ipv6: tuple[str, ...] = ()
    ttl_s: int = TTL_MIN_S
    at: float = 0.0
    problem: str = "not resolved yet"
    was_looked_up: bool = False
    has_failed: bool = False

    def usable(self, now: float) -> bool:
        """Return whether the name has addresses that are not older than `KEEP_S`."""
        return bool(self.ipv4 or self.ipv6) and now - self.at <= KEEP_S


def renewed(
    previous: ResolvedName, replies: Mapping[str, DnsReply | str], now: float
) -> ResolvedName:
    """Return the state of a name after a lookup.

    The TTL is the longest one seen with the same addresses: a resolver's cache counts it down, and
    each change would invalidate our cached answers.

    Args:
        previous: The state before the lookup.
        replies: For "A" and "AAAA", the reply or the reason why there is none.
        now: The Unix time.
    """
    replies = {kind: _unless_blocked(reply) for kind, reply in replies.items()}
    good = {kind: reply for kind, reply in replies.items() if isinstance(reply, DnsReply)}
    problem = "; ".join(
        dict.fromkeys(reply for reply in replies.values() if isinstance(reply, str))
    )
    if not any(reply.addresses for reply in good.values()):
        problem = problem or "it has no address"
        return replace(previous, problem=problem, was_looked_up=True, has_failed=True)
    addresses = {
        kind: tuple(sorted(reply.addresses)[:ADDRESSES_MAX]) for kind, reply in good.items()
    }
    ipv4 = addresses.get("A", previous.ipv4)
    ipv6 = addresses.get("AAAA", previous.ipv6)
    ttl_s = max(TTL_MIN_S, min(reply.ttl_s for reply in good.values() if reply.addresses))
    if (ipv4, ipv6) == (previous.ipv4, previous.ipv6):
        ttl_s = max(ttl_s, previous.ttl_s)
    return ResolvedName(
        ipv4, ipv6, ttl_s, now, problem, was_looked_up=True, has_failed=bool(problem)
    )


def _unless_blocked(reply: DnsReply | str) -> DnsReply | str:
    """Treat a reply with only unspecified addresses as a failure: filters block names that way."""
    if isinstance(reply, str) or not reply.addresses:
        return reply
    if _UNSPECIFIED.issuperset(map(ipaddress.ip_address, reply.addresses)):
        return f"the answer is {reply.addresses[0]}: the resolver may block this name"
    return reply


def restored(saved: JsonObject) -> ResolvedName:
    """Restore a saved name, or raise `LookupError`, `TypeError` or `ValueError`."""
    ipv4 = tuple(map(str, saved["ipv4"]))
    ipv6 = tuple(map(str, saved["ipv6"]))
    problem = "restored from the previous run"
    return ResolvedName(
        ipv4, ipv6, int(saved["ttl_s"]), float(saved["at"]), problem, was_looked_up=True
    )

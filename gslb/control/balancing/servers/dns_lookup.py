"""Looks up all servers of a pool in the DNS.

An answer over UDP may be incomplete without saying so. Consul shuffles its records, drops those
that don't fit, and sets TC only with `enable_truncate` (`trimDNSResponse` in its source). Over TCP,
it fills 64 KiB. So the query for the pool's name is repeated over TCP, whose answer is preferred.

Some resolvers refuse TCP, and some firewalls drop it. Once it has failed, lookups use the answer
over UDP at once, and try TCP in the background. But if that answer is known to be incomplete, it
would remove working servers and move their sessions. Then the lookup fails instead, for
`TCP_OUTAGE_MAX_S`. After that, a part of the current servers is better than a list that gets old.
"""

import asyncio
import contextlib
import time
from collections.abc import Sequence

from gslb.common.resolver.client import NoReply, lookup, search, search_names, system_resolvers
from gslb.common.resolver.dns_query import DnsReply
from gslb.common.tasks import run_once
from gslb.common.time_limit import TimeLimit
from gslb.control.balancing.servers.dns_records import servers_at_addresses, servers_at_targets
from gslb.model import Discovery, Server

# Unless UDP is known to lack records, TCP gets this long, plus a multiple of the time that UDP took.
TCP_WAIT_S = 0.3
TCP_ROUND_TRIPS = 3  # it needs two
TCP_OUTAGE_MAX_S = 60.0
PARALLEL_LOOKUPS = 16  # of SRV targets; dnsmasq forwards 150 queries at a time, for all its clients

_Resolvers = Sequence[tuple[str, int]]


class DnsLookup:
    """The lookups for one discovery rule, and what they have shown about its resolvers."""

    def __init__(self, rule: Discovery) -> None:
        self._rule = rule
        self._is_udp_incomplete = False  # at the last answer over TCP
        self._tcp_failing_since: float | None = None

    async def servers(self) -> tuple[tuple[Server, ...], float]:
        """Return the servers, and their TTL in seconds.

        Raises:
            NoReply: If a lookup fails, or leads to more servers than a pool may have.
        """
        rule = self._rule
        resolvers = list(rule.resolvers) or system_resolvers()
        names = [rule.name] if rule.resolvers else search_names(rule.name)
        started = time.monotonic()
        reply = await search(resolvers, names, rule.kind)
        if _record_count(reply):
            reply = await self._complete(reply, resolvers, time.monotonic() - started)
        if rule.kind != "SRV":
            return servers_at_addresses(reply.addresses, rule.port), reply.ttl_s
        addresses, ttl_s = await _target_addresses(reply, resolvers)
        return servers_at_targets(reply.targets, addresses), ttl_s

    async def _complete(self, reply: DnsReply, resolvers: _Resolvers, udp_s: float) -> DnsReply:
        """Return the answer to use in place of `reply`, or raise `NoReply`."""
        if reply.is_over_tcp:  # after TC
            self._tcp_failing_since = None
            return reply

        since = self._tcp_failing_since
        is_long_outage = since is not None and time.monotonic() - since >= TCP_OUTAGE_MAX_S
        if self._is_udp_incomplete and not is_long_outage:
            try:
                return await self._repeat_over_tcp(reply, resolvers)
            except NoReply as error:
                raise NoReply(
                    f"the answer over UDP is incomplete, and TCP fails: {error}"
                ) from error

        best = reply

        async def try_tcp() -> None:
            nonlocal best
            with contextlib.suppress(NoReply):
                best = await self._repeat_over_tcp(reply, [reply.resolver])

        attempt = run_once(f"a lookup of {reply.name} over TCP", try_tcp())
        if since is None:
            try:
                async with TimeLimit(TCP_WAIT_S + TCP_ROUND_TRIPS * udp_s):
                    await asyncio.shield(attempt)
            except TimeoutError:
                if not attempt.done():
                    self._note_tcp_failure()
        return best

    async def _repeat_over_tcp(self, reply: DnsReply, resolvers: _Resolvers) -> DnsReply:
        sender_first = sorted(resolvers, key=lambda resolver: resolver != reply.resolver)
        try:
            complete = await lookup(sender_first, reply.name, self._rule.kind, over_tcp=True)
        except NoReply:
            self._note_tcp_failure()
            raise
        self._tcp_failing_since = None
        self._is_udp_incomplete = _record_count(reply) < _record_count(complete)
        # A forwarder may send TCP to another server, which doesn't know the name.
        return complete if _record_count(complete) else reply

    def _note_tcp_failure(self) -> None:
        if self._tcp_failing_since is None:
            self._tcp_failing_since = time.monotonic()


def _record_count(reply: DnsReply) -> int:
    return len(reply.addresses) + len(reply.targets)


async def _target_addresses(
    reply: DnsReply, resolvers: _Resolvers
) -> tuple[dict[str, tuple[str, ...]], int]:
    """Return the addresses of the SRV targets by host, and the least TTL, or raise `NoReply`."""
    addresses = dict(reply.glue)
    ttls = [reply.ttl_s]
    hosts = list(dict.fromkeys(one.host for one in reply.targets if one.host not in addresses))

    async def look_up_hosts() -> None:
        while hosts:
            host = hosts.pop()
            for kind in ("A", "AAAA"):
                found = await lookup(resolvers, host, kind)
                if found.addresses:
                    addresses[host] = (*addresses.get(host, ()), *found.addresses)
                    ttls.append(found.ttl_s)

    try:
        await asyncio.gather(*(look_up_hosts() for _ in hosts[:PARALLEL_LOOKUPS]))
    finally:
        hosts.clear()  # after a failure, the other lookups end with their current host
    return addresses, min(ttls)

"""Looks up a customer's records, without waiting for the cache of a resolver.

A domain is usually added before its CNAME. A resolver that we ask in the meantime remembers that the
name doesn't exist, for as long as the zone's SOA says (RFC 2308), which is often an hour. An old
address lasts for its TTL, too. So the name itself is asked at one of its zone's name servers, and
the resolver only finds that server, and follows CNAMEs.

If that server is silent, refers to another one, or has no public IPv4 address, the resolver is asked
after all. A change is then seen only when its cache has expired.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Sequence
from dataclasses import replace
from ipaddress import ip_address

from gslb.common.resolver.client import TRY_S, NoReply, ask_once, lookup
from gslb.common.resolver.dns64 import native_addresses
from gslb.common.resolver.dns_query import CHAIN_MAX, DnsReply, UnusableReply
from gslb.config.files.zone_names import domains_of
from gslb.control.certificates.acme.challenges import DNS_PORT, Address
from gslb.model.regions import is_private
from gslb.model.types import HOST_NAME_MAX

PARENTS_MAX = 4  # that are tried as the zone of a name


def may_be_asked(address: str) -> bool:
    """Return whether to query a customer's name server. It must not lead into our own network."""
    parsed = ip_address(address)
    is_special = parsed.is_loopback or parsed.is_link_local or parsed.is_multicast
    return not (is_special or parsed.is_reserved or address.startswith("0.") or is_private(address))


class CustomerLookups:
    """The queries of one check. Its methods raise NoReply."""

    def __init__(self, resolvers: Sequence[Address]) -> None:
        self._resolvers = resolvers
        self._server: str | None = None

    async def find_server(self, name: str) -> None:
        """Choose a name server of the closest zone above a name, or of an apex itself."""
        with contextlib.suppress(NoReply):
            for zone in (domains_of(name)[1:-1] or [name])[:PARENTS_MAX]:
                if hosts := (await lookup(self._resolvers, zone, "NS")).nameservers:
                    reply = await lookup(self._resolvers, secrets.choice(sorted(hosts)), "A")
                    self._server = next(filter(may_be_asked, reply.addresses), None)
                    return

    async def ask(self, name: str, kind: str) -> DnsReply:
        """Return the records of a name in the zone, with the whole chain of its CNAMEs."""
        first = await self._ask_server(name, kind)
        if first is None:
            return await self._ask_resolver(name, kind)
        if not first.aliases or first.addresses:
            return first
        rest = await self._ask_resolver(first.aliases[-1], kind)
        return replace(rest, aliases=first.aliases + rest.aliases)

    async def is_alias_of(self, name: str, target: str) -> bool:
        """Return whether the CNAMEs of a name in the zone lead to a target, which isn't looked up.

        A resolver would remember that the target doesn't exist yet, and the CA may use the same one.
        It follows no CNAME if that is the type of the query.
        """
        reply = await self._ask_server(name, "CNAME") or await self._ask_resolver(name, "CNAME")
        for _ in range(CHAIN_MAX):
            if not reply.aliases or target in reply.aliases:
                break
            reply = await self._ask_resolver(reply.aliases[-1], "CNAME")
        return target in reply.aliases

    async def closest_caa(self, name: str) -> tuple[str, frozenset[bytes]]:
        """Return the CAA records that apply to a name, after their owner (RFC 8659 §3)."""
        for owner in domains_of(name):
            if records := (await lookup(self._resolvers, owner, "CAA")).records:
                return owner, records
        return "", frozenset()

    async def _ask_server(self, name: str, kind: str) -> DnsReply | None:
        if self._server is not None and _is_valid(name):
            with contextlib.suppress(
                OSError, EOFError, UnusableReply
            ):  # TimeoutError is an OSError
                async with asyncio.timeout(TRY_S):
                    reply = await ask_once(self._server, DNS_PORT, name, kind, is_recursive=False)
                if reply.is_authoritative:
                    return reply
            self._server = None
        return None

    async def _ask_resolver(self, name: str, kind: str) -> DnsReply:
        if not _is_valid(name):
            return DnsReply()
        reply = await lookup(self._resolvers, name, kind)
        if kind == "AAAA":
            return replace(reply, addresses=native_addresses(reply.addresses, ()))
        return reply


def _is_valid(name: str) -> bool:
    """Return whether a name can be put in a query. DnsReply marks odd bytes with a backslash."""
    return 0 < len(name) <= HOST_NAME_MAX and "\\" not in name

"""Publishes the TXT records of DNS challenges, and checks that the CA will find them.

Let's Encrypt looks a record up from several places, and almost all must find it (Boulder's
multi-va.md). Each may ask any name server, and takes an answer without the text for a failure
(va/dns.go). So all servers must have it before the CA is told, and until the order has ended
(RFC 8555 §8.2).

Behind an anycast address, an edge can check only the nearest server.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator, Collection

from gslb.common.resolver.client import NoReply, lookup, system_resolvers
from gslb.config.compile.certificate_names import AutomaticName
from gslb.config.files.zone_names import nameservers
from gslb.control.certificates.acme.models import OrderError
from gslb.control.dns.zones.component import UpdateControl
from gslb.control.plans.component import Plans
from gslb.errors import WireError
from gslb.model.units import host_port, split_host_port
from gslb.runtime.context import NodeContext

TRANSFER_MAX_S = 120.0  # how long secondaries may take to fetch the zone
POLL_S = 1.0
SERVERS_MAX = 32
DNS_PORT = 53

Address = tuple[str, int]


class DnsChallenges:
    """Answers DNS challenges (RFC 8555 §8.4) with dynamic records. Methods raise OrderError."""

    def __init__(self, context: NodeContext, plans: Plans, updates: UpdateControl) -> None:
        self._context = context
        self._plans = plans
        self._updates = updates

    async def verify_delegation(self, entry: AutomaticName) -> list[Address]:
        """Like `verify_zone`, but also verify the CNAME of a name elsewhere."""
        servers = await self.verify_zone(entry)
        if entry.cname:
            await self._verify_cname(entry)
        return servers

    async def verify_zone(self, entry: AutomaticName) -> list[Address]:
        """Rehearse a challenge with a random text, since CAs limit failed validations.

        Returns:
            All name servers that the CA may ask.
        """
        if not entry.zone:
            raise OrderError("there is no zone in which the edges could answer its challenge")
        text = f"gslb-test-{secrets.token_hex(8)}"
        async with self._record(entry, text):
            configured = await self._servers(entry.zone)
            await self._wait_for_servers(entry, text, configured)
            others = await self._verify_nameservers(entry, text, configured)
        return [*configured, *others]

    async def _verify_nameservers(
        self, entry: AutomaticName, text: str, configured: Collection[Address]
    ) -> list[Address]:
        """Verify that the name servers which resolvers use are ours, or serve `text`.

        A resolver isn't asked for the text: a cached NSEC record may deny its name (RFC 8198).

        Returns:
            Those that aren't ours.
        """
        problem = f"resolvers don't reach the edges: is {entry.zone} delegated?"
        try:
            reply = await lookup(self.resolvers(), entry.zone, "NS")
        except NoReply as error:
            raise OrderError(f"{problem} ({error})") from None
        delegated = await self._addresses(reply.nameservers)

        # Ours count even if they are silent: behind NAT, an edge may not reach its own address.
        ours = delegated & {address for address, _ in configured}
        others = [(address, DNS_PORT) for address in sorted(delegated - ours)[:SERVERS_MAX]]
        zone = self._plans.config.zones.get(entry.zone)
        if zone is not None and zone.secondaries:
            # A provider's public servers follow the one that we notify.
            await self._wait_for_servers(entry, text, others)
        queries = (_has_text(server, entry.record, text) for server in others)
        results = await asyncio.gather(*queries)
        for (address, _), has_text in zip(others, results, strict=True):
            if has_text is False:
                raise OrderError(f"{problem} (its name server {address} lacks the challenge)")
        if not ours and not any(results):
            raise OrderError(problem)
        return others

    async def _verify_cname(self, entry: AutomaticName) -> None:
        """Verify the CNAME to our zone. A reply has it even if it denies the target (RFC 6604)."""
        problem = f"the record {entry.cname} is missing"
        try:
            reply = await lookup(self.resolvers(), entry.queried, "TXT")
        except NoReply as error:
            raise OrderError(f"{problem} ({error})") from None
        if entry.record not in reply.aliases:
            raise OrderError(problem)

    @contextlib.asynccontextmanager
    async def answered(
        self, entry: AutomaticName, text: str, servers: Collection[Address]
    ) -> AsyncIterator[None]:
        """Run a block while all edges and these name servers serve `text`, if it isn't empty."""
        async with contextlib.AsyncExitStack() as stack:
            if text:
                await stack.enter_async_context(self._record(entry, text))
                await self._wait_for_servers(entry, text, servers)
            yield

    @contextlib.asynccontextmanager
    async def _record(self, entry: AutomaticName, text: str) -> AsyncIterator[None]:
        """Run a block while all edges that report through the store serve a TXT record."""
        try:
            await self._updates.add_challenge(entry.zone, entry.record, text)
            yield
        except WireError as error:
            raise OrderError(f"its challenge can't be published: {error}") from None
        finally:
            self._updates.remove_challenge(entry.zone, entry.record, text)

    async def _wait_for_servers(
        self, entry: AutomaticName, text: str, servers: Collection[Address]
    ) -> None:
        """Wait until no name server answers without `text`.

        This covers secondaries, and edges that have lost the store. A server that never answers
        is ignored, because the CA's resolver would turn to another one, too.
        """
        deadline = time.monotonic() + TRANSFER_MAX_S
        behind: Collection[Address] = ()
        while True:
            queries = (_has_text(server, entry.record, text) for server in servers)
            results = zip(servers, await asyncio.gather(*queries), strict=True)
            servers = behind = [
                server
                for server, has_text in results
                if has_text is False or (has_text is None and server in behind)
            ]
            if not servers:
                return
            if time.monotonic() >= deadline:
                lagging = ", ".join(host_port(*server) for server in servers)
                raise OrderError(f"its challenge doesn't reach the name server {lagging}")
            await asyncio.sleep(POLL_S)

    async def _servers(self, origin: str) -> list[Address]:
        """Return the name servers and secondaries of a zone. All edges use the same port."""
        zone = self._plans.config.zones.get(origin)
        if zone is None:  # a reload has removed it
            return []
        port = next((split_host_port(listen)[1] for listen in self._context.dns_listen), DNS_PORT)
        servers = [address for secondary in zone.secondaries for address in secondary.notify]
        for host, glue in nameservers(zone, origin).items():
            servers += [
                (address, port) for address in glue or sorted(await self._addresses([host]))
            ]
        return list(dict.fromkeys(servers))[:SERVERS_MAX]

    async def _addresses(self, hosts: Collection[str]) -> set[str]:
        """Return the IPv4 and IPv6 addresses of these hosts, as far as they can be resolved."""
        hosts = sorted(hosts)[:SERVERS_MAX]
        lookups = (self._resolve(host, kind) for host in hosts for kind in ("A", "AAAA"))
        return {address for found in await asyncio.gather(*lookups) for address in found}

    async def _resolve(self, host: str, kind: str) -> tuple[str, ...]:
        try:
            return (await lookup(self.resolvers(), host, kind)).addresses
        except NoReply:
            return ()

    def resolvers(self) -> list[Address]:
        """Return the resolvers that stand in for those of the CA."""
        return list(self._plans.config.probe.resolvers) or system_resolvers()


async def _has_text(server: Address, name: str, text: str) -> bool | None:
    """Return whether a name server has a TXT record; None if it doesn't answer."""
    try:
        return text in (await lookup([server], name, "TXT")).texts
    except NoReply:
        return None

"""Publishes the TXT records of DNS challenges, and checks that the CA will find them."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator, Collection

from gslb.common.resolver.client import NoReply, lookup, system_resolvers
from gslb.config.compile.certificate_names import AutomaticName
from gslb.config.files.zone_names import nameservers
from gslb.control.acme.models import OrderError
from gslb.control.plans.component import Plans
from gslb.control.zones.component import UpdateControl
from gslb.errors import WireError
from gslb.model.units import host_port, split_host_port
from gslb.runtime.context import NodeContext

TRANSFER_MAX_S = 120.0  # how long secondaries may take to fetch the zone
POLL_S = 1.0
SERVERS_MAX = 32

Address = tuple[str, int]


class DnsChallenges:
    """Answers DNS challenges (RFC 8555 §8.4) with dynamic records. Methods raise OrderError."""

    def __init__(self, context: NodeContext, plans: Plans, updates: UpdateControl) -> None:
        self._context = context
        self._plans = plans
        self._updates = updates

    async def verify_delegation(self, entry: AutomaticName) -> list[Address]:
        """Rehearse a challenge with a random text, since CAs limit failed validations.

        Returns:
            The name servers that this edge can reach.
        """
        if not entry.zone:
            raise OrderError("there is no zone in which the edges could answer its challenge")
        text = f"gslb-test-{secrets.token_hex(8)}"
        async with self._record(entry, text):
            servers = await self._wait_for_servers(entry, text, await self._servers(entry.zone))
            try:
                is_found = text in (await lookup(self._resolvers(), entry.queried, "TXT")).texts
                reason = ""
            except NoReply as error:
                is_found = False
                reason = f" ({error})"
        if is_found:
            return servers
        if entry.cname:
            raise OrderError(f"the record {entry.cname} is missing{reason}")
        raise OrderError(f"resolvers don't reach the edges: is {entry.zone} delegated?{reason}")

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
    ) -> list[Address]:
        """Wait until no name server answers without `text`, and return those that have it.

        This covers secondaries, and edges that have lost the store. A server that doesn't answer
        is ignored, because the CA's resolver would turn to another one, too.
        """
        deadline = time.monotonic() + TRANSFER_MAX_S
        ready: list[Address] = []
        while True:
            queries = (_has_text(server, entry.record, text) for server in servers)
            results = dict(zip(servers, await asyncio.gather(*queries), strict=True))
            ready += [server for server, has_text in results.items() if has_text]
            servers = [server for server, has_text in results.items() if has_text is False]
            if not servers:
                return ready
            if time.monotonic() >= deadline:
                lagging = ", ".join(host_port(*server) for server in servers)
                raise OrderError(f"its challenge doesn't reach the name server {lagging}")
            await asyncio.sleep(POLL_S)

    async def _servers(self, origin: str) -> list[Address]:
        """Return the name servers and secondaries of a zone. All edges use the same port."""
        zone = self._plans.config.zones.get(origin)
        if zone is None:  # a reload has removed it
            return []
        port = next((split_host_port(listen)[1] for listen in self._context.dns_listen), 53)
        servers = [address for secondary in zone.secondaries for address in secondary.notify]
        for host, glue in nameservers(zone, origin).items():
            servers += [(address, port) for address in glue or await self._addresses(host)]
        return list(dict.fromkeys(servers))[:SERVERS_MAX]

    async def _addresses(self, host: str) -> tuple[str, ...]:
        try:
            return (await lookup(self._resolvers(), host, "A")).addresses
        except NoReply:
            return ()

    def _resolvers(self) -> list[Address]:
        return list(self._plans.config.probe.resolvers) or system_resolvers()


async def _has_text(server: Address, name: str, text: str) -> bool | None:
    """Return whether a name server has a TXT record; None if it doesn't answer."""
    try:
        return text in (await lookup([server], name, "TXT")).texts
    except NoReply:
        return None

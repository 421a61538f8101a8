"""Asks each name server of a zone for its keys, and each one of the parent zone for the DS."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from gslb.balancer.own_address import is_loopback
from gslb.common.resolver.client import NoReply, lookup
from gslb.config.files.zone_names import nameservers
from gslb.config.schema.cluster import ZoneSection
from gslb.control.dns.dnssec.models import ParentView, ServerView
from gslb.model.units import host_port, split_host_port

DNS_PORT = 53
HOSTS_MAX = 32  # name servers of a parent zone
ADDRESSES_MAX = 8  # of one name server, for each of IPv4 and IPv6

Address = tuple[str, int]


class KeyQueries:
    """Sends the queries for one zone. Results are by server, with None for a silent one.

    Args:
        zone: The name of the zone.
        resolvers: They only find the servers. Their caches would hide a server that lags.
    """

    def __init__(self, zone: str, resolvers: Sequence[Address]) -> None:
        self._zone = zone
        self._resolvers = resolvers

    async def own_servers(
        self, section: ZoneSection, delegated: Iterable[str], port: int
    ) -> dict[str, ServerView | None]:
        """Query the zone's servers. Raises `NoReply` if their names can't be resolved.

        Args:
            section: Has the configured servers.
            delegated: Those in the parent zone. Resolvers query them, even if they aren't ours.
            port: The DNS port of this edge.
        """

        async def query(address: str) -> ServerView | None:
            # Port 53 may be forwarded to the port of the edges.
            ports = dict.fromkeys((port, DNS_PORT))
            return await self._server_view([(address, one) for one in ports])

        hosts = dict.fromkeys(sorted(delegated)[:HOSTS_MAX], ()) | nameservers(section, self._zone)
        views = await self._query_hosts(hosts, query)
        # A provider's transfer hosts need not answer queries, so they count only if they do.
        notified = [address for secondary in section.secondaries for address in secondary.notify]
        answers = await asyncio.gather(*(self._server_view([address]) for address in notified))
        for address, view in zip(notified, answers, strict=True):
            if view is not None:
                views[f"the secondary {host_port(*address)}"] = view
        return views

    async def parent_servers(self) -> dict[str, ParentView | None]:
        """Query the servers of the closest zone above. Raises `NoReply` if they aren't found."""
        parent = self._zone
        while parent := parent.partition(".")[2]:
            reply = await lookup(self._resolvers, parent, "NS")
            if reply.nameservers and not reply.aliases:
                hosts = dict.fromkeys(sorted(reply.nameservers)[:HOSTS_MAX], ())
                return await self._query_hosts(hosts, self._parent_view)
        raise NoReply(f"{self._zone} has no parent zone")

    async def answering(self, hosts: Mapping[str, Sequence[str]]) -> dict[str, bool | None]:
        """Return whether each address of these name servers answers for the zone.

        The result is None for an address without a route, and for a name that can't be resolved.
        """
        answers: dict[str, bool | None] = {}
        addresses: list[str] = []
        for host, glue in list(hosts.items())[:HOSTS_MAX]:
            if not glue and f".{host}".endswith(f".{self._zone}"):
                continue  # only another name server of the zone could tell its address
            try:
                addresses += glue[: 2 * ADDRESSES_MAX] or await self._addresses(host)
            except NoReply:
                answers[host] = None

        async def query(address: str) -> bool | None:
            if not _has_route(address):
                return None
            return await self._server_view([(address, DNS_PORT)]) is not None

        results = await asyncio.gather(*map(query, addresses))
        return answers | dict(zip(addresses, results, strict=True))

    async def _query_hosts[T](
        self, hosts: Mapping[str, Sequence[str]], query: Callable[[str], Awaitable[T | None]]
    ) -> dict[str, T | None]:
        """Query all addresses to which there is a route. A host without any counts as silent."""
        silent: dict[str, T | None] = {}
        servers: dict[str, str] = {}
        for host, glue in hosts.items():
            addresses = list(filter(_has_route, glue or await self._addresses(host)))
            servers |= {f"{host} ({address})": address for address in addresses}
            if not addresses:
                silent[host] = None
        views = await asyncio.gather(*map(query, servers.values()))
        return silent | dict(zip(servers, views, strict=True))

    async def _addresses(self, host: str) -> list[str]:
        replies = [await lookup(self._resolvers, host, kind) for kind in ("A", "AAAA")]
        return [one for reply in replies for one in sorted(reply.addresses)[:ADDRESSES_MAX]]

    async def _server_view(self, server: Sequence[Address]) -> ServerView | None:
        with contextlib.suppress(NoReply):
            keys = await lookup(server, self._zone, "DNSKEY")
            soa = await lookup(server, self._zone, "SOA")
            if keys.is_authoritative and soa.is_authoritative:
                return ServerView(keys.records, keys.signers, soa.signers)
        return None

    async def _parent_view(self, address: str) -> ParentView | None:
        with contextlib.suppress(NoReply):
            ds = await lookup([(address, DNS_PORT)], self._zone, "DS")
            referral = await lookup([(address, DNS_PORT)], self._zone, "NS")
            # The empty answer of a lame server doesn't mean that there is no DS record.
            if ds.is_authoritative:
                glue = None if referral.is_authoritative else referral.glue
                ttl_s = ds.ttl_s if ds.records else 0
                return ParentView(ds.records, referral.nameservers, ttl_s, glue)
        return None


def is_local_edge(dns_listen: Iterable[str]) -> bool:
    """Return whether this is a demo or a test, which must not query the parent of example.com."""
    return all(is_loopback(split_host_port(listen)[0]) for listen in dns_listen)


def _has_route(address: str) -> bool:
    """Return whether this host can send to an address. Many hosts have no route for IPv6."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            sock.connect((address, DNS_PORT))
    except OSError:
        return False
    return True

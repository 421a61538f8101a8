"""Builds the rule for region failover: the region's services without itself. Pure; only `compile/` calls it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Literal
from urllib.parse import urlsplit

from gslb.balancing.selection.algorithm import ALGORITHMS
from gslb.config.compile.region_names import authorities, direct_addresses
from gslb.http.region_hop import MISDIRECTED
from gslb.model import BreakerRule, Connections, Pool, Region, RegionFailoverRule, Retries, Server, ServerTls, Service

POOL, SESSIONS = "@elsewhere", "@sessions"  # names that no pool in a file can have
_UNSERVED = frozenset({MISDIRECTED})
_CONNECTIONS = Connections(slow_s=1.5)  # four round trips to the other side of the Earth
# A region that answers is well, whatever its servers say: only lost and late connections count.
_BREAKER = BreakerRule(failures=5, open_for_s=5.0, statuses=False)


def compile_region_failover(
    mode: Literal["proxy", "redirect", "refuse"], region: Region, services: Mapping[str, Service], *,
    sessions: bool = False, ca: str = "",
) -> RegionFailoverRule:  # fmt: skip
    """Where requests for the region's services go while the region can't serve them.

    Services with the same other regions share a pool, so that there are few pools. `sessions`: some pool forwards
    requests to the region of their session. `ca`: see ServerTls.
    """
    if mode == "refuse":
        return RegionFailoverRule(mode)
    found: dict[str, Service] = {}
    pools: dict[tuple[Region, ...], Pool] = {}
    servers: dict[str, Server] = {}
    for name, service in services.items():
        others = tuple(one for one in service.regions if one.name != region.name and one.url)
        if service.home or region not in service.regions or not others:
            continue
        found[name] = replace(service, regions=others)
        key = tuple(sorted(others, key=lambda one: one.name))
        servers |= {one.name: region_server(one, direct_addresses(one, services)) for one in others}
        if key not in pools:
            pool = f"{POOL}-{len(pools) + 1}" if pools else POOL
            pools[key] = region_pool(pool, [servers[one.name] for one in key], ca)
    pool_of = {
        name: pools[tuple(sorted(one.regions, key=lambda region: region.name))].name for name, one in found.items()
    }
    hosts = {name: authorities(services[name], region, services) for name in found}
    own: dict[str, str] = {}
    for name, (host, *_) in hosts.items():
        own.setdefault(host, name)
    for name, (_, *stood_in_for) in hosts.items():
        own.update({host: name for host in stood_in_for if host not in own})
    by_name = {pool.name: pool for pool in pools.values()}
    if not sessions or not found:
        return RegionFailoverRule(mode, found, by_name, pool_of, own)
    by_name[SESSIONS] = _sessions_pool(servers.values(), ca)
    return RegionFailoverRule(mode, found, by_name, pool_of, own, SESSIONS)


def region_pool(name: str, regions: Iterable[Server], ca: str) -> Pool:
    """A pool whose servers are regions; if one can't be reached, another one is tried."""
    algorithm, retries = ALGORITHMS.get("round_robin")(), Retries(statuses=_UNSERVED)
    return Pool(
        name, tuple(regions), algorithm, retries=retries, tls=ServerTls(ca=ca), connections=_CONNECTIONS,
        http2_for_grpc=True,
    )  # fmt: skip


def _sessions_pool(regions: Iterable[Server], ca: str) -> Pool:
    """A pool whose servers are regions, for requests that only one region can serve."""
    return Pool(
        SESSIONS, tuple(regions), ALGORITHMS.get("round_robin")(), retries=Retries(attempts=1, statuses=_UNSERVED),
        tls=ServerTls(ca=ca), breaker=_BREAKER, connections=_CONNECTIONS,
    )  # fmt: skip


def region_server(region: Region, addresses: tuple[str, ...]) -> Server:
    """A region as a server, at its URL; `addresses`: see Server."""
    parts = urlsplit(region.url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return Server(region.name, parts.hostname or "", port, protocol=parts.scheme, addresses=addresses)

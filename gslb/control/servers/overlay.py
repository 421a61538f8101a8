"""Lists the configured and the registered servers for the admin API. Core.

plans/pools.py merges both into the Plan. A row of the registry whose pool or server is no longer
configured is kept, and listed as an orphan.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from gslb.control.plans.pools import Rows
from gslb.model import ACTIVE, HealthCheck, Pool, Registration, Server, ServerKey

CHANGEABLE = (
    "weight",
    "max_connections",
    "status",
    "health_check_url",
    "timeout_ms",
    "protocol",
    "priority",
    "zone",
)


@dataclass(frozen=True, slots=True)
class ServerListing:
    """A configured or registered server.

    Attributes:
        origin: "declared", "registered", or "orphan" for a row whose pool or server is no longer
            configured.
        effective: Its current settings.
        declared: Its settings in the configuration; None if it isn't configured.
        row: Its row in the registry, if it has one.
        note: Why it is an orphan, or why its registered address is ignored.
    """

    pool: str
    server_id: str
    origin: str
    effective: Mapping[str, Any]
    declared: Mapping[str, Any] | None
    row: Registration | None
    note: str = ""

    @property
    def differs(self) -> tuple[str, ...]:
        """The names of the settings that differ from the configuration."""
        if self.declared is None:
            return ()
        return tuple(key for key in CHANGEABLE if self.effective[key] != self.declared[key])


@dataclass(frozen=True, slots=True)
class ServerPreview:
    """The affected settings before and after a change. Null means that there is no such server."""

    before: Mapping[str, Any] | None
    after: Mapping[str, Any] | None

    @classmethod
    def of(cls, before: ServerListing | None, after: ServerListing | None) -> ServerPreview:
        """Compares a server before and after a change."""
        if before is None or after is None:
            return cls(
                None if before is None else before.effective,
                None if after is None else after.effective,
            )
        changed = [
            name for name, value in after.effective.items() if value != before.effective[name]
        ]
        old = {name: before.effective[name] for name in changed}
        new = {name: after.effective[name] for name in changed}
        return cls(old, new)


def list_servers(pools: Mapping[str, Pool], rows: Rows) -> Iterator[ServerListing]:
    """Yields the configured servers, followed by the remaining rows of the registry."""
    remaining = dict(rows)
    for pool in pools.values():
        for server in pool.servers:
            yield _declared_listing(
                pool, server, remaining.pop(ServerKey(pool.name, server.id), None)
            )
    for row in remaining.values():
        yield _row_listing(pools.get(row.pool), row)


def find_server(pools: Mapping[str, Pool], rows: Rows, key: ServerKey) -> ServerListing | None:
    """Returns a server; None if it is neither configured nor registered."""
    pool = pools.get(key.pool)
    server = declared_server(pools, key)
    row = rows.get(key)
    if pool is not None and server is not None:
        return _declared_listing(pool, server, row)
    return None if row is None else _row_listing(pool, row)


def declared_server(pools: Mapping[str, Pool], key: ServerKey) -> Server | None:
    """Returns the configured or discovered server with this key, if there is one."""
    pool_name, server_id = key
    pool = pools.get(pool_name)
    if pool is None:
        return None
    return next((server for server in pool.servers if server.id == server_id), None)


def _declared_listing(pool: Pool, server: Server, row: Registration | None) -> ServerListing:
    settings = _declared_settings(server, pool.health)
    note = ""
    if (
        row is not None
        and row.host is not None
        and (row.host, row.port) != (server.host, server.port)
    ):
        note = f"registered at {row.host} port {row.port}; the address in the files counts"
    return ServerListing(
        pool.name, server.id, "declared", settings | _row_settings(row), settings, row, note
    )


def _row_listing(pool: Pool | None, row: Registration) -> ServerListing:
    server = Server(row.server_id, row.host or "", row.port or 0)
    settings = _declared_settings(server, pool.health if pool is not None else None)
    origin = "registered"
    note = ""
    if pool is None:
        origin = "orphan"
        note = f"there is no pool {row.pool!r} in the files"
    elif row.host is None:
        origin = "orphan"
        note = "a change of a server that is not in the files any more"
    return ServerListing(
        row.pool, row.server_id, origin, settings | _row_settings(row), None, row, note
    )


def _row_settings(row: Registration | None) -> dict[str, Any]:
    """Returns the settings that a row sets."""
    settings = {key: getattr(row, key, None) for key in CHANGEABLE}
    return {key: value for key, value in settings.items() if value is not None}


def _declared_settings(server: Server, health: HealthCheck | None) -> dict[str, Any]:
    """Returns the configured settings of a server, under the names that the registry uses."""
    return {
        "host": server.host,
        "port": server.port,
        "weight": server.weight,
        "max_connections": server.max_connections,
        "status": ACTIVE,
        "health_check_url": getattr(health.check, "path", None) if health is not None else None,
        "timeout_ms": round(health.timeout_s * 1000) if health is not None else None,
        "protocol": "http",
        "priority": server.priority,
        "zone": server.zone or None,
    }

"""Lists the configured and the registered servers for the admin API.

plans/pools.py merges both into the Plan. A row of the registry whose pool or server is no longer
configured is kept, and listed as an orphan.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from gslb.common.json_documents import json_fields
from gslb.control.balancing.servers.responses import (
    ServerOrigin,
    ServerPreview,
    ServerSettings,
    SettingDifference,
)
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
    origin: ServerOrigin
    effective: ServerSettings
    declared: ServerSettings | None
    row: Registration | None
    note: str = ""

    @property
    def key(self) -> ServerKey:
        return ServerKey(self.pool, self.server_id)

    @property
    def differs(self) -> dict[str, SettingDifference]:
        """The settings that differ from the configuration, by name."""
        if self.declared is None or self.row is None:
            return {}
        declared, effective = self.declared.redacted(), self.effective.redacted()
        return {
            name: SettingDifference(getattr(declared, name), getattr(effective, name))
            for name in CHANGEABLE
            if getattr(self.declared, name) != getattr(self.effective, name)
        }


def preview_change(before: ServerListing | None, after: ServerListing | None) -> ServerPreview:
    """Compare a server before and after a change. None means that it doesn't exist."""
    old = {} if before is None else json_fields(before.effective.redacted())
    new = {} if after is None else json_fields(after.effective.redacted())
    if before is None or after is None:
        return ServerPreview(old or None, new or None)
    changed = [
        name for name in new if getattr(before.effective, name) != getattr(after.effective, name)
    ]
    return ServerPreview(
        {name: old[name] for name in changed}, {name: new[name] for name in changed}
    )


def list_servers(pools: Mapping[str, Pool], rows: Rows) -> Iterator[ServerListing]:
    """Yield the configured servers, followed by the remaining rows of the registry."""
    remaining = dict(rows)
    for pool in pools.values():
        for server in pool.servers:
            yield _declared_listing(
                pool, server, remaining.pop(ServerKey(pool.name, server.id), None)
            )
    for row in remaining.values():
        yield _row_listing(pools.get(row.pool), row)


def find_server(pools: Mapping[str, Pool], rows: Rows, key: ServerKey) -> ServerListing | None:
    """Return a server; None if it is neither configured nor registered."""
    pool = pools.get(key.pool)
    server = declared_server(pools, key)
    row = rows.get(key)
    if pool is not None and server is not None:
        return _declared_listing(pool, server, row)
    return None if row is None else _row_listing(pool, row)


def declared_server(pools: Mapping[str, Pool], key: ServerKey) -> Server | None:
    """Return the configured or discovered server with this key, if there is one."""
    pool = pools.get(key.pool)
    if pool is None:
        return None
    return next((server for server in pool.servers if server.id == key.server), None)


def _declared_listing(pool: Pool, server: Server, row: Registration | None) -> ServerListing:
    settings = _declared_settings(server, pool.health)
    note = ""
    if (
        row is not None
        and row.host is not None
        and (row.host, row.port) != (server.host, server.port)
    ):
        note = f"registered at {row.host} port {row.port}; the configured address is used"
    return ServerListing(
        pool.name, server.id, "declared", _effective_settings(settings, row), settings, row, note
    )


def _row_listing(pool: Pool | None, row: Registration) -> ServerListing:
    server = Server(row.server_id, row.host or "", row.port or 0)
    settings = _declared_settings(server, pool.health if pool is not None else None)
    origin: ServerOrigin = "registered"
    note = ""
    if pool is None:
        origin = "orphan"
        note = f"there is no pool {row.pool!r} in the configuration"
    elif row.host is None:
        origin = "orphan"
        note = "the changed server is no longer in the configuration"
    return ServerListing(
        row.pool, row.server_id, origin, _effective_settings(settings, row), None, row, note
    )


def _effective_settings(declared: ServerSettings, row: Registration | None) -> ServerSettings:
    """Return the settings with the changes of a row."""
    if row is None:
        return declared
    changes = {name: value for name in CHANGEABLE if (value := getattr(row, name)) is not None}
    return replace(declared, **changes)


def _declared_settings(server: Server, health: HealthCheck | None) -> ServerSettings:
    """Return the configured settings of a server, under the names that the registry uses."""
    return ServerSettings(
        host=server.host,
        port=server.port,
        weight=server.weight,
        max_connections=server.max_connections,
        status=ACTIVE,
        health_check_url=getattr(health.check, "path", None) if health is not None else None,
        timeout_ms=round(health.timeout_s * 1000) if health is not None else None,
        protocol="http",
        priority=server.priority,
    )

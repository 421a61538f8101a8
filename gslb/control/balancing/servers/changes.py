"""Computes a server's row in the registry after a change at run time.

Control stores the result. Settings that are omitted keep their value, and None restores the
configured value. An invalid change raises ChangeRefused, which carries the HTTP status.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from gslb.control.balancing.servers.overlay import CHANGEABLE, declared_server
from gslb.control.balancing.servers.responses import PartialSettings
from gslb.control.plans.pools import Rows
from gslb.errors import ChangeRefused
from gslb.model import Pool, Registration, ServerKey

ROWS_MAX = 10_000  # rows in a region's registry


def register_server(
    pools: Mapping[str, Pool],
    rows: Rows,
    key: ServerKey,
    host: str,
    port: int,
    settings: PartialSettings,
    now: float,
) -> Registration | None:
    """Register a server, or update its registration. The operation is idempotent.

    Args:
        pools: The pools, with their configured and discovered servers.
        rows: The current rows of the registry.
        key: The pool and the id of the server.
        host: Its IP address or host name.
        port: Its port.
        settings: Values for any of CHANGEABLE.
        now: The time in Unix seconds.

    Returns:
        The server's new row; None if it needs none, because it matches the configuration.

    Raises:
        ChangeRefused: If the pool doesn't exist, the id is declared with another address, or the
            registry is full.
    """
    pool, server_id = key
    if pool not in pools:
        raise ChangeRefused(f"there is no pool {pool!r}; known: {', '.join(pools)}", 400, "pool")
    server = declared_server(pools, key)
    if server is not None and (server.host, server.port) != (host, port):
        conflict = f"{server_id} is configured or discovered at {server.host} port {server.port}"
        raise ChangeRefused(
            f"{conflict}: change the configuration or DNS, or register it with another server_id",
            409,
            "host",
        )
    if server is not None:
        return change_server(pools, rows, key, settings, now)
    row = replace(_get_or_create_row(rows, key), host=host, port=port)
    return _with_timestamps(rows.get(key), _with_settings(row, settings), now)


def change_server(
    pools: Mapping[str, Pool], rows: Rows, key: ServerKey, settings: PartialSettings, now: float
) -> Registration | None:
    """Change the settings of a server. The arguments and result are as for `register_server`.

    Raises:
        ChangeRefused: If the server doesn't exist, or the registry is full.
    """
    server = declared_server(pools, key)
    if server is None and key not in rows:
        raise not_found(key)
    new = _with_settings(_get_or_create_row(rows, key), settings)
    if (
        server is not None
        and new.host is None
        and all(getattr(new, name) is None for name in CHANGEABLE)
    ):
        return None
    return _with_timestamps(rows.get(key), new, now)


def remove_server(pools: Mapping[str, Pool], rows: Rows, key: ServerKey) -> Registration:
    """Return the row to delete in order to remove a server.

    Raises:
        ChangeRefused: If the server doesn't exist, or is configured or discovered.
    """
    row = rows.get(key)
    if declared_server(pools, key) is not None:
        remedy = "remove it from the configuration or DNS, drain it, or set its status to INACTIVE"
        raise ChangeRefused(f"{key.server} is configured or discovered: {remedy}", 409)
    if row is None:
        raise not_found(key)
    return row


def not_found(key: ServerKey) -> ChangeRefused:
    """Return the error for a server that doesn't exist."""
    return ChangeRefused(f"there is no server {key.server!r} in pool {key.pool!r}", 404)


def _get_or_create_row(rows: Rows, key: ServerKey) -> Registration:
    """Return the current row, or a new one. Raises ChangeRefused if the registry is full."""
    if key not in rows and len(rows) >= ROWS_MAX:
        raise ChangeRefused(f"the registry is full: {ROWS_MAX} servers; remove some first", 409)
    return rows.get(key) or Registration(*key)


def _with_settings(row: Registration, settings: PartialSettings) -> Registration:
    values: dict[str, Any] = {name: settings.get(name, getattr(row, name)) for name in CHANGEABLE}
    return replace(row, **values)


def _with_timestamps(old: Registration | None, new: Registration, now: float) -> Registration:
    """Return `new` with updated timestamps, or `old` itself if nothing has changed."""
    if old is None:
        return replace(new, created_at=now, updated_at=now)
    return old if new == old else replace(new, updated_at=now)

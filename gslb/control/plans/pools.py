"""Adds discovered servers, the registry's changes and weights to the configured pools.

The configuration files are never changed: control merges again for every new Plan.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from gslb.health.check import CHECKS
from gslb.model import INACTIVE, MAINTENANCE, HealthCheck, Pool, Registration, Server, ServerKey

URL_MAX_CHARACTERS = 1024
HUNDREDTHS = 100  # scaled weights are expressed in hundredths of the configured unit
# The fields that a Registration and a Server have in common.
_SERVER_FIELDS = ("weight", "max_connections", "priority")

# The content of the server registry: the servers that were added or changed at run time.
Rows = Mapping[ServerKey, Registration]


def with_discovered(
    pools: Mapping[str, Pool], discovered: Mapping[str, Sequence[Server]]
) -> dict[str, Pool]:
    """Return `pools` with the discovered servers. A pool without any is the same object.

    A configured server takes precedence over a discovered one with the same id, or the same host
    and port.
    """
    return {
        name: _add_servers(pool, discovered.get(name, ()) if pool.discovery else ())
        for name, pool in pools.items()
    }


def _add_servers(pool: Pool, servers: Sequence[Server]) -> Pool:
    addresses = {(server.host, server.port) for server in pool.servers}
    ids = {server.id for server in pool.servers}
    new = [
        server
        for server in servers
        if (server.host, server.port) not in addresses and server.id not in ids
    ]
    return replace(pool, servers=(*pool.servers, *new)) if new else pool


def merge(pools: Mapping[str, Pool], rows: Iterable[Registration]) -> dict[str, Pool]:
    """Return `pools` changed by the rows of the registry. A pool without any is the same object.

    A row with the id of a configured server changes that server. A row with a host of its own adds
    a server. Other rows have no effect.
    """
    by_pool: dict[str, dict[str, Registration]] = {}
    for row in rows:
        by_pool.setdefault(row.pool, {})[row.server_id] = row
    return {
        name: _merge_pool(pool, by_pool[name]) if name in by_pool else pool
        for name, pool in pools.items()
    }


def _merge_pool(pool: Pool, rows: dict[str, Registration]) -> Pool:
    """List the configured servers in their order, then the registered ones, the oldest first."""
    servers = [_apply_row(server, rows.pop(server.id, None), pool) for server in pool.servers]
    servers += [
        _apply_row(Server(row.server_id, row.host, row.port), row, pool)
        for row in sorted(rows.values(), key=lambda row: (row.created_at, row.server_id))
        if row.host is not None and row.port is not None
    ]
    return replace(pool, servers=tuple(server for server in servers if server is not None))


def _apply_row(server: Server, row: Registration | None, pool: Pool) -> Server | None:
    """Return the server as its row changes it; None if the row deactivates it."""
    if row is None:
        return server
    if row.status == INACTIVE:
        return None
    # `protocol: tcp` would replace the check with one that standbys pass, too.
    if pool.role and row.protocol == "tcp":
        row = replace(row, protocol=None)
    changes = {name: value for name in _SERVER_FIELDS if (value := getattr(row, name)) is not None}
    return replace(
        server,
        **changes,
        draining=row.status == MAINTENANCE,
        health=own_check(row, pool.health),
        protocol=row.protocol if row.protocol in ("http", "https") else "",
    )


def with_weights(pools: Mapping[str, Pool], factors: Mapping[ServerKey, float]) -> dict[str, Pool]:
    """Return `pools` with scaled weights: the factor 0.5 halves a server's share of its pool.

    Weights are integers, so all servers of an affected pool get theirs in hundredths.
    """
    affected = {pool for pool, _ in factors}
    return {
        name: _scale_weights(pool, factors) if name in affected else pool
        for name, pool in pools.items()
    }


def _scale_weights(pool: Pool, factors: Mapping[ServerKey, float]) -> Pool:
    servers = []
    for server in pool.servers:
        factor = factors.get(ServerKey(pool.name, server.id), 1.0)
        weight = round(server.weight * HUNDREDTHS * factor)
        servers.append(replace(server, weight=weight, scale=HUNDREDTHS))
    return replace(pool, servers=tuple(servers))


def own_check(row: Registration, pool_check: HealthCheck | None) -> HealthCheck | None:
    """Return the health check of a row that has its own; None if it uses that of its pool.

    `health_check_url` makes it an HTTP check. Without one, `protocol: tcp` makes it a TCP check.
    `timeout_ms` applies to either kind.
    """
    base = pool_check or HealthCheck(None)
    check = base.check
    url = ""
    http_check_type = CHECKS.get("http")
    if row.health_check_url is not None:
        url, path = split_check_url(row.health_check_url)
        check = (
            replace(check, path=path)
            if isinstance(check, http_check_type)
            else http_check_type(path=path)
        )
    elif row.protocol == "tcp":
        check = CHECKS.get("tcp")()
    timeout_s = base.timeout_s if row.timeout_ms is None else row.timeout_ms / 1000
    if check is None or (check == base.check and timeout_s == base.timeout_s and not url):
        return None
    return replace(base, check=check, timeout_s=timeout_s, url=url)


def split_check_url(text: str) -> tuple[str, str]:
    """Split `/health` or `http://10.0.0.5:8081/health` into a base URL and a path.

    The base URL is "" for the server's own address.

    Raises:
        ValueError: With a message that shows the valid forms.
    """
    if len(text) > URL_MAX_CHARACTERS:
        raise ValueError(f"is longer than {URL_MAX_CHARACTERS} characters")
    base = ""
    path = text
    if not text.startswith("/"):
        parts = urlsplit(text)
        if (
            parts.scheme not in {"http", "https"}
            or not parts.hostname
            or "@" in parts.netloc
            or parts.port == 0
        ):
            raise ValueError(
                f"{text!r} is not an address to check: write /health or http://10.0.0.5:8081/health"
            )
        base = f"{parts.scheme}://{parts.netloc}"
        path = text.split(parts.netloc, 1)[1]
        if not path.startswith("/"):
            path = f"/{path}"
    CHECKS.get("http")(path=path)  # raises ValueError for an invalid path
    return base, path

"""The endpoints of the admin API for a region's servers and their traffic.

Permissions are checked in admin/api.py.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from aiohttp import web

from gslb.admin.handlers import IDENTITY, Operations, Reply
from gslb.admin.request_schema import ServersQuery
from gslb.common.json_documents import json_fields
from gslb.control.balancing.servers.models import NewServer, ServerChange
from gslb.control.balancing.servers.overlay import CHANGEABLE
from gslb.control.balancing.servers.responses import (
    RemovedServer,
    ServerConfirmation,
    ServerDetails,
    ServerList,
    ServerPreview,
)
from gslb.control.traffic.models import TrafficSummary
from gslb.errors import ChangeRefused
from gslb.model import ServerKey
from gslb.runtime.component import Component
from gslb.runtime.long_lists import in_turns
lazy from gslb.control.balancing.servers.component import ServerRegistry

_RESET = ServerChange(**dict.fromkeys(CHANGEABLE))  # None restores the configured value
SERVER_PATH = "/servers/{pool}/{server_id}"


class ServersApi(Component):
    """Serves the registry of a region node. An edge has no registry, and responds with 404.

    Args:
        registry: The registry; None at an edge.
        peers: Returns the region's other nodes that may be running.
    """

    def __init__(self, registry: ServerRegistry | None, peers: Callable[[], Iterable[str]]) -> None:
        self._optional_registry = registry
        self._peers = peers

    @property
    def _registry(self) -> ServerRegistry:
        if self._optional_registry is None:
            raise no_servers()
        return self._optional_registry

    def add_routes(self, api: Operations) -> None:
        api.get("/summary", "The traffic of the region, and of each pool", self._summary)
        api.get(
            "/servers", "The servers, with their settings, health and counters", self._list_servers
        )
        api.change(
            "POST",
            "/servers",
            "Register a server (201), or update it (200)",
            self._register,
            self._preview_register,
        )
        api.get(
            "/servers/{server_id}", "A server, if its id is unique among all pools", self._get_by_id
        )
        api.get(SERVER_PATH, "A server", self._get)
        api.get(
            f"{SERVER_PATH}/confirmation",
            "The nodes of the region that haven't confirmed a server's last change",
            self._confirmation,
        )
        api.change(
            "PATCH",
            SERVER_PATH,
            "Change a server's settings; null restores the configured value",
            self._change,
            self._preview_change,
        )
        api.change(
            "DELETE",
            SERVER_PATH,
            "Remove a server that was added at run time",
            self._remove,
            self._preview_remove,
        )
        api.change(
            "POST",
            f"{SERVER_PATH}/reset",
            "Revert all changes to a server",
            self._reset,
            self._preview_reset,
        )

    def _summary(self) -> TrafficSummary:
        return self._registry.summary()

    async def _list_servers(self, request: web.Request, query: ServersQuery) -> ServerList:
        servers = await in_turns(_shown(server, request) for server in self._registry.servers())
        return ServerList([server for server in servers if query.pool in {None, server.pool}])

    def _get_by_id(self, request: web.Request, server_id: str) -> ServerDetails:
        matches = [server for server in self._registry.servers() if server.server_id == server_id]
        if len(matches) > 1:
            paths = ", ".join(f"/v1/servers/{server.pool}/{server_id}" for server in matches)
            raise ChangeRefused(f"several pools have a server {server_id!r}: use {paths}", 409)
        if not matches:
            raise ChangeRefused(f"there is no server {server_id!r}", 404)
        return _shown(matches[0], request)

    def _get(self, request: web.Request, pool: str, server_id: str) -> ServerDetails:
        return _shown(self._registry.server(ServerKey(pool, server_id)), request)

    def _confirmation(self, pool: str, server_id: str) -> ServerConfirmation:
        key = ServerKey(pool, server_id)
        return ServerConfirmation(self._registry.unconfirmed(key, self._peers()))

    # Changes and their previews

    async def _register(self, body: NewServer) -> Reply[ServerDetails]:
        key = ServerKey(body.pool, body.id)
        is_new = await self._registry.register(key, body.host, body.port, body.changes())
        return Reply(self._registry.server(key), 201 if is_new else 200)

    def _preview_register(self, body: NewServer) -> ServerPreview:
        key = ServerKey(body.pool, body.id)
        change = self._registry.registration(key, body.host, body.port, body.changes())
        return self._registry.preview(key, change)

    async def _change(self, pool: str, server_id: str, body: ServerChange) -> ServerDetails:
        key = ServerKey(pool, server_id)
        await self._registry.change(key, body.changes())
        return self._registry.server(key)

    def _preview_change(self, pool: str, server_id: str, body: ServerChange) -> ServerPreview:
        key = ServerKey(pool, server_id)
        return self._registry.preview(key, self._registry.modification(key, body.changes()))

    async def _remove(self, pool: str, server_id: str) -> RemovedServer:
        key = ServerKey(pool, server_id)
        before = self._registry.server(key)
        await self._registry.remove(key)
        return RemovedServer(**json_fields(before))

    def _preview_remove(self, pool: str, server_id: str) -> ServerPreview:
        key = ServerKey(pool, server_id)
        return self._registry.preview(key, self._registry.removal(key))

    async def _reset(self, pool: str, server_id: str) -> ServerDetails:
        return await self._change(pool, server_id, _RESET)

    def _preview_reset(self, pool: str, server_id: str) -> ServerPreview:
        return self._preview_change(pool, server_id, _RESET)


def _shown(server: ServerDetails, request: web.Request) -> ServerDetails:
    """Hide the queries of health checks from a caller who may not read the configuration."""
    if request[IDENTITY].scope == "operate":
        return server
    return replace(server.redacted(), declared=server.declared and server.declared.redacted())


def no_servers() -> ChangeRefused:
    """Return the error with which an edge answers requests about servers."""
    return ChangeRefused("an edge has no servers: send the request to a region's node", 404)

"""The endpoints of the admin API for a region's servers and their traffic.

Permissions are checked in admin/api.py.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from aiohttp import web

from gslb.admin.handlers import Function, Operations, respond
from gslb.admin.request_schema import ServersQuery
from gslb.control.servers.component import ServerRegistry
from gslb.control.servers.models import NewServer, ServerChange
from gslb.control.servers.overlay import CHANGEABLE, ServerPreview
from gslb.control.traffic.models import TrafficSummary
from gslb.errors import ChangeRefused
from gslb.model import MAINTENANCE
from gslb.runtime.component import Component

# The summary of each action, and the settings that it changes. None restores the configured value.
ACTIONS: Mapping[str, tuple[str, Mapping[str, Any]]] = {
    "drain": ("Sends no new requests to a server", {"status": MAINTENANCE}),
    "undrain": ("Sends requests to a drained server again", {"status": None}),
    "reset": ("Undoes all changes of a server", dict.fromkeys(CHANGEABLE)),
}
SERVER_PATH = "/servers/{pool}/{server_id}"


class ServersApi(Component):
    """Serves the registry of a region node. An edge has no registry, and responds with 404."""

    def __init__(self, registry: ServerRegistry | None) -> None:
        self._optional_registry = registry

    @property
    def _registry(self) -> ServerRegistry:
        if self._optional_registry is None:
            raise no_servers()
        return self._optional_registry

    def add_routes(self, api: Operations) -> None:
        api.get("/summary", "The traffic of the region, and of each pool", self._summary)
        api.get("/servers", "The servers: settings, state and counts", self._list)
        api.change(
            "POST",
            "/servers",
            "Adds a server, or changes it: 201 or 200",
            self._register,
            self._preview_register,
        )
        api.get(
            "/servers/{server_id}", "A server, if only one pool has one with this id", self._find
        )
        api.get(SERVER_PATH, "A server", self._show)
        api.change(
            "PATCH",
            SERVER_PATH,
            "Changes settings of a server; null: as in the files",
            self._change,
            self._preview_change,
        )
        api.change(
            "DELETE",
            SERVER_PATH,
            "Removes a server that was added",
            self._remove,
            self._preview_remove,
        )
        api.get(f"{SERVER_PATH}/metrics", "The newest samples of its traffic", self._history)
        for name, (summary, changes) in ACTIONS.items():
            api.change("POST", f"{SERVER_PATH}/{name}", summary, *self._action_handlers(changes))

    def _summary(self) -> TrafficSummary:
        return self._registry.summary()

    def _list(self, query: ServersQuery) -> dict[str, Any]:
        servers = self._registry.servers()
        return {"servers": [server for server in servers if query.pool in {None, server["pool"]}]}

    def _find(self, server_id: str) -> dict[str, Any]:
        matches = [
            server for server in self._registry.servers() if server["server_id"] == server_id
        ]
        if len(matches) > 1:
            paths = ", ".join(f"/v1/servers/{server['pool']}/{server_id}" for server in matches)
            raise ChangeRefused(f"several pools have a server {server_id!r}: ask {paths}", 409)
        if not matches:
            raise ChangeRefused(f"there is no server {server_id!r}", 404)
        return matches[0]

    def _show(self, pool: str, server_id: str) -> dict[str, Any]:
        return self._registry.server(pool, server_id)

    async def _history(self, pool: str, server_id: str) -> dict[str, Any]:
        return {"metrics": await self._registry.history(pool, server_id)}

    # ------------------------------------------------------------ changes and their previews
    async def _register(self, body: NewServer) -> web.Response:
        is_new = await self._registry.register(
            body.pool, body.id, body.host, body.port, body.changes()
        )
        return respond(self._registry.server(body.pool, body.id), 201 if is_new else 200)

    def _preview_register(self, body: NewServer) -> ServerPreview:
        key = (body.pool, body.id)
        decide = self._registry.registration(key, body.host, body.port, body.changes())
        return self._registry.preview(key, decide)

    async def _change(self, pool: str, server_id: str, body: ServerChange) -> dict[str, Any]:
        await self._registry.change(pool, server_id, body.changes())
        return self._show(pool, server_id)

    def _preview_change(self, pool: str, server_id: str, body: ServerChange) -> ServerPreview:
        key = (pool, server_id)
        return self._registry.preview(key, self._registry.alteration(key, body.changes()))

    async def _remove(self, pool: str, server_id: str) -> dict[str, Any]:
        before = self._show(pool, server_id)
        await self._registry.remove(pool, server_id)
        return {**before, "removed": True}

    def _preview_remove(self, pool: str, server_id: str) -> ServerPreview:
        key = (pool, server_id)
        return self._registry.preview(key, self._registry.removal(key))

    def _action_handlers(self, changes: Mapping[str, Any]) -> tuple[Function, Function]:
        """Returns the handler that applies `changes` to a server, and the one for a dry run."""

        async def apply(pool: str, server_id: str) -> dict[str, Any]:
            await self._registry.change(pool, server_id, changes)
            return self._show(pool, server_id)

        def preview(pool: str, server_id: str) -> ServerPreview:
            key = (pool, server_id)
            return self._registry.preview(key, self._registry.alteration(key, changes))

        return apply, preview


def no_servers() -> ChangeRefused:
    """Returns the error with which an edge answers requests about servers."""
    return ChangeRefused("an edge has no servers: ask a region's node", 404)

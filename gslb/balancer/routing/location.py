"""Undoes `rewrite.prefix` in the Location of a response, like `proxy_redirect default` in nginx."""

from __future__ import annotations

import re
from collections.abc import Collection

# The groups are the scheme with the authority, if there is one, and the path.
_LOCATION = re.compile(rb"\nlocation:[ \t]*+((?:https?://[^/\s]++)?)(/[^?#\r]*+)", re.IGNORECASE)

# Browsers read `\` as `/` and skip tabs, so what follows these may be the name of another host.
_HOST_MARKS = ("//", "/\\", "/\t")


class LocationRewrite:
    """Translates the paths of a server to those that its clients use.

    Args:
        route_path: The path of the route.
        prefix: What replaces it in requests.
    """

    __slots__ = ("_client_prefix", "_server_prefix")

    def __init__(self, route_path: str, prefix: str) -> None:
        self._client_prefix = route_path.removesuffix("*").rstrip("/") + "/"
        self._server_prefix = prefix.rstrip("/") + "/"

    def apply(self, head: bytes, host: str, server_origins: Collection[str]) -> bytes:
        """Correct the Location in a valid response head, unless it leads to another site.

        Args:
            head: The head.
            host: The Host that the client has sent, in lower case.
            server_origins: The server's own URLs, without a path. They are removed instead of being
                replaced by `host`, so that no client can put a host into a cached redirect.
        """
        match = _LOCATION.search(head)
        if match is None:
            return head

        origin = match[1].decode("latin-1").lower()
        if origin in ("", f"http://{host}", f"https://{host}"):
            start = match.start(2)
        elif origin in server_origins:
            start = match.start(1)
        else:
            return head

        path = self._client_path(match[2].decode("latin-1"))
        if path is None or path.startswith(_HOST_MARKS):
            return head
        return head[:start] + path.encode("latin-1") + head[match.end() :]

    def _client_path(self, path: str) -> str | None:
        """Return the path by which clients reach a path of the server, if there is one."""
        if path.startswith(_HOST_MARKS) or not path.startswith(self._server_prefix):
            return None

        # An application that knows its public prefix has added it already.
        has_client_prefix = f"{path}/".startswith(self._client_prefix)
        if has_client_prefix and len(self._client_prefix) > len(self._server_prefix):
            return path
        return self._client_prefix + path.removeprefix(self._server_prefix)

"""The client of the admin API, for commands that talk to a running cluster.

Requests to a node on this host are sent over its Unix socket, if this user may open it. There they
need no token, and don't share their limits with the host's other accounts. Those accounts try
TCP, and repeat the request on the reader socket if the node refers them to it.
"""

import json
import os
import socket
import ssl
import urllib.parse
from collections.abc import Mapping
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from gslb import __version__
from gslb.admin import unix_socket
from gslb.admin.access_file import (
    AccessUrl,
    AdminUrl,
    certificate_fingerprint,
    token_from_environment,
)
from gslb.admin.operators import OPEN_PATHS, PRIVILEGED_READS, V1, full_path
from gslb.admin.responses import NodeVersion
from gslb.balancer.own_address import is_loopback
from gslb.common import logs
from gslb.common.host_errors import describe_os_error
from gslb.common.json_documents import JsonObject, from_json
from gslb.errors import GslbError
from gslb.model import UNIX
lazy from gslb.http.tls.outbound import tls_context

TIMEOUT_S = 5.0
RESPONSE_MAX_BYTES = 64 << 20
UNAUTHORIZED_HELP = (
    "the node needs your token, and has got none that is valid: set the environment variable GSLB_ADMIN_TOKEN to it; "
    "`gslb generate token NAME` creates one"
)


def operator() -> str:
    """Return the user who runs this command. With sudo, that is the invoking user, not root."""
    return os.environ.get("SUDO_USER") or unix_socket.user_name(os.getuid())


class RequestFailed(GslbError):
    """A request has failed at one node, and may still succeed at another."""


class NodeUnreachable(RequestFailed):
    """No node responds at an admin address.

    Attributes:
        is_refused: Whether the connection was refused. Otherwise the node may be hung or far away.
        was_connected: Whether the node may have received and processed the request.
    """

    def __init__(
        self, message: str, *, is_refused: bool = False, was_connected: bool = False
    ) -> None:
        self.is_refused = is_refused
        self.was_connected = was_connected
        super().__init__(message)


class NodeRefused(RequestFailed):
    """A node refused a request; `body` is its response."""

    def __init__(self, message: str, status: int, body: JsonObject) -> None:
        self.status = status
        self.body = body
        super().__init__(message)


class InvalidResponse(RequestFailed):
    """A response doesn't have the expected type, for example because the node is much older."""


def named[Url: AdminUrl](node: Url, *, as_json: bool) -> dict[str, Url]:
    """Return `{name: url}` for the node whose admin URL is `node`.

    If the node doesn't report its name, the key is the URL, and the next request will show the
    error. With `as_json`, the key is always "node", because scripts rely on it.
    """
    if as_json:
        return {"node": node}
    with suppress(GslbError):
        return {request(node, "/version", NodeVersion).node: node}
    return {str(node): node}


def request[T](node: AdminUrl, path: str, response_type: type[T], **options: Any) -> T:
    """Send a request to a node, and return its validated response.

    The other arguments and the errors are as for `request_json` and `parse`.
    """
    return parse(response_type, request_json(node, path, **options), node)


def parse[T](response_type: type[T], document: JsonObject, node: AdminUrl) -> T:
    """Validate the response of a node, or one section of its `/status`.

    Raises:
        InvalidResponse: If it doesn't have this type.
    """
    try:
        return from_json(response_type, document)
    except ValidationError as error:
        first = error.errors()[0]
        field = ".".join(map(str, first["loc"]))
        raise InvalidResponse(
            f"unexpected response from {node}: {field}: {first['msg']}; "
            f"check that it runs gslb {__version__}, like this command"
        ) from error


def request_json(node: AdminUrl, path: str, **options: Any) -> JsonObject:
    """Send a request to a node, and return the JSON object in its response.

    Args:
        node: The node's admin URL. An `AccessUrl` brings its token and fingerprint.
        path: The path, without the `/v1` prefix.
        **options: The keyword arguments of `_request`: `method`, `body`, `token`, `timeout_s`,
            `fields`, and query parameters.

    Raises:
        NodeUnreachable: If no response arrives.
        NodeRefused: If the response is an error, or another user may be impersonating the node.
        InvalidResponse: If the response isn't JSON.
        GslbError: If the URL is invalid.
    """
    if isinstance(node, AccessUrl):
        options |= {"token": node.token, "fingerprint": node.fingerprint}
    return _request(str(node), full_path(path), **options)


def _request(
    node: str,
    path: str,
    *,
    method: str = "GET",
    body: Mapping[str, object] | bytes | None = None,
    token: str | None = None,
    fingerprint: str = "",
    timeout_s: float = TIMEOUT_S,
    fields: Mapping[str, str] | None = None,
    **query: str,
) -> JsonObject:
    """Send one request. The result and the errors are as for `request_json`.

    Args:
        node: The node's admin URL, or `unix:PATH` for its socket.
        path: The complete path.
        method: The HTTP method.
        body: Sent as JSON, unless it is bytes.
        token: Defaults to the environment variable GSLB_ADMIN_TOKEN.
        fingerprint: That of the node's certificate, which then needs no authority.
        timeout_s: How long to wait for the response once connected.
        fields: Further header fields.
        **query: The query parameters.
    """
    is_unix = node.startswith(UNIX)
    address = urllib.parse.urlsplit("http://localhost" if is_unix else node)
    if address.scheme not in {"http", "https"}:
        raise GslbError(f"{node!r} is not a node's URL: write http://127.0.0.1:9470")

    target = address.path.rstrip("/") + path
    if query:
        target += "?" + urllib.parse.urlencode(query)
    token = token or token_from_environment()
    send = partial(
        _exchange, method=method, target=target, fields=fields or {}, body=body, url=node + path
    )

    secure = address.scheme == "https"
    connected = False
    limit = f"{TIMEOUT_S:g} s (connect timeout)"
    try:
        with closing(_new_connection(address.netloc, fingerprint, secure=secure)) as connection:
            unix_connection = None
            if is_unix:
                unix_connection = unix_socket.connect_to(Path(node.removeprefix(UNIX)), TIMEOUT_S)
            else:
                # Open only the TCP connection. A node on this host doesn't need TLS.
                HTTPConnection.connect(connection)
            connected = True
            is_over_loopback = not is_unix and is_loopback(connection.sock.getpeername()[0])

            # Prefer the Unix socket. While a node is down, another account can bind its TCP
            # address. Also, its certificate may have been issued for another address.
            may_have_socket = not is_unix and not address.path.strip("/")
            is_local_read = is_over_loopback and _is_read(method, path)
            if may_have_socket and is_local_read and not (token or secure):
                limit = f"{timeout_s:g} s (response timeout)"
                unix_connection = _try_unix(connection, path, timeout_s)
            elif may_have_socket:
                unix_connection = _connect_unix(connection, secure=secure)

            headers = _switch_transport(connection, unix_connection, token, secure=secure)
            limit = f"{timeout_s:g} s (response timeout)"
            reply, document = send(connection, headers, timeout_s)

            if may_have_socket and is_over_loopback and (reader := _connect_reader(reply)):
                headers = _switch_transport(connection, reader, token, secure=secure)
                reply, document = send(connection, headers, timeout_s)
    except (OSError, HTTPException) as error:
        is_refused = isinstance(error, ConnectionRefusedError)
        reason = describe_os_error(error) if isinstance(error, OSError) else str(error)
        reason = logs.escape_control(reason)  # it may quote a status line, which the peer controls
        if isinstance(error, TimeoutError):
            reason = f"timed out after {limit}"
        raise NodeUnreachable(
            f"no node responds at {node}: {reason}", is_refused=is_refused, was_connected=connected
        ) from error
    except unix_socket.NotTheNode as error:
        raise NodeRefused(
            f"{node}: {error}", HTTPStatus.FORBIDDEN, {"error": str(error)}
        ) from error

    if reply.status >= HTTPStatus.BAD_REQUEST:
        raise _refusal(node + path, reply.status, document)
    return document


def _switch_transport(
    connection: HTTPConnection, unix: socket.socket | None, token: str, *, secure: bool
) -> dict[str, str]:
    """Move a connection to a Unix socket or to TLS, if need be. Return the headers to send on it."""
    if unix is not None or secure:
        connection.close()
    if unix is not None:
        connection.sock = unix
        return {"Host": "localhost"}  # a Unix socket needs no token

    # Connect again if TLS is needed, or if a proxy has closed the connection.
    if connection.sock is None:
        connection.connect()
    return {"Authorization": f"Bearer {token}"} if token else {}


def _exchange(
    connection: HTTPConnection,
    headers: dict[str, str],
    timeout_s: float,
    *,
    method: str,
    target: str,
    fields: Mapping[str, str],
    body: Mapping[str, object] | bytes | None,
    url: str,
) -> tuple[HTTPResponse, JsonObject]:
    """Send a request, and read its response. `url` is for messages."""
    headers = {**headers, **fields}
    if isinstance(body, Mapping):
        headers |= {"Content-Type": "application/json"}
        body = json.dumps(body).encode()
    connection.sock.settimeout(timeout_s)
    connection.request(method, target, body, headers)
    reply = connection.getresponse()
    return reply, _parse_json(_read_body(reply), url)


def _refusal(url: str, status: int, document: JsonObject) -> NodeRefused:
    # The node's own message is meant for HTTP clients, not for users of the command line.
    if status == HTTPStatus.UNAUTHORIZED:
        remedy = document.get("remedy")
        document["error"] = f"{UNAUTHORIZED_HELP}; {remedy}" if remedy else UNAUTHORIZED_HELP
    message = document.get("error", f"{url} returned status {status}")
    return NodeRefused(str(message), status, document)


def _new_connection(host: str, fingerprint: str, *, secure: bool) -> HTTPConnection:
    if not secure:
        return HTTPConnection(host, timeout=TIMEOUT_S)
    if fingerprint:
        return _PinnedConnection(fingerprint, host, TIMEOUT_S)
    return HTTPSConnection(host, timeout=TIMEOUT_S, context=tls_context(None))


class _PinnedConnection(HTTPSConnection):
    """An HTTPS connection that accepts only the certificate with a known fingerprint."""

    def __init__(self, fingerprint: str, host: str, timeout: float) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        super().__init__(host, timeout=timeout, context=context)
        self._fingerprint = fingerprint

    def connect(self) -> None:
        super().connect()
        actual = certificate_fingerprint(self.sock.getpeercert(binary_form=True) or b"")
        if actual != self._fingerprint:
            raise ConnectionError(f"it has the certificate {actual}, not the expected one")


def _is_read(method: str, path: str) -> bool:
    """Return whether every account on the node's host may send this request."""
    return method == "GET" and path.removeprefix(V1) not in PRIVILEGED_READS


def _connect_reader(reply: HTTPResponse) -> socket.socket | None:
    """Connect to the reader socket, if the node has refused a request and named that socket."""
    if reply.status != HTTPStatus.UNAUTHORIZED:
        return None
    return unix_socket.connect_reader(reply.getheader(unix_socket.READER_FIELD, ""), TIMEOUT_S)


def _try_unix(connection: HTTPConnection, path: str, timeout_s: float) -> socket.socket | None:
    """Like `_connect_unix`, for a request that can do without the socket if that is doubtful."""
    if path in OPEN_PATHS:  # these take none of the slots that local accounts share
        return None
    connection.sock.settimeout(timeout_s)
    with suppress(unix_socket.NotTheNode, InvalidResponse):
        return _connect_unix(connection, secure=False)
    return None


def _connect_unix(connection: HTTPConnection, *, secure: bool) -> socket.socket | None:
    """Connect to the Unix socket of the node at the other end of `connection`.

    Args:
        connection: A plain TCP connection to the admin address.
        secure: Whether the URL is HTTPS, in which case the listener may not be a node.

    Returns:
        The socket; None if the node is on another host, or this user has no access.
    """
    local_host = connection.sock.getsockname()[0]
    peer_host = connection.sock.getpeername()[0]
    if not (local_host == peer_host or is_loopback(peer_host)):
        return None

    # Ask the node for the path of its socket.
    try:
        connection.request("GET", "/version")
        version = _parse_json(_read_body(connection.getresponse()), "/version")
    except GslbError, OSError, HTTPException:
        if secure:
            return None
        raise
    return unix_socket.connect(version.get("socket"), TIMEOUT_S)


def _read_body(reply: HTTPResponse) -> bytes:
    try:
        return reply.read(RESPONSE_MAX_BYTES)
    except ValueError as error:
        # http.client raises this for a negative chunk size.
        raise HTTPException("invalid response body") from error


def _parse_json(data: bytes, url: str) -> JsonObject:
    try:
        value = _printable(json.loads(data))
    except (ValueError, RecursionError) as error:
        raise InvalidResponse(f"{url} did not respond with JSON: is it a gslb node?") from error
    return value if isinstance(value, dict) else {"value": value}


def _printable(value: Any) -> Any:
    """Escape control characters in a JSON value, so that a node can't control the terminal."""
    if isinstance(value, str):
        return logs.escape_control(value)
    if isinstance(value, dict):
        return {logs.escape_control(key): _printable(item) for key, item in value.items()}
    return [_printable(item) for item in value] if isinstance(value, list) else value

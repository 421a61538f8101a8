"""The admin API of a node: access control, limits and JSON errors.

Components add their own endpoints, and operators.py decides who may send which request.

A request counts against a limit only once it is complete and authorized. Each identity has its own
limits, so that no client can lock out another operator or the monitoring.
"""

import asyncio
import logging
import socket
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path

from aiohttp import hdrs, web
from aiohttp.http import HttpProcessingError
from multidict import istr

from gslb import __version__
from gslb.admin import demo_api, openapi, static_files, unix_socket
from gslb.admin.handlers import (
    FROM_OWN_HOST,
    IDENTITY,
    STILL_ALLOWED,
    Handler,
    Operations,
    author,
    is_dry_run,
    respond,
)
from gslb.admin.operators import (
    CONFIG,
    METRICS,
    OPEN_PATHS,
    READER,
    SOCKET_USER,
    STREAM,
    V1,
    AccessRequest,
    Identity,
    denial,
    identify,
)
from gslb.admin.responses import (
    AdminSocket,
    ApiIndex,
    ConfigProblemDetail,
    ErrorResponse,
    NodeVersion,
    SignedIn,
)
from gslb.balancer.own_address import is_loopback
from gslb.common.logs import LogThrottle
from gslb.errors import ChangeRefused, ConfigError, DatabaseUnavailable, GslbError
from gslb.model import AdminAccess

# One identity may have this many concurrent requests. Further requests get 503.
REQUESTS_MAX = 64
# A reader's request for an expensive route gets only one of the first slots. All local accounts are
# one reader, so a queue of dry runs must leave them room to read the status.
READER_QUEUE_MAX = 16
# These routes are exempt: they never wait, or have a limit of their own.
UNLIMITED = OPEN_PATHS | {METRICS, STREAM}
# The handler of this route reads the body itself, with `read_large_body`.
BUNDLE_PATH = "/bundle"
PROBES_PATH = "/rollout/probes"
PREFLIGHT_PATH = "/preflight"
PREFLIGHT_PROBES_PATH = "/preflight/probes"
# `gslb apply` uses these. Only a signature changes anything there, so they stay open at an outdated
# edge, which an apply must be able to repair.
APPLY_PATHS = frozenset({"/rollout", PROBES_PATH, BUNDLE_PATH})
# Like dry runs, these routes may take a second, so each identity runs one at a time.
EXPENSIVE = frozenset(
    {
        "/drain-cost",
        "/clients",
        "/explain-request",
        CONFIG,
        PROBES_PATH,
        PREFLIGHT_PATH,
        PREFLIGHT_PROBES_PATH,
    }
)

BODY_MAX_BYTES = 4096
BODY_MAX_S = 15.0
LARGE_BODY_MAX_S = 120.0
OPENAPI = "/openapi.json"
# An error message quotes at most this much of the request's path.
PATH_MAX_CHARACTERS = 256

log = logging.getLogger("gslb.admin.http")

_Caller = tuple[Identity, str | None]  # perhaps with its address


class AdminApi:
    """Implements access control for one listening socket.

    `make_app` installs `guard` as the middleware, so it also protects the endpoints of components.

    Args:
        node: The name of the node.
        access: Returns the current access settings.
        socket_path: The path of the node's Unix socket; "" if it has none.
        trusted: Whether these handlers serve the Unix socket.
        outdated: Given whether a request is a change, returns why its token can't be trusted, or None.
        reader_socket: Returns the name of the reader socket, which these handlers also serve.
    """

    def __init__(
        self,
        node: str,
        access: Callable[[], AdminAccess],
        socket_path: str,
        *,
        trusted: bool,
        outdated: Callable[[bool], str | None],
        reader_socket: Callable[[], str | None],
    ) -> None:
        self._outdated = outdated
        self._reader_socket = reader_socket
        self._node = node
        self._access = access
        self._trusted = trusted
        self._socket: AdminSocket | None = None
        if Path(socket_path).is_socket():  # the file may have been deleted
            self._socket = unix_socket.describe(socket_path)
            self._socket_permission_text = unix_socket.permission(socket_path)
        else:
            self._socket_permission_text = "this node has no Unix socket"

        # Requests are limited by identity. All clients without a token share one.
        self._active_requests = Counter[_Caller]()
        self._expensive_request_locks: defaultdict[_Caller, asyncio.Lock] = defaultdict(
            asyncio.Lock
        )
        self._throttle = LogThrottle()

    # Permissions

    @web.middleware
    async def guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Check the permission, read the body, and turn errors into JSON."""
        try:
            refusal = self._check_access(request)
            if refusal is None and request.body_exists and not _is_upload(request):
                await _read_body(request)
                # Check again, because the token may have been revoked while the body was read.
                refusal = self._check_access(request)
            if refusal is not None:
                return refusal

            # A long-running handler can call this to find out whether the access still holds.
            request[STILL_ALLOWED] = self._is_allowed
            request[FROM_OWN_HOST] = self._trusted or (not self._socket and self._is_local(request))
            return await self._serve(request, handler)
        except web.HTTPException as error:
            # aiohttp also uses exceptions for responses that aren't errors, such as redirects.
            if error.status < 400:
                raise
            names = (hdrs.ALLOW, hdrs.RETRY_AFTER)
            headers = {name: error.headers[name] for name in names if name in error.headers}
            return _error(error.status, _error_message(error, request), headers=headers)
        except ConfigError as error:
            problems = [ConfigProblemDetail.from_problem(problem) for problem in error.problems]
            message = "the configuration was rejected; the previous one stays active"
            return respond(ErrorResponse(message, problems=problems), 422)
        except ChangeRefused as error:
            return respond(ErrorResponse(str(error), field=error.field or None), error.status)
        except DatabaseUnavailable as error:
            return _error(503, str(error), headers={hdrs.RETRY_AFTER: "1"})
        except GslbError as error:
            return _error(400, str(error))

    async def _serve(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Handle a complete and authorized request, within the limits of its identity."""
        identity = request[IDENTITY]
        route = _route(request)
        if route in UNLIMITED:
            return await handler(request)

        # The thief of a token must not be able to block the apply that revokes it.
        is_apply = route in APPLY_PATHS and identity.scope == "operate"
        caller = identity, request.remote if is_apply else None
        is_expensive = route in EXPENSIVE or is_dry_run(request) or _is_upload(request)
        limit = READER_QUEUE_MAX if is_expensive and identity.scope == "read" else REQUESTS_MAX
        if self._active_requests[caller] >= limit:
            message = f"too many concurrent requests: the limit is {limit}"
            if self._throttle.allows(limit, time.monotonic()):
                details = {"limit": "admin_requests", "route": route, "client": request.remote}
                log.warning("limit reached: %s", message, extra=details)
            return _error(503, message, headers={hdrs.RETRY_AFTER: "1"})

        self._active_requests[caller] += 1
        try:
            if is_expensive:
                # Each identity runs one at a time, so the others wait for at most one of them.
                async with self._expensive_request_locks[caller]:
                    return await handler(request)
            return await handler(request)
        finally:
            self._active_requests[caller] -= 1
            if not self._active_requests[caller]:
                del self._active_requests[caller]
                self._expensive_request_locks.pop(caller, None)

    def _is_local(self, request: web.Request) -> bool:
        return self._trusted or _is_over_unix(request) or is_loopback(request.remote or "")

    def _is_allowed(self, request: web.Request) -> bool:
        return self._check_access(request) is None

    def _check_access(self, request: web.Request) -> web.Response | None:
        """Store the request's identity, and return an error response unless it is allowed."""
        access = self._access()
        token = token_of(request)
        identity = identify(token, access.operators) if token else None
        request[IDENTITY] = identity or (SOCKET_USER if self._trusted else READER)
        relies_on_token = identity and not self._trusted and _route(request) not in APPLY_PATHS
        if relies_on_token and (reason := self._outdated(request.method != hdrs.METH_GET)):
            return _error(503, reason)

        access_request = AccessRequest(
            request.method,
            _route(request),
            request.headers,
            is_local=self._is_local(request),
            dry_run=is_dry_run(request),
            service=request.match_info.get("service", ""),
        )
        refused = denial(
            access_request,
            identity,
            metrics=access.metrics == "open",
            socket=self._trusted,
            local_reads=not access.operators or _is_over_unix(request),
            permission=self._socket_permission_text,
        )
        if refused is None:
            return None

        if not refused.sign_in:
            return _error(403, refused.text)

        # Asking for a token would be useless if the node has none configured.
        if not access.operators:
            return _error(
                403, f"{refused.text}; or create a token: gslb generate token NAME --scope operate"
            )

        message = "sign in, or send a token: Authorization: Bearer …"
        challenge = {hdrs.WWW_AUTHENTICATE: "Bearer"}
        if refused.reader_socket and (name := self._reader_socket()):
            challenge[istr(unix_socket.READER_FIELD)] = name
        return respond(ErrorResponse(message, remedy=refused.text), 401, challenge)

    async def _describe_session(self, request: web.Request) -> SignedIn:
        identity = request[IDENTITY]
        return SignedIn(await author(request, ""), identity.scope, identity.scope == "operate")

    # Handlers

    def make_app(self, routes: Iterable[Callable[[Operations], None]]) -> web.Application:
        """Create the application, with the dashboard and the endpoints that `routes` add."""
        app = web.Application(middlewares=[self.guard], client_max_size=BODY_MAX_BYTES)
        app.on_response_prepare.append(_add_headers)

        api = Operations(app.router)
        app.router.add_get("/", partial(self._serve_index, api))
        static_files.add_routes(app.router)
        api.get("/version", "The node's name, version and Unix socket", self._version)
        api.get(OPENAPI, "The OpenAPI document", openapi.DocumentEndpoint(api.registered).serve)
        api.get("/session", "The user who is signed in", self._describe_session)
        demo_api.add_routes(api)
        for add_routes in routes:
            add_routes(api)
        return app

    def _version(self) -> NodeVersion:
        return NodeVersion(self._node, __version__, self._socket)

    async def _serve_index(self, api: Operations, request: web.Request) -> web.Response:
        """Serve the dashboard to browsers, and the list of routes to other clients."""
        if static_files.accepts_html(request):
            return static_files.serve(static_files.INDEX)
        routes = sorted(f"{operation.method} {operation.path}" for operation in api.registered)
        return respond(ApiIndex(V1 + OPENAPI, routes))


def _is_over_unix(request: web.Request) -> bool:
    sock = request.get_extra_info("socket")
    return sock is not None and sock.family == socket.AF_UNIX


def _is_upload(request: web.Request) -> bool:
    """Return whether the body may be large. Each identity sends one such body at a time."""
    return request.method == hdrs.METH_POST and _route(request) == BUNDLE_PATH


async def read_large_body(request: web.Request, size_max: int) -> bytes:
    """Return the body of an upload.

    Raises:
        HTTPException: As for other bodies, or if the token was revoked meanwhile.
    """
    body = await _read_body(request.clone(client_max_size=size_max), LARGE_BODY_MAX_S)
    if not request[STILL_ALLOWED](request):
        raise web.HTTPForbidden(reason="the token was revoked")
    return body


async def _read_body(request: web.Request, timeout_s: float | None = None) -> bytes:
    """Read the body, which the request then caches. The default timeout is BODY_MAX_S.

    Raises:
        HTTPException: If the body is compressed, too large, too slow or malformed.
    """
    if request.headers.get(hdrs.CONTENT_ENCODING, "identity").lower() != "identity":
        raise web.HTTPUnsupportedMediaType(reason="the body must not be compressed")

    timeout_s = timeout_s or BODY_MAX_S
    try:
        async with asyncio.timeout(timeout_s):
            return await request.read()
    except TimeoutError:
        raise web.HTTPRequestTimeout(
            reason=f"the body was not complete after {timeout_s:g} s"
        ) from None
    except OSError, web.RequestPayloadError, HttpProcessingError:
        raise web.HTTPBadRequest(reason="the body is malformed or incomplete") from None


def _route(request: web.Request) -> str:
    """Return the path of the matching route without `/v1`; "" if no route matches."""
    resource = request.match_info.route.resource
    return resource.canonical.removeprefix(V1) if resource is not None else ""


def token_of(request: web.Request) -> str:
    """Return a request's token; "" if there is none."""
    scheme, _, token = request.headers.get(hdrs.AUTHORIZATION, "").partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def _error_message(error: web.HTTPException, request: web.Request) -> str:
    path = request.path[:PATH_MAX_CHARACTERS]
    if isinstance(error, web.HTTPNotFound):
        return f"{path} was not found; GET / lists the endpoints"
    if isinstance(error, web.HTTPMethodNotAllowed):
        allowed = " or ".join(sorted(error.allowed_methods))
        return f"{path} doesn't support {request.method}: use {allowed}"
    return error.reason


def _error(status: int, message: str, *, headers: Mapping[istr, str] | None = None) -> web.Response:
    return respond(ErrorResponse(message), status, headers)


async def _add_headers(_: web.Request, response: web.StreamResponse) -> None:
    response.headers[hdrs.SERVER] = "gslb"
    response.headers[hdrs.CACHE_CONTROL] = "no-store"

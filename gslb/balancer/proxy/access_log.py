"""Writes each request to the access log once: when its response ends or its connection closes.

The checks of services are left out, but only by their signature: the probe token alone can be
read on the network, and would let a stranger hide any request.
"""

import re

from gslb.balancer.proxy.exchange import HttpExchange, LoginAdmission
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.common.metrics import CLIENT_CLOSED
from gslb.common.request_logs.request_log import RequestLog
from gslb.http.access_lines import AccessLines, AccessRecord, Details
from gslb.model import Server

# Of the fields that a sign-on has set, these name the user, the better one first. Others may be tokens.
_USER_FIELDS = (
    re.compile(rb"(?im)^(?:[^:]*-)?user(?:name)?:[ \t]*+([^\r]+)"),
    re.compile(rb"(?im)^(?:[^:]*-)?email:[ \t]*+([^\r]+)"),
)


def log_response(
    log: RequestLog[AccessLines, AccessRecord],
    exchange: HttpExchange,
    status_line: bytes,
    seconds: float,
    server: Server | None,
) -> None:
    """Log a request that got a complete response from a server."""
    request = exchange.request
    if exchange.is_signed_check or (log.share < 1.0 and request.runtime.random() >= log.share):
        return

    number_or_details: int | Details = request.number
    if (
        request.retries is not None
        or exchange.assigned_id
        or exchange.has_log_details
        or log.lines.has_variables
    ):
        details = _details(exchange) if exchange.has_log_details else Details(exchange.request_id)
        if request.retries is not None:
            retry_s = request.tried_at - request.started
            details = details._replace(tries=len(request.retries.tried), retry_seconds=retry_s)
        if log.lines.has_variables:
            details = log.lines.with_variables(details, exchange.variables())
        number_or_details = details

    record = (
        request.runtime.epoch_s + request.started + seconds,
        number_or_details,
        exchange.address,
        request.method,
        exchange.connection.sent_host,
        exchange.target,
        status_line[9:12],
        request.writer.sent_bytes,
        seconds,
        request.pool.name,  # type: ignore[union-attr]  # set by `try_server`
        server.id,  # type: ignore[union-attr]  # set by `try_server`
    )
    log.add(record)


def _details(exchange: HttpExchange, reason: str = "", tries: int = 1) -> Details:
    return Details(
        exchange.request_id,
        reason,
        tries,
        region_retry=exchange.placement.retried_as,
        trace_id=exchange.trace_id,
        user=_user_of(exchange) if exchange.login_results else b"",
    )


def _user_of(exchange: HttpExchange) -> bytes:
    """Return whom a login has admitted. What a client merely claims is never logged as its user."""
    results = exchange.login_results.values()
    identity = b"".join([one.identity for one in results if isinstance(one, LoginAdmission)])
    for field in _USER_FIELDS:
        if match := field.search(identity):
            return match[1]
    return exchange.verified_user()


def log_closed(exchange: HttpExchange) -> None:
    """Log a request whose client connection was closed before the end of the response."""
    status = exchange.sent_status
    log_unserved(
        exchange,
        status or CLIENT_CLOSED,
        exchange.close_reason,
        exchange.request.pool,
        sample=True,
        has_response=bool(status),
    )


def log_unserved(
    exchange: HttpExchange,
    status: int,
    reason: str,
    pool: ProxyPool | None,
    *,
    sample: bool = False,
    has_response: bool = True,
) -> None:
    """Log a request that got no complete response from a server.

    Args:
        exchange: The request.
        status: The status of our own response, or of the incomplete one.
        reason: Why no server has served the request.
        pool: Its pool, if it got that far.
        sample: Apply the sampling of the log. Otherwise the request is always logged.
        has_response: Whether any part of a response was written.
    """
    request = exchange.request
    runtime = request.runtime
    log = runtime.access_log
    if log is None or not exchange.log_target or exchange.is_signed_check:
        return
    if sample and log.share < 1.0 and runtime.random() >= log.share:
        return

    if exchange.has_log_details:
        details = _details(exchange, reason, len(exchange.tried))
    else:
        details = Details(exchange.request_id, reason, len(exchange.tried))
    if log.lines.has_variables:
        details = log.lines.with_variables(details, exchange.variables())
    pool_name = ""
    seconds = 0.0
    if pool is not None:
        pool_name = pool.name
        seconds = runtime.clock() - request.started

    record = (
        runtime.wall_clock(),
        details,
        exchange.address,
        request.method,
        exchange.connection.sent_host,
        exchange.log_target,
        b"%d" % status,
        request.writer.sent_bytes if has_response else 0,  # or it is that of the previous one
        seconds,
        pool_name,
        exchange.tried[-1] if exchange.tried else "",
    )
    log.add(record)

"""Sends gslb's own responses: errors, redirects, fixed responses, and those for its own paths.

The RequestHandler decides which one a request gets, and `http/own_responses.py` builds its bytes. The
request is released before the response is built, since that decides whether the connection closes.
"""

from typing import Protocol

from gslb.balancer.proxy.access_log import log_unserved
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.exchange import HttpExchange, OwnResponse
from gslb.balancer.proxy.request_meter import RequestMeter
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.rules import Rules
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.balancer.routing.rewrite import HeaderEdits
from gslb.http.forwarding import split_message
from gslb.http.own_responses import (
    HEALTH_AGENT,
    READY_PATH,
    REGION_PATHS,
    challenge_response,
    error_response,
    handed_back,
)
from gslb.http.probe_token import FROM_EDGE, has_token
from gslb.http.region_hop import MISDIRECTED
from gslb.model.routes import ErrorPage

# These responses say nothing about how well this region serves requests. Those of a login are counted
# as challenges instead.
_NO_OUTCOME = frozenset(
    {
        "region_failover",
        "stream_moved",
        "wrong_region",
        "maintenance",
        "login_required",
        "login_busy",
        "sign_in",
        "sign_on_refused",
    }
)


class AnsweringHandler(Protocol):
    """What these functions need from the RequestHandler."""

    connection: ClientSide
    meter: RequestMeter
    request: UpstreamRequest
    runtime: Runtime
    writer: ResponseWriter

    @property
    def exchange(self) -> HttpExchange: ...
    @property
    def rules(self) -> Rules: ...
    def error_page(self, status: int) -> ErrorPage | None: ...
    def end_exchange(self) -> None: ...


def count_for_pause(exchange: HttpExchange, status: int) -> None:
    """Mark a request as failed if its status says that the service is in trouble."""
    if status >= 500 or status == 429:
        exchange.failed()


def send_error(
    handler: AnsweringHandler,
    status: int,
    reason: str,
    detail: str,
    fields: bytes | None = None,
    *,
    hands_back: bool = False,
) -> None:
    """Write and log an error. `fields` replace the usual header fields of its status."""
    pool = handler.request.pool
    page = handler.error_page(status)
    exchange = handler.exchange
    # If a standby hands a request back, the region that has sent it counts the outcome.
    if not (hands_back and reason == "not_leader") and reason not in _NO_OUTCOME:
        handler.meter.answered(exchange, status)
        if hands_back:
            handler.meter.handed_back(exchange)
        count_for_pause(exchange, status)
    route_edits = exchange.route.error_edits if exchange.route else None
    handler.end_exchange()
    error = error_response(
        status,
        reason,
        detail,
        exchange.request_id,
        handler.runtime.date,
        close=handler.writer.closing,
        to_head=handler.request.method == b"HEAD",
        fields=fields,
        page=page,
    )
    _write(
        handler,
        exchange,
        handed_back(error) if hands_back else error,
        route_edits or handler.rules.own_edits,
    )
    log_unserved(exchange, MISDIRECTED if hands_back else status, reason, pool)
    handler.connection.response_done()


def send_own_response(handler: AnsweringHandler, response: OwnResponse) -> None:
    """Write and log a redirect or a fixed response."""
    exchange = handler.exchange
    handler.runtime.count_refused(response.status)
    if response.reason not in _NO_OUTCOME:
        handler.meter.answered(exchange, response.status)
    handler.end_exchange()
    _write(handler, exchange, response.build(exchange), response.edits)
    log_unserved(exchange, response.status, response.reason, None, sample=True)
    handler.connection.response_done()


def answer_own_path(handler: AnsweringHandler, exchange: HttpExchange) -> bool:
    """Send the self-report, or the response to a CA. Return False if neither is asked for."""
    if exchange.target in REGION_PATHS:
        if is_own := handler.rules.serves_self_report(exchange):
            _send_self_report(handler, exchange)
        return is_own

    runtime = handler.runtime
    body = runtime.domains.key_authorization(exchange.method, exchange.sent_host, exchange.target)
    if body is None:
        return False
    handler.end_exchange()
    handler.writer.respond(challenge_response(body, runtime.date, close=handler.writer.closing))
    exchange.logged_without_route()
    log_unserved(exchange, 200, "acme_challenge", None)
    handler.connection.response_done()
    return True


def _send_self_report(handler: AnsweringHandler, exchange: HttpExchange) -> None:
    handler.end_exchange()
    is_unready = exchange.target == READY_PATH and not handler.runtime.is_ready
    is_probe = has_token(exchange.head, handler.runtime.clients.probe_tokens)
    if is_probe and FROM_EDGE in exchange.head:
        handler.runtime.count_edge_probe(exchange.head)
    handler.writer.self_report(
        503 if is_unready else 200,
        to_head=exchange.method == b"HEAD",
        padded=HEALTH_AGENT in exchange.head,
        is_probe=is_probe,
    )
    handler.connection.response_done()


def _write(
    handler: AnsweringHandler, exchange: HttpExchange, response: bytes, edits: HeaderEdits | None
) -> None:
    if edits is not None:
        variables = exchange.variables() if edits.has_variables else None
        response = edits.apply_to_message(response, variables)
    if exchange.route and exchange.route.own_response_steps:
        head, body = split_message(response)
        for step in exchange.route.own_response_steps:
            head = step(exchange, head)
        response = head + body
    handler.writer.respond(response)

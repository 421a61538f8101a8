"""A request's state has one owner: no module assigns the attributes of another object that holds it."""

import ast
import inspect
from functools import cache
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from gslb.balancer.proxy.bodies.uploads import UnfinishedRequest
from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.proxy.handler import RequestHandler
from gslb.balancer.proxy.phases import COLLECTING, STREAMING
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.servers.upstream_request import RequestRetries, UpstreamRequest
from gslb.balancer.proxy.tcp.forwarder import TcpSession
from gslb.balancer.retry_policy import RetryState
from gslb.edge.frontdoor.forwarding import ForwardedExchange
from tests.support.proxy.request_phases import watch_phases

ROOT = Path(__file__).parents[3]
FOLDERS = "gslb/balancer/proxy", "gslb/edge/frontdoor"
OWNERS = (
    HttpExchange,
    ForwardedExchange,
    UpstreamRequest,
    RequestRetries,
    RetryState,
    RequestHandler,
    ResponseWriter,
    UnfinishedRequest,
)
# The attributes of the client's connection that belong to its current request.
OF_CONNECTION = {"forwarded_for", "upload", "is_grpc_stream", "_is_invalid", "_chunks"}
# These objects have attributes with the same names, but hold no state of a request.
OTHER_OBJECTS = {"route", "runtime"}
OF_TUNNEL = "client.deadline"  # that of the connection, which has no request any more


def assignments(source: str) -> list[ast.Attribute]:
    nodes = ast.walk(ast.parse(source))
    return [
        one for one in nodes if isinstance(one, ast.Attribute) and not isinstance(one.ctx, ast.Load)
    ]


@cache
def attributes_of(cls: type) -> set[str]:
    assigned = {
        one.attr for one in assignments(inspect.getsource(cls)) if ast.unparse(one.value) == "self"
    }
    return assigned | {*inspect.get_annotations(cls), *getattr(cls, "__slots__", ())}


def foreign_assignments(source: str) -> list[str]:
    """Return the assignments to request state through anything but `self`."""
    state = OF_CONNECTION.union(*map(attributes_of, OWNERS))
    return [
        ast.unparse(one)
        for one in assignments(source)
        if one.attr in state and ast.unparse(one.value) not in {"self", *OTHER_OBJECTS}
        if ast.unparse(one) != OF_TUNNEL
    ]


def test_no_module_assigns_the_request_state_of_another_object():
    paths = [path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py")]
    found = {str(path): foreign_assignments(path.read_text()) for path in paths}
    assert {name: own for name, own in found.items() if own} == {}


@pytest.mark.parametrize(
    "code",
    [
        "request.deadline = 0",
        "self._request.attempt += 1",
        "exchange.server, other = pair",
        "connection.writer.closing = True",
        "del anything.tried_regions",
    ],
)
def test_an_assignment_to_the_request_state_of_another_object_is_recognised(code):
    assert foreign_assignments(code)


@pytest.mark.parametrize(
    ("cls", "method"),
    [(UpstreamRequest, "invalidate_callbacks"), (TcpSession, "_invalidate_callbacks")],
)
def test_attempt_is_raised_in_one_place(cls, method):
    writers = [
        function.name
        for function in ast.walk(ast.parse(inspect.getsource(cls)))
        if isinstance(function, ast.FunctionDef)
        for one in assignments(ast.unparse(function))
        if one.attr == "attempt"
    ]
    assert writers == ["__init__", method]


def new_request() -> UpstreamRequest:
    return UpstreamRequest(Mock(), Mock(), SimpleNamespace(runtime=Mock()), Mock())


def test_begin_resets_all_that_belongs_to_one_request():
    """A new attribute must be reset there, or be listed here with its reason."""
    of_connection = {
        "_connector",
        "_downstream",
        "_handler",
        "runtime",
        "writer",
        "private",
        "attempt",
        "is_check",
    }
    bound_methods = {"fail", "response_head", "send_head"}
    of_a_try = {"_connecting", "deadline", "phase", "server", "started", "tried_at", "upstream"}
    of_a_try |= {"connected_at", "inspects_response", "key"}
    released_at_the_end = {"deadlines", "spooled"}
    of_a_try.add("trace")  # with `tracing`, each request gets a new one before its steps
    own = (
        set(UpstreamRequest.__slots__)
        - released_at_the_end
        - of_connection
        - bound_methods
        - of_a_try
    )

    request = new_request()
    fresh = {name: getattr(request, name) for name in own}
    for name in own:
        setattr(request, name, object())
    request.begin(0)
    assert {name: getattr(request, name) for name in own} == fresh


def test_the_proxys_tests_would_notice_an_illegal_transition(monkeypatch):
    illegal = watch_phases(monkeypatch)
    request = new_request()
    request.collect_until(0.0)
    assert (request.phase, illegal) == (COLLECTING, set())
    request.response_started()
    assert (request.phase, illegal) == (STREAMING, {("COLLECTING", "STREAMING")})


def test_the_proxys_tests_would_notice_a_wait_that_ends_at_a_server(monkeypatch):
    illegal = watch_phases(monkeypatch)
    exchange = HttpExchange(Mock(), b"/", b"")
    exchange.park(0.0)
    assert not illegal
    exchange.failed_open()
    assert illegal == {("PARKED", "FAILING_OPEN")}

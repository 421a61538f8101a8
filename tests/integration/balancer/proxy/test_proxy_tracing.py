"""The spans of requests, what servers are told about them, and the trace in the access log."""

import asyncio
import json
from dataclasses import replace

import pytest

from gslb.balancer.proxy.spans import BATCH_SPANS, SpanRecorder
from gslb.common.spans import Span
from gslb.model import (
    BasicAuth,
    ForwardAuth,
    Queue,
    RequestLogRule,
    Respond,
    Retries,
    Route,
    Spillover,
    Status,
    World,
)
from gslb.model.passwords import parse_users
from gslb.model.tracing import Tracing
from tests.integration.balancer.proxy.auth.sign_on_server import SignOn, guarded, response
from tests.integration.balancer.proxy.frontdoor_cluster import CLIENT, NAMES, request
from tests.support.clocks.async_wait import until
from tests.support.http.http2_client import Http2Client
from tests.support.measuring.cycles import no_cycles
from tests.support.proxy.passwords import authorization, sha1_line
from tests.support.proxy.proxy_harness import (
    OK,
    fields_of,
    one_response,
    parsed,
    plan_of,
    pool_of,
    read_head,
    talk,
)
from tests.support.proxy.region_failover_plans import BOTH_UP, GET, region_plan

pytestmark = pytest.mark.quick_clock

ENDPOINT = "http://127.0.0.1:4318"
TRACE, PARENT = "5a" * 16, "7b" * 8
WANTS_SPANS = f"traceparent: 00-{TRACE}-{PARENT}-01"
STATUS = "http.response.status_code"


@pytest.fixture
def spans(monkeypatch) -> list[Span]:
    """The spans of all nodes, in the order in which they have ended."""
    ended = []
    monkeypatch.setattr(SpanRecorder, "add", lambda _, span: ended.append(span))
    return ended


def traced(plan, sample=1.0, **changes):
    return replace(plan, tracing=Tracing(ENDPOINT, sample), **changes)


def tree(spans, parent_id=""):
    """Each span as its name, status and error, followed by its children."""
    children = [span for span in spans if span.parent_id == parent_id]
    return [
        (
            " ".join(str(part) for part in _outline(span) if part),
            *tree(spans, span.id),
        )
        for span in children
    ]


def _outline(span):
    error = span.attributes.get("error.type")
    return span.name, span.attributes.get(STATUS), error and f"!{error}"


async def ask(proxy, *fields, method="GET", **options):
    return parsed(await talk(proxy.port, request(method, "Connection: close", *fields, **options)))


def traceparent(head):
    return fields_of(head)["traceparent"]


# Spans


async def test_a_request_and_its_try_have_the_attributes_of_the_conventions(start, backend, spans):
    server = await backend()
    proxy = await start(traced(plan_of(pool_of([server]), routes=(Route("web", path="/shop/*"),))))
    secrets = "Authorization: Bearer secret", "Cookie: id=secret"
    target = "/shop/a;jsessionid=secret/b?token=secret"
    await ask(proxy, "User-Agent: curl", *secrets, host="a.example:8080", target=target)

    attempt, whole = spans
    assert (whole.name, whole.kind, whole.parent_id) == ("GET /shop/*", "SERVER", "")
    assert whole.attributes == {
        "http.request.method": "GET",
        "http.route": "/shop/*",
        STATUS: 200,
        "url.scheme": "http",
        "url.path": "/shop/a/b",
        "server.address": "a.example",
        "server.port": 8080,
        "client.address": "127.0.0.1",
        "network.protocol.version": "1.1",
        "user_agent.original": "curl",
        "gslb.request_id": fields_of(server.heads[0])["x-request-id"],
    }
    assert (attempt.name, attempt.kind, attempt.parent_id) == ("GET", "CLIENT", whole.id)
    assert attempt.attributes == {
        "http.request.method": "GET",
        STATUS: 200,
        "url.full": f"http://127.0.0.1:{server.port}/shop/a/b",
        "server.address": "127.0.0.1",
        "server.port": server.port,
        "gslb.pool": "web",
        "gslb.server": "web-1",
    }
    assert whole.started_s <= attempt.started_s <= attempt.ended_s <= whole.ended_s
    assert traceparent(server.heads[0]) == f"00-{whole.trace_id}-{attempt.id}-01"
    assert server.heads[0].startswith(f"GET {target} ".encode())


async def test_each_try_has_a_span_that_its_server_knows(start, backend, spans):
    replies = iter([response(503), b"", OK])

    async def recover(server, reader, writer):
        server.heads.append(await read_head(reader))
        writer.write(next(replies))

    server = await backend(recover)
    pool = pool_of([server], retries=Retries(5, frozenset({"status", "reset"}), frozenset({503})))
    assert (await ask(await start(traced(plan_of(pool))))).status == 200

    assert tree(spans) == [("GET 200", ("GET 503 !503",), ("GET !upstream_closed",), ("GET 200",))]
    tries = spans[:-1]
    assert [one.attributes.get("http.request.resend_count") for one in tries] == [None, 1, 2]
    assert [traceparent(head).split("-")[2] for head in server.heads] == [one.id for one in tries]


async def cut_off(_server, reader, writer):
    await read_head(reader)
    writer.write(OK[:-1])


async def hang_up(_server, reader, _writer):
    await read_head(reader)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"reply": response(404)}, ("POST 404", ("POST 404 !404",))),
        ({"reply": response(500)}, ("POST 500 !500", ("POST 500 !500",))),
        ({"handler": hang_up}, ("POST 502 !upstream_closed", ("POST !upstream_closed",))),
        ({"handler": cut_off}, ("POST 200 !truncated", ("POST 200 !truncated",))),
        (None, ("POST 502 !connect_failed", ("POST !connect_failed",))),
    ],
    ids=["404", "500", "no response", "half a response", "no connection"],
)
async def test_spans_tell_how_a_request_has_failed(
    start, backend, refusing_port, spans, options, expected
):
    server = refusing_port if options is None else await backend(**options)
    proxy = await start(traced(plan_of(pool_of([server], attempts=1))))
    await asyncio.gather(ask(proxy, method="POST"), return_exceptions=True)
    await until(lambda: not proxy.proxy.active)
    assert tree(spans) == [expected]


async def test_own_responses_and_invalid_requests_have_spans(start, backend, spans):
    routes = Route("", path="/fixed", action=Respond(204)), Route("web")
    proxy = await start(traced(plan_of(pool_of([await backend()]), routes=routes)))
    await ask(proxy, target="/fixed")
    await talk(proxy.port, b"GET /?token=secret HTTP/1.1\r\nno field\r\n\r\n")
    await ask(proxy, method="PURGE")
    await ask(proxy, target="/.well-known/gslb")
    assert tree(spans) == [("GET /fixed 204",), ("HTTP 400",), ("HTTP 200", ("HTTP 200",))]
    assert spans[-1].attributes["http.request.method_original"] == "PURGE"
    assert "secret" not in str(spans)


async def test_a_wait_in_the_queue_has_a_span_and_a_client_that_leaves_is_no_error(
    start, backend, spans
):
    slow = SignOn()
    slow.reply = OK
    slow.may_answer.clear()
    server = await backend(slow)
    pool = replace(pool_of([server], max_connections=1), queue=Queue(timeout_s=600))
    proxy = await start(traced(plan_of(pool)))
    _, leaving = await asyncio.open_connection("127.0.0.1", proxy.port)
    leaving.write(request())
    await until(lambda: server.heads)
    second = asyncio.create_task(ask(proxy))
    await until(lambda: len(proxy.proxy.pools["web"].queue))
    leaving.transport.abort()
    await until(lambda: len(spans) >= 2)
    slow.may_answer.set()
    await second
    assert tree(spans) == [("GET", ("GET",)), ("GET 200", ("queue",), ("GET 200",))]
    assert spans[1].attributes["gslb.reason"] == "client_closed"


async def test_the_span_of_a_tunnel_ends_with_it(start, websocket_server, spans):
    proxy = await start(traced(plan_of(pool_of([websocket_server]))))
    reader, writer = await asyncio.open_connection("127.0.0.1", proxy.port)
    upgrade = "Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13"
    writer.write(request("GET", *upgrade, f"Sec-WebSocket-Key: {'A' * 22}==", target="/ws"))
    assert (await one_response(reader))[0] == 101
    assert not spans
    writer.close()
    await until(lambda: len(spans) == 2)
    assert tree(spans) == [("GET 101", ("GET 101",))]


async def test_each_http2_stream_has_its_own_trace(http2, backend, spans):
    proxy = await http2(await backend())
    proxy.proxy.swap(World(traced(proxy.plan), Status()))
    async with Http2Client(proxy.port) as client:
        for stream in [client.request("/a"), client.request("/b")]:
            await client.reply(stream)
    assert tree(spans) == [("GET 200", ("GET 200",))] * 2
    assert len({span.trace_id for span in spans}) == 2
    assert spans[-1].attributes["network.protocol.version"] == "2"


async def test_a_sign_on_has_a_span_with_its_own_tries(start, backend, spans):
    sso, server = await backend(SignOn()), await backend()
    proxy = await start(
        traced(plan_of(pool_of([sso], "sso"), pool_of([server]), routes=(guarded(),)))
    )
    await ask(proxy, "Cookie: session=alice")
    await ask(proxy)
    assert tree(spans) == [
        ("GET 200", ("sign-on", ("GET 202",)), ("GET 200",)),
        ("GET 401", ("sign-on", ("GET 401",))),
    ]
    assert traceparent(sso.heads[0]).split("-")[2] == spans[0].id
    assert spans[0].attributes["url.full"].endswith("/auth")


async def test_a_retry_in_another_region_is_part_of_the_trace(start, backend, spans):
    own, there = await backend(reply=response(500)), await backend()
    other = await start(traced(region_plan("us-east", [there], {"eu-west": 1}), 0.0))
    plan = region_plan("eu-west", [own], {"us-east": other.port}, spillover=Spillover.ALWAYS)
    here = await start(traced(plan), Status(regions=BOTH_UP))
    assert parsed(await talk(here.port, GET)).status == 200
    assert tree(spans) == [("GET 200", ("GET 500 !500",), ("GET 200", ("GET 200", ("GET 200",))))]


async def test_traced_requests_leave_nothing_for_the_garbage_collector(start, backend):
    pools = pool_of([await backend(SignOn())], "sso"), pool_of([await backend()])
    proxy = await start(traced(plan_of(*pools, routes=(guarded(),))))
    await ask(proxy, "Cookie: session=alice")
    with no_cycles():
        await ask(proxy, "Cookie: session=alice")
        await until(lambda: not proxy.proxy.active)


async def test_spans_go_to_control_in_batches_and_are_counted_if_it_is_away(start, backend):
    proxy = await start(plan_of(pool_of([await backend()])))
    sent, answers = [], iter([False, True])
    recorder = SpanRecorder(proxy.proxy.runtime, lambda *batch: sent.append(batch) or next(answers))
    span = Span(TRACE, PARENT, "", "GET", "SERVER", 1.0, 2.0, {"url.path": '/"\n'})
    for _ in range(BATCH_SPANS + 1):
        recorder.add(span)
    recorder.flush()
    assert [batch[1:] for batch in sent] == [(BATCH_SPANS, 0), (1, BATCH_SPANS)]
    assert Span(*json.loads(sent[1][0])) == span


# Who decides


@pytest.mark.parametrize("is_trusted", [False, True])
async def test_only_a_trusted_proxy_can_ask_for_spans(start, backend, spans, is_trusted):
    server = await backend()
    plan = plan_of(pool_of([server]), trusted_proxies=("127.0.0.1/32",) * is_trusted)
    proxy = await start(traced(plan, 0.0))
    await ask(proxy, WANTS_SPANS, "X-Forwarded-Sampling: decided")
    assert tree(spans, PARENT) == [("GET 200", ("GET 200",))] * is_trusted
    assert traceparent(server.heads[0]).split("-")[1::2] == [TRACE, f"0{is_trusted:d}"]


async def run_cluster(cluster, edge, regions, **options):
    """`edge` and `regions` are their samples. None stands for a node without `tracing`."""
    await cluster.run(**options)
    for name in NAMES:
        proxy, plan = cluster.regions[name]
        cluster.regions[name] = proxy, plan if regions is None else traced(plan, regions)
        cluster.region_sees(name)
    if edge is not None:
        cluster.edge_sees(plan=traced(cluster.world.plan, edge))


PROXY = {"mode": "proxy"}


async def test_a_trace_leads_from_the_front_door_past_a_dead_region_to_a_server(cluster, spans):
    await run_cluster(cluster, 1.0, 0.0, door=PROXY)
    cluster.kill("eu")
    assert await cluster.who() == "ap"
    assert tree(spans) == [
        ("GET 200", ("GET !connect_failed",), ("GET 200", ("GET 200", ("GET 200",))))
    ]
    assert [span.attributes.get("gslb.server") for span in spans] == ["eu", "s", None, "ap", None]
    assert spans[2].attributes["client.address"] == CLIENT
    assert "x-forwarded-sampling" not in fields_of(cluster.servers["ap"].heads[0])


async def test_a_region_follows_the_front_doors_decision_not_to_sample(cluster, spans):
    await run_cluster(cluster, 0.0, 1.0, door=PROXY)
    assert await cluster.who("GET", WANTS_SPANS) == "eu"
    assert not spans
    assert traceparent(cluster.servers["eu"].heads[0]).endswith("-00")


async def test_a_client_cant_ask_for_spans_through_an_edge_without_tracing(cluster, spans):
    await run_cluster(cluster, None, 0.0, door=PROXY)
    assert await cluster.who("GET", WANTS_SPANS, "X-Forwarded-Sampling: decided") == "eu"
    assert not spans


async def test_a_region_without_tracing_passes_the_trace_on(cluster, spans):
    await run_cluster(cluster, 1.0, None, door=PROXY)
    assert await cluster.who() == "eu"
    assert traceparent(cluster.servers["eu"].heads[0]).split("-")[2] == spans[0].id


async def test_a_redirect_of_the_front_door_has_a_span(cluster, spans):
    await run_cluster(cluster, None, None, door={"mode": "redirect"})
    reader, writer = await cluster.connect()
    writer.write(request())
    before = (await one_response(reader))[1]
    cluster.edge_sees(plan=traced(cluster.world.plan))
    writer.write(request())
    assert (await one_response(reader))[1]["connection"] == "close"

    status, fields, _ = await cluster.ask()
    assert (status, fields["location"]) == (302, before["location"])
    assert await cluster.who(host="unknown.example") == 421
    assert tree(spans) == [("GET 302",), ("GET 421",)]
    assert spans[0].attributes["gslb.server"] == "eu"


async def test_a_reload_turns_tracing_on_and_off_during_uploads(start, backend, spans):
    server = await backend()
    plan = plan_of(pool_of([server]))
    proxy = await start(plan)
    reader, writer = await asyncio.open_connection("127.0.0.1", proxy.port)
    for new in (traced(plan), traced(plan), replace(plan), replace(plan)):
        writer.write(request("POST", "Expect: 100-continue", body=b"ab")[:-2])
        assert (await one_response(reader))[0] == 100
        proxy.proxy.swap(World(new, Status()))
        writer.write(b"ab")
        assert (await one_response(reader))[0] == 200
    writer.close()
    assert ["traceparent" in fields_of(head) for head in server.heads] == [True, True, True, False]
    assert tree(spans)[:2] == [("POST 200", ("POST 200",))] * 2
    assert server.bodies == [b"ab"] * 4


# The access log


async def lines_of(path, count):
    await until(lambda: path.exists() and path.read_text().count("\n") == count)
    return [json.loads(line) for line in path.read_text().splitlines()]


async def test_the_access_log_has_the_region_and_the_trace_id_even_without_spans(
    start, backend, tmp_path
):
    server, log = await backend(), tmp_path / "access.log"
    plan = plan_of(pool_of([server]), routes=(Route("web", path="/a"),))
    proxy = await start(traced(plan, 0.0, access_log=RequestLogRule(str(log))))
    await ask(proxy)
    await ask(proxy, WANTS_SPANS, target="/unknown")
    served, refused = await lines_of(log, 2)
    assert served["trace_id"] == traceparent(server.heads[0]).split("-")[1]
    assert (refused["trace_id"], refused["region"], served["region"]) == (TRACE, *["eu-west"] * 2)


@pytest.mark.parametrize(
    ("lines", "user"),
    [
        (("Authorization: Bearer x", "X-Email: a@example.com", 'X-User: a"b'), 'a"b'),
        (("Authorization: Bearer x", "X-Email: a@example.com"), "a@example.com"),
        (("Authorization: Bearer x",), ""),
    ],
)
async def test_the_access_log_has_the_user_that_a_sign_on_names(
    start, backend, tmp_path, lines, user
):
    log = tmp_path / "access.log"
    auth = ForwardAuth("sso", "/auth", ("Authorization", "X-Email", "X-User"))
    pools = pool_of([await backend(reply=response(200, *lines))], "sso"), pool_of([await backend()])
    plan = plan_of(*pools, routes=(guarded(auth),))
    await ask(await start(replace(plan, access_log=RequestLogRule(str(log)))), "X-User: forged")
    [line] = await lines_of(log, 1)
    assert (line["user"], line["trace_id"]) == (user, "")


async def test_the_access_log_has_a_user_only_after_the_right_password(start, backend, tmp_path):
    log, auth = tmp_path / "access.log", BasicAuth("/htpasswd")
    plan = plan_of(pool_of([await backend()]), routes=(guarded(auth),))
    proxy = await start(replace(plan, access_log=RequestLogRule(str(log))))
    proxy.proxy.passwords.set_users({auth.file: parse_users(sha1_line("alice", "right")).users})
    for password in ("right", "right", "wrong"):
        await ask(proxy, f"Authorization: {authorization('alice', password).decode()}")
    assert [line["user"] for line in await lines_of(log, 3)] == ["alice", "alice", ""]
    proxy.proxy.passwords.close()
    await until(lambda: all(one.get_name() != "hashing passwords" for one in asyncio.all_tasks()))

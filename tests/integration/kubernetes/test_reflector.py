"""Responses that a real API server can't be made to send on cue. tests/lab/interop/kubernetes has real servers."""

import asyncio
import itertools
import json
import ssl
from dataclasses import replace
from http import HTTPStatus
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from gslb.kubernetes import client, cluster_reflector, reflector
from gslb.kubernetes.objects import HTTP_ROUTES
from gslb.kubernetes.protobuf_events import METADATA_TYPE
from tests.support.config.kubernetes_objects import protobuf_event, route
from tests.support.tls.certificates import Authority

KIND = replace(HTTP_ROUTES, size_max=4)
JSON = "application/json"


def failure(code, retry_after_s=None):
    """The Status that an API server sends, as a body or as the object of an ERROR event."""
    details = {} if retry_after_s is None else {"details": {"retryAfterSeconds": retry_after_s}}
    message = HTTPStatus(code).phrase
    return {"kind": "Status", "status": "Failure", "code": code, "message": message, **details}


def objection(request):
    """The status with which an API server would refuse a request, or None."""
    query = request.query
    if not request.headers.get("Authorization", "").removeprefix("Bearer").strip():
        return 401
    if request.headers["Accept"] not in {JSON, METADATA_TYPE}:
        return 406
    numbers = (query.get(name, "0") for name in ("limit", "timeoutSeconds", "resourceVersion"))
    is_ambiguous = query.get("continue") and query.get("resourceVersion")
    return 400 if is_ambiguous or not all(each.isdecimal() for each in numbers) else None


class Dialogue:
    """The requests for one path, which the test answers one by one. `request` is the waiting one."""

    def __init__(self):
        self.requests = asyncio.Queue()
        self._responses = asyncio.Queue()

    async def handle(self, request):
        self.requests.put_nowait(request)
        response = await self._responses.get()
        if response is None:
            response = web.StreamResponse()
            await response.prepare(request)
            request.transport.close()
        return response

    async def answer(self, *documents, status=200, retry_after_s=None):
        if status != 200:
            documents = [failure(status, retry_after_s)]
        text = "".join(json.dumps(document) + "\n" for document in documents)
        headers = {} if retry_after_s is None else {"Retry-After": str(retry_after_s)}
        await self._send(web.Response(status=status, text=text, content_type=JSON, headers=headers))

    async def answer_with(self, body):
        assert self.request.headers["Accept"] == METADATA_TYPE
        headers = {"Content-Type": "application/vnd.kubernetes.protobuf;stream=watch"}
        await self._send(web.Response(body=body, headers=headers))

    async def _send(self, response):
        self._responses.put_nowait(response)
        self.request = await self.requests.get()
        assert objection(self.request) is None

    async def cut_off(self):
        """Begin the response, and close the connection, as a proxy does."""
        self._responses.put_nowait(None)
        self.request = await self.requests.get()

    def names(self):
        return [item.name for item in self.reflector]


def page(*names, more=""):
    return {
        "metadata": {"resourceVersion": "1", "continue": more},
        "items": [route(name) for name in names],
    }


def event(kind, document):
    document["metadata"]["resourceVersion"] = "2"
    return {"type": kind, "object": document}


@pytest.fixture
async def api(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    issued = authority.issue("127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(issued.certificate, issued.key)
    authority.file.rename(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("first")
    dialogue = Dialogue()
    dialogue.flood = Dialogue()

    async def handle(request):
        return await (dialogue.flood if "/flood/" in request.path else dialogue).handle(request)

    server = RawTestServer(handle)
    await server.start_server(ssl=tls)
    monkeypatch.setenv("GSLB_SERVICE_ACCOUNT", str(tmp_path))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(server.port))
    monkeypatch.setattr(reflector, "RETRY_MIN_S", 0)
    monkeypatch.setattr(client, "THROTTLED_RETRY_S", 0)

    connection = client.KubernetesClient()
    dialogue.reflector = cluster_reflector.ClusterReflector(connection, KIND, lambda: None)
    task = asyncio.create_task(dialogue.reflector.run())
    await dialogue.requests.get()
    yield dialogue
    task.cancel()
    await asyncio.wait([task])
    await connection.close()
    await server.close()


async def test_after_an_expired_watch_only_a_complete_list_replaces_the_objects(api):
    await api.answer(page("old"))
    await api.answer({"type": "ERROR", "object": failure(410)})
    await api.answer(page("a", more="next"))
    assert api.request.query["continue"] == "next"
    await api.answer(status=410)
    assert api.names() == ["old"] and api.reflector.problem
    await api.answer(page("b", more="next"))
    await api.answer(page("c"))
    assert api.names() == ["b", "c"] and not api.reflector.problem


async def test_a_watch_continues_after_its_bookmark_with_the_new_token(api, tmp_path):
    await api.answer(page("a"))
    (tmp_path / "token").write_text("second\n")
    await api.answer(event("BOOKMARK", {"metadata": {}}))
    assert api.request.query["resourceVersion"] == "2"
    assert api.request.headers["Authorization"] == "Bearer second"


async def test_a_watch_that_is_cut_off_continues_without_a_list(api):
    await api.answer(page("a"))
    await api.answer(event("ADDED", route("b")))
    await api.cut_off()
    assert (api.request.query["resourceVersion"], api.reflector.problem) == ("2", "")


async def test_a_throttled_request_is_repeated_but_not_forever(api):
    await api.answer(page("a", more="next"))
    await api.answer(status=429)
    await api.answer(page("b"))
    for _ in range(client.THROTTLED_RETRIES + 1):
        assert (api.names(), api.reflector.problem) == (["a", "b"], "")
        await api.answer(status=429)
    assert "status 429" in api.reflector.problem


@pytest.fixture
def pauses(monkeypatch):
    """The pauses after refusals, which take no time."""
    seconds = []

    async def sleep(delay_s):
        if delay_s > 0:
            seconds.append(delay_s)

    for module in (client, reflector):
        monkeypatch.setattr(module, "asyncio", SimpleNamespace(sleep=sleep))
    return seconds


async def test_a_throttled_request_waits_as_long_as_the_server_asks(api, pauses):
    await api.answer(page("a", more="next"))
    await api.answer(status=429, retry_after_s=32)  # the longest of API Priority and Fairness
    assert (pauses, api.request.query["continue"]) == ([32], "next")


async def test_a_watch_that_is_throttled_midway_continues_without_a_list(api, pauses):
    await api.answer(page("a"))
    await api.answer(event("ADDED", route("b")), {"type": "ERROR", "object": failure(429, 3)})
    assert (pauses, api.request.query["resourceVersion"]) == ([3], "2")
    assert (api.names(), api.reflector.problem) == (["a", "b"], "")


async def test_a_watch_that_stays_throttled_is_a_problem(api, pauses):
    await api.answer(page("a"))
    await api.answer(status=429, retry_after_s=20)
    await api.answer({"type": "ERROR", "object": failure(429, 20)})
    assert (pauses, api.names()) == ([20, 20], ["a"])
    assert "status 429" in api.reflector.problem


@pytest.mark.parametrize(
    ("status", "retry_after_s", "expected"),
    [(503, 5, [5]), (429, 86_400, [client.RETRY_AFTER_MAX_S]), (503, "soon", [])],
)
async def test_the_next_list_after_a_failure_waits_too(
    api, pauses, status, retry_after_s, expected
):
    await api.answer(status=status, retry_after_s=retry_after_s)
    assert pauses == expected and f"status {status}" in api.reflector.problem


async def test_a_list_that_is_cut_off_is_a_problem(api):
    await api.cut_off()
    assert api.reflector.problem not in {"", reflector.NOT_LISTED}


async def test_a_malformed_object_hides_no_other_event(api):
    await api.answer(page("a", "b"))
    await api.answer(
        event("ADDED", route("bad") | {"spec": 7}),
        event("DELETED", route("a")),
        event("MODIFIED", route("b") | {"spec": {}}),
        event("ADDED", route("large") | {"padding": "x" * (3 << 20)}),
    )
    assert api.names() == ["large"]


@pytest.mark.parametrize("document", [[], {}, "text", {"items": [], "metadata": {}}])
async def test_an_invalid_list_is_not_an_empty_one(api, document):
    await api.answer(document)
    assert "invalid response" in api.reflector.problem


async def test_a_page_that_is_too_large_is_requested_in_parts(api, monkeypatch):
    monkeypatch.setattr(client, "PAGE_BYTES_MAX", 1000)
    await api.answer(page(*"abcdef"))
    assert int(api.request.query["limit"]) < client.PAGE_OBJECTS
    assert api.names() == []


async def test_a_missing_kind_is_empty_but_known_objects_outlast_a_restart(api):
    await api.answer(status=404)
    assert not api.reflector.problem
    await api.answer(page("a"))
    for _ in range(reflector.MISSING_LISTS):
        assert api.names() == ["a"]
        await api.answer(status=404)
    assert api.names() == [] and not api.reflector.problem


@pytest.mark.slow
async def test_an_object_that_grows_sixfold_as_json_does_not_stop_the_watch(api):
    large = route("large") | {"padding": "\1" * (3 << 19)}  # as much as etcd stores
    while api.names() == []:
        await api.answer(page() | {"items": [large]})
        assert "invalid" not in api.reflector.problem
    await api.answer(event("DELETED", large))
    assert api.names() == []


def routes_of(namespace, count):
    routes = [route(f"{namespace}-{number}") for number in range(count)]
    for each in routes:
        each["metadata"]["namespace"] = namespace
    return routes


@pytest.mark.parametrize("is_listed", [True, False])
async def test_no_other_namespace_waits_for_the_lists_of_one_that_floods(
    api, monkeypatch, is_listed
):
    monkeypatch.setattr(reflector, "RELIST_S", 0)
    flood = routes_of("flood", 6)
    oldest = [f"flood-{number}" for number in range(4)]
    if is_listed:
        await api.answer(page() | {"items": flood})
    else:
        await api.answer(page())
        await api.answer(*(event("ADDED", each) for each in flood), event("DELETED", flood[0]))
    assert "watch" in (await api.flood.requests.get()).query
    await api.flood.answer(event("DELETED", flood[0]))
    assert "limit" in api.flood.request.query  # its own list, which takes long

    assert api.request.query["fieldSelector"] == "metadata.namespace!=flood"
    await api.answer(event("ADDED", route("a")))
    assert "watch" in api.request.query
    assert api.names() == ["a", *oldest[1:]]
    assert (api.reflector.problem, api.reflector.truncated) == ("", {"flood"})

    assert api.reflector.isolated_problems() == {}
    await api.flood.answer(status=500)
    assert (api.reflector.problem, list(api.reflector.isolated_problems())) == ("", ["flood"])
    await api.flood.answer(page() | {"items": flood[4:]})
    assert (api.names(), api.reflector.truncated) == (["a", "flood-4", "flood-5"], set())


async def test_the_next_list_of_all_namespaces_ends_an_isolation(api):
    await api.answer(page() | {"items": routes_of("flood", 5)})
    await api.answer(status=404)
    assert len(api.names()) == 4 and "404" in api.reflector.problem
    assert "fieldSelector" not in api.request.query
    await api.answer(page("a", more="next"))
    assert api.reflector.problem == reflector.NOT_LISTED
    await api.answer(page() | {"items": routes_of("flood", 1)})
    assert (api.names(), api.request.query["fieldSelector"]) == (["a", "flood-0"], "")


async def test_only_so_many_namespaces_are_isolated(api, monkeypatch):
    monkeypatch.setattr(cluster_reflector, "ISOLATED_MAX", 1)
    await api.answer(page() | {"items": routes_of("flood", 5) + routes_of("other", 5)})
    assert api.request.query["fieldSelector"] == "metadata.namespace!=flood"
    assert (len(api.names()), api.reflector.truncated) == (8, {"flood", "other"})


async def test_only_a_namespace_whose_changes_take_too_long_is_isolated(api, monkeypatch, caplog):
    await api.answer(page())
    await api.answer(*(event("MODIFIED", route("a")) for _ in range(2000)))
    assert api.request.query["fieldSelector"] == ""

    monkeypatch.setattr(reflector, "NAMESPACE_CPU_MAX_S", 0)
    await api.answer(event("ADDED", routes_of("flood", 1)[0]))
    assert api.request.query["fieldSelector"] == "metadata.namespace!=flood"
    assert (await api.flood.requests.get()).query["resourceVersion"] == "2"
    assert api.names() == ["a", "flood-0"]
    assert "httproutes in the namespace flood exceed the limit" in caplog.text


@pytest.mark.parametrize(
    ("used_s", "pause_s"), [(2.0, 2.0), (3600.0, 5.0)], ids=["large object", "paused machine"]
)
async def test_only_an_isolated_namespace_pauses_after_an_expensive_change(
    api, monkeypatch, used_s, pause_s
):
    pauses = asyncio.Queue()
    monkeypatch.setattr(client, "asyncio", SimpleNamespace(sleep=pauses.put))
    flood = routes_of("flood", 5)
    await api.answer(page() | {"items": flood})
    clock = SimpleNamespace(thread_time=itertools.count(step=used_s).__next__)
    monkeypatch.setattr(client, "time", clock)
    await api.answer(event("ADDED", route("a")))
    assert pauses.qsize() == 0
    await api.flood.requests.get()
    await api.flood.answer(event("MODIFIED", flood[0]))
    assert pauses.get_nowait() == pause_s
    assert pauses.empty()


async def stall(dialogue):
    for _ in range(reflector.STALLED_WATCHES):
        assert dialogue.request.headers["Accept"] == "application/json"
        await dialogue.answer()


def framed(message):
    return len(message).to_bytes(4, "big") + message


async def test_a_namespace_that_stalls_the_watch_is_isolated_and_listed(api, caplog):
    await api.answer(page() | {"items": [route("a"), *routes_of("flood", 1)]})
    await stall(api)
    assert api.request.query["resourceVersion"] == "1"
    await api.answer_with(framed(protobuf_event("flood")))
    assert api.request.query["fieldSelector"] == "metadata.namespace!=flood"
    await api.answer(event("ADDED", route("b")))
    assert (api.names(), api.reflector.truncated) == (["a", "b", "flood-0"], set())

    api.flood.request = await api.flood.requests.get()
    await stall(api.flood)
    await api.flood.answer(page() | {"items": routes_of("flood", 2)})
    assert api.names() == ["a", "b", "flood-0", "flood-1"]
    assert "ends each watch of /apis/gateway.networking.k8s.io/v1/namespaces/flood/" in caplog.text


@pytest.mark.parametrize(
    "response", [b"", framed(protobuf_event("flood"))], ids=["none", "no room"]
)
async def test_a_stalled_watch_otherwise_leads_to_a_new_list(api, monkeypatch, response):
    monkeypatch.setattr(cluster_reflector, "ISOLATED_MAX", 0)
    await api.answer(page("a"))
    await stall(api)
    await api.answer_with(response)
    await api.answer(page("b"))
    assert api.names() == ["b"]


@pytest.mark.parametrize(
    "message",
    [protobuf_event("flood", b"ERROR"), protobuf_event("flood").replace(b"k8s\0", b"k8s\1")],
    ids=["a Status", "another envelope"],
)
async def test_no_namespace_is_read_from_what_is_no_object(api, message):
    await api.answer(page("a"))
    await stall(api)
    await api.answer_with(framed(message))
    assert "watch" not in api.request.query


async def test_watches_that_end_on_time_have_not_stalled(api, monkeypatch):
    monkeypatch.setattr(reflector, "WATCH_S", 0)
    await api.answer(page("a"))
    await stall(api)
    await stall(api)
    assert "watch" in api.request.query

"""The same malformed messages through gslb, nginx and HAProxy.

gslb accepts no request that one of them refuses, and delivers each response that both deliver. What reaches the backend
(or the client) is read by the simple, strict parsers of this file. STATED and REFUSED name the exceptions, each with
its reason; a reason that is not needed fails as well.
"""

import asyncio
import contextlib
import re
from dataclasses import dataclass, field

import pytest

from tests.integration.balancer.proxy.malformed.allowed import ALLOWED
from tests.integration.balancer.proxy.malformed.chunks import CHUNKS
from tests.integration.balancer.proxy.malformed.framing import FRAMING
from tests.integration.balancer.proxy.malformed.heads import HOSTS, LIMITS, LINES, REQUEST_LINES
from tests.integration.balancer.proxy.malformed.odd_responses import ODD
from tests.integration.balancer.proxy.malformed.responses import BAD_HEADS, TRUNCATED
from tests.support.proxy.proxy_harness import (
    OK,
    Backend,
    Handler,
    fields_of,
    plan_of,
    pool_of,
    read_body,
    read_head,
)
from tests.support.proxy.reference_proxies import REFERENCE_PROXIES, reference_proxy

WAIT_S = 1.5  # for an answer: longer than nginx and HAProxy wait
REQUESTS = {
    name: row[0]
    for table in (FRAMING, LINES, HOSTS, REQUEST_LINES, LIMITS, CHUNKS)
    for name, row in table.items()
}
REQUESTS |= {f"allowed: {name}": request for name, (request, _) in ALLOWED.items()}

Whole = tuple[bytes, bytes, bytes]  # method, target, body


@dataclass
class Recorder:
    """A backend that notes each whole request, and each connection whose bytes it can't read."""

    whole: list[Whole] = field(default_factory=list)
    unreadable: int = 0

    async def __call__(
        self, backend: Backend, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        while True:
            head = await read_head(reader)
            try:
                method, target, version = head.partition(b"\r\n")[0].split(b" ")
                assert version in (b"HTTP/1.1", b"HTTP/1.0")
                body = await read_body(reader, head)
            except ValueError, AssertionError:
                self.unreadable += 1
                return
            self.whole.append((method, target, body))
            writer.write(OK)
            await writer.drain()


async def exchange(port: int, request: bytes) -> bytes:
    """Sends one message; what comes back until the end, a whole answer, or WAIT_S."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    received = b""
    with contextlib.suppress(ConnectionError, TimeoutError):
        async with asyncio.timeout(WAIT_S):
            writer.write(request)
            while not received.endswith(b"\r\n\r\nok"):
                piece = await reader.read(65_536)
                if not piece:
                    break
                received += piece
    writer.close()
    return received


async def reaching(port: int, recorder: Recorder) -> dict[str, list[Whole]]:
    """What of each request reaches the backend whole."""
    results = {}
    for name, request in REQUESTS.items():
        recorder.whole = []
        await exchange(port, request)
        results[name] = recorder.whole
    return results


# what nginx or HAProxy refuses and gslb lets pass, with the reason
URL = "RFC 9112 §3.2.2: the target's authority replaces Host; HAProxy asks for both to be equal"
ASTERISK = "RFC 9112 §3.2.4: OPTIONS * is a request to the server; nginx knows none"
DOTS = "a target is forwarded as it came and routed by the same bytes; nginx, which resolves dots, refuses the root's"
STATED = {
    ("haproxy", "allowed: absolute-form"): URL,
    ("haproxy", "allowed: absolute-form without path"): URL,
    ("haproxy", "allowed: absolute-form with query alone"): URL,
    ("haproxy", "allowed: absolute-form with another Host"): URL,
    ("haproxy", "allowed: absolute asterisk"): URL,
    ("nginx", "allowed: asterisk of OPTIONS"): ASTERISK,
    ("nginx", "allowed: asterisk of OPTIONS with a length"): ASTERISK,
    (
        "nginx",
        "allowed: longest target",
    ): "our limit is 8 KiB for the target, nginx's for the whole line",
    ("nginx", "allowed: dot segments above the root"): DOTS,
    ("nginx", "allowed: encoded dot segments"): DOTS,
    ("nginx", "allowed: length with a tab"): "RFC 9110 §5.5: a tab is whitespace before a value",
    (
        "haproxy",
        "allowed: byte over 127 in the query",
    ): "many clients send them",
    (
        "haproxy",
        "allowed: trailers that frame",
    ): "RFC 9110 §6.5.1 lets them be dropped, and so they are, as by nginx",
}


@pytest.mark.needs("nginx", "haproxy")
async def test_no_request_is_accepted_that_nginx_or_haproxy_refuses(start, backend, tmp_path):
    recorders = {name: Recorder() for name in ("gslb", *REFERENCE_PROXIES)}
    backends = {name: await backend(recorder) for name, recorder in recorders.items()}
    ports = {"gslb": (await start(plan_of(pool_of([backends["gslb"]])))).port}
    with contextlib.ExitStack() as stack:
        for name in REFERENCE_PROXIES:
            ports[name] = stack.enter_context(
                reference_proxy(name, tmp_path / name, backends[name].port)
            )
        seen = await asyncio.gather(
            *(reaching(ports[name], recorder) for name, recorder in recorders.items())
        )
    results = dict(zip(recorders, seen, strict=True))
    ours = {name: messages for name, messages in results["gslb"].items() if messages}
    assert set(ours) == {f"allowed: {name}" for name in ALLOWED}
    assert [name for name, messages in ours.items() if len(messages) != 1] == []
    assert recorders["gslb"].unreadable == 0
    passed = {
        (proxy_name, name)
        for proxy_name in REFERENCE_PROXIES
        for name in ours
        if not results[proxy_name][name]
    }
    assert passed == {(proxy_name, name) for proxy_name, name in STATED if name in REQUESTS}
    for name, [(method, target, body)] in ours.items():
        if messages := results["nginx"][name]:  # what both let pass is the same to the server
            assert (messages[0][0], messages[0][2]) == (method, body), name
            assert messages[0][1] == target or name == "allowed: absolute asterisk"
    everywhere = [name for name in REQUESTS if all(results[proxy][name] for proxy in results)]
    assert len(everywhere) >= 30  # they do refuse


# Responses

RESPONSES = {f"head: {name}": row[0] for name, row in BAD_HEADS.items()}
RESPONSES |= {f"body: {name}": row[0] for name, row in TRUNCATED.items()}
RESPONSES |= {f"odd: {name}": row[0] for name, row in ODD.items()}
# what nginx and HAProxy deliver, and gslb does not
REFUSED = {
    "head: code of two digits": "it has no meaning",
    "head: code of four digits": "it has no meaning",
    "head: code 000": "it has no meaning",
    "head: code 099": "it has no meaning",
    "head: control byte in the reason": "it is a NUL, at which some parsers end",
    "body: chunked, extension too long": "a line of 3,000 bytes for a chunk's size is an attack",
}
_WHOLE_CHUNKS = re.compile(rb"(?:.*\n)?0+\r\n(?:[^\r\n]+\r\n)*\r\n", re.DOTALL).fullmatch


def taken(answer: bytes, *, to_head: bool) -> bool:
    """Whether a client takes this for a whole response that the server made."""
    while answer.startswith(b"HTTP/1.1 1"):
        answer = answer.partition(b"\r\n\r\n")[2]
    head, end, body = answer.partition(b"\r\n\r\n")
    if not end or not head.startswith(b"HTTP/1.1 ") or head[9:12] in (b"500", b"502", b"504"):
        return False
    fields = fields_of(head + end)
    if to_head or head[9:12] in (b"204", b"304"):
        return True
    if "content-length" in fields:
        return len(body) >= int(fields["content-length"])
    return "transfer-encoding" not in fields or _WHOLE_CHUNKS(body) is not None


async def coming_back(port: int, script: dict[str, bytes]) -> dict[str, bool]:
    """Which of the servers' answers a client takes for whole."""
    results = {}
    for name, answer in RESPONSES.items():
        script["answer"] = answer
        method = b"HEAD" if name.startswith("odd: HEAD") else b"GET"
        received = await exchange(
            port, method + b" / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n"
        )
        results[name] = taken(received, to_head=method == b"HEAD")
    return results


def scripted(script: dict[str, bytes]) -> Handler:
    async def handler(
        _backend: Backend, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        await read_head(reader)
        writer.write(script["answer"])
        await writer.drain()

    return handler


@pytest.mark.needs("nginx", "haproxy")
async def test_a_response_that_nginx_and_haproxy_deliver_is_delivered(start, backend, tmp_path):
    scripts: dict[str, dict[str, bytes]] = {name: {} for name in ("gslb", *REFERENCE_PROXIES)}
    backends = {name: await backend(scripted(script)) for name, script in scripts.items()}
    ports = {"gslb": (await start(plan_of(pool_of([backends["gslb"]])))).port}
    with contextlib.ExitStack() as stack:
        for name in REFERENCE_PROXIES:
            ports[name] = stack.enter_context(
                reference_proxy(name, tmp_path / name, backends[name].port)
            )
        seen = await asyncio.gather(
            *(coming_back(ports[name], script) for name, script in scripts.items())
        )
    results = dict(zip(scripts, seen, strict=True))
    ours = {name for name, messages in results["gslb"].items() if messages}
    assert ours == {f"odd: {name}" for name in ODD}
    assert {
        name for name in RESPONSES if results["nginx"][name] and results["haproxy"][name]
    } - ours == REFUSED.keys()
    assert {
        name for name in ours if not (results["nginx"][name] or results["haproxy"][name])
    } == set()

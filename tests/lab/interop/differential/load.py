"""Plays the clients of a scenario against one proxy, and records what each request got. No request is repeated."""

import asyncio
import contextlib
import gc
import hashlib
import signal
import sys
import time
from collections.abc import Awaitable
from dataclasses import dataclass, field
from http import HTTPStatus

import ngh2
import uvloop

from tests.lab.interop.differential import wire
from tests.lab.interop.differential.connections import (
    Endpoint,
    Http1Connection,
    Http2Connection,
    connect,
    tls_context,
)
from tests.lab.interop.differential.scenario import (
    Cancel,
    Framing,
    Group,
    Kind,
    Scenario,
    content,
    content_digest,
    response_key,
)
from tests.lab.interop.differential.server import encode_answer, padding
from tests.support.clusters.default_cluster import Listeners, Site
from tests.support.clusters.sandbox import patience

CONTINUE_WAIT_S = 1.0  # then the body is sent anyway, as by curl
CANCEL_AFTER_S = 0.2
OPENING_MAX = 20  # connections that are opened at a time before a burst
KEYS_PER_GROUP = 100_000
WEBSOCKET_KEY = "dGhlIHNhbXBsZSBub25jZQ=="
ERRORS = (*wire.CONNECTION_ERRORS, ngh2.NGH2Error)


@dataclass(frozen=True)
class Outcome:
    """What a request got. Two proxies did the same if the outcomes are equal."""

    status: int = 0
    received: str = ""  # what the server has reported about the request
    padding_bytes: int = 0
    digest: str = ""  # of the response's body
    error: str = ""

    def difference(self, other: Outcome) -> str:
        if self.status != other.status or self.error:
            return f"{self.status or ''} {self.error}".strip()
        if self.received != other.received:
            return "the server got another request"
        return "another body" if self.digest != other.digest else "other header fields"


UNFINISHED = Outcome(error="unfinished at the deadline")


@dataclass
class Run:
    """The outcomes by the key of the request. Requests that their client cancels have none."""

    outcomes: dict[int, Outcome] = field(default_factory=dict)
    duration_s: float = 0
    # when each complete request began to send its last part, by time.monotonic
    completed_at: dict[int, float] = field(default_factory=dict)


def expected_outcomes(scenario: Scenario) -> dict[int, Outcome]:
    """What each request would get without a proxy."""
    return {
        key: _expected(group, key)
        for number, group in enumerate(scenario.groups)
        if group.cancel is Cancel.NEVER
        for key in range(number * KEYS_PER_GROUP, number * KEYS_PER_GROUP + group.requests)
    }


def _expected(group: Group, key: int) -> Outcome:
    answer = group.answer
    upload_digest = content_digest(key, group.upload_bytes)
    if group.kind is Kind.WEBSOCKET:
        return Outcome(HTTPStatus.SWITCHING_PROTOCOLS, digest=upload_digest)
    return Outcome(
        answer.status,
        received="" if answer.early else f"{group.cookie_bytes} {upload_digest}",
        padding_bytes=sum(len(value) for _, value in padding(answer.head_bytes)),
        digest=content_digest(
            response_key(key), 0 if group.method == "HEAD" else answer.size_bytes
        ),
    )


def run_load[T](load: Awaitable[T]) -> T:
    """Runs it in uvloop. TERM and HUP cancel it: uvloop would take an exception of theirs for that of a connection."""

    async def run() -> T:
        loop = asyncio.get_running_loop()
        task = asyncio.current_task()
        with contextlib.ExitStack() as restore:
            for number in (signal.SIGTERM, signal.SIGHUP):
                previous = signal.signal(number, lambda *_: loop.call_soon_threadsafe(task.cancel))
                restore.callback(signal.signal, number, previous)
            return await load

    gc.collect()
    # with thousands of tasks, frequent collections take more time than the requests
    gc.set_threshold(200_000)
    try:
        return uvloop.run(run())
    except asyncio.CancelledError:
        sys.exit("stopped by a signal")


async def play(scenario: Scenario, site: Site, listeners: Listeners, deadline_s: float) -> Run:
    """Starts all clients at once, and stops those that haven't finished after `deadline_s`."""
    run = Run()
    clients = []
    served = Gate(sum(group.clients for group in scenario.groups if not group.stalls))
    contexts = {http2: tls_context(http2=http2) for http2 in (False, True)}
    for number, group in enumerate(scenario.groups):
        gate = Gate(group.clients)
        for index in range(group.clients):
            endpoint = Endpoint(
                listeners.host,
                listeners.port(tls=group.tls, http2=group.http2),
                source=site.addresses.client(0 if group.one_address else 1 + len(clients)),
                tls=contexts[group.http2] if group.tls else None,
                reads_slowly=group.read_bytes_per_s > 0,
            )
            first_key = number * KEYS_PER_GROUP + index * group.streams * group.rounds
            clients.append(Client(group, endpoint, first_key, gate, served, run))
    started_s = time.monotonic()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(deadline_s), asyncio.TaskGroup() as tasks:
            for client in clients:
                tasks.create_task(client.run())
    run.duration_s = time.monotonic() - started_s
    return run


class Gate:
    """Opens when all of its clients have arrived."""

    def __init__(self, clients: int) -> None:
        self._missing = clients
        self._is_open = asyncio.Event()
        self.opening = asyncio.Semaphore(OPENING_MAX)

    def count(self) -> None:
        """Counts a client that doesn't wait."""
        self._missing -= 1
        if not self._missing:
            self._is_open.set()

    async def arrive(self) -> None:
        self.count()
        await self.wait()

    async def wait(self) -> None:
        await self._is_open.wait()


class Client:
    """One client of a group. If its connection is closed between two requests, it opens another one."""

    def __init__(
        self, group: Group, endpoint: Endpoint, first_key: int, gate: Gate, served: Gate, run: Run
    ) -> None:
        self._group = group
        self._endpoint = endpoint
        self._first_key = first_key
        self._gate = gate
        self._served = served  # opens when all clients that don't stall have finished
        self._run = run
        self._connections: list[Http1Connection | Http2Connection] = []
        self._connecting = asyncio.Lock()

    async def run(self) -> None:
        group = self._group
        try:
            await asyncio.sleep(group.starts_after_s)
            if group.burst:
                async with self._gate.opening:
                    await self._warm_up()
                await self._gate.arrive()
            keys = range(self._first_key, self._first_key + group.streams * group.rounds)
            async with asyncio.TaskGroup() as tasks:
                for stream in range(group.streams):
                    tasks.create_task(self._request_each(keys[stream :: group.streams]))
        finally:
            for connection in self._connections:
                connection.abort()
            if not group.stalls:
                self._served.count()

    async def _connection(self) -> Http1Connection | Http2Connection:
        async with self._connecting:
            if not self._connections or not self._connections[-1].is_open:
                self._connections.append(await connect(self._endpoint, http2=self._group.http2))
            return self._connections[-1]

    async def _warm_up(self) -> None:
        with contextlib.suppress(*ERRORS):  # only the requests after it count
            await get(await self._connection(), "/")

    async def _request_each(self, keys: range) -> None:
        request = self._websocket if self._group.kind is Kind.WEBSOCKET else self._http
        for key in keys:
            try:
                self._run.outcomes[key] = await request(key)
            except ERRORS as error:
                self._run.outcomes[key] = Outcome(error=describe_error(error))

    async def _http(self, key: int) -> Outcome:
        group = self._group
        has_body = group.method in {"POST", "PUT"}
        fields = [("cookie", "c=".ljust(group.cookie_bytes, "c"))] if group.cookie_bytes else []
        fields += group.fields
        if group.kind is Kind.DUPLEX:
            fields.append(("x-message-bytes", str(group.upload_bytes)))
        elif has_body and group.framing is Framing.LENGTH:
            fields.append(("content-length", str(group.announced_bytes or group.upload_bytes)))
        if group.expect_continue:
            fields.append(("expect", "100-continue"))
        target = f"/{group.kind}/{key}?{encode_answer(group.answer)}"
        if not group.upload_bytes:
            self._run.completed_at[key] = time.monotonic()
        request = (await self._connection()).start(group.method, target, fields, has_body=has_body)
        may_send = asyncio.Event()
        upload = None
        try:
            if group.cancel is Cancel.UPLOAD:
                await self._upload(request, key, group.upload_bytes // 2)
                return Outcome(error="cancelled")
            if has_body and group.sends_first:
                await self._upload_without_reading(request, key)
            elif has_body:
                upload = asyncio.create_task(self._upload_while_reading(request, key, may_send))
            timeout_s = group.timeout_s and group.timeout_s * patience()
            async with asyncio.timeout(
                CANCEL_AFTER_S if group.cancel is Cancel.WAIT else timeout_s
            ):
                return await self._download(request, may_send)
        finally:
            if upload is not None:
                upload.cancel()
            request.close()

    async def _upload(self, request, key: int, size_bytes: int) -> None:
        group = self._group
        completes = size_bytes == group.upload_bytes and group.kind is not Kind.DUPLEX
        pace = wire.Pace(group.write_bytes_per_s)
        for number, piece in enumerate(content(key, size_bytes, pace.piece_bytes)):
            if number:
                await pace.wait(pace.piece_bytes)
            is_last = (number + 1) * pace.piece_bytes >= size_bytes
            unsent = await self._stall(request, piece) if is_last and group.stalls else piece
            if is_last and completes:
                self._run.completed_at[key] = time.monotonic()
            await request.send(unsent)
        if completes:
            await request.finish()

    async def _stall(self, request, piece: bytes) -> bytes:
        """Sends all but the last byte, which it returns when the other clients have finished."""
        if len(piece) > 1:  # an empty chunk would end the body
            await request.send(piece[:-1])
        await self._served.wait()
        return piece[-1:]

    async def _upload_without_reading(self, request: Http1Connection, key: int) -> None:
        request.writer.transport.pause_reading()
        await self._upload(request, key, self._group.upload_bytes)
        request.writer.transport.resume_reading()

    async def _upload_while_reading(self, request, key: int, may_send: asyncio.Event) -> None:
        if self._group.expect_continue:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CONTINUE_WAIT_S):
                    await may_send.wait()
        with contextlib.suppress(*ERRORS):  # the response decides
            await self._upload(request, key, self._group.upload_bytes)

    async def _download(self, request, may_send: asyncio.Event) -> Outcome:
        group = self._group
        status, fields = await request.read_head()
        while status == HTTPStatus.CONTINUE:
            may_send.set()
            status, fields = await request.read_head()
        digest = hashlib.sha256()
        size_bytes = 0
        async with contextlib.aclosing(
            request.read_body(wire.Pace(group.read_bytes_per_s, group.slow_for_s))
        ) as body:
            async for piece in body:
                digest.update(piece)
                size_bytes += len(piece)
                if group.cancel is Cancel.DOWNLOAD and size_bytes >= group.answer.size_bytes // 2:
                    return Outcome(error="cancelled")
                if (
                    group.kind in {Kind.EVENTS, Kind.DUPLEX}
                    and size_bytes >= group.answer.size_bytes
                ):
                    break
        return Outcome(
            status,
            received=fields.get("x-received", ""),
            padding_bytes=sum(
                len(value) for name, value in fields.items() if name.startswith("x-padding-")
            ),
            digest=digest.hexdigest(),
            error=fields.get("x-gslb-error", ""),
        )

    async def _websocket(self, key: int) -> Outcome:
        """All WebSockets of the group are open before the first one sends a message."""
        upgrade = [
            ("upgrade", "websocket"),
            ("connection", "upgrade"),
            ("sec-websocket-key", WEBSOCKET_KEY),
            ("sec-websocket-version", "13"),
        ]
        try:
            connection = await self._connection()
            status, fields = await connection.start(
                "GET", f"/websocket/{key}", upgrade, has_body=False
            ).read_head()
        except ERRORS:
            await self._gate.arrive()
            raise
        await self._gate.arrive()
        if status != HTTPStatus.SWITCHING_PROTOCOLS:
            return Outcome(status, error=fields.get("x-gslb-error", ""))
        if fields.get("sec-websocket-accept") != wire.websocket_accept(WEBSOCKET_KEY):
            raise wire.ProtocolError("wrong Sec-WebSocket-Accept")
        digest = hashlib.sha256()
        pace = wire.Pace(self._group.write_bytes_per_s)
        for message in content(key, self._group.upload_bytes, pace.piece_bytes):
            digest.update(await _echo(connection, wire.WEBSOCKET_BINARY, message))
            await pace.wait(len(message))
        await _echo(connection, wire.WEBSOCKET_CLOSE, (1000).to_bytes(2))
        return Outcome(status, digest=digest.hexdigest())


async def _echo(connection: Http1Connection, opcode: int, payload: bytes) -> bytes:
    await wire.write(connection.writer, wire.encode_frame(opcode, payload, masked=True))
    returned_opcode, returned = await wire.read_frame(connection.reader)
    if returned_opcode != opcode:
        raise wire.ProtocolError(f"a WebSocket frame with opcode {returned_opcode}")
    return returned


async def get(
    connection: Http1Connection | Http2Connection, target: str
) -> tuple[int, dict[str, str]]:
    """Sends a GET, and returns the status and the fields when the response is complete."""
    with contextlib.closing(connection.start("GET", target, [], has_body=False)) as request:
        head = await request.read_head()
        async for _ in request.read_body(wire.Pace(0)):
            pass
        return head


def describe_error(error: Exception) -> str:
    if isinstance(error, asyncio.IncompleteReadError):
        return "the connection was closed"
    return f"{type(error).__name__}: {getattr(error, 'strerror', None) or error}"

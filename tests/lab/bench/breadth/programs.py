"""Other people's clients: h2load, curl, Node's fetch, grpcio and dnsperf."""

import random
import re
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path

import grpc

from tests.lab.bench.breadth.clients import BROWSER, traceparent
from tests.lab.bench.breadth.target import Load, Target
from tests.lab.bench.machine import NotMeasuredError
from tests.lab.bench.proxy.scenarios import HOST


def _run(*command: object) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, check=False, timeout=120)
    if done.returncode != 0:
        raise NotMeasuredError(f"{words[0]} failed: {(done.stderr or done.stdout)[-300:]}")
    return done.stdout


def _upload_file(target: Target, size: int) -> Path:
    path = target.folder / f"upload-{size}"
    if not path.exists():
        path.write_bytes(bytes(size))
    return path


def h2load(
    *paths: str,
    count: int = 1600,
    connections: int = 4,
    streams: int = 8,
    fields: Iterable[tuple[str, str]] = (),
    upload_bytes: int = 0,
    units_each: int = 1,
) -> Load:
    """HTTP/2, or HTTP/1.1 without TLS. The handshakes count. A response is `units_each` of work."""
    headers = [f"--header={name.lower()}: {value}" for name, value in (*BROWSER.items(), *fields)]

    def load(target: Target) -> None:
        options = ["-n", count, "-c", connections, "-m", streams, *headers]
        options += ["-d", _upload_file(target, upload_bytes)] if upload_bytes else []
        options += [
            f"--connect-to={target.address}:{target.port}",
            *([] if target.ca else ["--h1"]),
        ]
        urls = [f"{'https' if target.ca else 'http'}://{HOST}{path}" for path in paths]
        with target.measuring(count * units_each):
            output = _run("h2load", *options, *urls)
        if f" {count} succeeded" not in output or f" {count} 2xx" not in output:
            raise NotMeasuredError(f"wrong responses: {output[-600:]}")

    return load


def curl_uploads(size: int, count: int) -> Load:
    """From 1 MiB, curl sends `Expect: 100-continue`."""

    def load(target: Target) -> None:
        body = f"@{_upload_file(target, size)}"
        options = "--disable", "--silent", "--show-error", "--noproxy", "*", "--data-binary", body
        with target.measuring(count):
            lengths = _run("curl", *options, f"{target.url}/[1-{count}]")
        if lengths != str(size) * count:
            raise NotMeasuredError(f"wrong responses: {lengths[:200]}")

    return load


def node_fetch(target: Target) -> None:
    clients, each = 8, 75
    with target.measuring(clients * each):
        _run("node", Path(__file__).with_name("fetch.js"), target.url, clients, each)


def grpc_calls(size: int, count: int, *, is_stream: bool = False) -> Load:
    """Calls with a deadline and a trace ID, eight at a time. In a stream, each of 100 messages is a unit."""
    message = bytes(size)

    def eight_calls(channel: grpc.Channel, rng: random.Random) -> list[bytes]:
        if is_stream:
            start = channel.unary_stream("/bench.Bench/Repeat")
        else:
            start = channel.unary_unary("/bench.Bench/Echo").future
        calls = [start(message, 60, [("traceparent", traceparent(rng))]) for _ in range(8)]
        return [reply for call in calls for reply in (call if is_stream else [call.result()])]

    def load(target: Target) -> None:
        credentials = grpc.ssl_channel_credentials(target.ca.read_bytes())
        settings = [("grpc.ssl_target_name_override", HOST), ("grpc.enable_http_proxy", 0)]
        replies = 100 if is_stream else 1
        with grpc.secure_channel(
            f"{target.address}:{target.port}", credentials, settings
        ) as channel:
            grpc.channel_ready_future(channel).result(30)
            with target.measuring(count * replies):
                for _ in range(count // 8):
                    if eight_calls(channel, target.rng) != [message] * 8 * replies:
                        raise NotMeasuredError("wrong replies")

    return load


def dnsperf(
    question: Callable[[random.Random], str], *options: str, rcode: str = "NOERROR"
) -> Load:
    """Queries with EDNS, 16 at a time."""
    count = 6000

    def load(target: Target) -> None:
        file = target.folder / "queries"
        file.write_text("".join(f"{question(target.rng)}\n" for _ in range(count)))
        server = "-s", target.address, "-p", target.port
        with target.measuring(count):
            output = _run(
                "dnsperf", *server, "-d", file, "-n", 1, "-q", 16, "-c", 4, "-e", *options
            )
        if not re.search(rf"Response codes:\s+{rcode} {count} ", output):
            raise NotMeasuredError(f"answers were not all {rcode}: {output[-600:]}")

    return load

"""The scenarios: fixed ones for the faults that were once found, and one for each seed."""

import math
import random
from dataclasses import replace

from tests.lab.interop.differential.scenario import (
    KB,
    MB,
    Answer,
    Cancel,
    Framing,
    Group,
    Kind,
    Route,
    Scenario,
    Server,
)

CONCURRENT_MAX = 5_000  # requests of a scenario at a time
BODY_MAX_BYTES = 100 * MB
TOTAL_MAX_BYTES = 2_000 * MB
SLOW_MAX_S = 6.0  # for the bodies of a client, so that many scenarios fit into a run

_AFTER_1_S = Answer(delay_s=1)
_UPLOAD = Group(method="POST", upload_bytes=MB)
_REFUSED = replace(
    _UPLOAD, upload_bytes=20 * MB, sends_first=True, answer=Answer(status=401, early=True)
)
_SLOW_POST = Group(
    clients=500, one_address=True, method="POST", upload_bytes=30 * KB, answer=Answer(delay_s=2)
)
_WEBSOCKETS = Group(
    clients=4500, one_address=True, kind=Kind.WEBSOCKET, upload_bytes=2, write_bytes_per_s=1
)
# longer than `timeouts.idle`
_SLOW_DOWNLOAD = Group(slow_for_s=66, answer=Answer(size_bytes=20 * MB))
# Both take 36 s, and gunicorn kills a worker that spends 30 s on a request.
_PHONE_DOWNLOAD = replace(_SLOW_DOWNLOAD, clients=2, read_bytes_per_s=125 * KB, slow_for_s=36)
_PHONE_UPLOAD = replace(_UPLOAD, clients=2, upload_bytes=9 * MB, write_bytes_per_s=250 * KB)
# Django reads it as empty, unless the proxy adds a Content-Length.
_CHUNKED_POST = replace(_UPLOAD, upload_bytes=2 * MB, framing=Framing.CHUNKED)
_CHUNKED_POSTS = (
    _CHUNKED_POST,
    replace(_CHUNKED_POST, tls=True, write_bytes_per_s=MB),
    replace(_CHUNKED_POST, tls=True, http2=True),
)
_STALLED = Group(clients=12, one_address=True, method="POST", upload_bytes=2 * KB, stalls=True)
_ABANDONED = replace(_STALLED, upload_bytes=240 * KB, cancel=Cancel.UPLOAD)
_VISITORS = Group(clients=8, starts_after_s=1.6, timeout_s=15)
_PAUSED_JSON = replace(
    _STALLED, clients=1, fields=(("content-type", "application/json"),), framing=Framing.CHUNKED
)
_DUPLEX = Group(
    tls=True,
    http2=True,
    kind=Kind.DUPLEX,
    method="POST",
    fields=(("content-type", "application/connect+proto"),),
    upload_bytes=100 * KB,
    timeout_s=15,
)
# With these, a proxy might take an upload for a stream.
_STREAM_FIELDS = (
    ("content-range", "bytes 0-999/*"),
    ("upload-offset", "0"),
    ("tus-resumable", "1.0.0"),
    ("x-accel-buffering", "no"),
    ("accept", "text/event-stream"),
    ("te", "trailers"),
)
_UPGRADE = (("connection", "upgrade"), ("upgrade", "websocket"))
_CONTENT_TYPES = (
    "application/json",
    "application/grpc",
    "application/connect+proto",
    "multipart/form-data; boundary=b",
    "video/mp2t",
)

FIXED = {
    scenario.name: scenario
    for scenario in (
        Scenario(
            "burst",
            Route.FRONT_DOOR,
            (Group(clients=1000, burst=True, answer=Answer(delay_s=0.2)),),
        ),
        Scenario(
            "no-servers", Route.ACROSS_REGIONS, (Group(clients=1000, answer=Answer(delay_s=0.2)),)
        ),
        Scenario(
            "uploads-one-address", Route.DIRECT, (replace(_UPLOAD, clients=40, one_address=True),)
        ),
        Scenario("uploads-many-addresses", Route.FRONT_DOOR, (replace(_UPLOAD, clients=300),)),
        Scenario("slow-server", Route.DIRECT, (_SLOW_POST,)),
        Scenario("early-answer", Route.DIRECT, (_REFUSED, replace(_REFUSED, tls=True))),
        Scenario(
            "early-answer-front-door", Route.FRONT_DOOR, (_REFUSED, replace(_REFUSED, tls=True))
        ),
        Scenario(
            "expect-continue",
            Route.DIRECT,
            (replace(_SLOW_POST, expect_continue=True, answer=_AFTER_1_S),),
        ),
        Scenario(
            "http2-uploads", Route.DIRECT, (replace(_UPLOAD, streams=64, http2=True, tls=True),)
        ),
        Scenario(
            "large-head",
            Route.FRONT_DOOR,
            (Group(clients=20, rounds=5, answer=Answer(head_bytes=40 * KB)),),
        ),
        Scenario("websockets", Route.FRONT_DOOR, (replace(_WEBSOCKETS, one_address=False),)),
        Scenario("websockets-one-address", Route.DIRECT, (_WEBSOCKETS,)),
        Scenario(
            "slow-downloads",
            Route.FRONT_DOOR,
            (
                replace(_SLOW_DOWNLOAD, read_bytes_per_s=8 * KB),
                replace(_SLOW_DOWNLOAD, read_bytes_per_s=16 * KB, tls=True),
                replace(_SLOW_DOWNLOAD, read_bytes_per_s=24 * KB),
                replace(_SLOW_DOWNLOAD, read_bytes_per_s=16 * KB, tls=True, http2=True),
                Group(clients=10, answer=Answer(delay_s=50)),  # long polls
            ),
        ),
        Scenario("chunked-post", Route.DIRECT, _CHUNKED_POSTS, server=Server.GUNICORN),
        Scenario(
            "chunked-post-front-door", Route.FRONT_DOOR, _CHUNKED_POSTS, server=Server.GUNICORN
        ),
        Scenario(
            "slow-clients",
            Route.DIRECT,
            (
                _PHONE_DOWNLOAD,
                replace(_PHONE_DOWNLOAD, tls=True, http2=True),
                _PHONE_UPLOAD,
                replace(_PHONE_UPLOAD, tls=True, http2=True),
                Group(rounds=60, answer=Answer(delay_s=0.5)),  # another visitor
            ),
            server=Server.GUNICORN,
        ),
        Scenario(
            "content-range",
            Route.DIRECT,
            (replace(_STALLED, fields=(("content-range", "x"),)), _VISITORS),
            server=Server.GUNICORN,
        ),
        Scenario(
            "announced-2-gb",
            Route.DIRECT,
            (replace(_ABANDONED, announced_bytes=2_000 * MB), _VISITORS),
            server=Server.GUNICORN,
        ),
        Scenario("paused-chunks", Route.DIRECT, (_PAUSED_JSON, _VISITORS), server=Server.GUNICORN),
        Scenario(
            "memory-used-up",
            Route.DIRECT,
            (replace(_ABANDONED, clients=200), _VISITORS),
            server=Server.GUNICORN,
            memory="4MiB",
        ),
        Scenario("duplex", Route.DIRECT, (_DUPLEX,), server=Server.HTTP2),
        Scenario("duplex-front-door", Route.FRONT_DOOR, (_DUPLEX,), server=Server.HTTP2),
        Scenario("duplex-across-regions", Route.ACROSS_REGIONS, (_DUPLEX,), server=Server.HTTP2),
    )
}
NOT_IN_CI = {"websockets"}  # its 9,000 TLS handshakes would take half of the minute
# short mixes of four groups, on all routes; choose again if `generate` changes
CI_SEEDS = (832, 988, 1793, 1890)
CI_STALLED_SEEDS = (0, 1, 2)  # one for each route
_STALLED_PREFIX = "stalled-"


def scenario_named(name: str) -> Scenario:
    if name.startswith(_STALLED_PREFIX):
        return generate_stalled(int(name.removeprefix(_STALLED_PREFIX)))
    return FIXED[name] if name in FIXED else generate(int(name))


def generate(seed: int) -> Scenario:
    """The same seed always gives the same scenario."""
    rng = random.Random(seed)
    route = rng.choice(list(Route))
    count = rng.choice((1, 1, 2, 3, 4))
    concurrent = rng.choice((10, 100, 300, 1000, 1000, 2500, CONCURRENT_MAX)) // count
    budget_bytes = (
        rng.choice((20 * MB, 100 * MB, 100 * MB, 400 * MB, 400 * MB, TOTAL_MAX_BYTES)) // count
    )
    groups = [_group(rng, concurrent, budget_bytes) for _ in range(count)]
    # their own requests aren't compared, so they need other clients beside them
    if count > 1 and rng.random() < 0.4:
        groups[-1] = _cancelling(rng, groups[-1])
    if rng.random() < 0.02:  # they take a minute
        groups = [_fit(_long_group(rng), budget_bytes), *groups[1:]]
    return Scenario(str(seed), route, tuple(groups))


def generate_stalled(seed: int) -> Scenario:
    """Uploads that try to occupy gunicorn's workers, and visitors that need one meanwhile."""
    rng = random.Random(seed)
    route = list(Route)[seed % len(Route)]
    visitors = replace(_VISITORS, starts_after_s=rng.choice((2, 3, 5)))
    uploads = [_stalled_group(rng) for _ in range(40)]
    return Scenario(f"{_STALLED_PREFIX}{seed}", route, (*uploads, visitors), Server.GUNICORN)


def _stalled_group(rng: random.Random) -> Group:
    """Its body is far below `buffers.file` and its share of the disk, beyond which it is streamed."""
    http2 = rng.random() < 0.4
    fields = rng.sample(_STREAM_FIELDS, rng.randint(0, 3))
    fields.append(("content-type", rng.choice(_CONTENT_TYPES)))
    if not http2 and rng.random() < 0.15:
        fields += _UPGRADE
    upload_bytes = max(2, _size_bytes(rng, 2 * MB))
    group = replace(
        _STALLED,
        clients=1,
        one_address=rng.random() < 0.5,
        tls=rng.random() < 0.5,
        http2=http2,
        method=rng.choice(("POST", "PUT")),
        fields=tuple(fields),
        upload_bytes=upload_bytes,
        framing=rng.choice((Framing.LENGTH, Framing.CHUNKED)),
        expect_continue=not http2 and rng.random() < 0.2,
        starts_after_s=round(rng.uniform(0, 0.5), 2),
        write_bytes_per_s=rng.choice((0, math.ceil(upload_bytes / rng.uniform(0.2, 3)))),
    )
    if rng.random() < 0.25:
        announced_bytes = _log_uniform(rng, 100 * MB, 100_000 * MB)
        return replace(group, cancel=Cancel.UPLOAD, announced_bytes=announced_bytes)
    return group


def _log_uniform(rng: random.Random, low: float, high: float) -> int:
    return round(math.exp(rng.uniform(math.log(low), math.log(max(low, high)))))


def _size_bytes(rng: random.Random, budget_bytes: int) -> int:
    largest = min(budget_bytes, BODY_MAX_BYTES)
    near_a_buffer_size = 2 ** rng.randint(12, 22) + rng.randint(-1, 1)
    sizes = (
        0,
        _log_uniform(rng, 1, largest),
        _log_uniform(rng, KB, largest),
        near_a_buffer_size,
        largest,
    )
    return min(largest, rng.choices(sizes, (1, 3, 3, 1, 3))[0])


def _rate(rng: random.Random, size_bytes: int, probability: float) -> int:
    """Mostly no limit; else a rate at which these bytes take some seconds."""
    if rng.random() >= probability or not size_bytes:
        return 0
    return max(1, round(size_bytes / rng.uniform(0.5, SLOW_MAX_S)))


def _group(rng: random.Random, concurrent_max: int, budget_bytes: int) -> Group:
    concurrent = rng.choice((concurrent_max, concurrent_max, _log_uniform(rng, 1, concurrent_max)))
    kind = rng.choices((Kind.HTTP, Kind.WEBSOCKET, Kind.EVENTS), (8, 1, 1))[0]
    # nginx has no WebSockets over HTTP/2
    http2 = kind is not Kind.WEBSOCKET and rng.random() < 0.35
    streams = min(concurrent, rng.choice((1, 6, 30, 64, 100))) if http2 else 1
    group = Group(
        clients=concurrent // streams,
        streams=streams,
        one_address=rng.random() < 0.5,
        tls=rng.random() < 0.5,
        http2=http2,
        kind=kind,
    )
    if kind is Kind.HTTP:
        group = replace(group, rounds=rng.choice((1, 1, 2, 3)), burst=rng.random() < 0.25)
        return _fit(_http_group(rng, group, budget_bytes // group.requests), budget_bytes)
    size_bytes = _log_uniform(rng, 10, min(budget_bytes // group.requests // 2, 10 * MB))
    if kind is Kind.WEBSOCKET:
        return replace(
            group, upload_bytes=size_bytes, write_bytes_per_s=_rate(rng, size_bytes, 0.7)
        )
    events = Answer(
        size_bytes=size_bytes, framing=Framing.CHUNKED, write_bytes_per_s=_rate(rng, size_bytes, 1)
    )
    return replace(group, answer=events)


def _http_group(rng: random.Random, group: Group, budget_bytes: int) -> Group:
    method = rng.choices(("GET", "POST", "PUT", "HEAD", "DELETE"), (8, 8, 3, 1, 1))[0]
    has_body = method in {"POST", "PUT"}
    upload_bytes = _size_bytes(rng, budget_bytes) if has_body else 0
    early = upload_bytes > 0 and rng.random() < 0.15
    status = (
        rng.choice((401, 413)) if early else rng.choices((200, 201, 204, 404), (12, 1, 1, 1))[0]
    )
    size_bytes = _size_bytes(
        rng, min(budget_bytes - upload_bytes, 10 * KB if early else BODY_MAX_BYTES)
    )
    if status == 204:
        size_bytes = 0
    answer = Answer(
        status=status,
        size_bytes=size_bytes,
        framing=rng.choices(list(Framing), (6, 3, 1))[0],
        head_bytes=rng.choices((0, 6 * KB, 40 * KB), (18, 1, 1))[0],
        delay_s=0 if early else rng.choice((0, 0, 0, 0.05, 0.5, 2)),
        early=early,
        close=rng.random() < (0.5 if early else 0.1),
        read_bytes_per_s=_rate(rng, group.rounds * upload_bytes, 0.15),
        write_bytes_per_s=_rate(rng, group.rounds * size_bytes, 0.15),
    )
    is_http1_upload = upload_bytes > 0 and not group.http2
    expect_continue = is_http1_upload and rng.random() < 0.2
    return replace(
        group,
        method=method,
        cookie_bytes=rng.choices((0, 4 * KB, 9 * KB), (8, 1, 1))[0],
        upload_bytes=upload_bytes,
        framing=Framing.CHUNKED if has_body and rng.random() < 0.35 else Framing.LENGTH,
        expect_continue=expect_continue,
        sends_first=is_http1_upload and not expect_continue and rng.random() < 0.5,
        write_bytes_per_s=_rate(rng, group.rounds * upload_bytes, 0.25),
        read_bytes_per_s=_rate(rng, group.rounds * size_bytes, 0.25),
        answer=answer,
    )


def _cancelling(rng: random.Random, group: Group) -> Group:
    """The same clients, but they leave in the middle of each request."""
    if group.kind is not Kind.HTTP:
        return group
    if group.upload_bytes and rng.random() < 0.5:
        return replace(group, cancel=Cancel.UPLOAD)
    if group.answer.size_bytes and rng.random() < 0.5:
        return replace(group, cancel=Cancel.DOWNLOAD)
    return replace(group, cancel=Cancel.WAIT, answer=replace(group.answer, delay_s=2))


def _long_group(rng: random.Random) -> Group:
    """Clients that take longer than a timeout might allow."""
    group = Group(
        clients=rng.choice((1, 5, 20)), one_address=rng.random() < 0.5, tls=rng.random() < 0.5
    )
    rate = rng.randint(8 * KB, 24 * KB)
    return rng.choice(
        (
            replace(group, answer=Answer(delay_s=rng.randint(31, 50))),
            replace(group, read_bytes_per_s=rate, slow_for_s=70, answer=Answer(size_bytes=10 * MB)),
            replace(group, method="PUT", upload_bytes=70 * rate, write_bytes_per_s=rate),
        )
    )


def _fit(group: Group, budget_bytes: int) -> Group:
    """With as many clients as the budget allows; one client gets fewer streams."""
    while group.total_bytes > budget_bytes and group.clients * group.streams > 1:
        if group.clients > 1:
            group = replace(
                group, clients=max(1, group.clients * budget_bytes // group.total_bytes)
            )
        else:
            group = replace(group, streams=group.streams - 1)
    return group

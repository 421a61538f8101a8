"""The kinds of work: each has a title, and a load for one of the setups of `setups.py` or `name_servers.py`."""

import random
from base64 import b64encode
from collections.abc import Callable
from urllib.parse import quote

from tests.lab.bench.breadth.clients import (
    LAST_CHUNK,
    SWITCHED,
    WEBSOCKET,
    Response,
    fresh,
    kept,
    request,
    tcp_connections,
    tcp_messages,
    traceparent,
    websocket_messages,
)
from tests.lab.bench.breadth.name_servers import HOSTS
from tests.lab.bench.breadth.programs import curl_uploads, dnsperf, grpc_calls, h2load, node_fetch
from tests.lab.bench.breadth.site_setups import ORIGIN, PASSWORD, USER
from tests.lab.bench.breadth.target import Load
from tests.lab.bench.proxy.scenarios import HOST, MIB

GET = request()
# What a single-page application in Chromium adds to each request
APPLICATION = {
    "Sec-Ch-Ua": '"Chromium";v="140", "Not=A?Brand";v="24"',
    "Sec-Ch-Ua-Mobile": "?0",
    "Sec-Ch-Ua-Platform": '"Linux"',
    "Sec-Fetch-Dest": "empty",
    "Sec-Fetch-Mode": "cors",
    "Sec-Fetch-Site": "same-origin",
    "Origin": f"https://{HOST}",
    "Referer": f"https://{HOST}/orders?page=2",
    "Priority": "u=1, i",
    "Authorization": f"Bearer {'t' * 800}",
    **{f"X-Application-{number}": f"setting {number}" for number in range(14)},
}
COOKIES = [("Cookie", f"cookie{number}={'v' * 40}") for number in range(25)]
PREFLIGHT = {
    "Origin": ORIGIN,
    "Access-Control-Request-Method": "PUT",
    "Access-Control-Request-Headers": "authorization,content-type",
}
PROXY_HEADER = b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 80\r\n"
COMPRESSED = Response(field=b"content-encoding")
REDIRECT = Response(302)
LOGIN = {"Authorization": "Basic " + b64encode(f"{USER}:{PASSWORD}".encode()).decode()}
GRANT = b"access-control-allow-origin"


def _hex(rng: random.Random, digits: int = 12) -> str:
    return rng.randbytes(digits // 2).hex()


def _application_request(rng: random.Random) -> bytes:
    """About 30 fields in any order, with 4 KB of cookies."""
    fields = dict(rng.sample(list(APPLICATION.items()), rng.randrange(18, 25)))
    cookies = "; ".join(f"cookie{number}={_hex(rng, 120)}" for number in range(30))
    return request(
        f"/api/{_hex(rng)}", fields | {"Cookie": cookies, "Traceparent": traceparent(rng)}
    )


def _search(rng: random.Random) -> bytes:
    words = " ".join(rng.choice(("größe", "café", "東京", "a/b", "50 %")) for _ in range(100))
    return request(f"/{quote('bücher und mehr')}/{_hex(rng)}?q={quote(words)}")


def _post(size: int) -> bytes:
    return request(method="POST", body=bytes(size))


def _chunked_post(count: int, size: int) -> bytes:
    body = b"%x\r\n%b\r\n" % (size, bytes(size)) * count + LAST_CHUNK
    return request(fields={"Transfer-Encoding": "chunked"}, method="POST", body=body)


def _keyed(keys: int) -> Callable[[random.Random], bytes]:
    return lambda rng: request(fields={"X-Key": f"user{rng.randrange(keys)}"})


def _address(rng: random.Random) -> str:
    return f"10.{rng.randrange(256)}.{rng.randrange(256)}.{rng.randrange(1, 255)}"


def _from_cdn(rng: random.Random) -> bytes:
    return request(fields={"X-Forwarded-For": _address(rng), "X-Forwarded-Proto": "https"})


def _from_cdn_with_own_field(rng: random.Random) -> bytes:
    client = dict.fromkeys(("CF-Connecting-IP", "X-Forwarded-For"), _address(rng))
    return request(fields=client | {"X-Forwarded-Proto": "https", "CF-Ray": _hex(rng, 16)})


def _compressed(file: str, codings: str, count: int) -> Load:
    return kept(request(f"/{file}", {"Accept-Encoding": codings}), COMPRESSED, count=count)


def _by_path(routes: int) -> Load:
    return kept(lambda rng: request(f"/section{rng.randrange(routes)}/{_hex(rng)}"))


def _by_pattern(routes: int) -> Load:
    return kept(lambda rng: request(f"/api/v1/kind{rng.randrange(routes)}/{_hex(rng)}"), count=800)


def _mixed_case(rng: random.Random, name: str) -> str:
    return "".join(rng.choice((letter, letter.upper())) for letter in name)


def _new_name(parent: str) -> Callable[[random.Random], str]:
    return lambda rng: f"{_hex(rng)}.{parent} A"


def _any_host(*types: str) -> Callable[[random.Random], str]:
    return lambda rng: f"host{rng.randrange(HOSTS)}.example.com {rng.choice(types)}"


def _service(rng: random.Random) -> str:
    return f"{_mixed_case(rng, 'www.example.com')} A"


WORK: dict[str, dict[str, Load]] = {
    "plain": {
        "a small response": kept(GET),
        "a new connection": fresh(GET),
        "a client with HTTP/1.0": fresh(request(version="1.0")),
        "a server that closes": kept(request("/close"), count=480),
        "30 request fields": kept(_application_request, count=800),
        "20 response fields": kept(request("/cookies")),
        "a long, encoded URL": kept(_search),
        "304": kept(request("/cached", {"If-None-Match": '"a"'}), Response(304, has_body=False)),
        "a server's redirect": kept(request("/moved"), REDIRECT),
        "401": kept(request("/private"), Response(401)),
        "404": kept(request("/missing"), Response(404)),
        "HEAD": kept(request("/1m", method="HEAD"), Response(has_body=False)),
        "a range of a file": kept(request("/1m", {"Range": "bytes=5000-20999"}), Response(206)),
        "a CORS preflight": kept(
            request("/preflight", PREFLIGHT, method="OPTIONS"), Response(204, has_body=False)
        ),
        "download of 100 KB": kept(request("/100k"), count=480),
        "download of 20 MiB": kept(request("/20m"), count=2, connections=1),
    },
    "node": {
        "a response of Node.js": kept(GET),
        "JSON from Node's fetch": node_fetch,
        "20 chunks of 1 KB": kept(request("/chunks/20/1000"), count=480),
        "1,000 chunks of 50 bytes": kept(request("/chunks/1000/50"), count=32, connections=8),
        "128 chunks of 8 KiB": kept(request("/chunks/128/8192"), count=32, connections=8),
        "a server-sent event": h2load(
            "/events/40/15", count=50, connections=50, streams=1, units_each=40
        ),
        "upload of 10 KB": kept(_post(10_000), count=800),
        "upload of 200 KB": kept(_post(200_000), count=160),
        "upload of 1 MiB": kept(_post(MIB), count=32, connections=4),
        "upload of 20 MiB": kept(_post(20 * MIB), count=2, connections=1),
        "upload in 16 chunks": kept(_chunked_post(16, 4096), count=320),
        "upload of 2 MiB with curl": curl_uploads(2 * MIB, 16),
        "a new WebSocket": fresh(request("/socket/100", WEBSOCKET), SWITCHED),
        "a WebSocket message of 100 bytes": websocket_messages(100, 2400, 16),
        "a WebSocket message of 256 KiB": websocket_messages(256 << 10, 100, 4),
    },
    "tls": {
        "a TLS handshake": fresh(GET, count=120),
        "a resumed TLS session": fresh(GET, count=120, resumes=True),
        "HTTP/2, a new connection": h2load("/", count=100, connections=100, streams=1),
        "HTTP/2, a small response": h2load("/"),
        "HTTP/2, a browser's cookies": h2load(
            *(f"/page/{number}" for number in range(40)), fields=[*APPLICATION.items(), *COOKIES]
        ),
        "HTTP/2, 20 response fields": h2load("/cookies"),
        "HTTP/2, download of 100 KB": h2load("/100k", count=320),
        "HTTP/2, download of 20 MiB": h2load("/20m", count=2, connections=1, streams=1),
    },
    "tls-node": {
        "HTTP/2, 20 chunks of 1 KB": h2load("/chunks/20/1000", count=480),
        "HTTP/2, upload of 1 KB": h2load("/", count=800, upload_bytes=1000),
        "HTTP/2, upload of 1 MiB": h2load("/", count=32, streams=1, upload_bytes=MIB),
        "HTTP/2, a server-sent event": h2load(
            "/events/40/15", count=50, connections=2, streams=25, units_each=40
        ),
        "a WebSocket message with TLS": websocket_messages(100, 2400, 16),
    },
    "to-https": {
        "TLS to the server": kept(GET),
        "TLS to the server, in bursts": kept(GET, count=48, pause_s=0.9),
    },
    "to-http2": {
        "HTTP/2 to the server": kept(GET),
        "HTTP/2 to the server, 100 KB": kept(request("/100k"), count=320),
    },
    "grpc": {
        "gRPC, a unary call": grpc_calls(100, 400),
        "gRPC, a call with 1 MB": grpc_calls(1_000_000, 16),
        "gRPC, a message of a stream": grpc_calls(100, 16, is_stream=True),
    },
    "tcp": {
        "TCP, a new connection": tcp_connections,
        "TCP, a message of 100 bytes": tcp_messages(100, 2400, 16),
        "TCP, a message of 64 KiB": tcp_messages(64 << 10, 400, 4),
    },
    "tcp-tls": {
        "TCP with TLS, a new connection": tcp_connections,
        "TCP with TLS, a message of 100 bytes": tcp_messages(100, 2400, 16),
        "TCP with TLS, a message of 64 KiB": tcp_messages(64 << 10, 400, 4),
    },
    "proxy-protocol": {"a connection with the PROXY protocol": fresh(PROXY_HEADER + GET)},
    "compression": {
        "gzip, 2 KB": _compressed("2k.json", "gzip", 800),
        "gzip, 100 KB": _compressed("100k.json", "gzip", 64),
        "zstd, 2 KB": _compressed("2k.json", "gzip, deflate, br, zstd", 800),
        "zstd, 100 KB": _compressed("100k.json", "gzip, deflate, br, zstd", 64),
    },
    "compression-node": {"gzip, 20 chunks of 1 KB": _compressed("chunks/20/1000", "gzip", 320)},
    "paths-10": {"10 routes by path": _by_path(10)},
    "paths-1000": {"1,000 routes by path": _by_path(1000)},
    "patterns-50": {"50 routes by pattern": _by_pattern(50)},
    "patterns-1000": {"1,000 routes by pattern": _by_pattern(1000)},
    "hosts-1000": {
        "1,000 routes by host": kept(
            lambda rng: request(fields={"Host": f"site{rng.randrange(1000)}.example.com"})
        )
    },
    "tenants-200": {
        "200 routes by a header": kept(
            lambda rng: request(fields={"X-Tenant": f"tenant{rng.randrange(200)}"})
        )
    },
    "rewrite": {"rewriting a path and headers": kept(lambda rng: request(f"/api/v1/{_hex(rng)}"))},
    "redirect": {"a redirect": kept(lambda rng: request(f"/old/{_hex(rng)}"), REDIRECT)},
    "redirect-group": {
        "a redirect with a group": kept(lambda rng: request(f"/blog/{_hex(rng)}"), REDIRECT)
    },
    "on-success": {"a header only for successes": kept(GET, Response(field=b"immutable"))},
    "error-page": {"a route's error page": kept(request("/closed"), Response(403, b"text/html"))},
    "closed-path": {
        "beside a route that responds with 403": kept(lambda rng: request(f"/{_hex(rng)}.html"))
    },
    "cors": {
        "CORS, a response": kept(request(fields={"Origin": ORIGIN}), Response(field=GRANT)),
        "CORS, an answered preflight": kept(
            request("/", PREFLIGHT, method="OPTIONS"), Response(204, GRANT, has_body=False)
        ),
    },
    "password": {"a password": kept(request(fields=LOGIN))},
    "sign-on": {"single sign-on": kept(GET, count=800)},
    "deny-1000": {"1,000 denied networks": fresh(GET)},
    "split": {"a split between two pools": kept(_keyed(10**9))},
    "mirror": {"mirroring": kept(GET, count=800)},
    "limit": {"a rate limit with new keys": kept(_keyed(10**9))},
    "shared-limit": {"a rate limit in Redis with new keys": kept(_keyed(10**9))},
    "sticky-cookie": {"a new session cookie": kept(GET)},
    "sticky-key": {
        "known sticky keys": kept(_keyed(200)),
        "new sticky keys": kept(_keyed(10**9)),
    },
    "sticky-key-redis": {
        "known sticky keys with Redis": kept(_keyed(200)),
        "new sticky keys with Redis": kept(_keyed(10**9), count=800),
    },
    "cdn-2": {"behind a CDN": kept(_from_cdn)},
    "cdn-200": {"behind a CDN with 200 networks": kept(_from_cdn)},
    "cdn-own-field": {"behind a CDN with its own field": kept(_from_cdn_with_own_field)},
    "servers-200": {"200 servers": kept(GET)},
    "least-connections-200": {"least connections over 200 servers": kept(GET)},
    "hash-200": {"consistent hashing over 200 servers": kept(_keyed(10**9))},
    "frontdoor": {
        "front door as a proxy": kept(GET),
        "front door as a proxy, 100 KB": kept(request("/100k"), count=320),
        "front door as a proxy, HTTP/2": h2load("/"),
        "front door as a proxy, a TLS handshake": fresh(GET, count=120),
    },
    "frontdoor-redirect": {"front door, a redirect": fresh(GET, REDIRECT)},
    "dns": {
        "DNS, a service": dnsperf(_service),
        "DNS, a service over TCP": dnsperf(_service, "-m", "tcp"),
        "DNS, many names and types": dnsperf(_any_host("A", "AAAA", "TYPE65")),
        "DNS, names that don't exist": dnsperf(_new_name("example.com"), rcode="NXDOMAIN"),
        "DNS, a wildcard": dnsperf(_new_name("wild.example.com")),
        "DNS, a wildcard service": dnsperf(_new_name("apps.example.com")),
        "DNS, a referral": dnsperf(_new_name("lab.example.com")),
    },
    "dnssec": {
        "DNSSEC, a service": dnsperf(_service, "-D"),
        "DNSSEC, a wildcard": dnsperf(_new_name("wild.example.com"), "-D"),
        "DNSSEC, names that don't exist": dnsperf(
            lambda rng: f"host{rng.randrange(HOSTS)}x{_hex(rng)}.example.com A",
            "-D",
            rcode="NXDOMAIN",
        ),
    },
}

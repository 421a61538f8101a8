"""The kinds of request that every row gets: at eu and at the front door, with each version of HTTP."""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from tests.lab.combinations.client import LEFT, Request
from tests.lab.combinations.draft import Draft
from tests.lab.combinations.servers import TEXT
from tests.lab.combinations.site import ALIAS, API, BLOG, EDGE, LOCAL, TWIN, WIKI

SMALL = TEXT[:20_000]
LARGE = TEXT[:90_000]  # more than a window of HTTP/2, and less than the setting `max_body_size`
EXPECT = {"expect": "100-continue"}
GZIP = {"accept-encoding": "gzip"}
WEBSOCKET = {
    "connection": "Upgrade",
    "upgrade": "websocket",
    "sec-websocket-key": "dGhlIHNhbXBsZSBub25jZQ==",
    "sec-websocket-version": "13",
}


@dataclass(frozen=True)
class Kind:
    """A request, and its status in every row. If that depends on a setting, it is None, and a promise knows it."""

    request: Request
    status: int | None = 200
    is_http1: bool = False  # only
    is_regional: bool = False  # the front door doesn't know its host


def _faulty(name: str, action: str, **more: object) -> Request:
    """Failures have their own pool, so that they open no breaker for other requests."""
    return Request(name, "/faulty", "faulty", action=action, **more)


_ALL = (
    Kind(Request("get")),
    Kind(Request("page", fields={"accept": "text/html"})),
    Kind(Request("head", method="HEAD")),
    Kind(Request("gzip", action="large", fields=GZIP)),
    Kind(Request("zstd", action="eof", fields={"accept-encoding": "zstd"})),
    Kind(Request("range", fields={"range": "bytes=0-1999", **GZIP}), 206),
    Kind(Request("events", action="events")),
    Kind(Request("hints", wants_hints=True)),
    Kind(Request("redirect", action="302"), 302),
    Kind(Request("not modified", action="304"), 304),
    Kind(Request("websocket", fields=WEBSOCKET), 101, is_http1=True),
    Kind(Request("http 1.0", action="events", version="1.0"), is_http1=True),
    # Uploads
    Kind(Request("post", method="POST", body=SMALL)),
    Kind(Request("chunked", method="POST", body=SMALL, is_chunked=True)),
    Kind(Request("large post", method="POST", body=LARGE)),
    Kind(Request("large chunked", method="POST", body=LARGE, is_chunked=True)),
    Kind(Request("expect", method="POST", body=SMALL, fields=EXPECT)),
    # Other hosts
    Kind(Request("alias", host=ALIAS)),
    Kind(Request("api", "/api", "api", API)),
    Kind(Request("twin", host=TWIN), is_regional=True),
    Kind(Request("wiki", pool="wiki", host=WIKI), is_regional=True),
    Kind(Request("blog", pool="blog", host=BLOG), None, is_regional=True),
    # Clients that misbehave
    Kind(Request("no route", "/none", None), 404),
    Kind(Request("malformed", pool=None, fields={"content-length": "x"}), 400, is_http1=True),
    Kind(Request("oversized", pool=None, fields={"x-long": "x" * 40_000}), 431, is_http1=True),
    Kind(_faulty("leave", "hang", wants_hints=True, leaves="early"), LEFT),
    Kind(
        _faulty("leave upload", "", method="POST", body=SMALL, fields=EXPECT, leaves="early"), LEFT
    ),
    Kind(_faulty("leave download", "cut", leaves="late")),
    # Servers that fail
    Kind(_faulty("500", "500"), 500),
    Kind(_faulty("500 head", "500", method="HEAD"), 500),
    Kind(_faulty("reset", "reset"), 502),
    Kind(_faulty("reset put", "reset", method="PUT", body=SMALL), 502),
    Kind(_faulty("cut", "cut")),
    Kind(Request("timeout", "/impatient", "faulty", action="hang"), 504),
    Kind(Request("down", "/down", "down"), None),
    Kind(Request("down post", "/down", "down", method="POST", body=SMALL), None),
    Kind(Request("down websocket", "/down", "down", fields=WEBSOCKET), None, is_http1=True),
    Kind(Request("down alias", "/down", "down", ALIAS), None),
    Kind(Request("down twin", "/down", "down", TWIN), None, is_regional=True),
)
KINDS = {kind.request.name: kind for kind in _ALL}
# It is answered only if gslb doesn't wait for the whole body.
STREAMED = Request(
    "streamed", "/plain", "plain", LOCAL, "POST", fields=EXPECT, body=SMALL, waits_for_server=True
)


def requests_at(node: str, draft: Draft) -> Iterator[Request]:
    for kind in KINDS.values():
        if kind.is_regional and node == EDGE:
            continue
        yield replace(kind.request, node=node)
        if draft.listeners["main"].get("http2") and not kind.is_http1:
            yield replace(kind.request, node=node, version="2")

"""The routes of a balancer: which requests they match, and what they do."""

import math
import re
from collections.abc import Collection, Container
from dataclasses import dataclass, field, fields
from enum import IntEnum, auto
from hashlib import blake2b
from operator import attrgetter
from typing import Annotated, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import Strict

from gslb.model.access import OPEN, AccessPolicy, NetworkSet
from gslb.model.cors import CorsRule
from gslb.model.keys import Hint, NullIs, WrittenAs, doc, fitting, or_keyword
from gslb.model.types import LongTime, Name, ShortTime
from gslb.model.units import Size, SizeRange

UNLIMITED_BYTES = 1 << 62

COMPRESSED = frozenset(
    {
        "text/*",
        "application/json",
        "application/javascript",
        "application/xml",
        "application/wasm",
        "application/rss+xml",
        "application/atom+xml",
        "application/ld+json",
        "application/manifest+json",
        "application/problem+json",
        "image/svg+xml",
        "font/ttf",
        "font/otf",
    }
)
_MEDIA_TYPE = re.compile(r"[a-z0-9-]{1,64}/(?:\*|[a-z0-9.+-]{1,127})").fullmatch
MediaType = Annotated[
    str,
    Hint("media type"),
    fitting(
        _MEDIA_TYPE,
        "is not a media type",
        "write one in lower case, such as application/json or text/*",
    ),
]


# The value of `max_body_size`. It is 0 if the key is omitted.
BodySize = Annotated[
    Size,
    SizeRange("1KiB", "1024GiB"),
    or_keyword("unlimited", UNLIMITED_BYTES),
    NullIs(0),
    WrittenAs(Size, Literal["unlimited"]),
    Hint("size, 1KiB to 1024GiB, or `unlimited`"),
]


SLOW_DOC = (
    "in a region, a request without a first byte after this time counts as slow, but continues: "
    "see docs/concepts/outcomes.md"
)


@dataclass(frozen=True, slots=True)
class RouteTimeouts:
    """Timeouts of a route or a pool.

    A route's value replaces that of its pool, which replaces that of the balancer.
    """

    connect_s: Annotated[
        ShortTime, NullIs(0.0), doc("for the connection to a server, with its TLS handshake")
    ] = 0.0
    first_byte_s: Annotated[
        LongTime, NullIs(0.0), doc("from the request's end to the response's first byte")
    ] = 0.0
    slow_s: Annotated[LongTime, NullIs(0.0), doc(SLOW_DOC)] = 0.0
    idle_s: Annotated[
        LongTime, NullIs(0.0), doc("without any data in either direction, during a request")
    ] = 0.0
    tunnel_s: Annotated[
        LongTime,
        NullIs(0.0),
        doc("without any data in either direction, on a WebSocket or another tunnel"),
    ] = 0.0
    total_s: Annotated[
        LongTime,
        or_keyword("unlimited", math.inf),
        NullIs(0.0),
        WrittenAs(LongTime, Literal["unlimited"]),
        Hint("duration, 10ms to 1d, or `unlimited`"),
        doc("from a request's head to the end of its response"),
    ] = 0.0

    @property
    def written(self) -> dict[str, float]:
        """The timeouts that are set, by their keys in YAML."""
        values = {key.name.removesuffix("_s"): getattr(self, key.name) for key in fields(self)}
        return {key: value for key, value in values.items() if value}


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition for a header field (`name` in lower case), a parameter, listener or client.

    ``text`` is the value, its prefix, or a regular expression for the whole value. It is empty for
    "present" and "absent". A listener has only a name, and the kind "present". So has a client,
    whose name is a digest of its `networks`, because a long list would be slow to hash and compare.
    """

    source: Literal["header", "query", "listener", "client"]
    name: str
    kind: Literal["exact", "present", "absent", "prefix", "regex"]
    text: str = ""
    networks: NetworkSet = field(default=NetworkSet(), compare=False, repr=False)

    @classmethod
    def of_client(cls, networks: NetworkSet) -> Condition:
        digest = blake2b(repr(networks.bounds).encode(), digest_size=16).hexdigest()
        return cls("client", digest, "present", networks=networks)

    @property
    def is_field(self) -> bool:
        """Whether it is for a header or a parameter, and so for something that clients choose."""
        return self.source in ("header", "query")

    def follows_from(self, others: Collection[Condition]) -> bool:
        """Return whether it holds whenever all of some conditions do."""
        return self in others or (
            self.source == "client"
            and any(o.source == "client" and self.networks.includes(o.networks) for o in others)
        )


@dataclass(frozen=True, slots=True)
class Split:
    """Divides requests among several pools by weight.

    Attributes:
        weights: The name and the weight of each pool. Every weight is above 0.
        key: The part of a request that is hashed, so that equal values go to the same pool. If it
            is empty, only the weights decide.
        unweighted: The pools of weight 0. They may have sessions in other regions.
    """

    weights: tuple[tuple[str, int], ...]
    key: str = ""
    unweighted: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Redirect:
    """Redirects the client.

    Attributes:
        to: The location, which may contain ``{scheme}``, ``{host}``, ``{path}``, ``{query}``, and
            ``{1}`` to ``{9}`` for the groups of the route's pattern. If it starts with ``/``, scheme
            and host stay the same.
        prefix: Replaces the matched path prefix in ``{path}``. None keeps the path.
    """

    to: str
    status: int = 302
    prefix: str | None = None


@dataclass(frozen=True, slots=True)
class Respond:
    """A fixed response, with its header fields in order."""

    status: int
    body: bytes = b""
    content_type: str = "text/plain; charset=utf-8"
    fields: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class ErrorPage:
    """The body of the proxy's own errors with one status."""

    content_type: bytes
    body: bytes


@dataclass(frozen=True, slots=True)
class Rewrite:
    r"""Changes the path that the server receives.

    Attributes:
        prefix: Replaces the path prefix that the route matches.
        path: Replaces the whole path.
        regex: A pattern for the whole path. A path that doesn't match stays as it is.
        substitute: Replaces a path that matches ``regex``, whose groups are ``\1`` to ``\9``.
        normalize: Whether to send the form that routes match (balancer/routing/normal_path.py).
    """

    prefix: str | None = None
    path: str | None = None
    regex: str | None = None
    substitute: str = ""
    normalize: bool = False


@dataclass(frozen=True, slots=True)
class HeadEdits:
    """Header fields to set (replacing existing ones), to add, and to remove.

    The values are templates: see http/variables.py. With `only_on_success`, responses other than
    2xx and 304 get the edits in `otherwise`, or else stay as they are.
    """

    set: tuple[tuple[str, str], ...] = ()
    add: tuple[tuple[str, str], ...] = ()
    remove: tuple[str, ...] = ()
    only_on_success: bool = False
    otherwise: HeadEdits | None = None


@dataclass(frozen=True, slots=True)
class Mirror:
    """Copies requests to another pool and ignores its responses."""

    pool: Annotated[Name, doc("the pool that gets the copies")]
    percent: Annotated[
        float, Ge(0.01), Le(100), doc("percentage of the requests that are copied")
    ] = 100.0


@dataclass(frozen=True, slots=True)
class CompressionRule:
    """Compresses responses (RFC 9110 §8.4). Unsafe if they mix secrets and input (BREACH)."""

    types: Annotated[
        frozenset[MediaType],
        Strict(False),
        MinLen(1),
        MaxLen(64),
        doc("media types that are compressed"),
    ] = COMPRESSED
    min_bytes: Annotated[
        int,
        Ge(0),
        Le(1 << 30),
        doc("bytes; a response whose Content-Length is smaller isn't compressed", name="min_size"),
    ] = 1024
    level: Annotated[int, Ge(1), Le(9), doc("1 is the fastest, 9 the smallest")] = 3


class Buffering(IntEnum):
    """How the bodies of a route are buffered, from the least to the most."""

    OFF = auto()
    RESPONSES = auto()  # the default for HTTP/2 servers, where a request occupies no worker
    BY_DEFAULT = auto()  # like ON, but uploads that look like streams are reported
    ON = auto()

    @classmethod
    def of(cls, route: bool | None, pool: bool | None, *, http2: bool) -> Buffering:
        """Combine the `buffer` of a route with the settings of its pool. None is an omitted key."""
        written = pool if route is None else route
        if written is None:
            return cls.RESPONSES if http2 else cls.BY_DEFAULT
        return cls.ON if written else cls.OFF

    @property
    def streams_uploads(self) -> bool:
        return self <= Buffering.RESPONSES


@dataclass(frozen=True, slots=True)
class Route:
    """Which requests match, and what happens to them.

    Attributes:
        pool: The pool that gets them, unless there is an ``action``.
        hosts: The hosts to match, or () for any. A leading ``*.`` matches one or more labels.
        path: The path to match, or "" for any. A final ``*`` makes it a prefix, others a glob.
        pattern: A regular expression for the whole path, used instead of ``path``.
        methods: The methods to match, or () for any.
        conditions: Tests of header fields, parameters, the listener and the client. All must pass.
        action: What happens instead of sending the request to ``pool``.
        forward_host: The Host that servers get, or "" to keep the client's.
        limits: The names of the limits that its requests must pass.
        access: The clients that may use it.
        body_bytes_max: The largest request body, or 0 for the limit of the pool.
        buffer: Whether bodies are buffered, or None to leave that to the pool.
        region_retry: Whether spillover may copy its requests to a second region.
        rewrite_location: Whether the Location of a response is translated for the client.
        error_pages: The pages that replace those of the balancer, each with its status.
        identity_fields: The fields in which single sign-on names the user. They are removed from the
            requests of clients, also if this route needs no login.
        is_no_route: Whether it is the 404 that gslb puts after the routes of a service.
        is_for_streams: Whether a gRPC call without a response is taken for a stream.
    """

    pool: str = ""
    hosts: tuple[str, ...] = ()
    path: str = ""
    pattern: str = ""
    methods: tuple[str, ...] = ()
    conditions: tuple[Condition, ...] = ()
    action: Split | Redirect | Respond | None = None
    rewrite: Rewrite | None = None
    forward_host: str = ""
    request_fields: HeadEdits | None = None
    response_fields: HeadEdits | None = None
    mirror: Mirror | None = None
    limits: tuple[str, ...] = ()
    compression: CompressionRule | None = None
    access: AccessPolicy = OPEN
    timeouts: RouteTimeouts = RouteTimeouts()
    body_bytes_max: int = 0
    buffer: bool | None = None
    region_retry: bool = True
    rewrite_location: bool = True
    cors: CorsRule | None = None
    error_pages: tuple[tuple[int, ErrorPage], ...] = ()
    identity_fields: tuple[str, ...] = ()
    is_no_route: bool = False
    is_for_streams: bool = False

    def __reduce__(self) -> tuple[type[Route], tuple[object, ...]]:
        """Pickle it as a call. The default of dataclasses is slow, and a Plan may have thousands."""
        return Route, _route_values(self)

    @property
    def listener(self) -> str:
        """The name of the listeners that it matches, or "" for any."""
        return next((one.name for one in self.conditions if one.source == "listener"), "")

    @property
    def client(self) -> Condition | None:
        """Its condition for the client's address, if it has one."""
        return next((one for one in self.conditions if one.source == "client"), None)

    @property
    def refuses_all(self) -> bool:
        """Whether it responds with a client error, such as 403 or 404."""
        return isinstance(self.action, Respond) and 400 <= self.action.status < 500

    @property
    def forbids_all(self) -> bool:
        """Whether it responds with 401 or 403, which hide something that exists, unlike a 404."""
        return isinstance(self.action, Respond) and self.action.status in (401, 403)

    @property
    def is_outage(self) -> bool:
        """Whether it responds with a server error, as a maintenance page does."""
        return isinstance(self.action, Respond) and self.action.status >= 500

    @property
    def is_restricted(self) -> bool:
        """Whether it refuses some clients, or all."""
        return not self.access.is_open or self.refuses_all

    @property
    def is_guard(self) -> bool:
        """Whether the operator has written that it refuses some clients, or all."""
        return self.is_restricted and not self.is_no_route

    @property
    def guards_below(self) -> bool:
        """Whether it is the guard of a literal path, and so also of the paths below that.

        A fixed response is usually meant for its own path: a 404 for /favicon.ico, or a 403 for
        /files/ that hides a listing.
        """
        if self.path in ("", "/") or "*" in self.path:
            return False
        if isinstance(self.action, Respond):
            return self.forbids_all and not self.path.endswith("/")
        return not self.access.is_open

    @property
    def path_label(self) -> str:
        """Its path or regular expression; `/*` if it matches any path."""
        return self.pattern or ("/*" if self.path in ("", "*") else self.path)

    @property
    def stays_in_region(self) -> bool:
        """Whether it depends on the client's connection, which another region wouldn't have."""
        return self.access.requires_certificate or bool(self.listener)

    @property
    def conditional(self) -> bool:
        """Whether it has conditions beyond host and path."""
        return bool(self.methods or self.conditions)

    @property
    def pools(self) -> tuple[str, ...]:
        """The pools that may get its requests."""
        if isinstance(self.action, Split):
            return tuple(name for name, _ in self.action.weights)
        return (self.pool,) if self.action is None else ()

    @property
    def destinations(self) -> tuple[str, ...]:
        """Its `pools`, and that of its mirror, whose servers carry out the requests, too."""
        return (*self.pools, self.mirror.pool) if self.mirror else self.pools

    @property
    def used_pools(self) -> tuple[str, ...]:
        """Its `pools`, and the one that it asks for single sign-on."""
        return (*self.pools, self.access.pool) if self.access.pool else self.pools

    def missing_pools(self, empty: Container[str]) -> set[str]:
        """Return the pools for lack of which it serves nobody, if those in `empty` have no server.

        One pool of a split is enough, but nothing replaces the sign-on pool.
        """
        needs = self.pools, (self.access.pool,)
        return {name for pools in needs if all(one in empty for one in pools) for name in pools}

    @property
    def takes_any(self) -> bool:
        """Whether it matches every request to its hosts."""
        return self.path in ("", "*", "/*") and not self.pattern and not self.conditional


_route_values = attrgetter(*(one.name for one in fields(Route)))

"""The schema of routes: what happens to the requests that they match."""

import re
from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache
from typing import Annotated, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import AfterValidator, Field, PlainValidator, Strict, model_validator

from gslb.balancer.request_key import KINDS, parse_key
from gslb.balancer.routing.fixed_response import BODILESS, BODY_BYTES_MAX, RedirectLocation
from gslb.balancer.routing.rewrite import (
    CREDENTIALS,
    FORWARDING,
    UNTOUCHABLE_REQUEST,
    UNTOUCHABLE_RESPONSE,
    parse_substitute,
)
from gslb.balancer.routing.split import POOLS_MAX
from gslb.common.patterns import count_groups
from gslb.config.schema.auth import AuthKey, ForwardAuthSection
from gslb.config.schema.cors import Cors
from gslb.config.schema.error_pages import ErrorPages
from gslb.config.schema.fields import FIELDS_MAX, Fields, FieldValue, check_editable
from gslb.config.schema.limits import LIMITS_MAX
from gslb.config.schema.match import MatchSection, plain_path, regex
from gslb.config.schema.plugins import KeyPath, refusal_at
from gslb.http.request_head import HOST, is_strict_target
from gslb.http.variables import names_user
from gslb.model import (
    AccessPolicy,
    AccessRule,
    CompressionRule,
    HeadEdits,
    Mirror,
    NetworkSet,
    Redirect,
    Respond,
    Rewrite,
    RouteTimeouts,
)
from gslb.model.access import OPEN
from gslb.model.keys import Hint, Section, WrittenAs, check_length, refusal
from gslb.model.routes import BodySize
from gslb.model.types import URL_MAX, FieldName, GuardedPaths, Name, Networks

NETWORK_SETS_KEPT = 64
WEIGHT_MAX = 10_000
DESTINATIONS = ("pool", "pools", "redirect", "respond")
# The keys of a route that make sense only if it sends requests to a pool.
KEYS_FOR_POOL_ROUTES = (
    "rewrite",
    "host",
    "rewrite_location",
    "request_headers",
    "response_headers",
    "mirror",
    "region_retry",
    "compression",
    "timeouts",
    "body_bytes_max",
    "buffer",
)


Pattern = Annotated[str, PlainValidator(regex), WrittenAs(str), Hint("RE2 expression")]


def _validate_new_path(text: str) -> str:
    check_length(text, URL_MAX)
    if not text.startswith("/") or not text.isascii() or not is_strict_target(text.encode()):
        raise refusal(f"{text!r} is not a path", "start it with /, and write no spaces")
    return text


def _validate_prefix(text: str) -> str:
    if "?" in text:
        raise refusal(f"{text!r} contains a query", "write the beginning of a path, such as /new")
    return _validate_new_path(text)


NewPath = Annotated[str, AfterValidator(_validate_new_path), Hint("path")]
Prefix = Annotated[str, AfterValidator(_validate_prefix), Hint("path")]


# Redirects and fixed responses


def _validate_location_template(text: str) -> str:
    check_length(text, URL_MAX)
    RedirectLocation(text)  # raises ValueError
    return text


class RedirectSection(Section):
    """Redirects the client to another URL."""

    to: Annotated[str, AfterValidator(_validate_location_template), Hint("template")] = Field(
        "{path}?{query}",
        description=(
            "the target, with `{scheme}`, `{host}`, `{path}`, `{query}`, and `{1}` to `{9}` for the "
            "groups of the path's `regex`"
        ),
    )
    prefix: Prefix | None = Field(
        None, description="replaces the path prefix that the route matches"
    )
    status: Literal[301, 302, 303, 307, 308] = Field(
        302, description="307 and 308 keep the method and the body"
    )

    @model_validator(mode="after")
    def _validate(self) -> RedirectSection:
        if not self.model_fields_set - {"status"}:
            raise refusal(
                "this redirect has no target",
                'write to: "https://{host}{path}?{query}", or a prefix',
            )
        if self.prefix is not None and "{path}" not in self.to:
            raise refusal("prefix can't be combined with another path", "write one of them")
        return self

    def rule(self) -> Redirect:
        return Redirect(self.to, self.status, self.prefix)


class RespondSection(Section):
    """A fixed response."""

    status: Annotated[int, Ge(200), Le(599)] = Field(200, description="the status")
    body: Annotated[str, MaxLen(BODY_BYTES_MAX)] = Field("", description="the body; at most 64 KiB")
    content_type: FieldValue = Field(
        "text/plain; charset=utf-8", description="the field Content-Type"
    )
    headers: Fields = Field({}, description="further header fields")

    @model_validator(mode="after")
    def _validate(self) -> RespondSection:
        if self.body and self.status in BODILESS:
            raise refusal(
                f"a {self.status} has no body", "leave the body out, or write another status"
            )
        if len(self.body.encode()) > BODY_BYTES_MAX:
            raise refusal("is too long", f"at most {BODY_BYTES_MAX:,} bytes")
        check_editable(
            ("headers",), self.headers, UNTOUCHABLE_RESPONSE | {"content-type", "x-request-id"}
        )
        return self

    def rule(self) -> Respond:
        return Respond(
            self.status, self.body.encode(), self.content_type, tuple(self.headers.items())
        )


# Rewrites and header edits


class RewriteSection(Section):
    """Changes the path for the server; the query stays."""

    prefix: Prefix | None = Field(
        None, description="replaces the path prefix that the route matches"
    )
    path: NewPath | None = Field(None, description="replaces the whole path")
    normalize: Literal[True] | None = Field(
        None,
        description=(
            "the server gets the path in the form that routes match: without `//`, `..` and "
            "needless escapes"
        ),
    )
    regex: Pattern | None = Field(
        None,
        description="an expression for the whole path; a path that doesn't match stays as it is",
    )
    substitute: Annotated[str, MaxLen(URL_MAX)] | None = Field(
        None, description="replaces a path that matches `regex`; `\\1` to `\\9` are its groups"
    )

    @model_validator(mode="after")
    def _validate(self) -> RewriteSection:
        kinds = (self.prefix, self.path, self.regex, self.normalize)
        if sum(kind is not None for kind in kinds) != 1:
            raise refusal(
                "this is not a rewrite",
                "write one of prefix, path, normalize, or regex with substitute",
            )
        if (self.regex is None) != (self.substitute is None):
            raise refusal(
                "regex and substitute must be used together",
                'write {regex: "/old/(.*)", substitute: "/new/\\\\1"}',
            )
        if self.regex is not None and self.substitute is not None:
            try:
                parts = parse_substitute(self.substitute, count_groups(self.regex))
            except ValueError as error:
                raise refusal_at(
                    ("substitute",), str(error), "\\1 is the first group in brackets"
                ) from None
            literal = "".join(part if isinstance(part, str) else "/" for part in parts)
            if (
                not literal.startswith("/")
                or not literal.isascii()
                or not is_strict_target(literal.encode())
            ):
                raise refusal_at(
                    ("substitute",),
                    f"{self.substitute!r} does not produce a valid path",
                    "start it with /",
                )
        return self

    def rule(self) -> Rewrite:
        return Rewrite(
            self.prefix, self.path, self.regex, self.substitute or "", bool(self.normalize)
        )


class HeadersSection(Section):
    """Changes of header fields."""

    set: Fields = Field({}, description="set a field, replacing any existing values")
    add: Fields = Field({}, description="add a field and keep existing ones")
    remove: Annotated[tuple[FieldName, ...], Strict(False), MaxLen(FIELDS_MAX)] = Field(
        (), description="remove fields"
    )

    def rule(self) -> HeadEdits:
        return HeadEdits(tuple(self.set.items()), tuple(self.add.items()), self.remove)


class ResponseHeadersSection(HeadersSection):
    """Changes of the header fields of responses."""

    when: Literal["always", "success"] = Field(
        "always", description="`success`: change only responses with a 2xx status or 304"
    )

    def rule(self) -> HeadEdits:
        return replace(super().rule(), only_on_success=self.when == "success")


class _InheritingSection(Section):
    skip_inherited: Annotated[tuple[FieldName, ...], Strict(False), MaxLen(FIELDS_MAX)] | None = (
        Field(
            None,
            description=(
                "in the route of a service: the fields for which the service's rules don't apply; "
                "`[]` confirms that all apply"
            ),
        )
    )


class RouteRequestHeadersSection(_InheritingSection, HeadersSection):
    """Changes of the header fields of a route's requests."""

    @model_validator(mode="after")
    def _validate(self) -> RouteRequestHeadersSection:
        for key, fields in (("set", self.set), ("add", self.add)):
            for name, template in fields.items():
                if name.lower() in CREDENTIALS and names_user(template):
                    message = (
                        f"any client can send {name}, so a server couldn't trust {{user}} in it"
                    )
                    raise refusal_at((key, name), message, "use another field, such as Remote-User")
        return self


class RouteResponseHeadersSection(_InheritingSection, ResponseHeadersSection):
    """Changes of the header fields of a route's responses."""


type RouteHeadersSection = RouteRequestHeadersSection | RouteResponseHeadersSection


def _validate_edits(untouchable: frozenset[str]) -> AfterValidator:
    """Create a validator that refuses edits of the headers that only the proxy may set."""

    def validate(edits: HeadersSection) -> HeadersSection:
        check_editable(("set",), edits.set, untouchable)
        check_editable(("add",), edits.add, untouchable)
        check_editable(("remove",), edits.remove, untouchable - FORWARDING)
        return edits

    return AfterValidator(validate)


RequestHeaders = Annotated[RouteRequestHeadersSection, _validate_edits(UNTOUCHABLE_REQUEST)]
RouteResponseHeaders = Annotated[RouteResponseHeadersSection, _validate_edits(UNTOUCHABLE_RESPONSE)]
ResponseHeaders = Annotated[ResponseHeadersSection, _validate_edits(UNTOUCHABLE_RESPONSE)]
# For responses that are never a success
OwnResponseHeaders = Annotated[HeadersSection, _validate_edits(UNTOUCHABLE_RESPONSE)]


# Access rules


# Routes often share a long list, and each Plan needs it again.
_network_set = lru_cache(NETWORK_SETS_KEPT)(NetworkSet.of)


def access_rule(allow: tuple[str, ...], deny: tuple[str, ...]) -> AccessRule | None:
    """Compile the keys `allow` and `deny`. Return None if there is neither."""
    if not allow and not deny:
        return None
    return AccessRule(_network_set(allow) if allow else None, _network_set(deny))


# Routes


def _validate_split_key(text: str) -> str:
    if text == "request":
        return text
    try:
        parse_key(text)
    except ValueError as error:
        raise refusal(str(error), f"write request, or one of {', '.join(KINDS)}") from None
    return text


def _validate_forward_host(text: str) -> str:
    if not HOST(text.encode("utf-8")) or re.search(r":\Z", text):
        raise refusal(
            f"{text!r} is not a host",
            "write a name, perhaps with a port, such as app.internal:8080",
        )
    return text.lower()


Weights = Annotated[dict[Name, Annotated[int, Ge(0), Le(WEIGHT_MAX)]], MinLen(1), MaxLen(POOLS_MAX)]


class _RouteTarget(Section):
    """The keys that only a single route can have."""

    match: MatchSection = Field(
        MatchSection(), description="the conditions, which must all hold; `{}`: all requests"
    )
    pool: Name | None = Field(None, description="the pool that gets them")
    pools: Weights | None = Field(
        None, description="several pools and their weights: `{web: 90, canary: 10}`"
    )
    by: Annotated[str, AfterValidator(_validate_split_key), Hint("`request` or key")] = Field(
        "request",
        description=(
            "how requests are divided among `pools`: `request` by weight alone, or a key, whose "
            "requests stay together"
        ),
    )
    redirect: RedirectSection | None = Field(None, description="redirect the client to another URL")
    respond: RespondSection | None = Field(None, description="send a fixed response")
    rewrite: RewriteSection | None = Field(
        None, description="change the path for the server; the query stays"
    )


class RouteSettings(Section):
    """The keys of a route that a service can also set for all its routes."""

    host: Annotated[str, AfterValidator(_validate_forward_host), Hint("host")] | None = Field(
        None, description="the Host field for the server; default: the client's"
    )
    rewrite_location: bool = Field(
        default=True,
        description=(
            "correct the server's own address, port and path prefix in a Location, and that prefix "
            "in a cookie's Path: see routing.md#redirects-from-servers"
        ),
    )
    request_headers: RequestHeaders | None = Field(
        None, description="changes of the request's header fields"
    )
    response_headers: RouteResponseHeaders | None = Field(
        None, description="changes of the response's header fields"
    )
    cors: Cors | None = Field(
        None, description="let the pages of other sites read the responses: see routing.md#cors"
    )
    error_pages: ErrorPages = Field(
        {}, description="files for gslb's own errors, by status; default: those of the balancer"
    )
    allow: Networks = Field(
        (), description="only clients in these networks may use it, others get 403; default: all"
    )
    deny: Networks = Field(
        (), description="clients in these networks get 403, even if they are in `allow`"
    )
    client_certificate: Literal["required", "optional"] | None = Field(
        None,
        description=(
            "`required`: requests get 403 unless their own connection has a verified certificate; "
            "`optional` tells `gslb check` that the route is public: see docs/reference/tls.md"
        ),
    )
    auth: AuthKey | None = Field(None, description="how clients must log in; default: not at all")
    may_bypass: GuardedPaths = Field(
        (),
        description=(
            "the paths of other routes that it is meant to reach without their guards, and the "
            "names of their limits that it avoids; it lifts none: see docs/reference/guards.md"
        ),
    )
    timeouts: RouteTimeouts = Field(
        RouteTimeouts(), description="timeouts that replace those of the pool and the balancer"
    )
    body_bytes_max: BodySize = Field(
        0,
        alias="max_body_size",
        description="a request with a larger body gets 413; default: that of the pool",
    )
    buffer: bool | None = Field(
        None, description="whether bodies are buffered; default: as in the pool"
    )
    mirror: Mirror | None = Field(
        None,
        description="request mirroring: copy requests to another pool, and ignore its responses",
    )
    region_retry: bool = Field(
        default=True,
        description=(
            "whether a GET that fails or hangs is sent to another region, too, if its service has "
            "`spillover: always`, or if spillover has moved its client there. "
            "Turn it off for one-time links, and for GETs with side effects"
        ),
    )
    limits: Annotated[tuple[Name, ...], Strict(False), MaxLen(LIMITS_MAX)] = Field(
        (), description="names of limits for its requests"
    )
    compression: CompressionRule | None = Field(
        None,
        description=(
            "compress responses for clients that accept it: see docs/reference/proxy.md; default: off"
        ),
    )

    @property
    def requires_certificate(self) -> bool:
        return self.client_certificate == "required"

    @property
    def access(self) -> AccessPolicy:
        if not (self.allow or self.deny or self.auth or self.client_certificate):
            return OPEN
        auth = None if self.auth is None else self.auth.rule()
        return AccessPolicy(access_rule(self.allow, self.deny), self.requires_certificate, auth)

    @property
    def request_edits(self) -> HeadEdits | None:
        return None if self.request_headers is None else self.request_headers.rule()

    @property
    def response_edits(self) -> HeadEdits | None:
        return None if self.response_headers is None else self.response_headers.rule()

    @property
    def sign_on(self) -> ForwardAuthSection | None:
        return None if self.auth is None else self.auth.forward

    @property
    def user_fields(self) -> list[str]:
        """The header fields in which its servers get `{user}`."""
        edits = self.request_edits
        rules = (*edits.set, *edits.add) if edits else ()
        return [name for name, template in rules if "{user" in template and names_user(template)]

    def destination_pools(self) -> Iterator[tuple[KeyPath, str]]:
        """Yield each pool that gets the requests or their copies, with the path of its name."""
        if self.mirror is not None:
            yield ("mirror", "pool"), self.mirror.pool

    def pools_named(self) -> Iterator[tuple[KeyPath, str]]:
        """Like `destination_pools`, but with the pool for single sign-on."""
        yield from self.destination_pools()
        if self.sign_on is not None:
            yield ("auth", "forward", "pool"), self.sign_on.pool


class RouteSection(RouteSettings, _RouteTarget):
    """What happens to requests; the first match applies.

    A route has exactly one of `pool`, `pools`, `redirect` and `respond`.
    """

    @model_validator(mode="after")
    def _validate(self) -> RouteSection:
        written = [key for key in DESTINATIONS if getattr(self, key) is not None]
        if len(written) != 1:
            remedy = f"write just one of {', '.join(DESTINATIONS)}"
            if not written:
                raise refusal("this route has no destination", remedy)
            raise refusal(f"both {written[0]} and {written[1]}", remedy)
        if written[0] in {"redirect", "respond"}:
            for name in (*KEYS_FOR_POOL_ROUTES, "by"):
                if name in self.model_fields_set:
                    key = type(self).model_fields[name].alias or name
                    raise refusal_at(
                        (key,),
                        f"{key} is for routes to pools",
                        f"leave it out: it can't be combined with {written[0]}",
                    )
        elif "by" in self.model_fields_set and self.pools is None:
            raise refusal_at(
                ("by",), "by is for routes with several pools", "write pools: {…}, or leave it out"
            )
        if self.pools is not None and not any(self.pools.values()):
            raise refusal_at(("pools",), "no pool has a weight", "give one of them a weight over 0")
        self._check_url_parts()
        return self

    @property
    def pool_names(self) -> tuple[str, ...]:
        return (self.pool,) if self.pool else tuple(self.pools or ())

    @property
    def matches_any_host(self) -> bool:
        return not self.match.hosts

    @property
    def refuses_all(self) -> bool:
        """Whether it responds with a client error."""
        return self.respond is not None and 400 <= self.respond.status < 500

    @property
    def is_restricted(self) -> bool:
        """Whether it refuses some clients, or all."""
        return self.refuses_all or not self.access.is_open

    def destination_pools(self) -> Iterator[tuple[KeyPath, str]]:
        if self.pool is not None:
            yield ("pool",), self.pool
        for name in self.pools or {}:
            yield ("pools", name), name
        yield from super().destination_pools()

    def _check_url_parts(self) -> None:
        """Ensure that redirects and rewrites use only parts of the URL that the match defines."""
        has_pattern = not all(map(plain_path, self.match.path_patterns))
        redirect = self.redirect
        rewrite = self.rewrite
        for key, section in (("redirect", redirect), ("rewrite", rewrite)):
            if section is not None and section.prefix is not None and has_pattern:
                raise refusal_at(
                    (key, "prefix"), "a pattern has no prefix", "use regex and substitute, or path"
                )
        if redirect is None:
            return
        location = RedirectLocation(redirect.to)
        if location.groups > min(self.match.groups):
            raise refusal_at(
                ("redirect", "to"),
                f"a path of this route has no group for {{{location.groups}}}",
                'write each path as an expression with brackets, such as {regex: "/blog/(.*)"}',
            )
        if location.names_host and self.matches_any_host:
            remedy = "write the host in match, or the new host in the redirect"
            raise refusal_at(
                ("redirect",), "this would redirect to any host that a client sends", remedy
            )
        if (
            not location.absolute
            and redirect.prefix is None
            and redirect.to.partition("#")[0] in {"{path}", "{path}?{query}"}
        ):
            raise refusal_at(
                ("redirect",), "this redirects to the URL that was requested", "write what changes"
            )

r"""Redirects and fixed responses, which a route sends without a server.

There are no open redirects. The host is either configured, or that of the request if the route
lists its hosts (validation checks this). A location without a host always begins with exactly one
slash, because clients read `//other.example/` and `/\other.example/` as another host (RFC 3986
§4.2; WHATWG URL). Likewise, a slash always separates the host from a group of the route's pattern,
which could otherwise be `.other.example` or `@other.example`.
"""

import re
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any

from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.path_readings import has_parent_segment
from gslb.balancer.routing.rewrite import (
    DESCRIBING,
    HeaderEdits,
    combined_edits,
    match_path,
    replaced_prefix,
    without_fields,
)
from gslb.common.patterns import compile_pattern
from gslb.http.request import Request, host_name
from gslb.http.request_head import HOST, is_strict_target
from gslb.model import HeadEdits, Redirect, Respond

BODILESS = frozenset({204, 205, 304})  # RFC 9110 §15.3.5, §15.3.6, §15.4.5
_NO_LENGTH = frozenset({204, 304})
BODY_BYTES_MAX = 65_536
_PLACEHOLDER = re.compile(r"\{(\w*)\}")
_match_location = re.compile(
    r"(?:(https?|\{scheme\})://(\{host\}|[^/?#{}]*?)(:[0-9]{1,5})?(?=[/?#]|\{(?:path|\d)\}|\Z))?(.*)"
).fullmatch
_GROUPS = frozenset("123456789")
_starts_with_path = re.compile(r"/|\{(?:path|\d)\}").match
_match_leading_group = re.compile(r"(?:\{\d\})+(?P<next>[^/?{#])?").match
# What a group must not contain unescaped (RFC 3986 §3.3). In a query, it must not add a parameter.
_UNSAFE_IN_QUERY = re.compile(r"[^-\w.~%/:@!$'()*,]", re.ASCII)
_UNSAFE_IN_PATH = re.compile(r"[^-\w.~%/:@!$'()*,&+;=]", re.ASCII)


class RedirectLocation:
    """The location of a redirect: a template that is parsed once.

    Attributes:
        groups: The number of the highest group that it uses, or 0.

    Raises:
        ValueError: The template is invalid. The message is meant for the user.
    """

    __slots__ = ("_keeps_port", "_rest", "_start", "absolute", "groups")

    def __init__(self, to: str) -> None:
        match = _match_location(to)
        scheme, host, port, rest = match.groups() if match is not None else (None, None, None, to)
        self.absolute = scheme is not None
        if self.absolute and host != "{host}" and not (host and HOST(host.encode())):
            raise ValueError(
                f"{to!r} names no host: write https://www.example.com{{path}}, "
                "or {host} in its place"
            )
        # A group right after the host begins the path. Its author may have meant it to continue the host.
        group = _match_leading_group(rest)
        if host and group and (group["next"] or (host.endswith((".", "-")) and not port)):
            raise ValueError(
                f"{to!r}: a group can't be a part of the host, so write a route for each host. "
                "If the group begins the path, put a slash before it"
            )
        if not self.absolute and not _starts_with_path(rest):
            raise ValueError(
                f"{to!r} is not a valid location: start it with https://, http:// or /"
            )
        start = f"{scheme}://{host}{port or ''}" if self.absolute else ""
        self._keeps_port = scheme == "{scheme}" and port is None
        pieces = _PLACEHOLDER.split(start + rest)  # literal, name, literal, …
        self._start = pieces[0]
        self._rest = tuple(zip(pieces[1::2], pieces[2::2], strict=True))
        self.groups = max(map(int, _GROUPS.intersection(pieces[1::2])), default=0)
        unknown = set(pieces[1::2]) - {"scheme", "host", "path", "query"} - _GROUPS
        misplaced = {"scheme", "host"} & set(_PLACEHOLDER.split(rest)[1::2])
        if unknown or misplaced:
            name = min(unknown or misplaced)
            raise ValueError(
                f"{{{name}}} is not allowed there: "
                "use {scheme}://{host}, {path}, {query} and {1} to {9}"
            )
        # A location may have a fragment (RFC 9110 §10.2.2), whose characters are those of a query.
        if not is_strict_target("".join(pieces[::2]).replace("#", "?", 1).encode("utf-8")):
            raise ValueError(
                f"{to!r} has characters that are invalid in a URL: escape them, as in %20 for a space"
            )

    @property
    def names_host(self) -> bool:
        """Whether the location uses the host of the request."""
        return "host" in dict(self._rest)

    def of(
        self, scheme: str, authority: str, path: str, query: str, groups: Sequence[str] = ()
    ) -> bytes:
        """Return the value of the Location header.

        The arguments come from a valid request, so they contain no line break. `authority` is the
        request's Host; its port is kept if the scheme is.
        """
        location = self._start
        for name, literal in self._rest:
            if name == "path":
                location += path
            elif name == "query":
                if not query and location.endswith(("?", "&")):
                    location = location[:-1]
                location += query
            elif name == "host":
                location += authority if self._keeps_port else host_name(authority)
            elif name == "scheme":
                location += scheme
            else:
                location += self._group_after(location, groups[int(name) - 1])
            location += literal
        if not self.absolute:
            location = "/" + location.lstrip("/\\")
        return location.encode("latin-1")

    def _group_after(self, start: str, group: str) -> str:
        """Return the text for a group that follows this start of the location."""
        if "?" in start:
            return _UNSAFE_IN_QUERY.sub(_escape, group)
        if self.absolute and start.count("/") == len("//") and "#" not in start:
            group = "/" + group.removeprefix("/")
        return _UNSAFE_IN_PATH.sub(_escape, group)


def _escape(character: re.Match[str]) -> str:
    return f"%{ord(character[0]):02X}"  # a valid path has only ASCII


class FixedResponse:
    """The response of a route without a pool.

    Args:
        action: The redirect or the response.
        route_path: The path of the route. It is a prefix if the redirect replaces the prefix.
        for_all: The changes to a response with this status.
        pattern: The regular expression of the route, if it has one.

    Attributes:
        edits: What has to be applied to the result of `reply`.
    """

    __slots__ = (
        "_body",
        "_head_start",
        "_location",
        "_pattern",
        "_prefix",
        "_route_prefix",
        "edits",
        "status",
    )

    def __init__(
        self,
        action: Redirect | Respond,
        route_path: str,
        for_all: HeadEdits | None = None,
        pattern: str = "",
    ) -> None:
        edits = without_fields(for_all, DESCRIBING) if for_all is not None else None
        self.status = action.status
        self._location: RedirectLocation | None = None
        self._pattern: Any = None
        self._prefix: str | None = None
        self._route_prefix = route_path.removesuffix("*")
        self._body = b""
        lines = [f"HTTP/1.1 {self.status} {_reason_phrase(self.status)}"]
        if isinstance(action, Redirect):
            self._location = RedirectLocation(action.to)
            self._pattern = compile_pattern(pattern) if self._location.groups else None
            self._prefix = action.prefix
            lines.append("Content-Length: 0")
        else:
            self._body = action.body
            if self.status not in _NO_LENGTH:
                lines.append(f"Content-Length: {len(self._body)}")
            if self._body:
                lines.append(f"Content-Type: {action.content_type}")
            # Headers are part of the prepared head if nothing else affects them.
            if edits is None and not any("{" in text or "}" in text for _, text in action.fields):
                lines += [f"{name}: {value}" for name, value in action.fields]
            else:
                edits = combined_edits(edits, HeadEdits(set=action.fields))
        self.edits = HeaderEdits(edits) if edits is not None else None
        self._head_start = "\r\n".join(lines).encode("latin-1") + b"\r\n"

    def reply(self, request: Request, scheme: bytes, end: bytes) -> bytes:
        """Return the whole response. `end` has further header lines, and the empty line."""
        location = b""
        if self._location is not None:
            path, _, query = request.target.decode("latin-1").partition("?")
            if path[:1] != "/":
                path = "/"  # `OPTIONS *`
            groups = self._groups_of(path, self._location.groups) if self._location.groups else ()
            if self._prefix is not None:
                path = replaced_prefix(path, self._route_prefix, self._prefix)
            location = b"Location: %b\r\n" % self._location.of(
                scheme.decode(), request.sent_host, path, query, groups
            )
        return b"".join(
            (self._head_start, location, end, b"" if request.method == b"HEAD" else self._body)
        )

    def _groups_of(self, path: str, count: int) -> list[str]:
        """Return the first groups of the route's pattern. With `..`, one could leave the path."""
        path, match = match_path(
            self._pattern, normal_path(path) if has_parent_segment(path) else path
        )
        numbers = range(1, count + 1)
        return [path[slice(*match.span(number))] if match else "" for number in numbers]


def _reason_phrase(status: int) -> str:
    return HTTPStatus(status).phrase if status in HTTPStatus._value2member_map_ else ""

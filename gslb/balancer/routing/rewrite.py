"""Rewrites the target, the Host and other headers of forwarded messages.

The input is the head that `http/forwarding.py` has built for sending. Headers that frame the
message, belong to one connection, or tell the server where the request came from can't be edited:
validation rejects the names in `UNTOUCHABLE_…`. Those of the last kind can be removed.
"""

import re
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from gslb.balancer.routing.normal_path import normal_path
from gslb.balancer.routing.path_readings import has_parent_segment
from gslb.common.patterns import compile_pattern
from gslb.errors import HttpError
from gslb.http.request import Request
from gslb.http.request_head import TARGET_BYTES_MAX, is_target
from gslb.http.variables import HeaderTemplate, RequestVariables
from gslb.model import HeadEdits, Rewrite

# Connection headers (RFC 9110 §7.6.1) and framing headers (RFC 9112 §6).
_CONNECTION_AND_FRAMING = frozenset(
    {
        "connection",
        "keep-alive",
        "proxy-connection",
        "proxy-authenticate",
        "proxy-authorization",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
        "content-length",
    }
)
# A server verifies these itself, so clients may send them on any route.
CREDENTIALS = "authorization", "cookie"
# The headers that the proxy sets itself.
FORWARDING = frozenset(
    {
        "forwarded",
        "x-forwarded-for",
        "x-forwarded-proto",
        "x-forwarded-host",
        "x-real-ip",
        "x-request-id",
        "client-cert",
        "client-cert-subject",
    }
)
UNTOUCHABLE_REQUEST = _CONNECTION_AND_FRAMING | FORWARDING | {"expect", "host"}
UNTOUCHABLE_RESPONSE = _CONNECTION_AND_FRAMING | {"date"}
# The edits for all routes leave these alone where gslb has written the response.
DESCRIBING = frozenset({"content-type", "content-encoding", "location"})
# No edits change these in gslb's errors. Those of a route are meant for the content of its servers,
# and a CDN prefers its own caching headers to Cache-Control (RFC 9213).
_KEPT_IN_ERRORS = DESCRIBING | {
    "content-disposition",
    "content-language",
    "cache-control",
    "cdn-cache-control",
    "surrogate-control",
    "expires",
}
_HOST_LINE = re.compile(rb"\r\nhost:[^\r\n]*", re.IGNORECASE)
_GROUP_REFERENCE = re.compile(r"\\(.)", re.DOTALL)
_HEAD_END = b"\r\n\r\n"
_PUNCTUATION = b"!#$%&'*+.^_`|~"
_PUNCTUATION_TO_HYPHEN = bytes.maketrans(_PUNCTUATION, b"-" * len(_PUNCTUATION))


def canonical(name: bytes) -> bytes:
    """Normalize a header name: lower case, and `-` for punctuation, as CGI-like servers do."""
    return name.lower().translate(_PUNCTUATION_TO_HYPHEN)


# Fields


def _lines_named(names: Collection[str]) -> re.Pattern[bytes]:
    """Return a pattern for the lines with these names in any spelling (see `canonical`)."""
    return re.compile(
        rb"\n(?=[%b])(?i:%b):[^\n]*+" % (_initials(names), b"|".join(map(_spellings, names)))
    )


def _initials(names: Collection[str]) -> bytes:
    """Return a class for the first letters. It rules out a line much faster than the names do."""
    initials = b"".join(canonical(name[:1].encode()) for name in names) or b":"
    return re.escape(initials.replace(b"-", b"-" + _PUNCTUATION) + initials.upper())


def _spellings(name: str) -> bytes:
    """Return a pattern for the spellings of one name."""
    separator = b"[-%b]" % re.escape(_PUNCTUATION)
    return separator.join(map(re.escape, canonical(name.encode()).split(b"-")))


class HeaderEdits:
    """Sets, adds and removes headers.

    Attributes:
        has_variables: Whether `apply` needs the request, as RequestVariables.
    """

    __slots__ = ("_ending", "_remove", "_templates", "has_variables")

    def __init__(self, edits: HeadEdits) -> None:
        self._remove = _lines_named((*dict(edits.set), *edits.remove)).sub
        constant_lines = []
        self._templates: list[tuple[bytes, HeaderTemplate]] = []
        for name, value in (*edits.set, *edits.add):
            start = f"{name}: ".encode("ascii")
            template = HeaderTemplate(value)
            if template.constant is None:
                self._templates.append((start, template))
            else:
                constant_lines.append(start + template.constant + b"\r\n")
        self._ending = b"".join(constant_lines) + b"\r\n"
        self.has_variables = bool(self._templates)

    def apply(self, head: bytes, request: Request | None = None) -> bytes:
        """Apply the edits to a complete, valid head. Variables that yield nothing add no header."""
        lines = self._remove(b"", head[:-2])
        if self.has_variables:
            assert isinstance(request, RequestVariables)
            for start, template in self._templates:
                if value := template.of(request):
                    lines += b"%b%b\r\n" % (start, value)
        return lines + self._ending

    def apply_to_message(self, message: bytes, request: Request | None = None) -> bytes:
        """Apply the edits to a head that may be followed by a part of the body."""
        end = message.index(_HEAD_END) + len(_HEAD_END)
        return self.apply(message[:end], request) + message[end:]


def without_fields(edits: HeadEdits, names: Collection[str]) -> HeadEdits:
    """Return the edits that concern none of these headers."""
    excluded = {canonical(name.encode()) for name in names}

    def is_kept(name: str) -> bool:
        return canonical(name.encode()) not in excluded

    return HeadEdits(
        tuple(field for field in edits.set if is_kept(field[0])),
        tuple(field for field in edits.add if is_kept(field[0])),
        tuple(filter(is_kept, edits.remove)),
        edits.only_on_success,
    )


def is_success(status: int) -> bool:
    """Whether `when: success` applies. A 304 must have the fields of its 200 (RFC 9110 §15.4.5)."""
    return 200 <= status < 300 or status == 304


def for_any_status(edits: HeadEdits | None) -> HeadEdits | None:
    """Return the edits without those that are only for successes."""
    return edits.otherwise if edits is not None and edits.only_on_success else edits


def combined_edits(for_all: HeadEdits | None, own: HeadEdits | None) -> HeadEdits | None:
    """Return the edits for all routes, followed by those of one route."""
    if for_all is None or own is None:
        return for_all or own
    first = without_fields(for_all, (*dict(own.set), *own.remove))
    return HeadEdits(first.set + own.set, first.add + own.add, first.remove + own.remove)


def inherited_edits(of_service: HeadEdits, own: HeadEdits) -> HeadEdits:
    """Return the edits of a service and of one of its routes as one. Each keeps its `when`."""

    def merged(first: HeadEdits | None, second: HeadEdits | None) -> HeadEdits | None:
        if first is not None and second is not None:
            # A route that repeats its service's `add` must not send the field twice.
            first = replace(first, add=without_fields(first, dict(second.add)).add)
        return combined_edits(first, second)

    on_success = merged(of_service, own)
    assert on_success is not None
    otherwise = merged(for_any_status(of_service), for_any_status(own))
    if otherwise == on_success:
        return on_success
    return replace(on_success, only_on_success=True, otherwise=otherwise)


def own_response_edits(
    for_all: HeadEdits | None, own: HeadEdits | None = None
) -> HeaderEdits | None:
    """Compile the edits for gslb's errors, and for its redirects to a region or to HTTPS.

    They can't make these responses cacheable, because a cache would keep an outage alive.
    """
    edits = combined_edits(for_any_status(for_all), for_any_status(own))
    if edits is None:
        return None
    return HeaderEdits(without_fields(edits, _KEPT_IN_ERRORS))


# Targets


def replaced_prefix(path: str, stem: str, prefix: str) -> str:
    """Replace `stem` with `prefix`, joining the parts with exactly one `/`.

    `path` or its normal form must begin with `stem`.
    """
    rest = (path if path.startswith(stem) else normal_path(path))[len(stem) :]
    if stem.endswith("/") or prefix.endswith("/") or not stem:
        return prefix.rstrip("/") + "/" + rest.removeprefix("/")
    return prefix + rest


def parse_substitute(text: str, groups: int) -> tuple[str | int, ...]:
    """Split a substitution into literal texts and group numbers.

    Raises:
        ValueError: It refers to a missing group, or ends in a backslash.
    """
    parts: list[str | int] = []
    for index, part in enumerate(_GROUP_REFERENCE.split(text)):
        if index % 2 == 0:
            parts.append(part)
        elif part in "123456789" and int(part) <= groups:
            parts.append(int(part))
        else:
            raise ValueError(f"there is no \\{part}: the pattern has {groups} groups")
    if "\\" in "".join(part for part in parts if isinstance(part, str)):
        raise ValueError("a backslash needs the number of a group after it")
    return tuple(parts)


def match_path(pattern: Any, path: str) -> tuple[str, Any]:
    """Match a path as it was sent, so that groups keep their escapes, or else its normal form.

    Returns:
        The form that was used, and re2's match or None.
    """
    match = pattern.fullmatch(path.encode("ascii"))
    if match is None:
        path = normal_path(path)
        match = pattern.fullmatch(path.encode())
    return path, match


class TargetRewrite:
    """Rewrites the target of a request.

    Args:
        rewrite: The configured rewrite.
        route_path: The path of the route. It is a prefix if `rewrite.prefix` is set.
    """

    __slots__ = ("_normalize", "_path", "_pattern", "_prefix", "_route_prefix", "_substitution")

    def __init__(self, rewrite: Rewrite, route_path: str) -> None:
        self._route_prefix = route_path.removesuffix("*")
        self._prefix = rewrite.prefix
        self._path = rewrite.path
        self._normalize = rewrite.normalize
        self._pattern = compile_pattern(rewrite.regex) if rewrite.regex is not None else None
        groups = self._pattern.groups if self._pattern is not None else 0
        self._substitution = (
            parse_substitute(rewrite.substitute, groups) if rewrite.regex is not None else ()
        )

    def of(self, target: bytes) -> bytes:
        """Return the new target, with the same query.

        Raises:
            HttpError: The new target is invalid. The configuration is at fault, so this is a 500.
                Or the client tries to leave the path to which the route leads (404).
        """
        if target[:1] != b"/":
            return target  # `OPTIONS *` has no path
        path, mark, query = target.decode("latin-1").partition("?")
        # `..` must be resolved in the path that the route has matched, not in the new one.
        has_parent = not self._normalize and has_parent_segment(path)
        new_target = self._new_path(normal_path(path) if has_parent else path)
        if mark:
            new_target += ("&" if "?" in new_target else "?") + query
        result = new_target.encode("latin-1")
        if (
            not is_target(result)
            or result[:1] != b"/"
            or len(result) > len(target) + TARGET_BYTES_MAX
        ):
            raise HttpError(
                "the route's rewrite produced an invalid target",
                blame="us",
                status=500,
                reason="bad_rewrite",
            )

        # The rewrite can also create one: `/static*` to `/files/` would turn `/static../admin` into
        # `/files/../admin`, which no route and no access rule has seen.
        if has_parent_segment(new_target.partition("?")[0]):
            message = "the rewritten path has the segment `..`"
            raise HttpError(message, blame="client", status=404, reason="no_route")
        return result

    def _new_path(self, path: str) -> str:
        """Apply the configured kind of rewrite to a path without its query."""
        if self._prefix is not None:
            return replaced_prefix(path, self._route_prefix, self._prefix)
        if self._path is not None:
            return self._path
        if self._normalize:
            return normal_path(path)
        assert self._pattern is not None
        matched, match = match_path(self._pattern, path)
        if match is None:
            return path
        new_path = ""
        for part in self._substitution:
            # In re2, `group` takes several times as long as `span`.
            new_path += part if isinstance(part, str) else matched[slice(*match.span(part))]
        return new_path


# A request


def with_host(message: bytes, host: bytes) -> bytes:
    """Replace the Host of a request that is ready to be forwarded, and so has exactly one."""
    return _HOST_LINE.sub(lambda _: b"\r\nHost: " + host, message, count=1)


class RequestRewrite:
    """All changes that one route makes to requests. An empty `host` keeps the client's Host."""

    __slots__ = ("_edits", "_host", "_target", "has_variables")

    def __init__(self, target: TargetRewrite | None, host: str, edits: HeaderEdits | None) -> None:
        self._target = target
        self._edits = edits
        self._host = host.encode("ascii")
        self.has_variables = edits is not None and edits.has_variables

    def apply(self, sent: bytes, target: bytes, request: Request | None = None) -> bytes:
        """Rewrite a request before it is sent.

        Args:
            sent: The complete head from `http/forwarding.py`, with one Host header, and possibly a
                part of the body.
            target: The target in that head.
            request: The request as the client sent it, for variables.

        Raises:
            HttpError: See `TargetRewrite.of`.
        """
        end = sent.index(_HEAD_END) + len(_HEAD_END)
        head = sent[:end]
        if self._target is not None:
            start = head.index(b" ") + 1
            head = head[:start] + self._target.of(target) + head[start + len(target) :]
        if self._host:
            head = with_host(head, self._host)
        if self._edits is not None:
            head = self._edits.apply(head, request)
        return head + sent[end:]

"""The schema of the conditions that a route matches."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Annotated, Any, TypedDict

from annotated_types import MaxLen, MinLen
from pydantic import AfterValidator, Field, PlainValidator
from pydantic_core import PydanticCustomError

from gslb.balancer.routing.normal_path import normal_path
from gslb.common.patterns import count_groups, is_glob
from gslb.config.schema.plugins import refusal_at, suggest
from gslb.model import Condition, NetworkSet
from gslb.model.keys import Hint, Section, WrittenAs, check_length, refusal
from gslb.model.types import (
    URL_MAX,
    FieldName,
    Name,
    Networks,
    host_pattern,
)

ALTERNATIVES_MAX = 100  # hosts or paths in one `match`
METHODS_MAX = 16
CONDITIONS_MAX = 16
VALUE_MAX = 1024
CLIENT_LISTS_KEPT = 1024  # compiled; each check and each Plan needs them again

_PATH = re.compile(r"/[\x21\x22\x24-\x3e\x40-\x7e]*")
_METHOD = re.compile(r"[A-Z][A-Z_-]{0,31}")
# RFC 9110 §5.5
_VALUE = re.compile(r"[\x21-\x7e\x80-\xff](?:[\t\x20-\x7e\x80-\xff]*[\x21-\x7e\x80-\xff])?")
_CONDITION_KINDS = ("exact", "prefix", "present", "regex")


class _RegexForm(TypedDict):
    regex: str


class _ConditionForm(TypedDict, total=False):
    exact: str
    prefix: str
    regex: str
    present: bool


@dataclass(frozen=True, slots=True)
class Regex:
    """A validated regular expression, which must match the whole text."""

    text: str


def regex(value: object) -> str:
    """Validate a pattern for RE2."""
    if not isinstance(value, str):
        raise refusal(
            "this is not a regular expression", 'write it in quotes, such as "/v[0-9]+/.*"'
        )
    try:
        count_groups(value)
    except ValueError as error:
        raise refusal(
            str(error),
            "RE2 supports no back-references and no look-around: see docs/reference/routing.md",
        ) from None
    return value


# Host, path, method


def _parse_host(value: object) -> str:
    if not isinstance(value, str):
        raise refusal("this is not a host name", "write one, or a list: [a.test, b.test]")
    return host_pattern(value)


def _one_or_list[T](parse: Callable[[object], T]) -> PlainValidator:
    """Create a validator that returns a tuple for a single value or a list of different ones."""

    def validate(value: object) -> tuple[T, ...]:
        if not isinstance(value, list):
            return () if value is None else (parse(value),)
        if not 0 < len(value) <= ALTERNATIVES_MAX:
            raise refusal(
                f"this list has {len(value)} entries",
                f"write 1 to {ALTERNATIVES_MAX}, or leave the key out to match all",
            )

        entries: list[T] = []
        for index, item in enumerate(value):
            try:
                entry = parse(item)
            except PydanticCustomError as error:
                context = error.context or {}
                raise refusal_at((index,), context["text"], context["remedy"]) from None
            if entry in entries:
                raise refusal_at((index,), "this is in the list twice", "remove one")
            entries.append(entry)
        return tuple(entries)

    return PlainValidator(validate)


def plain_path(path: str | Regex) -> str:
    """Return a path if it is exact or a prefix, "*" if it matches all, and "" for a pattern."""
    return "" if isinstance(path, Regex) or is_glob(path) else path or "*"


def _parse_path(value: object) -> str | Regex:
    if isinstance(value, Mapping):
        if set(value) != {"regex"}:
            raise refusal(
                "this is not a valid path pattern", 'write a path, or {regex: "/v[0-9]+/.*"}'
            )
        return Regex(regex(value["regex"]))
    if value == "*":
        return "*"
    check_length(str(value), URL_MAX)
    if not isinstance(value, str) or not _PATH.fullmatch(value):
        raise refusal(
            f"{value!r} is not a valid path pattern",
            "start it with /, as in /api/* for all below a folder, or /**.sql for a suffix in any folder",
        )
    if "***" in value:
        raise refusal(
            f"{value!r} is not a valid path pattern",
            "write * for anything within a segment, ** for anything",
        )
    return normal_path(value)


def _parse_methods(value: object) -> tuple[str, ...]:
    methods = [value] if isinstance(value, str) else value
    if not isinstance(methods, list) or not 0 < len(methods) <= METHODS_MAX:
        raise refusal("this is not a method", "write one, or a list of them: [GET, HEAD]")
    for method in methods:
        if not isinstance(method, str) or not _METHOD.fullmatch(method):
            raise refusal(f"{method!r} is not a method", "methods are in capitals, such as GET")
        if method in {"TRACE", "CONNECT"}:
            raise refusal(
                f"{method} is never forwarded", "remove it: such a request is answered with 405"
            )
    return tuple(methods)


Methods = Annotated[
    Any, PlainValidator(_parse_methods), WrittenAs(str, list[str]), Hint("method, or list of them")
]


# Fields and parameters


def field_value(value: object) -> str:
    """Validate the value of a header field (RFC 9110 §5.5). It must not contain line breaks."""
    if isinstance(value, int | float):  # YAML has made 1.1 of 1.10
        raise refusal("this is not text", "put it in quotes")
    if (
        not isinstance(value, str)
        or len(value) > VALUE_MAX
        or not (_VALUE.fullmatch(value) or value == "")
    ):
        remedy = (
            f"write text of at most {VALUE_MAX} characters, without line ends, control bytes or "
            "outer spaces"
        )
        raise refusal("this can't be a field's value", remedy)
    return value


def _parse_condition(value: object) -> tuple[str, str]:
    """Parse a condition into its kind and its text."""
    if not isinstance(value, Mapping):
        return "exact", field_value(value)
    if len(value) != 1:
        raise refusal(
            "this is not a condition",
            f"write a value, or one of {{{'}, {'.join(_CONDITION_KINDS)}}}: …",
        )
    ((kind, text),) = value.items()
    if kind not in _CONDITION_KINDS:
        raise refusal(f"unknown key {kind!r}", suggest(str(kind), _CONDITION_KINDS))
    if kind == "present":
        if not isinstance(text, bool):
            raise refusal(
                "this is neither true nor false", "write {present: true} or {present: false}"
            )
        return ("present" if text else "absent"), ""
    return kind, regex(text) if kind == "regex" else field_value(text)


def _validate_parameter_name(name: str) -> str:
    if not re.fullmatch(r"[!$%'()*+,./0-9:;?@A-Z\[\]^_`a-z{|}~-]{1,128}", name):
        raise refusal(
            f"{name!r} is not a parameter's name",
            "write it as it appears in the query, without & and =",
        )
    return name


def _refuse_client_cert(name: str) -> str:
    if name.lower() in {"client-cert", "client-cert-subject"}:
        raise refusal(
            f"a route would match the {name} that a client has written, not its certificate",
            "check this header in the server, or write client_certificate: required in the route",
        )
    return name


ConditionValue = Annotated[
    Any,
    PlainValidator(_parse_condition),
    WrittenAs(str, _ConditionForm),
    Hint("value, or `{prefix: …}`, `{regex: …}`, `{present: true}`"),
]
Headers = Annotated[
    dict[Annotated[FieldName, AfterValidator(_refuse_client_cert)], ConditionValue],
    MinLen(1),
    MaxLen(CONDITIONS_MAX),
]
Query = Annotated[
    dict[
        Annotated[str, AfterValidator(_validate_parameter_name), Hint("parameter")], ConditionValue
    ],
    MinLen(1),
    MaxLen(CONDITIONS_MAX),
]


class MatchSection(Section):
    """The conditions of a route. All must hold; without any, the route matches all requests."""

    hosts: Annotated[
        tuple[str, ...],
        _one_or_list(_parse_host),
        WrittenAs(str, list[str]),
        Hint("DNS name, or `*.` and one; or list of them"),
    ] = Field(
        (),
        alias="host",
        description=(
            "a host name; the name of a service also matches its `aliases` and this region's `url`"
        ),
    )
    paths: Annotated[
        Any,
        _one_or_list(_parse_path),
        WrittenAs(str, _RegexForm, list[str | _RegexForm]),
        Hint("path, glob or `{regex: …}`; or list of them"),
    ] = Field(
        (),
        alias="path",
        description=(
            "an exact path, all below (`/api/*`), a glob (`/v*/photo`), or a regular expression"
        ),
    )
    method: Methods = Field(None, description="the request's method")
    headers: Headers | None = Field(None, description="conditions for header fields")
    query: Query | None = Field(
        None, description="conditions for query parameters, which are compared without decoding"
    )
    listener: Name | None = Field(
        None, description="the `name` of the listener that got the request"
    )
    client: Networks = Field(
        (), description="the networks of the client, whose address is the one that `allow` uses"
    )

    @property
    def host_patterns(self) -> tuple[str, ...]:
        """The hosts, of which one must match; "*" if any host does."""
        return self.hosts or ("*",)

    @property
    def path_patterns(self) -> tuple[str | Regex, ...]:
        """The paths, of which one must match; "*" if any path does."""
        return tuple(self.paths) or ("*",)

    @property
    def takes_all(self) -> bool:
        """Whether it matches all requests for its hosts."""
        is_any_path = not {"*", "/*"}.isdisjoint(self.path_patterns)
        return is_any_path and not self.method and not self.conditions

    def on(self, host: str) -> MatchSection:
        """Return the same conditions for this host, unless they name hosts themselves."""
        return self if self.hosts else self.model_copy(update={"hosts": (host,)})

    @property
    def groups(self) -> list[int]:
        """The number of groups in each path. Only a regular expression has any."""
        paths = self.path_patterns
        return [count_groups(one.text) if isinstance(one, Regex) else 0 for one in paths]

    @property
    def conditions(self) -> tuple[Condition, ...]:
        """The conditions on header fields, query parameters, the listener and the client."""
        if not (self.headers or self.query or self.listener or self.client):
            return ()
        conditions = []
        for name, (kind, text) in (self.headers or {}).items():
            conditions.append(Condition("header", name.lower(), kind, text))
        for name, (kind, text) in (self.query or {}).items():
            conditions.append(Condition("query", name, kind, text))
        if self.listener:
            conditions.append(Condition("listener", self.listener, "present"))
        if self.client:
            conditions.append(_client_condition(self.client))
        return tuple(conditions)


@lru_cache(CLIENT_LISTS_KEPT)
def _client_condition(networks: tuple[str, ...]) -> Condition:
    return Condition.of_client(NetworkSet.of(networks))

"""Converts pydantic's errors to problems with file, line and remedy, and removes invalid values."""

import re
from collections.abc import Callable, Iterable
from typing import Any, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_core import ErrorDetails

from gslb.config.files.foreign_keys import pointer_for
from gslb.config.files.yaml_reader import PROBLEMS_MAX, Document
from gslb.config.schema.plugins import KeyPath, suggest
from gslb.config.schema.region import RegionFile
from gslb.config.yaml_tree import YamlMapping, YamlSequence
from gslb.model.keys import ERROR, bare, fields_of

SHOWN_MAX = 60
NUMBER = re.compile(r"-?\d+(\.\d+)?").fullmatch
_PROTOCOLS = {"tcp", "udp", "http", "https", "tls", "http2", "h2", "h2c", "grpc"}
_CHOOSE_PROTOCOL = (
    "the default is HTTP; write `tcp: POOL` in a region's listener for TCP, `tls` for HTTPS, or "
    "`http2: true` for gRPC"
)
_ON_WHEN_EMPTY = {
    "tls",
    "breaker",
    "sticky",
    "slow_start",
    "compression",
}  # `{}` is enough for these sections

# For each of pydantic's range errors, the key of the limit in its context, and our words for it.
_LIMITS = {
    "greater_than_equal": ("ge", "at least"),
    "less_than_equal": ("le", "at most"),
    "greater_than": ("gt", "more than"),
    "less_than": ("lt", "less than"),
}


def report(document: Document, model: type[BaseModel], errors: Iterable[ErrorDetails]) -> None:
    """Add a problem for each error, except for "is empty" errors that inner errors caused."""
    errors = list(errors)
    locations = [error["loc"] for error in errors]
    for error in errors:
        if len(document.problems) > PROBLEMS_MAX:
            break
        location = error["loc"]
        if error["type"] == "too_short" and any(
            len(other) > len(location) and other[: len(location)] == location for other in locations
        ):
            continue
        path = _path_in_file(document, location)
        if _is_duplicate(document, error, path):
            continue
        line = document.line(*path)
        if error["type"] == "missing":
            path = location
        message, remedy = _explain(document, model, error, path)
        document.add(line, message, remedy, path)
        document.invalid_paths.append(path)


def _is_duplicate(document: Document, error: ErrorDetails, path: KeyPath) -> bool:
    """Return whether this value already has an error, from another member of a union type."""
    inside = error["type"] != "missing" and error["loc"][-1:] != ("[key]",) and path != error["loc"]
    return inside and path in document.invalid_paths


def _path_in_file(document: Document, location: KeyPath) -> KeyPath:
    """Return the part of a location that is in the file: pydantic adds "[key]" and type names."""
    for length in range(len(location)):
        if document.holder(*location[: length + 1]) == document.holder(*location[:length]):
            return location[:length]
    return location


# Messages


def _explain(
    document: Document, model: type[BaseModel], error: ErrorDetails, path: KeyPath
) -> tuple[str, str]:
    """Return the message and the remedy for an error."""
    context = error.get("ctx", {})
    kind = error["type"]
    if kind == ERROR:
        return context["text"], context["remedy"]
    if kind == "value_error":
        message, _, remedy = str(context["error"]).partition(": ")
        return message, remedy
    if kind == "missing":
        return f"{path[-1]!r} is missing", f"write it: {_description(model, path)}"
    if kind in {"extra_forbidden", "unexpected_keyword_argument"}:
        return f"unknown key {path[-1]!r}", _instead_of_key(model, path, error["input"])
    shown = _show_value(document, path)
    if kind in {"model_type", "dataclass_type"} and (
        instead := _instead_of_switch(model, path, error["input"])
    ):
        return f"{shown} is not a mapping", instead
    if kind == "literal_error":
        choices = [
            word.strip("'") for word in context["expected"].replace(" or ", ", ").split(", ")
        ]
        return f"{shown} is not a valid value", suggest(str(error["input"]), choices)
    if kind in _LIMITS:
        limit, word = _LIMITS[kind]
        return f"{shown} is out of range", f"it must be {word} {context[limit]:g}"
    return _explain_type(error, shown, lambda: _keys(model, path))


def _instead_of_key(model: type[BaseModel], path: KeyPath, value: object) -> str:
    """Return the remedy for an unknown key."""
    key = str(path[-1])
    keys = _keys(model, path[:-1])
    # Other balancers have a key for the protocol of a listener or a pool, and ours that
    # resembles it would make all connections fail.
    if "proxy_protocol" in keys and str(value).lower() in _PROTOCOLS:
        return _CHOOSE_PROTOCOL
    is_in_proxy = model is RegionFile or "frontdoor" in path
    return (is_in_proxy and pointer_for(key)) or suggest(key, keys)


def _instead_of_switch(model: type[BaseModel], path: KeyPath, value: object) -> str | None:
    """Return the remedy for `on` or `off` in place of a section that is off by default."""
    field = _field_at(model, path)
    if field is None or field.default is not None:
        return None
    word = str(value).lower()
    if word in {"off", "false", "no"}:
        if path[0] == "balancer" and "routes" not in path:  # gslb.yaml may have the key, too
            return "to switch it off, write `null`"
        # A route without one of these keys has the value of its service.
        has_none = path[-1] in ("auth", "cors") and "routes" in path
        return f"to switch it off, {'write `none`' if has_none else 'leave the key out'}"
    return how_to_enable(str(path[-1]), field.annotation) if word in {"on", "true", "yes"} else None


def how_to_enable(key: str, section: Any) -> str:
    """Return the remedy that says how to switch on an optional section."""
    if required := [name for name, field in fields_of(section).items() if field.is_required()]:
        return f"give it {', '.join(required)}"
    if key in _ON_WHEN_EMPTY:
        return f"write `{key}: {{}}` to switch it on"
    return "give it its settings"


def _explain_type(
    error: ErrorDetails, shown: str, keys: Callable[[], list[str]]
) -> tuple[str, str]:
    """Return the message and the remedy for a value of the wrong type."""
    value = error["input"]
    context = error.get("ctx", {})
    quoted = isinstance(value, str) and NUMBER(value) is not None  # `50%` is text without quotes
    match error["type"]:
        case "string_type":
            remedy = "put it in quotes" if isinstance(value, int | float) else "write text"
            return f"{shown} is not text", remedy
        case "int_type" | "int_from_float":
            return (
                f"{shown} is not a whole number",
                "write it without quotes" if quoted else "write a number, such as 50",
            )
        case "float_type":
            return (
                f"{shown} is not a number",
                "write it without quotes" if quoted else "write a number, such as 1.5",
            )
        case "bool_type":
            return f"{shown} is neither true nor false", "write true or false, without quotes"
        case "tuple_type" | "frozen_set_type":
            return f"{shown} is not a list", "put its items in brackets, such as [one, two]"
        case "dict_type" | "model_type" | "dataclass_type":
            names = ", ".join(keys())
            return (
                f"{shown} is not a mapping",
                f"known keys: {names}" if names else "write {key: value}",
            )
        case "too_short" | "string_too_short":
            return "is empty", "write at least one"
        case "too_long" | "string_too_long":
            unit = "characters" if isinstance(value, str) else "entries"
            return "is too long", f"at most {context['max_length']:,} {unit}"
        case _:
            return f"{shown}: {error['msg']}", ""


def _show_value(document: Document, path: KeyPath) -> str:
    """Describe a value for a message: shortened, or as "this" if it may be a secret."""
    value = None if not path or path[0] == "secrets" or "redis" in path else document.at(*path)
    if isinstance(value, YamlMapping):
        return "a mapping"
    if isinstance(value, YamlSequence):
        return "a list"
    if value is None:
        return "this"
    text = str(value).lower() if isinstance(value, bool) else repr(value)
    return text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}…"


# The schema


def _type_at(model: type[BaseModel], path: KeyPath) -> Any:
    """Return the type of the value at ``path``, or None if the schema has none."""
    kind: Any = model
    for part in path:
        kind = bare(kind)
        if get_origin(kind) is dict:
            kind = get_args(kind)[1]
        elif get_origin(kind) is tuple:
            kind = get_args(kind)[0]
        else:
            field = fields_of(kind).get(str(part))
            kind = field.annotation if field else None
    return kind


def _keys(model: type[BaseModel], path: KeyPath) -> list[str]:
    return sorted(fields_of(_type_at(model, path)))


def _field_at(model: type[BaseModel], path: KeyPath) -> FieldInfo | None:
    return fields_of(_type_at(model, path[:-1])).get(str(path[-1]))


def _description(model: type[BaseModel], path: KeyPath) -> str:
    field = _field_at(model, path)
    return (field.description or "") if field else "it has no default"


# Recovery


def remove_invalid(document: Document, errors: Iterable[ErrorDetails]) -> bool:
    """Remove invalid values from the tree, so that the rest can be checked.

    Returns:
        False if nothing would be left.
    """
    targets: dict[tuple[int, str | int], tuple[YamlMapping | YamlSequence, str | int]] = {}
    for error in errors:
        in_parent = error["type"] == "missing" or error["loc"][-1:] == ("[key]",)
        holder = document.holder(*(error["loc"][:-1] if in_parent else error["loc"]))
        if holder is None:
            return False
        targets[id(holder[0]), holder[1]] = holder
    # Remove list items from last to first, so that the other indexes stay valid.
    by_index = sorted(targets.values(), key=lambda pair: pair[1] if isinstance(pair[1], int) else 0)
    for container, part in reversed(by_index):
        container.remove_at(part)
    return True

"""Generates the tables of docs/reference/configuration.md from the schema: ``make reference``.

The text above MARKER is written by hand. A test compares both parts with the schema.
"""

import inspect
import json
import re
import sys
from collections.abc import Iterable, Iterator
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from annotated_types import Ge, Le, MaxLen
from pydantic.fields import FieldInfo

from gslb.config.schema.alerts import RulesSection
from gslb.config.schema.config import MainFile
from gslb.config.schema.region import RegionFile
from gslb.health.check import CheckRule
from gslb.model import HealthCheck, Listener
from gslb.model.alerts import AlertRule
from gslb.model.keys import Hint, NullIs, bare, fields_of
from gslb.model.units import DurationRange, Parsed, format_duration, parse_share

PLAIN_TYPE_NAMES = {str: "text", int: "integer", float: "number", bool: "boolean"}
MAPPING = "mapping"
INLINE_KEYS_MAX = 2  # a mapping with so few keys gets no table of its own
DEFAULT_RANGES = {("10ms", "1h"), ("0%", "100%")}  # the ranges that the introduction states
# What a heading shows in place of the keys of these mappings, as in `zones.ZONE`.
KEY_PLACEHOLDERS = {"edges": "NAME", "zones": "ZONE", "services": "HOST", "pools": "NAME"}

MARKER = "<!-- Generated from here on by `make reference`. Edit the schema, not these tables. -->\n"

FILES = {"gslb.yaml": MainFile, "A region's file": RegionFile}
# The keys that all checks accept, in addition to the options of their type.
CHECK_TIMES = {"health": HealthCheck, "check": CheckRule}


def reference() -> str:
    """Return the generated part of the page."""
    headings: dict[type[Any], str] = {}
    for title, file in FILES.items():
        headings[file] = title
        for path, model in _nested_models("", file):
            headings.setdefault(model, path)
    return "\n".join(
        [MARKER, *(part for model in headings for part in _render_section(model, headings))]
    )


def describe_key(field: FieldInfo) -> str:
    """Return the meaning of a key with its default, as one text."""
    meaning, _, default = (field.description or "").partition("; default: ")
    default = "" if field.is_required() else _format_default(field) or default
    return f"{meaning}; default: {default}" if default else meaning


def main() -> None:
    """Write the tables to standard output."""
    sys.stdout.write(reference())


# The files


def _nested_models(path: str, model: type[Any]) -> Iterator[tuple[str, type[Any]]]:
    """Yield the path and the model of each mapping inside ``model``, in the order of the page."""
    if model is RulesSection:
        yield f"{path}.NAME", AlertRule
    for key, field in fields_of(model).items():
        if (mapping := _model_with_own_table(key, field)) is not None:
            inner, suffix = mapping
            inner_path = f"{path}.{key}{suffix}".lstrip(".")
            yield inner_path, inner
            yield from _nested_models(inner_path, inner)


def _model_with_own_table(key: str, field: FieldInfo) -> tuple[type[Any], str] | None:
    """If a key has its own table, return its model and the suffix of its path."""
    kind = bare(field.annotation)
    suffix = ""
    if get_origin(kind) is dict:
        kind = get_args(kind)[1]
        suffix = f".{KEY_PLACEHOLDERS.get(key, 'NAME')}"
    elif get_origin(kind) is tuple:
        kind = get_args(kind)[0]
        suffix = "[]"
    kind = bare(CHECK_TIMES.get(key, kind))
    has_table = fields_of(kind) and not issubclass(kind, AlertRule) and not _inline_keys(field)
    return (kind, suffix) if has_table else None


def _inline_keys(field: FieldInfo) -> dict[str, FieldInfo]:
    """Return the keys of a mapping that is small enough to be listed in its parent's table."""
    keys = fields_of(field.annotation)
    if len(keys) > INLINE_KEYS_MAX or any(_model_with_own_table(*item) for item in keys.items()):
        return {}
    return keys


def _render_section(model: type[Any], headings: dict[type[Any], str]) -> Iterator[str]:
    """Yield a model's heading, its docstring without the summary line, and its table of keys."""
    heading = headings[model]
    yield f"## {heading}\n" if model in FILES.values() else f"### `{heading}`\n"
    _, _, details = (inspect.getdoc(model) or "").partition("\n\n")
    if details:
        yield f"{details}\n"
    if model is RulesSection:
        yield _markdown_table(
            ("rule", "for", "level", "fires if"), map(_alert_rule_row, fields_of(model).items())
        )
        return
    rows = list(_key_rows(fields_of(model), headings))
    if model is AlertRule:
        for rule, field in fields_of(RulesSection).items():
            own = {
                key: option
                for key, option in fields_of(field.annotation).items()
                if key not in fields_of(AlertRule)
            }
            rows += _key_rows(own, headings, f"{rule}.")
    if model in CHECK_TIMES.values():
        rows.insert(
            0,
            (
                "`type`",
                "[check](../reference/health.md#checks)",
                "*required*",
                "write its options at the same level as these keys",
            ),
        )
    yield _markdown_table(("key", "type", "default", "meaning"), rows)


def _key_rows(
    keys: dict[str, FieldInfo], headings: dict[type[Any], str], prefix: str = ""
) -> Iterator[tuple[str, ...]]:
    for key, field in keys.items():
        yield _key_row(prefix + key, field, headings)
        yield from _key_rows(_inline_keys(field), headings, f"{prefix}{key}.")


def _key_row(key: str, field: FieldInfo, headings: dict[type[Any], str]) -> tuple[str, ...]:
    meaning, _, default = (field.description or "").partition("; default: ")
    kind = _describe_type(field.annotation, field.metadata)
    if (mapping := _model_with_own_table(key, field)) is not None:
        heading = headings[mapping[0]].lower()
        kind = f"[{kind}](#{re.sub('[^a-z_-]', '', heading)})"
    meaning = re.sub(r"docs/([\w-]+/([\w-]+\.md))", r"[\2](../\1)", meaning)
    return f"`{key}`", kind, _format_default(field) or default, meaning


def _alert_rule_row(item: tuple[str, FieldInfo]) -> tuple[str, ...]:
    """Return the row of an alert rule: its defaults, and when it fires."""
    key, field = item
    rule = field.get_default()
    return f"`{key}`", format_duration(rule.for_s), rule.level, field.description or ""


def _markdown_table(head: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [head, ("---",) * len(head), *rows]
    text = ""
    for line in lines:
        cells = (cell.replace("|", "\\|") for cell in line)
        text += f"| {' | '.join(cells)} |\n"
    return text


# Types and defaults in words


def _find_mark[T](marks: Iterable[Any], kind: type[T]) -> T | None:
    return next((mark for mark in marks if isinstance(mark, kind)), None)


def _describe_type(annotation: Any, marks: list[Any]) -> str:
    """Describe in words which values a type accepts, and how long they may be."""
    while get_origin(annotation) is Annotated:
        annotation, *more = get_args(annotation)
        marks = [*more, *marks]
    text = _describe_values(annotation, marks)
    limit = _find_mark(marks, MaxLen)
    if limit is None or get_origin(annotation) in {Union, UnionType}:
        return text
    at_most = f"(at most {limit.max_length:,}{' characters' if annotation is str else ''})"
    if container := re.match(r"list|mappings?", text):  # its items may have a limit, too
        return f"{container[0]} {at_most}{text[container.end() :]}"
    return f"{text} {at_most}"


def _describe_values(annotation: Any, marks: list[Any]) -> str:
    hint = next((mark.text for mark in marks if isinstance(mark, Hint) and mark.text), None)
    if hint:
        return hint
    parsed = _find_mark(marks, Parsed)
    if parsed:
        span = _find_mark(marks, DurationRange)
        name = "percentage" if parsed.parse is parse_share else "duration"
        if span and (span.low, span.high) not in DEFAULT_RANGES:
            return f"{name}, {span.low} to {span.high}"
        return name
    origin = get_origin(annotation)
    options = [option for option in get_args(annotation) if option is not NoneType]
    if origin is Literal:
        return _join_with_or([f"`{'true' if option is True else option}`" for option in options])
    inner = [_describe_type(option, []) for option in options]
    if origin in {tuple, frozenset}:
        return "list" if inner[0] == MAPPING else f"list of {inner[0]}"
    if origin is dict:
        if inner[1] == MAPPING:
            return f"mappings by {inner[0]}"
        return f"mapping of {inner[0]} to {inner[1]}"
    if origin in {Union, UnionType}:
        return _join_with_or([_describe_type(option, marks) for option in options])
    return (
        MAPPING
        if fields_of(annotation)
        else _with_range(PLAIN_TYPE_NAMES.get(annotation, "any"), marks)
    )


def _join_with_or(options: list[str]) -> str:
    *others, last = options
    return f"{', '.join(others)} or {last}" if others else last


def _with_range(name: str, marks: list[Any]) -> str:
    low = _find_mark(marks, Ge)
    high = _find_mark(marks, Le)
    return (
        f"{name}, {_format_number(low.ge)} to {_format_number(high.le)}" if low and high else name
    )


def _format_number(value: Any) -> str:
    return f"{int(value):,}" if value == int(value) else f"{value:g}"


def _format_default(field: FieldInfo) -> str:
    """Format a default as in YAML. Return "" for none, and for a mapping, which has its own."""
    for mark in field.metadata:
        if isinstance(mark, Hint) and mark.default:
            return mark.default
    if field.is_required():
        return "*required*"
    default = field.get_default(call_default_factory=True)
    if fields_of(field.annotation) or any(isinstance(mark, NullIs) for mark in field.metadata):
        return ""
    return _format_value(default, _find_mark(field.metadata, Parsed))


def _format_value(value: Any, parsed: Parsed | None) -> str:
    if value in (None, "", b"", (), {}):
        return ""
    if parsed is not None:
        return f"`{value:.0%}`" if parsed.parse is parse_share else f"`{format_duration(value)}`"
    if isinstance(value, str):
        return f"`{value}`"
    if isinstance(value, tuple) and value and isinstance(value[0], Listener):
        value = [listener.address for listener in value]
    if isinstance(value, float):
        return f"`{value:g}`"
    if isinstance(value, frozenset):
        value = sorted(value)
    text = json.dumps(value, default=str)
    return "`" + re.sub(r'"([a-z_]+)"', r"\1", text) + "`"


if __name__ == "__main__":
    main()

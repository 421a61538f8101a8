"""The short forms of the configuration, such as ``steering: failover`` for ``[failover]``.

They are written out before a file is validated. So all later steps see only the long forms, and an
error in one has the line of the short form.
"""

from collections.abc import Iterable, Mapping
from dataclasses import is_dataclass
from functools import cache
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from gslb.config.yaml_tree import YamlMapping, YamlSequence
from gslb.model.keys import CommandLine, FromText, ShortForm, WrittenAs, fields_of

LISTS = (list, tuple, frozenset)


def expand(value: Any, annotation: Any, line: int = 0) -> Any:
    """Return a copy of a YAML value of this type, in which all short forms are written out."""
    kind, marks = _unwrap(annotation)
    if get_origin(kind) in LISTS and value is not None:
        if not isinstance(value, list) and not _is_item(value, marks):
            return value
        items = value if isinstance(value, list) else [value]
        sequence = YamlSequence()
        sequence.lines = list(getattr(items, "lines", [line] * len(items)))
        sequence += (
            expand(item, get_args(kind)[0], at)
            for item, at in zip(items, sequence.lines, strict=True)
        )
        return sequence

    for mark in marks:
        if isinstance(mark, ShortForm) and isinstance(value, str | int):
            # `ttl: 30` should get the error for a duration, and not that for a mapping.
            value = value if mark.form is str and isinstance(value, int) else mark.expand(value)
    is_dict = get_origin(kind) in {dict, Mapping}
    if not isinstance(value, Mapping) or not (is_dict or isinstance(kind, type)):
        return value
    mapping = YamlMapping(getattr(value, "line", line))
    for key, item in value.items():
        at = value.lines[key] if isinstance(value, YamlMapping) else line
        item_type = get_args(kind)[1] if is_dict else _value_types(kind).get(key)
        mapping.put(key, expand(item, item_type, at), at)
    return mapping


def takes_one_item(marks: Iterable[object]) -> bool:
    """Return whether a list with these marks may be written as its only item."""
    return not any(isinstance(mark, CommandLine | FromText) for mark in marks)


def _is_item(value: object, marks: tuple[object, ...]) -> bool:
    """Return whether a value stands for a list of it, and isn't another form that the key has."""
    for form in (form for mark in marks if isinstance(mark, WrittenAs) for form in mark.forms):
        if form is bool or get_origin(form) is Literal:  # such as `true` or `auto`
            if isinstance(value, bool if form is bool else str):
                return False
        elif get_origin(_unwrap(form)[0]) is not list:  # its parser accepts a single value
            return False
    return takes_one_item(marks)


def _unwrap(annotation: Any) -> tuple[Any, tuple[object, ...]]:
    """Return a type without ``Annotated`` and ``| None``, and its marks."""
    marks: tuple[object, ...] = ()
    while get_origin(annotation) in {Annotated, Union, UnionType}:
        marks += getattr(annotation, "__metadata__", ())
        annotation = get_args(annotation)[0]
    return annotation, marks


@cache
def _value_types(kind: Any) -> dict[str, Any]:
    """Return the type of each key of a mapping in the schema, or of each option of a plug-in."""
    if fields := fields_of(kind):
        return {key: field.rebuild_annotation() for key, field in fields.items()}
    return get_type_hints(kind, include_extras=True) if is_dataclass(kind) else {}

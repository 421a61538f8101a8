"""The short forms of the configuration, such as ``steering: failover`` for ``[failover]``.

They are written out before a file is validated. So all later steps see only the long forms, and an
error in one has the line of the short form.
"""

from collections.abc import Iterable, Mapping
from dataclasses import is_dataclass
from functools import cache, cached_property
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

from gslb.config.yaml_tree import YamlMapping, YamlSequence
from gslb.model.keys import CommandLine, FromText, ShortForm, WrittenAs, fields_of

LISTS = (list, tuple, frozenset)


class _Form:
    """What `expand` needs to know about a type. Asking `typing` for each value would be slow."""

    def __init__(self, annotation: Any) -> None:
        self._kind, self.marks = _unwrap(annotation)
        self.is_list = get_origin(self._kind) in LISTS
        self._is_dict = get_origin(self._kind) in {dict, Mapping}
        self.has_keys = self._is_dict or isinstance(self._kind, type)
        self.short_forms = [mark for mark in self.marks if isinstance(mark, ShortForm)]

    @cached_property
    def item(self) -> _Form:
        """The form of the items of a list, or of the values of a dictionary."""
        return _Form(get_args(self._kind)[1 if self._is_dict else 0])

    def at(self, key: str) -> _Form:
        return self.item if self._is_dict else _value_forms(self._kind).get(key, _UNKNOWN)


def expand(value: Any, annotation: Any, line: int = 0) -> Any:
    """Return a copy of a YAML value of this type, in which all short forms are written out."""
    return _expand(value, _Form(annotation), line)


def _expand(value: Any, form: _Form, line: int) -> Any:
    if form.is_list and value is not None:
        if not isinstance(value, list) and not _is_item(value, form.marks):
            return value
        items = value if isinstance(value, list) else [value]
        sequence = YamlSequence()
        sequence.lines = list(getattr(items, "lines", [line] * len(items)))
        sequence += (
            _expand(item, form.item, at) for item, at in zip(items, sequence.lines, strict=True)
        )
        return sequence

    for mark in form.short_forms:
        if isinstance(value, str | int):
            # `ttl: 30` should get the error for a duration, and not that for a mapping.
            value = value if mark.form is str and isinstance(value, int) else mark.expand(value)
    if not form.has_keys or not isinstance(value, Mapping):
        return value
    mapping = YamlMapping(getattr(value, "line", line))
    for key, item in value.items():
        at = value.lines[key] if isinstance(value, YamlMapping) else line
        mapping.put(key, _expand(item, form.at(key), at), at)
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
def _value_forms(kind: Any) -> dict[str, _Form]:
    return {key: _Form(annotation) for key, annotation in _value_types(kind).items()}


def _value_types(kind: Any) -> dict[str, Any]:
    """Return the type of each key of a mapping in the schema, or of each option of a plug-in."""
    if fields := fields_of(kind):
        return {key: field.rebuild_annotation() for key, field in fields.items()}
    return get_type_hints(kind, include_extras=True) if is_dataclass(kind) else {}


_UNKNOWN = _Form(None)

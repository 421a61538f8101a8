"""Converts typed values to JSON, and back.

The responses of the admin API are frozen dataclasses. A field's name is its key in JSON.
"""

import json
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from functools import cache
from typing import Any

from pydantic import TypeAdapter

# A JSON object that is only stored, forwarded or printed. Code that reads its keys needs a type.
JsonObject = dict[str, Any]


def json_fields(value: Any) -> JsonObject:
    """Return the fields of a dataclass by name, without converting their values."""
    return {name: getattr(value, name) for name in _field_names(value.__class__)}


@cache
def _field_names(dataclass: Any) -> tuple[str, ...]:
    return tuple(field.name for field in fields(dataclass))


def _encodable(value: object) -> object:
    if is_dataclass(value):
        return json_fields(value)
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, set | frozenset):
        return sorted(value)
    raise TypeError(f"{type(value).__name__} has no representation in JSON")


def dumps(value: object, *, indent: int | None = None) -> str:
    """Serialize a value that may contain dataclasses, mappings and sets."""
    return json.dumps(value, default=_encodable, indent=indent)


def to_json(value: object) -> Any:
    """Return a value as the receiver of its JSON would see it: as dicts, lists and scalars."""
    return json.loads(dumps(value))


@cache
def adapter_of(annotation: Any) -> TypeAdapter[Any]:
    """Return pydantic's validator for a type."""
    return TypeAdapter(annotation)


def from_json[T](value_type: type[T], document: object) -> T:
    """Validate a value from `json.loads`. Unknown keys are ignored.

    Raises:
        pydantic.ValidationError: The value doesn't have this type.
    """
    value: T = adapter_of(value_type).validate_python(document)  # type: ignore[arg-type]  # classes are hashable
    return value

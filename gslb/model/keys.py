"""Helpers for defining configuration keys as fields of the dataclasses that the code reads.

For example::

    interval_s: Annotated[ShortTime, doc("time between two checks")] = 2.0

In YAML, this key is ``interval``, since its value has a unit. Pydantic validates the files against
these definitions, and config/reference.py generates docs/reference/configuration.md from them.
"""

import dataclasses
import types
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints

from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    GetCoreSchemaHandler,
    ValidatorFunctionWrapHandler,
    WrapValidator,
)
from pydantic.fields import FieldInfo
from pydantic_core import CoreSchema, PydanticCustomError, PydanticKnownError, core_schema

ERROR = "gslb"


def doc(meaning: str, name: str | None = None) -> Any:
    """Document a key. ``name`` is its name in YAML, if that differs from the field's."""
    return Field(description=meaning, alias=name)


def _without_unit(field: str) -> str:
    return field.removesuffix("_s")


def refusal(text: str, remedy: str = "") -> PydanticCustomError:
    """Create the error with which a validator rejects a value. Users see both texts unchanged."""
    return PydanticCustomError(ERROR, "{text}", {"text": text, "remedy": remedy})


def check_length(text: str, limit: int) -> None:
    """Reject a text that has more than ``limit`` characters, without quoting it."""
    if len(text) > limit:
        raise refusal("is too long", f"at most {limit:,} characters")


def fitting(matches: Callable[[str], object], complaint: str, remedy: str) -> AfterValidator:
    """Create a validator that rejects a text that doesn't match, with "'text' COMPLAINT"."""

    def check(text: str) -> str:
        if not matches(text):
            raise refusal(f"{text!r} {complaint}", remedy)
        return text

    return AfterValidator(check)


def or_keyword(keyword: str, meaning: object) -> WrapValidator:
    """Create a validator that also accepts a keyword, such as `none`, and gives it this value."""

    def validate(value: Any, handler: ValidatorFunctionWrapHandler) -> Any:
        return meaning if value == keyword else handler(value)

    return WrapValidator(validate)


# Mappings


class StrictModel(BaseModel):
    """An immutable model that rejects unknown keys and doesn't convert between JSON types."""

    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)


IN_FILES = ConfigDict(**StrictModel.model_config, alias_generator=_without_unit)


class Section(StrictModel):
    """A mapping in YAML that has no dataclass. Dataclasses inside it are equally strict."""

    model_config = IN_FILES


def bare(annotation: Any) -> Any:
    """Strip ``Annotated`` and ``| None`` from a type."""
    while True:
        origin = get_origin(annotation)
        if origin is Annotated:
            annotation = get_args(annotation)[0]
        elif origin in {Union, types.UnionType} and type(None) in get_args(annotation):
            annotation = next(member for member in get_args(annotation) if member is not type(None))
        else:
            return annotation


def fields_of(annotation: Any) -> dict[str, FieldInfo]:
    """Return the fields of a `Section` or dataclass by YAML key, or {} for any other type."""
    kind = bare(annotation)
    return _fields_of(kind) if isinstance(kind, type) else {}


@cache  # called for the check of each pool and each server
def _fields_of(kind: type) -> dict[str, FieldInfo]:
    if issubclass(kind, BaseModel):
        return {field.alias or name: field for name, field in kind.model_fields.items()}
    if not dataclasses.is_dataclass(kind):
        return {}
    hints = get_type_hints(kind, include_extras=True)
    fields = {
        field.name: FieldInfo.from_annotated_attribute(hints[field.name], field)
        for field in dataclasses.fields(kind)
    }
    return {
        field.alias or _without_unit(name): field
        for name, field in fields.items()
        if field.description
    }


# Marks for Annotated


@dataclass(frozen=True, slots=True)
class Hint:
    """A key's type and default in the generated reference. "" derives them from the field."""

    text: str = ""
    default: str = ""


class WrittenAs:
    """What a value with a parser of its own may be in YAML, for the JSON Schema.

    Each form is a type, or a registry of plug-ins. A `TypedDict` is a mapping with exactly one of
    its keys.
    """

    def __init__(self, *forms: object) -> None:
        self.forms = forms


@dataclass(frozen=True, slots=True)
class ShortForm:
    """Marks a mapping that may be written as one value of ``form``, which ``expand`` converts."""

    expand: Callable[[Any], object]
    form: object = str


@dataclass(frozen=True, slots=True)
class CommandLine:
    """Marks a program with its arguments. Unlike other lists, it has no short form.

    ``/bin/check --quick`` would be taken for the name of a program, and fail only when it runs.
    """


@dataclass(frozen=True, slots=True)
class TextLike:
    """A form for `WrittenAs`: text that matches ``pattern``, such as ``example``."""

    pattern: str
    example: str


@dataclass(frozen=True, slots=True)
class FromText:
    """Marks a field that is text in YAML, and is converted by ``convert``."""

    convert: Callable[[str], object]

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        return core_schema.no_info_after_validator_function(
            self.convert, core_schema.str_schema(strict=True)
        )


@dataclass(frozen=True, slots=True)
class NullIs:
    """Marks a key that may be ``null``, like an omitted one. The field then has this value."""

    value: object

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        nullable = core_schema.nullable_schema(handler(source))
        return core_schema.no_info_after_validator_function(
            lambda value: self.value if value is None else value, nullable
        )


@dataclass(frozen=True, slots=True)
class Internal:
    """Marks a field that only the code sets. In YAML, it is an unknown key."""

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        return core_schema.no_info_plain_validator_function(_reject_as_unknown)


def _reject_as_unknown(_: object) -> object:
    raise PydanticKnownError("extra_forbidden")

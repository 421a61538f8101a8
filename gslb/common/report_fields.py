"""Typed fields of the reports that nodes exchange.

Another node may be faulty or run another version, so nothing in its report is used before it
has been validated. A feature declares each of its fields once:

    @dataclass(frozen=True, slots=True)
    class QueueLength:
        pool: Name
        requests: Count

    QUEUES: ReportField[tuple[QueueLength, ...]] = declare_field(
        "queues",
        Annotated[tuple[Row[QueueLength], ...], Entries(100)],
        default=(),
        from_any_region=True,
    )

Its component writes JSON under `QUEUES.name`, and reads typed values with `member.get(QUEUES)`.
control/cluster/sync/inbox.py validates each value once, when it arrives.

Build models from the types below, because a bare `int`, `float` or `str` has no limits.

Consecutive versions must understand each other. A later one may add a value, a key of an object,
or a column at the end of a row. The earlier one ignores it, and never sends it, so it needs a
default. Nothing else is compatible: an unknown member of an enum, or another length of a plain
tuple, makes its entry invalid. So a release must accept a new member before the next one sends it.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from inspect import Parameter, signature
from itertools import islice
from typing import Annotated, Any, Literal, TypeVar, get_args, get_origin, get_type_hints

from annotated_types import Ge, Le, Len, MaxLen, Predicate
from pydantic import (
    AllowInfNan,
    GetCoreSchemaHandler,
    Strict,
    TypeAdapter,
    ValidationError,
    ValidationInfo,
    ValidatorFunctionWrapHandler,
    WrapValidator,
)
from pydantic_core import CoreSchema, PydanticUseDefault, core_schema

from gslb.common.lww_map import COUNT_MAX, TIME_MAX_MS
from gslb.common.text import one_line

NAME_MAX = 255  # characters
QUANTITY_MAX = 1e12

# The nodes that fetch a value: all, the edges, those of the sender's region, or those that ask.
Readers = Literal["all", "edges", "region", "on_demand"]


# Fields


@dataclass(frozen=True, slots=True)
class Validated[T]:
    """The valid part of a field, and the number of invalid entries that were dropped from it."""

    value: T
    dropped: int = 0


@dataclass(slots=True)
class _Context:
    """The state of one validation."""

    dropped: int = 0


class ReportType[T]:
    """Validates a JSON value from another node against a type, and keeps its valid part.

    Args:
        annotation: The type by which pydantic validates a value.
        default: The result for a value that is null or invalid. It must not be modified.
    """

    def __init__(self, annotation: Any, *, default: T) -> None:
        self.annotation = annotation
        self.default = default
        self._default_result = Validated(default)

    @cached_property
    def _adapter(self) -> TypeAdapter[T]:
        # Built on first use, so that importing a feature stays cheap.
        return TypeAdapter(self.annotation)

    def validate(self, value: object) -> Validated[T]:
        """Validate a value from `json.loads`. An invalid one counts as one dropped entry."""
        if value is None:
            return self._default_result
        context = _Context()
        try:
            valid = self._adapter.validate_python(value, context=context)
        except ValidationError:
            return Validated(self._default_result.value, dropped=1)
        return Validated(valid, context.dropped)

    def parse(self, value: object) -> T:
        """Return the valid part of a value."""
        return self.validate(value).value


class ReportField[T](ReportType[T]):
    """A key in the payload of a report, with the type of its value."""

    def __init__(
        self,
        name: str,
        annotation: Any,
        *,
        default: T,
        from_any_region: bool = False,
        readers: Readers = "all",
        is_urgent: bool = True,
    ) -> None:
        super().__init__(annotation, default=default)
        self.name = name
        self.from_any_region = from_any_region
        self.readers = readers
        self.is_urgent = is_urgent

    def read(self, payload: Mapping[str, object]) -> T:
        """Return the valid part of this field in a payload; the default if it is missing."""
        return self.parse(payload.get(self.name))


DECLARED_FIELDS: dict[str, ReportField[Any]] = {}


def declare_field[T](
    name: str,
    annotation: Any,
    *,
    default: T,
    from_any_region: bool,
    readers: Readers = "all",
    is_urgent: bool = True,
) -> ReportField[T]:
    """Define a shared value.

    Args:
        name: Its key in the payload.
        annotation: The type by which pydantic validates a value.
        default: The result for a value that is missing or invalid. It must not be modified.
        from_any_region: Whether all nodes accept the field from a region node. If False and
            `node_keys` is set, only the nodes of the same region do. Choose False if the field
            controls other regions. All nodes accept every field from an edge.
        readers: The nodes that need the value.
        is_urgent: Whether a change is announced at once. Otherwise it takes a second or two.

    Raises:
        ValueError: Another feature has declared a field with this name.
    """
    if name in DECLARED_FIELDS:
        raise ValueError(f"the report field {name!r} is declared twice")
    field = ReportField(
        name,
        annotation,
        default=default,
        from_any_region=from_any_region,
        readers=readers,
        is_urgent=is_urgent,
    )
    DECLARED_FIELDS[name] = field
    return field


# Containers


@dataclass(frozen=True, slots=True)
class Entries:
    """Marks a `tuple[T, ...]` or a `Mapping` whose entries are validated one by one.

    Invalid entries are dropped, and so are all after the first `limit`.
    """

    limit: int

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        def omit_if_invalid(annotation: Any) -> CoreSchema:
            schema = handler.generate_schema(annotation)
            return core_schema.with_default_schema(schema, on_error="omit")

        first, second = get_args(source)
        container: CoreSchema
        if get_origin(source) is tuple:
            container = core_schema.tuple_schema([omit_if_invalid(first)], variadic_item_index=0)
        else:
            container = core_schema.dict_schema(omit_if_invalid(first), omit_if_invalid(second))
        return core_schema.with_info_wrap_validator_function(self._validate, container)

    def _validate(
        self, value: object, handler: ValidatorFunctionWrapHandler, info: ValidationInfo[_Context]
    ) -> object:
        if isinstance(value, list | tuple):
            entries = handler(value[: self.limit])
        elif isinstance(value, dict):
            entries = handler(dict(islice(value.items(), self.limit)))
        else:
            raise ValueError("not an array or an object")  # noqa: TRY004 - pydantic needs this type
        info.context.dropped += len(value) - len(entries)
        return entries


class _Positional:
    """Validates an array as the fields of a class, in their order. Used through `Row`."""

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        parameters = signature(source).parameters
        absent = object()  # the class itself fills in its default, which may have a factory
        columns = {}
        for name, annotation in get_type_hints(source, include_extras=True).items():
            columns[name] = handler.generate_schema(annotation)
            if parameters[name].default is not Parameter.empty:
                columns[name] = core_schema.with_default_schema(columns[name], default=absent)
        array = core_schema.tuple_schema(
            [*columns.values(), core_schema.any_schema()], variadic_item_index=len(columns)
        )

        def build(values: tuple[object, ...]) -> object:
            cells = zip(columns, values, strict=False)
            return source(**{name: value for name, value in cells if value is not absent})

        return core_schema.no_info_after_validator_function(build, array)


def _default_if_invalid(
    value: object, handler: ValidatorFunctionWrapHandler, info: ValidationInfo[_Context]
) -> object:
    try:
        return handler(value)
    except ValidationError:
        info.context.dropped += 1
        raise PydanticUseDefault from None


_T = TypeVar("_T")  # `get_type_hints` would not look into a `type` statement
# A dataclass or a NamedTuple that is sent as an array of its fields, in their order. Use it in state
# files, too: pydantic's own NamedTuple refuses the additional columns of a later version.
Row = Annotated[_T, _Positional()]
# A field of a dataclass that gets its default if it is invalid; the other fields still count.
OrDefault = Annotated[_T, WrapValidator(_default_if_invalid)]


# Strings


@dataclass(frozen=True, slots=True)
class Displayed:
    """Marks a `str` that is only shown to people, and is therefore repaired rather than dropped.

    It is cut to `limit` characters. Spaces replace line breaks, lone surrogates, and characters
    that could hide or reorder other text.
    """

    limit: int

    def __get_pydantic_core_schema__(
        self, source: Any, handler: GetCoreSchemaHandler
    ) -> CoreSchema:
        return core_schema.no_info_after_validator_function(
            self._repair, core_schema.str_schema(strict=True)
        )

    def _repair(self, text: str) -> str:
        return one_line(text[: self.limit])


PRINTABLE = Predicate(str.isprintable)
# The name of a node, a region, a pool or a service.
Name = Annotated[str, Strict(), Len(1, NAME_MAX), PRINTABLE]
# A name that is only shown.
Label = Annotated[str, Displayed(NAME_MAX), Predicate(bool)]


# Numbers

Count = Annotated[int, Strict(), Ge(0), Le(COUNT_MAX)]
# A rate, a share or a duration. Sums and products of these stay finite.
Quantity = Annotated[float, Strict(), AllowInfNan(False), Ge(0), Le(QUANTITY_MAX)]
UnixSeconds = Annotated[float, Strict(), AllowInfNan(False), Ge(0), Le(TIME_MAX_MS // 1000)]
UnixMilliseconds = Annotated[int, Strict(), Ge(0), Le(TIME_MAX_MS)]
# The stamp of an entry in an LwwMap. It only orders entries, and is never shown as a time.
EntryStamp = tuple[Count, Count, Annotated[str, Strict(), MaxLen(NAME_MAX)]]

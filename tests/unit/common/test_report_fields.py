"""The building blocks of report fields: what they accept, drop and count."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

import pytest

from gslb.common import report_fields
from gslb.common.report_fields import (
    Count,
    Displayed,
    Entries,
    Name,
    OrDefault,
    Quantity,
    ReportType,
    Row,
    UnixMilliseconds,
    UnixSeconds,
    Validated,
    declare_field,
)


@dataclass(frozen=True)
class Queue:
    pool: Name
    requests: OrDefault[Count] = 0


@dataclass(frozen=True)
class Rate:
    service: Name
    per_s: Quantity


def validate(annotation, value):
    return ReportType(annotation, default=None).validate(value)


@pytest.mark.parametrize("number", [Count, Quantity, UnixSeconds, UnixMilliseconds])
@pytest.mark.parametrize(
    "value", [-1, 2**53, 10**400, math.inf, math.nan, True, "1", []], ids=lambda v: repr(v)[:20]
)
def test_a_number_is_finite_and_in_range(number, value):
    assert validate(number, 1) == Validated(1)
    assert validate(number, value) == Validated(None, dropped=1)


@pytest.mark.parametrize("value", ["", "x" * 256, "a\n", "a\ud800", 7], ids=ascii)
def test_a_name_is_short_and_printable(value):
    assert validate(Name, "x" * 255) == Validated("x" * 255)
    assert validate(Name, value) == Validated(None, dropped=1)


def test_text_for_people_is_repaired():
    assert validate(Annotated[str, Displayed(5)], "a\n\ud800\u202ebcd") == Validated("a   b")


def test_null_is_the_same_as_a_missing_field():
    assert validate(Count, None) == Validated(None)


def test_invalid_rows_are_dropped_and_additional_columns_are_ignored():
    rows = [["a", 1], ["b"], ["c", -1], "de", {"service": "e", "per_s": 1}, ["f", 2, "new"]]
    assert validate(Annotated[tuple[Row[Rate], ...], Entries(9)], rows) == Validated(
        (Rate("a", 1), Rate("f", 2)), dropped=4
    )


class RateWithShare(NamedTuple):
    service: Name
    per_s: Quantity
    share: Quantity = 1.0


@dataclass(frozen=True)
class RateWithPools(Rate):
    pools: tuple[Name, ...] = field(default_factory=tuple)


@pytest.mark.parametrize("later", [RateWithShare, RateWithPools])
def test_the_row_of_an_earlier_version_gets_the_default_of_an_added_column(later):
    rows = [["a", 1], ["b"], ["c", 1, "invalid"]]
    assert validate(Annotated[tuple[Row[later], ...], Entries(9)], rows) == Validated(
        (later("a", 1),), dropped=2
    )


def test_an_invalid_optional_column_gets_its_default():
    assert validate(Row[Queue], ["a", -1]) == Validated(Queue("a"), dropped=1)


def test_invalid_keys_and_values_are_dropped():
    counts = {"a": 1, "": 2, "c": None}
    assert validate(Annotated[Mapping[Name, Count], Entries(9)], counts) == Validated({"a": 1}, 2)


@pytest.mark.parametrize(("size", "dropped"), [(3, 0), (5, 2)])
def test_entries_beyond_the_limit_are_dropped(size, dropped):
    array = validate(Annotated[tuple[Count, ...], Entries(3)], [*range(size)])
    assert array == Validated((0, 1, 2), dropped)
    mapping = validate(
        Annotated[Mapping[Name, Count], Entries(3)], dict.fromkeys("abcde"[:size], 1)
    )
    assert mapping == Validated(dict.fromkeys("abc", 1), dropped)


def test_an_invalid_optional_field_gets_its_default_and_unknown_fields_are_ignored():
    assert validate(Queue, {"pool": "web", "requests": 3, "new": 1}) == Validated(Queue("web", 3))
    assert validate(Queue, {"pool": "web", "requests": "3"}) == Validated(Queue("web"), dropped=1)
    assert validate(Queue, {"requests": 3}) == Validated(None, dropped=1)


def test_two_features_can_not_declare_the_same_field(monkeypatch):
    monkeypatch.setattr(report_fields, "DECLARED_FIELDS", {})
    assert declare_field("queues", Count, default=0, from_any_region=True).read({"queues": 3}) == 3
    with pytest.raises(ValueError, match="declared twice"):
        declare_field("queues", Name, default="", from_any_region=True)

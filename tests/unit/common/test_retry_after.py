"""Retry-After has a number of seconds, or a date in one of three formats (RFC 9110 §5.6.7)."""

import time

import pytest

from gslb.common.retry_after import parse_retry_after

NOW = 1_800_000_000  # 2027-01-15 08:00:00 UTC


@pytest.fixture
def _in_tokyo(monkeypatch):
    monkeypatch.setenv("TZ", "JST-9")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.usefixtures("_in_tokyo")
@pytest.mark.parametrize(
    "value",
    [
        "90",
        "Fri, 15 Jan 2027 08:01:30 GMT",
        "Friday, 15-Jan-27 08:01:30 GMT",
        "Fri Jan 15 08:01:30 2027",
    ],
)
def test_each_format_gives_the_same_delay_in_any_time_zone(value):
    assert parse_retry_after(value, NOW) == 90


@pytest.mark.parametrize("value", ["", "-1", "soon", "²", "Fri, 15 Jan 2027 07:00:00 GMT"])
def test_an_invalid_value_or_a_past_date_is_no_delay(value):
    assert parse_retry_after(value, NOW) == 0

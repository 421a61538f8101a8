"""The times that people give, as of Thursday 2026-12-24 at 12:00 in Berlin."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from gslb.control.status.history.period import moment, period
from gslb.errors import GslbError

ZONE = ZoneInfo("Europe/Berlin")


def at(text):
    return datetime.fromisoformat(text).replace(tzinfo=ZONE).timestamp()


NOW = at("2026-12-24T12:00")


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("03:00", "2026-12-24T03:00"),
        ("12:00", "2026-12-24T12:00"),
        ("12:00:01", "2026-12-23T12:00:01"),
        ("23:59", "2026-12-23T23:59"),
        ("2h", "2026-12-24T10:00"),
        ("1d12h", "2026-12-23T00:00"),
        ("2026-12-01", "2026-12-01T00:00"),
        ("2026-12-01T03:00", "2026-12-01T03:00"),
        ("2026-12-01 03:00:05", "2026-12-01T03:00:05"),
        ("2026-12-01T02:00Z", "2026-12-01T03:00"),
    ],
)
def test_a_time(text, found):
    assert moment(text, NOW, ZONE) == at(found)


def test_unix_time():
    assert moment("1766570712.4", NOW, ZONE) == 1766570712.4


def test_a_night_in_which_the_clocks_change():
    now = at("2026-03-29T12:00")  # there was no 02:30
    assert now - moment("01:00", now, ZONE) == 10 * 3600
    assert now - moment("13:00", now, ZONE) == 22 * 3600


@pytest.mark.parametrize(
    "text", ["", "3", "25:00", "03:61", "2026-13-01", "yesterday", "-2h", "9999999d", "٣:٠٠x"]
)
def test_what_is_no_time(text):
    with pytest.raises(GslbError, match="is not a time: use"):
        moment(text, NOW, ZONE)


@pytest.mark.parametrize(
    ("begin", "end", "found"),
    [
        (None, None, ("2026-12-23T12:00", "2026-12-24T12:00")),
        ("03:00", "03:10", ("2026-12-24T03:00", "2026-12-24T03:10")),
        ("23:00", "01:00", ("2026-12-23T23:00", "2026-12-24T01:00")),
        ("11:55", "12:05", ("2026-12-24T11:55", "2026-12-24T12:05")),  # the end is still to come
        ("3h", "1h", ("2026-12-24T09:00", "2026-12-24T11:00")),
    ],
)
def test_a_period(begin, end, found):
    assert period(begin, end, NOW, ZONE) == tuple(map(at, found))


def test_a_period_that_ends_before_it_begins():
    with pytest.raises(GslbError, match=r"the end \(3h\) is before the start \(2h\)"):
        period("2h", "3h", NOW, ZONE)

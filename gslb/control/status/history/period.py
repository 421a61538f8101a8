"""Parses the times that users enter: `03:00`, `2h`, or an ISO 8601 time."""

import re
from datetime import datetime, timedelta, tzinfo

from gslb.errors import GslbError
from gslb.model.units import parse_duration

_TIME_OF_DAY = re.compile(r"(\d{1,2}):(\d\d)(?::(\d\d))?")
_UNIX = re.compile(r"\d{9,11}(?:\.\d{1,6})?")
_HELP = "use a time of day (03:00), a timestamp (2026-12-24T03:00), or an age (2h)"


def period(
    begin: str | None, end: str | None, now_s: float, zone: tzinfo | None = None
) -> tuple[float, float]:
    """Parse a time range, and return its start and end in Unix time.

    A time of day means its last occurrence. If that would put the end before the start, the end
    is the following occurrence.

    Args:
        begin: The start, or None for a day ago.
        end: The end, or None for now.
        now_s: The current Unix time.
        zone: The time zone, or None for that of this host.

    Raises:
        GslbError: If a time is invalid, or the end is before the start.
    """
    from_s = moment(begin, now_s, zone) if begin else now_s - 86_400
    to_s = moment(end, now_s, zone) if end else now_s
    if begin and end and to_s < from_s and _TIME_OF_DAY.fullmatch(end.strip()):
        to_s = _unix_s(datetime.fromtimestamp(to_s, zone) + timedelta(days=1), zone)
    if to_s < from_s:
        raise GslbError(f"the end ({end or 'now'}) is before the start ({begin or 'a day ago'})")
    return from_s, to_s


def moment(text: str, now_s: float, zone: tzinfo | None = None) -> float:
    """Parse a Unix time, a time of day, an ISO 8601 time or an age, and return the Unix time.

    Raises:
        GslbError: If the text is none of these.
    """
    text = text.strip()
    try:
        if _UNIX.fullmatch(text):
            return float(text)
        if match := _TIME_OF_DAY.fullmatch(text):
            hour, minute, second = (int(digits or 0) for digits in match.groups())
            now = datetime.fromtimestamp(now_s, zone)
            today = now.replace(hour=hour, minute=minute, second=second, microsecond=0, fold=0)
            at_s = _unix_s(today, zone)
            return at_s if at_s <= now_s else _unix_s(today - timedelta(days=1), zone)
        if text[:4].isdigit() and text[4:5] == "-":
            parsed = datetime.fromisoformat(text)
            return parsed.timestamp() if parsed.tzinfo else _unix_s(parsed, zone)
        return now_s - parse_duration(text)
    except ValueError, OverflowError, OSError:
        raise GslbError(f"{text!r} is not a time: {_HELP}") from None


def _unix_s(wall_clock: datetime, zone: tzinfo | None) -> float:
    """Convert a wall-clock time in a time zone to Unix time."""
    return wall_clock.replace(tzinfo=zone).timestamp()

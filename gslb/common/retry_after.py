"""Reads the field Retry-After in a response of another service (RFC 9110 §10.2.3)."""

from contextlib import suppress
from datetime import UTC
from email.utils import parsedate_to_datetime

SECONDS_MAX = 1e9  # keeps the number finite; callers have their own limits


def parse_retry_after(value: str, unix_s: float) -> float:
    """Return the seconds to wait, given the seconds or the date in the field; 0 if it is invalid."""
    with suppress(ValueError, OverflowError):
        if value.isdigit():
            return min(float(value), SECONDS_MAX)
        date = parsedate_to_datetime(value)  # the format of asctime has no zone, and means UTC
        return max(0.0, date.replace(tzinfo=date.tzinfo or UTC).timestamp() - unix_s)
    return 0.0

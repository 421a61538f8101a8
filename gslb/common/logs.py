"""Structured logging to standard error: one line per record, as text or as JSON.

The message says what happened. Details go into ``extra``, and are written as ``key="value"`` or as
members of the JSON object::

    2026-01-31T12:00:01Z WARNING control region eu-west is down reason="3 of 3 views: down"

The supervisor configures logging before it forks. Nothing on a worker's hot path logs.
"""

from __future__ import annotations

import json
import logging
import math
import re
import sys
from datetime import UTC, datetime

FORMATS = ("text", "json")
VALUE_MAX_CHARACTERS = 8192
_STANDARD = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime"}
_BARE = re.compile(r"[^\s\"=\\\x00-\x1f\x7f]+")
# Characters that could forge or break a line, control the terminal, or reverse the text's
# direction.
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def _extra(record: logging.LogRecord) -> dict[str, object]:
    return {key: value for key, value in vars(record).items() if key not in _STANDARD}


def _line(text: str) -> str:
    """Escape a text so that it is one line, and truncate it if it is too long."""
    if len(text) > VALUE_MAX_CHARACTERS:
        text = text[:VALUE_MAX_CHARACTERS] + "…"
    return escape_control(text)


def escape_control(text: str) -> str:
    r"""Write control characters as ``\n`` or ``\u001b``, so that they can't forge lines."""
    return _CONTROL.sub(lambda match: json.dumps(match[0])[1:-1], text)


class TextFormatter(logging.Formatter):
    """Formats records like ``2026-01-31T12:00:01Z WARNING control message key="value"``.

    A traceback follows on further lines. An event shows its text, reason and author.
    """

    def format(self, record: logging.LogRecord) -> str:
        at = datetime.fromtimestamp(record.created, UTC)
        logger = record.name.removeprefix("gslb.")
        parts = [f"{at:%Y-%m-%dT%H:%M:%SZ}", record.levelname, logger, _line(record.getMessage())]
        for key, value in _extra(record).items():
            if key == "event":
                continue
            text = _line(str(value))
            parts.append(
                f"{key}={text if _BARE.fullmatch(text) else json.dumps(text, ensure_ascii=False)}"
            )
        line = " ".join(parts)
        return f"{line}\n{self.formatException(record.exc_info)}" if record.exc_info else line


class JsonFormatter(logging.Formatter):
    """Formats each record as a JSON object on one line.

    The members are ts (UTC, ISO 8601), level, logger, node, pid, msg, and the record's ``extra``.
    An event also has the member ``event``, with its kind, subject and state (see events.py).
    """

    def __init__(self, node: str) -> None:
        super().__init__()
        self._node = node

    def format(self, record: logging.LogRecord) -> str:
        """Format a record. An extra whose name is taken gets a trailing underscore."""
        members: dict[str, object] = {
            "ts": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "node": self._node,
            "pid": record.process,
            "msg": _line(record.getMessage()),
        }
        for key, value in _extra(record).items():
            # JSON has no NaN
            is_number = isinstance(value, int) or (
                isinstance(value, float) and math.isfinite(value)
            )
            is_native = is_number or value is None or key == "event"
            members[f"{key}_" if key in members else key] = (
                value if is_native else _line(str(value))
            )
        if record.exc_info:
            members["exception"] = self.formatException(record.exc_info)
        return json.dumps(members)


class _Handler(logging.StreamHandler):  # type: ignore[type-arg]  # generic in the type stubs only
    """A class of its own, so that `configure` can find and replace the handler."""


def configure(style: str, level: str, node: str) -> None:
    """Set up logging to standard error.

    Args:
        style: One of `FORMATS`.
        level: A name such as "info". Other libraries always log at WARNING and above.
        node: The node's name, for JSON lines.

    Raises:
        ValueError: If the style or the level is unknown.
    """
    if style not in FORMATS:
        raise ValueError(f"unknown log format {style!r}; known: {', '.join(FORMATS)}")
    handler = _Handler(sys.stderr)
    handler.setFormatter(JsonFormatter(node) if style == "json" else TextFormatter())
    logging.getLogger("gslb").setLevel(level.upper())
    root = logging.getLogger()
    for old in [old for old in root.handlers if isinstance(old, _Handler)]:
        root.removeHandler(old)
    root.addHandler(handler)
    root.setLevel(logging.WARNING)
    logging.captureWarnings(capture=True)
    logging.raiseExceptions = False  # don't try to log that the log can't be written

"""Structured logging to standard error: one line per record, as text or as JSON.

The message says what happened. Details go into ``extra``, and are written as ``key="value"`` or as
members of the JSON object::

    2026-01-31T12:00:01Z WARNING control region eu-west is down reason="3 of 3 views: down"

Modules use the loggers of the standard library. The process has one handler, which passes each
record to the `NodeLog` of the current node, so nodes that share a process don't share a log.
Nothing on a worker's hot path logs. In a node, standard error never blocks: see standard_error.py.
"""

import json
import logging
import math
import re
import time
from collections.abc import Hashable
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import TextIO

VALUE_MAX_CHARACTERS = 8192
LOG_INTERVAL_S = 60.0  # the default of LogThrottle
REPEAT_INTERVAL_S = 3600.0  # see `is_repeat`
THROTTLED_KEYS_MAX = 128
_STANDARD_ATTRIBUTES = frozenset(vars(logging.makeLogRecord({}))) | {"message", "asctime"}
_UNQUOTED_VALUE = re.compile(r"[^\s\"=\\\x00-\x1f\x7f]+")
# Characters that could forge or break a line, control the terminal, or reverse the text's
# direction.
_CONTROL_CHARACTER = re.compile(
    r"[\x00-\x1f\x7f-\x9f\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]"
)


def _extra_fields(record: logging.LogRecord) -> dict[str, object]:
    """Return the fields that were passed to a logging call in ``extra``."""
    return {key: value for key, value in vars(record).items() if key not in _STANDARD_ATTRIBUTES}


def _single_line(text: str) -> str:
    """Escape a text so that it is one line, and truncate it if it is too long."""
    if len(text) > VALUE_MAX_CHARACTERS:
        text = text[:VALUE_MAX_CHARACTERS] + "…"
    return escape_control(text)


def escape_control(text: str) -> str:
    r"""Write control characters as ``\n`` or ``\u001b``, so that they can't forge lines."""
    return _CONTROL_CHARACTER.sub(lambda match: json.dumps(match[0])[1:-1], text)


class TextFormatter(logging.Formatter):
    """Formats records like ``2026-01-31T12:00:01Z WARNING control message key="value"``.

    A traceback follows on further lines. An event shows its text, reason and author.
    """

    def format(self, record: logging.LogRecord) -> str:
        created = datetime.fromtimestamp(record.created, UTC)
        logger = record.name.removeprefix("gslb.")
        parts = [
            f"{created:%Y-%m-%dT%H:%M:%SZ}",
            record.levelname,
            logger,
            _single_line(record.getMessage()),
        ]
        for key, value in _extra_fields(record).items():
            if key == "event":
                continue
            text = _single_line(str(value))
            if not _UNQUOTED_VALUE.fullmatch(text):
                text = json.dumps(text, ensure_ascii=False)
            parts.append(f"{key}={text}")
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
            "msg": _single_line(record.getMessage()),
        }
        for key, value in _extra_fields(record).items():
            # JSON has no NaN
            is_number = isinstance(value, int) or (
                isinstance(value, float) and math.isfinite(value)
            )
            is_native = is_number or value is None or key == "event"
            name = f"{key}_" if key in members else key
            members[name] = value if is_native else _single_line(str(value))
        if record.exc_info:
            members["exception"] = self.formatException(record.exc_info)
        return json.dumps(members)


class LogThrottle:
    """Limits the rate of log lines: one line per key and interval.

    Args:
        interval_s: The minimum time between two lines with the same key.
        keys_max: The maximum number of keys that get a line within one interval. This also limits
            the memory, so keys may come from outside.
    """

    def __init__(
        self, interval_s: float = LOG_INTERVAL_S, keys_max: int = THROTTLED_KEYS_MAX
    ) -> None:
        self._interval_s = interval_s
        self._keys_max = keys_max
        self._logged_at: dict[Hashable, float] = {}

    def allows(self, key: Hashable, now: float) -> bool:
        """Return whether a line with this key may be logged now, and if so, count it as logged."""
        logged_at = self._logged_at.get(key)
        if logged_at is not None:
            if self._is_recent(logged_at, now):
                return False
        elif len(self._logged_at) >= self._keys_max:
            entries = self._logged_at.copy().items()  # another thread may add one meanwhile
            self._logged_at = {other: at for other, at in entries if self._is_recent(at, now)}
            if len(self._logged_at) >= self._keys_max:
                return False
        self._logged_at[key] = now
        return True

    def _is_recent(self, logged_at: float, now: float) -> bool:
        return 0 <= now - logged_at < self._interval_s  # the clock may have been set back


class NodeLog:
    """The log of one node. Until `configure` is called, it writes warnings and errors as text.

    Args:
        stream: Where the lines are written; by default, standard error.

    Attributes:
        repeats: See `is_repeat`.
    """

    def __init__(self, stream: TextIO | None = None) -> None:
        self._handler = logging.StreamHandler(stream)
        self._handler.setFormatter(TextFormatter())
        self._level = logging.WARNING
        self.repeats = LogThrottle(REPEAT_INTERVAL_S)

    def configure(self, style: str, level: str, node: str) -> None:
        """Apply the node's settings.

        Args:
            style: "text" or "json".
            level: A name such as "info". Other libraries always log at WARNING and above.
            node: The node's name, for JSON lines.
        """
        self._handler.setFormatter(JsonFormatter(node) if style == "json" else TextFormatter())
        self._level = logging.getLevelNamesMapping()[level.upper()]

    def write(self, record: logging.LogRecord) -> None:
        """Write a record, unless it is one of gslb's own below the node's level."""
        if record.levelno >= self._level or record.name.partition(".")[0] != "gslb":
            self._handler.handle(record)


_OUTSIDE_NODES = NodeLog()
# The log of the node for which the current task or callback runs: see NodeOptions.activate.
current_log: ContextVar[NodeLog] = ContextVar("current_log")


def is_repeat(*key: Hashable) -> bool:
    """Return whether the current node has logged the line with this key within the last hour.

    This is for lasting faults that every request would report again, such as a misconfigured
    server. If the result is False, the caller logs the line.
    """
    return not current_log.get(_OUTSIDE_NODES).repeats.allows(key, time.monotonic())


class _Dispatcher(logging.Handler):
    """Passes each record to the log of the current node."""

    def __init__(self, default: NodeLog) -> None:
        super().__init__()
        self._default = default

    def emit(self, record: logging.LogRecord) -> None:
        current_log.get(self._default).write(record)


def install(default: NodeLog = _OUTSIDE_NODES) -> None:
    """Send the log records of this process, and Python's warnings, to the logs of its nodes.

    Args:
        default: Gets the records that are made outside any node, such as in a library's thread.
    """
    root = logging.getLogger()
    installed = [handler for handler in root.handlers if isinstance(handler, _Dispatcher)]
    for handler in installed:
        root.removeHandler(handler)
    root.addHandler(_Dispatcher(default))
    root.setLevel(logging.WARNING)
    logging.getLogger("gslb").setLevel(logging.DEBUG)  # each node applies its own level
    logging.captureWarnings(capture=True)
    logging.raiseExceptions = False  # don't try to log that the log can't be written

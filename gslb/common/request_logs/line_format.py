"""Compiles the templates of log lines.

A log declares its fields in the order of their values, each with its conversion. Values that
clients choose pass through `escaped`, so that they can't forge or break a line.
"""

import json
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from string import Formatter
from typing import Any

JSON = "json"
TEMPLATE_CHARACTERS_MAX = 1024
# With this limit, a line fits into PIPE_BUF (4096 bytes), so a pipe never interleaves the lines of
# several workers.
VALUE_BYTES_MAX = 2048
_ESCAPE_BYTES_MAX = 6  # the longest escape of one byte

# Conversions of a field. A text gets quotation marks in JSON.
TEXT = "%b"
DIGITS = "%s"  # a number that is given as bytes
INTEGER = "%d"
HEXADECIMAL = "%x"
SECONDS = "%.6f"
TIME = "%b"
EMPTY = "%.0a"  # takes any value, and writes nothing

needs_escaping = re.compile(rb'["\\\x00-\x1f\x7f-\xff]').search  # whether a value must be escaped


def escaped(value: bytes, bytes_max: int = VALUE_BYTES_MAX) -> bytes:
    """Escape a value like a JSON string, and truncate the result to `bytes_max`."""
    if len(value) <= bytes_max and needs_escaping(value) is None:
        return value  # the common case, ten times as fast
    for length in (bytes_max, bytes_max // _ESCAPE_BYTES_MAX):
        text = json.dumps(value[:length].decode("utf-8", "replace"))[1:-1].encode()
        if len(text) <= bytes_max:
            break
    return text


def iso_time(at: float) -> bytes:
    """Format a Unix time in ISO 8601, in UTC and with milliseconds."""
    second = int(at)
    return b"%b.%03dZ" % (_iso_second(second), (at - second) * 1000)


@lru_cache(maxsize=4)
def _iso_second(second: int) -> bytes:
    return datetime.fromtimestamp(second, UTC).strftime("%Y-%m-%dT%H:%M:%S").encode()


class LineFormat:
    """A compiled template, which formats many records with one ``%`` operation.

    Args:
        template: Text with field names in braces.
        fields: The conversion of each field, in the order of a record's values. A field with fixed
            text has no value in the record.

    Raises:
        ValueError: If the template is invalid, with a message for its author.
    """

    def __init__(self, template: str, fields: Mapping[str, str]) -> None:
        if len(template) > TEMPLATE_CHARACTERS_MAX or not template.isprintable():
            raise ValueError(
                f"a template is one line of at most {TEMPLATE_CHARACTERS_MAX} characters"
            )
        variable = [name for name, conversion in fields.items() if "%" in conversion]
        indexes = {name: index for index, name in enumerate(variable)}
        text = ""
        picked: list[int] = []
        for literal, field in _parse_template(template):
            text += literal.replace("%", "%%")
            if field is not None:
                if field not in fields:
                    raise ValueError(
                        f"braces may contain only the name of a field: {', '.join(fields)}"
                    )
                text += fields[field]
                if field in indexes:
                    picked.append(indexes[field])
        self.width = len(indexes)  # values of a record
        self._line_format = text.encode() + b"\n"
        self._value_indexes = picked
        self._uses_all_values = picked == list(range(self.width))

    def __call__(self, values: Sequence[Any]) -> bytes:
        """Format records whose values are concatenated, which saves an object for each record."""
        records = len(values) // self.width
        picked = self._value_indexes
        if not self._uses_all_values:
            chosen = [None] * (records * len(picked))
            for position, index in enumerate(picked):
                chosen[position :: len(picked)] = values[index :: self.width]
            values = chosen
        return self._line_format * records % tuple(values)


def _parse_template(template: str) -> list[tuple[str, str | None]]:
    """Split a template into literal texts, each with all that the braces after it contain."""
    try:
        return [
            (literal, name and name + (f"!{cast}" if cast else "") + (f":{rest}" if rest else ""))
            for literal, name, rest, cast in Formatter().parse(template)
        ]
    except ValueError as error:
        raise ValueError(f"{error}: write {{{{ and }}}} for braces that are no field") from None


def template_fields(template: str) -> set[str]:
    """Return the names that a template has in braces. Raises ValueError if it is malformed."""
    return {field for _, field in _parse_template(template) if field}


def json_template(fields: Mapping[str, str]) -> str:
    """Return the template of a JSON object with all fields."""
    numbers = (DIGITS, INTEGER, SECONDS)
    quotes = {name: "" if conversion in numbers else '"' for name, conversion in fields.items()}
    members = ",".join(f'"{name}":{quote}{{{name}}}{quote}' for name, quote in quotes.items())
    return "{{" + members + "}}"

"""Parses the JSON of an API server, which passes parts of objects on as their authors wrote them.

`managedFields` may contain invalid UTF-8, numbers of any length, and 10,000 levels of nesting.
Python refuses all three. One such object must not make the list of all others unreadable.
"""

from __future__ import annotations

import json
import re
from typing import Any

DEPTH_MAX = 64  # far deeper than any field that gslb reads
_DIGITS_MAX = 20
# Everything up to the next bracket that is not in a string.
_NEXT_BRACKET = re.compile(r'(?:[^"\[\]{}]++|"(?:[^"\\]++|\\.)*+")*+([\[\]{}])')


def parse_document(data: bytes | bytearray) -> Any:
    """Parse JSON, and replace the values that Python can't read. Raises ValueError."""
    text = data.decode(errors="replace")
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return json.loads(_without_deep_values(text), parse_int=_shortened_integer)


def _without_deep_values(text: str) -> str:
    """Replace the objects and arrays beyond DEPTH_MAX by null."""
    kept = []
    kept_from = 0
    position = 0
    depth = 0
    while match := _NEXT_BRACKET.match(text, position):
        position = match.end()
        if match[1] in "[{":
            if depth == DEPTH_MAX:
                kept.append(text[kept_from : position - 1] + "null")
            depth += 1
        else:
            depth -= 1
            if depth == DEPTH_MAX:
                kept_from = position
    if depth:
        raise ValueError("its brackets are not balanced")
    return "".join(kept) + text[kept_from:]


def _shortened_integer(digits: str) -> int:
    return int(digits[:_DIGITS_MAX])

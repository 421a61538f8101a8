"""Parses the JSON of an API server, without the `managedFields` of its objects.

The server passes this field on as a tenant has written it: it may contain numbers of any length,
10,000 levels of nesting, or 200,000 empty objects. Python would refuse the whole list for the first
two, and need 40 MB for the third.
"""

import json
import re
from itertools import accumulate
from typing import Any

_CHUNK_BYTES = 1024  # an ordinary `managedFields` fits into one
_MANAGED_FIELDS = re.compile(rb'"managedFields": ?\[')
# Translates each byte to the change of depth that it causes, as a signed byte.
_DEPTH_CHANGES = bytes(1 if byte in b"[{" else 0xFF if byte in b"]}" else 0 for byte in range(256))


def parse_document(data: bytes | bytearray) -> Any:
    """Parse JSON, with an empty array for each `managedFields`. Raises ValueError."""
    # In this copy, which has the same length, each quote begins or ends a string.
    unescaped = bytes(data).replace(b"\\\\", b"__").replace(b'\\"', b"__")
    kept = []
    position = 0
    while match := _MANAGED_FIELDS.search(unescaped, position):
        kept.append(data[position : match.end()])
        position = _closing_bracket(unescaped, match.end())
    kept.append(data[position:])
    try:
        return json.loads(b"".join(kept).decode(errors="replace"))
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _closing_bracket(unescaped: bytes, start: int) -> int:
    """Return the position of the bracket that closes the one before `start`. Raises ValueError.

    It takes a chunk at a time, because a loop over single brackets is six times slower.
    """
    depth = 1
    first_string = 1  # the index of the first piece between quotes; 0 if a chunk begins in a string
    for offset in range(start, len(unescaped), _CHUNK_BYTES):
        pieces = unescaped[offset : offset + _CHUNK_BYTES].split(b'"')
        # Brackets in strings don't count, so strings are overwritten with zeros.
        pieces[first_string::2] = map(bytes, map(len, pieces[first_string::2]))
        changes = memoryview(b'"'.join(pieces).translate(_DEPTH_CHANGES)).cast("b")
        depths = list(accumulate(changes, initial=depth))
        if 0 in depths:
            return offset + depths.index(0) - 1
        depth = depths[-1]
        first_string = (first_string + len(pieces) - 1) % 2
    raise ValueError("its brackets are not balanced")

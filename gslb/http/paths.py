"""Shortens the path of a request to the part that names a page or an endpoint."""

import re

# The first segments of a path, up to one that contains a number and is probably an id: /v1/orders
# of /v1/orders/1234/items.
_match_prefix = re.compile(
    rb"(?:/(?![!-.0->@-~]{0,30}[0-9]{2})[!-.0->@-~]{1,32}(?=[/? ]|\Z)){1,3}"
).match
PREFIX_BYTES_MAX = 128


def path_prefix(target: bytes) -> bytes:
    """Return the first segments of a request's target, at least "/"; b"" for an empty target."""
    match = _match_prefix(target, 0, PREFIX_BYTES_MAX)
    return match[0] if match is not None else target and b"/"

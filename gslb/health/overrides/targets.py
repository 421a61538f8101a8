"""The target of an override.

It is `region`, `region/pool`, `region/pool/server` or `service@region`, and each part may contain `*`
and `?`. It may also be the exact name of a node, `region/host`.
"""

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated

from annotated_types import MaxLen
from pydantic import AfterValidator, Strict

from gslb.common.patterns import wildcard_matcher
from gslb.model import OverrideTarget

TARGET_MAX = 800  # characters

_PART = r"[A-Za-z0-9_.*?:\[\]-]{1,253}"
_TARGET_PATTERN = re.compile(rf"{_PART}(?:/{_PART}){{0,2}}|{_PART}@{_PART}")


def parse_target(text: str, service_of: Callable[[str], str | None] = str) -> OverrideTarget:
    """Validate a target, and return it with the canonical name of its service.

    Args:
        text: The target.
        service_of: Returns the service that a host name belongs to, or None. By default, names are
            left as they are.

    Raises:
        ValueError: The target is invalid. The message is for the operator.
    """
    if not _TARGET_PATTERN.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a target: "
            "use region, region/node, region/pool, region/pool/server or service@region"
        )
    target = OverrideTarget.parse(text)

    # Compile the patterns now, so that an invalid one raises before the target is stored.
    for part in (target.service, target.region, target.pool, target.server):
        wildcard_matcher(part)

    # A pattern is left as it is. A plain host name is replaced with the name of its service.
    if not target.service or "*" in target.service or "?" in target.service:
        return target
    return replace(target, service=service_of(target.service) or target.service)


def _canonical_target(text: str) -> str:
    return str(parse_target(text))


Target = Annotated[str, Strict(), MaxLen(TARGET_MAX), AfterValidator(_canonical_target)]


def region_of(target: object) -> str | None:
    """Return the region of a target, which may be a pattern; None if `target` is not a string."""
    return OverrideTarget.parse(target).region if isinstance(target, str) else None


def matches(pattern: str, name: str) -> bool:
    """Whether the target `pattern` matches `name`, part by part: `*` doesn't match a slash."""
    # OverrideTarget would be slower, and this runs for every service in every region.
    separator = "@" if "@" in pattern else "/"
    name_parts = name.split(separator)
    pattern_parts = pattern.split(separator)
    if len(name_parts) != len(pattern_parts) or ("@" in name) != ("@" in pattern):
        return False
    return all(
        wildcard_matcher(pattern_part)(name_part)
        for pattern_part, name_part in zip(pattern_parts, name_parts, strict=True)
    )

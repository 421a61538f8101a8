"""The state of the rate limits in `/status`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True)
class RateLimitStatus:
    """Where the requests of one rate limit are counted."""

    scope: Annotated[Literal["local", "shared"], doc("as configured")]
    shared: Annotated[bool, doc("whether Redis is counting them for the whole region")]


@dataclass(frozen=True, slots=True)
class LimitsStatus:
    """The rate limits of a region node."""

    limits: Annotated[Mapping[str, RateLimitStatus], doc("by name")] = field(default_factory=dict)

"""What the front door of an edge forwards to regions. Import these from `gslb.model`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from gslb.model.balancing import Balancer

FrontDoorMode = Literal["auto", "redirect", "proxy"]


@dataclass(frozen=True, slots=True)
class Forwarding:
    """The proxy of a front door.

    Attributes:
        modes: by service; the requests of one that is missing are all redirected.
        balancer: of no region. Each of these services has a pool, whose servers are its regions, with their names.
        max_rate: the requests that one worker forwards in a second; 0: no limit.
    """

    modes: Mapping[str, FrontDoorMode] = field(default_factory=dict)
    balancer: Balancer = field(default_factory=lambda: Balancer("", (), {}))
    max_rate: int = 0

    def mode_of(self, service: str) -> FrontDoorMode:
        return self.modes.get(service, "redirect")

    @staticmethod
    def pool_of(service: str) -> str:
        """The name of a service's pool, which no pool in a file can have."""
        return f"@{service}"

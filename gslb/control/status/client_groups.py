"""The clients at one location, as the responses with a map have them. client_map.py finds them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated

from gslb.model.keys import doc

Shares = Mapping[str, float]
Measured = Annotated[
    bool, doc("true: the clients of recent DNS queries; false: estimates from a built-in sample")
]


@dataclass(frozen=True, slots=True)
class ClientGroup:
    """The clients at one location."""

    network: Annotated[str, doc("one of their subnets, which can be passed to `gslb explain`")]
    country: str
    latitude: float
    longitude: float
    share: Annotated[float, doc("their share of all clients")]
    current: Annotated[Shares, doc("the share of these clients that each region gets")]
    previous: Annotated[Shares, doc("the same at the time with which the map compares")]

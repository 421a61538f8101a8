"""The state of the shared store in `/status`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreEndpointStatus:
    """The health of one endpoint of the shared store."""

    endpoint: Annotated[str, doc("its URL, without credentials")] = ""
    kind: Annotated[str, doc("`single`, `sentinel` or `cluster`")]
    up: bool
    reason: Annotated[str, doc("why it isn't up")] = ""
    age_s: Annotated[float | None, doc("the time since the last successful exchange")] = None
    round_trip_s: Annotated[float, doc("the duration of that exchange")] = 0.0
    failures: Annotated[int, doc("the number of failed exchanges")] = 0
    full: Annotated[bool, doc("whether data was recently removed to make room")] = False
    ignored: Annotated[Mapping[str, int], doc("the number of ignored values, by reason")] = field(
        default_factory=dict
    )
    unsigned: Annotated[
        Sequence[str], doc("the nodes whose last heartbeat had no valid signature")
    ] = ()


@dataclass(frozen=True, slots=True)
class StoreStatus:
    """A node's connection to the shared store."""

    incarnation: Annotated[int, doc("increases whenever the control process starts")] = 0
    store: Sequence[StoreEndpointStatus] = ()

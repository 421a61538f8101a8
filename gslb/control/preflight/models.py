"""The response of `POST /preflight`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.model.keys import doc

PROBES_MAX = 12  # in one request, so that the longest names fit into its URL


@dataclass(frozen=True, slots=True)
class ServiceTakeover:
    """Where the clients of a service would go without a region."""

    name: str
    receivers: Annotated[Sequence[str], doc("empty if another region leads it, or it has no other")]
    has_clients: Annotated[bool, doc("whether DNS sends any known or sample client to the region")]


@dataclass(frozen=True, slots=True)
class ZoneServers:
    """The name servers that resolvers use for a zone."""

    zone: str
    is_delegated: Annotated[bool | None, doc("null if no server of the parent zone has answered")]
    answers: Annotated[
        Mapping[str, bool | None],
        doc("whether each delegated, or else configured, address answers; null if not queried"),
    ]
    mismatches: Annotated[Sequence[str], doc("how the parent differs from the configuration")] = ()


@dataclass(frozen=True, slots=True)
class TakeoverFacts:
    """What the loss of a region would leave, as one edge sees it."""

    services: Sequence[ServiceTakeover]
    zones: Sequence[ZoneServers]
    redis_hosts: Annotated[Mapping[str, Sequence[str]], doc("by the key in `state`")]

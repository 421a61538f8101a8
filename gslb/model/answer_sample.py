"""The response of `GET /answers`. control/plans/comparison/answers.py computes and decodes it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated

from gslb.model.keys import doc


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswersResponse:
    """The answers that a sample of clients gets while all regions are up."""

    countries: Annotated[
        tuple[str, ...], doc("the country of each client in the sample; empty if it is unknown")
    ]
    groups: Annotated[
        tuple[tuple[tuple[str, ...], ...], ...],
        doc("for each group of services that are steered alike, the regions of each client"),
    ]
    services: Annotated[Mapping[str, int], doc("by service, its index in `groups`")]
    names: Annotated[Mapping[str, tuple[int, ...]], doc("by DNS name, its record types")]
    regions: tuple[str, ...]
    recent: Annotated[
        Mapping[str, Mapping[int, str]],
        doc("by service, the recent client subnets that replace the sample, with their countries"),
    ]
    hosts: Annotated[Mapping[str, str], doc("by host name, its service")]
    addresses: Annotated[
        Mapping[str, tuple[str, ...]], doc("by region or `service@region`, its addresses and URLs")
    ]
    nameservers: Annotated[
        Mapping[str, tuple[str, ...]], doc("by zone, the addresses or names of its name servers")
    ] = field(default_factory=dict)
    domains: Annotated[Mapping[str, str], doc("by customer's domain, its service")] = field(
        default_factory=dict
    )
    blocked_domains: Annotated[
        Mapping[str, str], doc("the same for those that conflict with the configuration")
    ] = field(default_factory=dict)

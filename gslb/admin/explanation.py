"""The response of `GET /explain`, and its error."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.errors import GslbError
from gslb.health.regions.evidence import RegionEvidence
from gslb.model import State, TrafficWeight
from gslb.model.keys import doc

FRONT_DOOR = "front door"  # its key in `Explanation.answers`


class ExplainError(GslbError):
    """There is no such service, or the client is not an address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NamedLocation:
    """The location of a client. Parts that are unknown are empty."""

    latitude: float
    longitude: float
    country: Annotated[str, doc("the ISO 3166-1 code")]
    continent: str
    subdivision: Annotated[str, doc("the ISO 3166-2 code without the country")]
    name: Annotated[str, doc("such as the name of a city")]


@dataclass(frozen=True, slots=True)
class SteeringNote:
    """Why a stage of the steering kept or removed a region."""

    stage: Annotated[str, doc("the name of a policy, or a built-in stage such as `health`")]
    kept: bool
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainedRegion:
    """A region of the service, and the reasons for and against it."""

    name: str
    distance_km: Annotated[
        int | None,
        doc("from the client, as `nearest` measures it; null if its location is unknown"),
    ]
    rank: Annotated[
        int | None, doc("its position by the policies and drains, from 1; null if it is excluded")
    ]
    excluded_by: Annotated[str, doc("such as `fence`, `leader`, `claim` or `failback`")]
    state: Annotated[State, doc("the state of the service in this region")]
    votes_up: Annotated[int, doc("the observers that see it up")]
    votes: Annotated[int, doc("the observers that vote; 0 if an override sets its state")]
    traffic_weight: TrafficWeight
    total_weight: Annotated[float, doc("the product of the factors in `traffic_weight`")]
    reason: str
    forced: Annotated[bool, doc("whether an override sets this state")]
    region_state: Annotated[State, doc("the state without the service's own check and overrides")]
    evidence: RegionEvidence
    selected: Annotated[bool, doc("whether it is in the answer for A, or else for AAAA")]
    notes: Annotated[Sequence[SteeringNote], doc("the trace of that answer")]


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainedAnswer:
    """What the client gets from DNS, or from the front door."""

    outcome: Annotated[
        str,
        doc(
            "`steered`, `draining`, `all_down`, `no_address`, `withheld`, `unresolved` or "
            "`restricted`"
        ),
    ]
    regions: Sequence[str]
    addresses: Annotated[Sequence[str], doc("empty for the front door")]
    url: Annotated[str | None, doc("for the front door, the URL of the region")]
    mode: Annotated[
        str | None, doc("for the front door of an edge: `auto`, `redirect` or `proxy`")
    ] = None
    ttl_s: int
    scope: Annotated[int, doc("the scope prefix length of the client subnet (RFC 7871)")]
    hashed: Annotated[bool, doc("whether the answer depends on a hash of the client's subnet")]
    alternatives: Annotated[int, doc("the number of answers that rotate; 0 if there is only one")]
    rotation: Annotated[
        Sequence[Sequence[str]], doc("the addresses or the URL of each answer that it may get")
    ]
    valid_until: Annotated[float | None, doc("the Unix time at which the answer expires, if any")]


@dataclass(frozen=True, slots=True)
class CountryRegion:
    """The clients of a country that get one region."""

    region: Annotated[str, doc("empty for those that get none")]
    share: Annotated[float, doc("of the country's client networks")]
    network: Annotated[str, doc("one of them; empty if none is known")]
    reason: Annotated[str, doc("why that one gets this region; only for the largest shares")]


@dataclass(frozen=True, slots=True)
class ExplainedCountry:
    """The regions that DNS gives to the clients in a country."""

    code: Annotated[str, doc("the ISO 3166-1 code")]
    name: str
    measured: Annotated[bool, doc("true: from recent DNS queries; false: from a built-in sample")]
    shares: Annotated[Sequence[CountryRegion], doc("largest first")]


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """The answers that one client gets for a service, and the reasons."""

    offline: Annotated[bool, doc("whether it is based on the configuration alone, without a node")]
    name: Annotated[str, doc("the service")]
    via: Annotated[
        str | None, doc("the queried name, if only CNAME or ALIAS records lead to the service")
    ]
    client: Annotated[str, doc("the client's address or prefix")]
    location: NamedLocation | None
    networks: Annotated[Sequence[str], doc("the configured networks that contain the client")]
    asn: Annotated[int | None, doc("the number of the client's autonomous system")]
    asn_organization: str
    stale: Annotated[bool, doc("whether the last known state of a region is in use")]
    regions: Annotated[Sequence[ExplainedRegion], doc("in the order of their `rank`")]
    summary: Annotated[str, doc("where the client is sent, and who serves it, in one sentence")]
    answers: Annotated[
        Mapping[str, ExplainedAnswer], doc("for `A`, `AAAA` and, if there is one, `front door`")
    ]
    family_notes: Annotated[Sequence[str], doc("where the answers for IPv4 and IPv6 may differ")]
    addresses_by_leader: Annotated[
        Mapping[str, Sequence[str]],
        doc("offline, for a service with a leader: the answer if each region is the leader"),
    ]
    claim_note: Annotated[
        str, doc("with `from: kubernetes`, whose claims apply to the queried name")
    ] = ""
    domain_note: Annotated[str, doc("set if the queried name is a customer's domain")] = ""
    subnet_note: Annotated[
        str, doc("set if DNS ignores this address as a client subnet, because it is private")
    ] = ""
    worker_problems: Annotated[
        Sequence[str], doc("the problems of this node's workers, which may answer differently")
    ] = ()
    spillover: Annotated[
        Sequence[str],
        doc("the measured spillover of the service, and why failing regions keep clients"),
    ] = ()
    seen_from: Annotated[str, doc("the region of the responding node; empty for an edge")] = ""
    reason: Annotated[str, doc("why it gets its first region, such as the distance")] = ""
    country: Annotated[
        ExplainedCountry | None, doc("if a country was looked up; `client` is one of its networks")
    ] = None

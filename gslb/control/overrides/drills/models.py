"""The response and the report field with the counts of a live drill."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Lt, MaxLen

from gslb.common.report_fields import (
    Count,
    Label,
    Name,
    ReportField,
    UnixMilliseconds,
    declare_field,
)
from gslb.control.traffic.latency import BUCKETS
from gslb.health.drill_counts import (
    COHORTS,
    SERVICES_MAX,
    UNKNOWN_ADDRESS,
    DrillCounts,
    DrillDestination,
    DrillGroup,
    Example,
    Place,
    Symptom,
)
from gslb.health.overrides.kinds import LeaseId
from gslb.model.keys import FromText, doc
from gslb.model.regions import REGIONS_MAX

DESTINATIONS_MAX = 4096  # in one row

ByCohort = Annotated[
    tuple[tuple[Annotated[Count, Lt(COHORTS)], Count], ...],
    MaxLen(COHORTS),
    doc("pairs of a cohort, which is a hundredth of the client networks, and its count"),
]


@dataclass(frozen=True, slots=True)
class SymptomRow:
    """The requests with one symptom, and the region, path and status of the latest."""

    symptom: Annotated[Symptom, FromText(Symptom)]
    requests: ByCohort
    region: Name
    path: Label
    status: Count | None


@dataclass(frozen=True, slots=True)
class DestinationRow:
    """The requests for a region whose clients have connected to one address."""

    region: Name
    address: Annotated[Name | None, doc("null unless DNS returns it")]
    requests: ByCohort


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillRow:
    """The requests of a service that were served in one way."""

    service: Name
    place: Annotated[Place, FromText(Place)]
    requests: ByCohort
    symptoms: Annotated[tuple[SymptomRow, ...], MaxLen(len(Symptom))]
    times: Annotated[
        tuple[tuple[Annotated[Count, Lt(BUCKETS)], Count], ...],
        MaxLen(BUCKETS),
        doc("pairs of a bucket of response times, and its count"),
    ]
    regions: Annotated[Mapping[Name, Count], MaxLen(REGIONS_MAX), doc("who has served them")]
    sessions: Annotated[Count, doc("the sticky sessions that began, and stay after the drill")] = 0
    is_write: bool = False
    destinations: Annotated[tuple[DestinationRow, ...], MaxLen(DESTINATIONS_MAX)] = ()

    @classmethod
    def of(cls, group: DrillGroup, counts: DrillCounts) -> DrillRow:
        return cls(
            service=group.service,
            place=group.place,
            requests=tuple(counts.requests.items()),
            symptoms=tuple(
                SymptomRow(symptom, tuple(counts.symptoms[symptom].items()), *example)
                for symptom, example in counts.examples.items()
            ),
            times=tuple(counts.times.items()),
            regions=dict(counts.regions),
            sessions=counts.sessions,
            is_write=group.is_write,
            destinations=tuple(
                DestinationRow(region, address or None, tuple(requests.items()))
                for (region, address), requests in counts.destinations.items()
            ),
        )

    def counts(self) -> DrillCounts:
        counts = DrillCounts(
            Counter(dict(self.requests)),
            times=Counter(dict(self.times)),
            regions=Counter(self.regions),
            sessions=self.sessions,
        )
        for row in self.symptoms:
            counts.symptoms[row.symptom] = Counter(dict(row.requests))
            counts.examples[row.symptom] = Example(row.region, row.path, row.status)
        for one in self.destinations:
            destination = DrillDestination(one.region, one.address or UNKNOWN_ADDRESS)
            counts.destinations[destination] = Counter(dict(one.requests))
        return counts


@dataclass(frozen=True, slots=True)
class DrillTotals:
    """All that a region node has counted in a drill, so that a lost report loses no request."""

    id: LeaseId
    since_ms: Annotated[UnixMilliseconds, doc("when it began to count; changes with a restart")]
    rows: Annotated[tuple[DrillRow, ...], MaxLen((SERVICES_MAX + 1) * len(Place) * 2)]


@dataclass(frozen=True, slots=True)
class DrillCountsResponse:
    """The counts of a drill in all regions."""

    nodes: Annotated[
        Mapping[str, DrillTotals | None],
        doc("the known region nodes; null for one that is silent, or doesn't count for this drill"),
    ]


DRILL_TOTALS: ReportField[DrillTotals | None] = declare_field(
    "drill_totals", DrillTotals, default=None, from_any_region=True, readers="edges"
)

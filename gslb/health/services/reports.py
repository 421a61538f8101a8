"""Encodes and decodes the results of service checks that observers exchange.

There may be 50,000 results, so each is one letter: "u" for up, "d" for down, and "-" for none.
Here, api is down in eu-west, and this observer has no result for www there:

    {"regions": ["eu-west", "us-east"],
     "states": {"api": "du", "www": "-u"},
     "failures": [["api", "eu-west", "status 503"]]}
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Annotated, NamedTuple

from annotated_types import MaxLen
from pydantic import Strict

from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.report_fields import (
    Displayed,
    Entries,
    Name,
    OrDefault,
    ReportField,
    Row,
    declare_field,
)
from gslb.health.services.probes import Pair
from gslb.model import State
from gslb.model.regions import REGIONS_MAX

CHECKS_MAX = 50_000  # services with a check, times regions: as many targets as one node can probe
REASONS_MAX = 16
REASON_MAX = 80  # characters
SERVICES_MAX = 10_000  # as many as a configuration can have

Letters = Annotated[str, Strict(), MaxLen(REGIONS_MAX)]


class CheckFailure(NamedTuple):
    """Why the check of a service fails in a region."""

    service: Name
    region: Name
    reason: Annotated[str, Displayed(REASON_MAX)]


@dataclass(frozen=True, slots=True)
class ServiceReport:
    """The results of one observer's checks, as `write_report` encodes them.

    Attributes:
        regions: The regions, in the order of the letters. One invalid name makes the whole report
            invalid, because dropping it would assign letters to the wrong regions.
        states: By service, a letter for each region: "u" for up, "d" for down.
        failures: The reasons of some failures.
    """

    regions: Annotated[tuple[Name, ...], MaxLen(REGIONS_MAX)] = ()
    states: OrDefault[Annotated[Mapping[Name, Letters], Entries(SERVICES_MAX)]] = field(
        default_factory=dict
    )
    failures: OrDefault[Annotated[tuple[Row[CheckFailure], ...], Entries(REASONS_MAX)]] = ()


SERVICE_CHECKS: ReportField[ServiceReport | None] = declare_field(
    "service_checks", ServiceReport, default=None, from_any_region=True
)


@dataclass(frozen=True, slots=True)
class ServiceView:
    """The results of one observer's checks. `down` has the reasons that the report includes."""

    vantage: str
    report: ServiceReport
    up: frozenset[Pair] = frozenset()
    down: Mapping[Pair, str | None] = field(default_factory=dict)


def write_report(results: Iterable[tuple[Pair, State, str]], regions: Iterable[str]) -> JsonObject:
    """Return the JSON of a ServiceReport. `results` has each state with its last check error."""
    positions = {region: position for position, region in enumerate(sorted(regions))}
    letters: dict[str, list[str]] = {}
    failures: list[CheckFailure] = []
    for (service, region), state, reason in results:
        row = letters.setdefault(service, ["-"] * len(positions))
        if state is not State.UNKNOWN:
            row[positions[region]] = state.value[0]
        if state is State.DOWN and len(failures) < REASONS_MAX:
            failures.append(CheckFailure(service, region, reason[:REASON_MAX]))
    states = {service: "".join(row) for service, row in letters.items()}
    return json_fields(ServiceReport(tuple(positions), states, tuple(failures)))


def read_report(vantage: str, report: ServiceReport) -> ServiceView:
    """Decode a report."""
    up: set[Pair] = set()
    down: dict[Pair, str | None] = {}
    services_max = CHECKS_MAX // max(1, len(report.regions))
    for service, letters in islice(report.states.items(), services_max):
        for region, letter in zip(report.regions, letters, strict=False):
            if letter == "u":
                up.add((service, region))
            elif letter == "d":
                down[service, region] = None
    for service, region, reason in report.failures:
        if (service, region) in down:
            down[service, region] = reason
    return ServiceView(vantage, report, frozenset(up), down)

"""Encodes and decodes the results of service checks that observers exchange.

A report has one letter for each service in each region, and uses short names for services. So it
has room for the checks of hundreds of services, even if one observer runs them all.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import blake2b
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

STATES_MAX_BYTES = 16_384
REASONS_MAX = 16
REASON_MAX = 80  # characters
SERVICES_MAX = 10_000  # as many as a configuration can have
_SHORT_BYTES = 6

Letters = Annotated[str, Strict(), MaxLen(REGIONS_MAX)]


class CheckFailure(NamedTuple):
    """Why the check of a service fails in a region. `service` is its short name."""

    service: Name
    region: Name
    reason: Annotated[str, Displayed(REASON_MAX)]


@dataclass(frozen=True, slots=True)
class ServiceReport:
    """The results of one observer's checks, as `write_report` encodes them.

    Attributes:
        regions: The regions, in the order of the letters. One invalid name makes the whole report
            invalid, because dropping it would assign letters to the wrong regions.
        states: By the short name of a service, a letter for each region: "u" for up, "d" for down.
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
    """The results of one observer's checks. `down` has the reasons; some may be empty."""

    vantage: str
    report: ServiceReport
    up: frozenset[Pair] = frozenset()
    down: Mapping[Pair, str] = field(default_factory=dict)


def short_name(service: str) -> str:
    """Return the name of a service in reports."""
    return urlsafe_b64encode(blake2b(service.encode(), digest_size=_SHORT_BYTES).digest()).decode()


def states_bytes(services: int, regions: Collection[str]) -> int:
    """Return the maximum size of the states of this many services in a report."""
    names = sum(len(region) + len('"",') for region in regions)
    return names + services * (len(short_name("")) + len('"":"",') + len(regions))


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
            failures.append(CheckFailure(short_name(service), region, reason[:REASON_MAX]))
    states = {short_name(service): "".join(row) for service, row in letters.items()}
    return json_fields(ServiceReport(tuple(positions), states, tuple(failures)))


def read_report(vantage: str, report: ServiceReport, names: Mapping[str, str]) -> ServiceView:
    """Decode a report. `names` has the services by short name; others are left out."""
    up: set[Pair] = set()
    down: dict[Pair, str] = {}
    for key, letters in report.states.items():
        if key not in names:
            continue
        service = names[key]
        for region, letter in zip(report.regions, letters, strict=False):
            if letter == "u":
                up.add((service, region))
            elif letter == "d":
                down[service, region] = ""
    for failure in report.failures:
        pair = names.get(failure.service, ""), failure.region
        if pair in down:
            down[pair] = failure.reason
    return ServiceView(vantage, report, frozenset(up), down)

"""Encodes and decodes the results of service checks that observers exchange.

A report has one letter for each service in each region, and uses short names for services. So it
has room for the checks of hundreds of services, even if one observer runs them all.

The results of more services are packed: three in a character, without names. They are divided into
groups, each under a digest of its services. So while two nodes have different services, as during a
reload, they only ignore each other's results in the groups that differ.
"""

from __future__ import annotations

import math
from base64 import urlsafe_b64encode
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import product
from string import ascii_letters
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
GROUPS = 64  # by the first character of the short name
_PER_CHARACTER = 3
_UNPACKED = dict(
    zip(ascii_letters, map("".join, product("-ud", repeat=_PER_CHARACTER)), strict=False)
)
_PACKED = {letters: character for character, letters in _UNPACKED.items()}

Letters = Annotated[str, Strict(), MaxLen(REGIONS_MAX)]
PackedLetters = Annotated[str, Strict(), MaxLen(STATES_MAX_BYTES)]
Groups = Mapping[str, Sequence[str]]  # the short names of services, by their digest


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
        packed: Replaces `states` if that would be too large: the letters of each group.
    """

    regions: Annotated[tuple[Name, ...], MaxLen(REGIONS_MAX)] = ()
    states: OrDefault[Annotated[Mapping[Name, Letters], Entries(SERVICES_MAX)]] = field(
        default_factory=dict
    )
    failures: OrDefault[Annotated[tuple[Row[CheckFailure], ...], Entries(REASONS_MAX)]] = ()
    packed: OrDefault[Annotated[Mapping[Name, PackedLetters], Entries(GROUPS)]] = field(
        default_factory=dict
    )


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


def packed_bytes(services: int, regions: Collection[str]) -> int:
    """Like `states_bytes`, if they are packed."""
    groups_bytes = min(services, GROUPS) * (len(short_name("")) + len('"":"-",'))
    return (
        states_bytes(0, regions)
        + groups_bytes
        + math.ceil(services * len(regions) / _PER_CHARACTER)
    )


def groups_of(services: Iterable[str]) -> Groups:
    """Divide all services that have a check into groups."""
    groups: dict[str, list[str]] = {}
    for name in sorted(map(short_name, services)):
        groups.setdefault(name[0], []).append(name)
    return {short_name("".join(names)): names for names in groups.values()}


def write_report(
    results: Iterable[tuple[Pair, State, str]], regions: Iterable[str], groups: Groups | None = None
) -> JsonObject:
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
    if not groups or states_bytes(len(states), positions) <= STATES_MAX_BYTES:
        return json_fields(ServiceReport(tuple(positions), states, tuple(failures)))
    unchecked = "-" * len(positions)
    packed = {
        digest: _pack("".join(states.get(name, unchecked) for name in names))
        for digest, names in groups.items()
    }
    return json_fields(ServiceReport(tuple(positions), {}, tuple(failures), packed))


def _pack(letters: str) -> str:
    starts = range(0, len(letters), _PER_CHARACTER)
    parts = (letters[start : start + _PER_CHARACTER] for start in starts)
    return "".join(_PACKED[part.ljust(_PER_CHARACTER, "-")] for part in parts)


def _letters_by_service(report: ServiceReport, groups: Groups) -> Iterator[tuple[str, str]]:
    yield from report.states.items()
    width = len(report.regions)
    for digest, text in report.packed.items():
        letters = "".join(_UNPACKED.get(character, "-" * _PER_CHARACTER) for character in text)
        for index, name in enumerate(groups.get(digest, ())):
            yield name, letters[index * width : (index + 1) * width]


def read_report(
    vantage: str, report: ServiceReport, names: Mapping[str, str], groups: Groups | None = None
) -> ServiceView:
    """Decode a report. `names` has the services by short name; others are left out."""
    up: set[Pair] = set()
    down: dict[Pair, str] = {}
    for key, letters in _letters_by_service(report, groups or {}):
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

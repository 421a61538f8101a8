"""Parses the load that a server reports in a response header, in the ORCA format.

The algorithm `resource` uses these reports. The value of the header FIELD is either `TEXT
cpu_utilization=0.3, eps=2` or `JSON {"cpu_utilization": 0.3}`. These are the per-request reports of
ORCA (Envoy's orca_parser, gRPC's gRFC A51), with the names of xds.data.orca.v3.OrcaLoadReport. The
binary form (`BIN`) is not supported.

A value that is not a finite number within its limits is ignored and counted as invalid.
"""

import json
import math
import re
from dataclasses import dataclass
from typing import Any

FIELD = b"endpoint-load-metrics"
REPORT_BYTES_MAX = 4096
ENTRIES_MAX = 64
UTILISATION_MAX = 100.0  # above 1 a server is overloaded; above this the value is an error
UTILISATION_IDLE = 0.001  # replaces a reported 0, because the rate is divided by it
RATE_MAX = 1e9  # per second

_is_number = re.compile(r"\d{1,20}(?:\.\d{0,20})?(?:[eE][+-]?\d{1,3})?").fullmatch
_ATTRIBUTES = {  # ORCA's names, and their forms in protobuf's JSON
    "cpu_utilization": "cpu",
    "cpuUtilization": "cpu",
    "mem_utilization": "memory",
    "memUtilization": "memory",
    "application_utilization": "application",
    "applicationUtilization": "application",
    "rps_fractional": "rate",
    "rpsFractional": "rate",
    "eps": "errors",
}
_MAXIMUMS = {"cpu": UTILISATION_MAX, "memory": UTILISATION_MAX, "application": UTILISATION_MAX}


@dataclass(frozen=True, slots=True)
class LoadReport:
    """The load that a server reports; None for a value that it does not report."""

    cpu: float | None = None  # the share of the CPU in use, 0 to 1 and beyond under overload
    memory: float | None = None  # the share of the memory in use, 0 to 1
    # The application's own measure of its load. If it is present, it is used alone.
    application: float | None = None
    rate: float | None = None  # requests per second
    errors: float | None = None  # failed requests per second

    @property
    def has_utilisation(self) -> bool:
        """Whether it says how busy the server is, and not only how many requests it gets."""
        return (self.cpu, self.memory, self.application) != (None, None, None)

    def utilisation(self, memory_factor: float) -> float | None:
        """Return the application's own measure, or else max(cpu, memory × memory_factor).

        Returns None if nothing is reported. As in ORCA's protobuf, a 0 yields to any other value.
        """
        if self.application:
            return self.application
        if busiest := max(self.cpu or 0.0, (self.memory or 0.0) * memory_factor):
            return busiest
        return UTILISATION_IDLE if 0 in (self.cpu, self.application) else None


def parse_report(value: bytes) -> tuple[LoadReport | None, int]:
    """Parse the value of the header FIELD.

    Returns:
        The report, or None if it has no usable value; and the number of invalid values, which is 1
        if the header can't be parsed.
    """
    if len(value) > REPORT_BYTES_MAX:
        return None, 1
    form, _, text = value.decode("latin-1").strip().partition(" ")
    if form == "TEXT":
        entries = _parse_text(text)
    elif form == "JSON":
        entries = _parse_json(text.strip())
    else:
        entries = None
    if entries is None or len(entries) > ENTRIES_MAX:
        return None, 1
    values: dict[str, float] = {}
    invalid = 0
    for name, reported in entries:
        attribute = _ATTRIBUTES.get(name)
        if attribute is None:
            continue  # the application's own metrics, and others that are not used here
        number = _parse_number(reported, _MAXIMUMS.get(attribute, RATE_MAX))
        if number is None or attribute in values:
            invalid += 1
        else:
            values[attribute] = number
    return (LoadReport(**values) if values else None), invalid


def _parse_text(text: str) -> list[tuple[str, Any]] | None:
    """Parse `name=value, name=value`, or `name:value` as in Envoy. None if it is malformed."""
    entries: list[tuple[str, Any]] = []
    for piece in text.split(",", ENTRIES_MAX):
        name, sign, value = piece.replace(":", "=", 1).partition("=")
        if not sign:
            return None
        entries.append((name.strip(), value.strip()))
    return entries


def _parse_json(text: str) -> list[tuple[str, Any]] | None:
    """Return the entries of a JSON object, including repeated names; None if it is not one."""
    try:
        pairs = json.loads(text, object_pairs_hook=list, parse_constant=lambda _: None)
    except ValueError, RecursionError:
        return None
    return pairs if text.startswith("{") else None


def _parse_number(value: Any, limit: float) -> float | None:
    """Return the value as a number from 0 to `limit`, or None."""
    if isinstance(value, str):  # in JSON, too: protobuf's parsers accept numbers in quotes
        if not _is_number(value):
            return None
        value = float(value)
    if isinstance(value, bool) or not isinstance(value, int | float):
        return None
    return float(value) if 0 <= value <= limit and math.isfinite(value) else None

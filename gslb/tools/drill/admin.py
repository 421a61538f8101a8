"""The requests that a drill sends to the admin API of an edge.

The types below have only those fields of the responses that a drill reads.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from gslb.admin import client
from gslb.control.history.models import EventResponse, EventsResponse

EVENTS_MAX = 300
ALL_RULES = "*"


# ---------------------------------------------------------------- GET /status
@dataclass(frozen=True, slots=True)
class _Region:
    state: str
    reason: str


@dataclass(frozen=True, slots=True)
class _Override:
    target: str
    action: str
    author: str
    reason: str


@dataclass(frozen=True, slots=True)
class _Alert:
    rule: str
    subject: str


@dataclass(frozen=True, slots=True)
class _TargetName:
    addresses: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class DrilledEdgeStatus:
    """The status of the edge. The pre-checks must not pass because a field is missing."""

    regions: Mapping[str, _Region]
    stale: bool
    isolated: bool
    overrides: Sequence[_Override]
    alerts: Sequence[_Alert]
    targets: Mapping[str, _TargetName] = field(default_factory=dict)


# ---------------------------------------------------------------- GET /alerts
@dataclass(frozen=True, slots=True)
class _Silence:
    rule: str


@dataclass(frozen=True, slots=True)
class _Alerts:
    silences: Sequence[_Silence]


# ---------------------------------------------------------------- GET /cluster
@dataclass(frozen=True, slots=True)
class _Cluster:
    at: float


# ---------------------------------------------------------------- GET /explain
@dataclass(frozen=True, slots=True)
class _Note:
    stage: str
    kept: bool


@dataclass(frozen=True, slots=True)
class _Candidate:
    name: str
    notes: Sequence[_Note]


@dataclass(frozen=True, slots=True)
class _Explanation:
    regions: Sequence[_Candidate]


class DrilledEdge:
    """The edge at the admin URL `url`. All methods raise the errors of `client.request`."""

    def __init__(self, url: str) -> None:
        self.url = url

    def status(self) -> DrilledEdgeStatus:
        return client.request(self.url, "/status", DrilledEdgeStatus)

    def unix_s(self) -> float:
        """Return the Unix time by the edge's clock, which also timestamps its events."""
        return client.request(self.url, "/cluster", _Cluster).at

    def events_since(self, from_s: float) -> Sequence[EventResponse]:
        """Return the grouped events since a Unix time, newest first."""
        query = {"from": f"{from_s:.3f}", "grouped": "yes", "limit": str(EVENTS_MAX)}
        return client.request(self.url, "/events", EventsResponse, **query).events

    def is_fenced_in(self, service: str, address: str, region: str) -> bool:
        """Return whether a fence leaves the client at `address` no other region than `region`."""
        explanation = client.request(
            self.url, "/explain", _Explanation, name=service, client=address
        )
        return all(
            any(note.stage in {"fence", "address"} and not note.kept for note in other.notes)
            for other in explanation.regions
            if other.name != region
        )

    def are_all_alerts_silenced(self) -> bool:
        silences = client.request(self.url, "/alerts", _Alerts).silences
        return any(silence.rule == ALL_RULES for silence in silences)

    def silence_all_alerts(self, duration_s: float, reason: str) -> None:
        """Silence all alerts. A duration of 0 ends the silence."""
        body = {"rule": ALL_RULES, "for_s": duration_s, "reason": reason, "author": "gslb drill"}
        client.request_json(self.url, "/silence", method="POST", body=body)

    def set_override(self, target: str, action: str, reason: str, duration_s: int = 0) -> None:
        """Set an override that expires after `duration_s`, or remove one with the action `auto`."""
        body = {"target": target, "action": action, "author": client.operator(), "reason": reason}
        if duration_s:
            body["for"] = f"{duration_s}s"
        client.request_json(self.url, "/overrides", method="POST", body=body)

"""The requests that a drill sends to the admin API of an edge."""

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.admin.explanation import Explanation
from gslb.control.alerts.models import AlertSummary
from gslb.control.health.responses import MonitoredRegion
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.health.overrides.display import ActiveOverride
from gslb.health.overrides.kinds import TEXT_MAX


@dataclass(frozen=True, slots=True)
class DrilledEdgeStatus:
    """The fields of `GET /status` that a drill reads.

    Unlike the sections of the status, it has no defaults for the fields of the pre-checks, which
    must not pass because one is missing.
    """

    regions: Mapping[str, MonitoredRegion]
    stale: bool
    isolated: bool
    overrides: Sequence[ActiveOverride]
    alerts: Sequence[AlertSummary]


class DrilledEdge:
    """The edge at the admin URL `url`. All methods raise the errors of `client.request`."""

    def __init__(self, url: AdminUrl) -> None:
        self.url = url

    def status(self) -> DrilledEdgeStatus:
        return client.request(self.url, "/status", DrilledEdgeStatus)

    def unix_s(self) -> float:
        """Return the Unix time by the edge's clock, which also timestamps its events."""
        return client.request(self.url, "/cluster", ClusterResponse).at

    def record_verdict(
        self, region: str, verdict: str, reason: str, recovery_s: float | None = None
    ) -> None:
        """Add `passed`, `failed` or `inconclusive` to the history of all nodes."""
        body = {
            "region": region,
            "verdict": verdict,
            "reason": reason[:TEXT_MAX],
            "author": client.operator(),
        }
        post = partial(client.request_json, self.url, "/drill-verdicts", method="POST")
        if recovery_s is not None:
            # During an upgrade, the edge may not know this key yet. The verdict matters more.
            with contextlib.suppress(client.NodeRefused):
                post(body=body | {"recovery_s": recovery_s})
                return
        post(body=body)

    def is_fenced_in(self, service: str, address: str, region: str) -> bool:
        """Return whether a fence leaves the client at `address` no other region than `region`."""
        explanation = client.request(
            self.url, "/explain", Explanation, name=service, client=address
        )
        return all(
            any(note.stage in {"fence", "address"} and not note.kept for note in other.notes)
            for other in explanation.regions
            if other.name != region
        )

"""The override of a live drill, which ends by itself if the command is killed or cut off.

A drill sets no silence. A region that an override takes out raises no alert, and its own problems
page only if clients fail there (control/problems/component.py). So every page is unexpected.
"""

import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.common.json_documents import JsonObject
from gslb.control.alerts.models import AlertsResponse
from gslb.control.overrides.drills.models import DrillCountsResponse, DrillTotals
from gslb.errors import GslbError, NodeError
from gslb.tools.drill.admin import DrilledEdge

# The difference leaves time for two requests to a dead edge, and then one to a distant edge.
LEASE_S = 20
RENEW_S = 4.0


class DrillInterrupted(GslbError):
    """The drill must end now. The message is the reason."""


class LeaseLost(DrillInterrupted):
    """The override was refused, removed or replaced, or no edge can renew it."""


class UnexpectedPage(DrillInterrupted):
    """An alert with the level `page` has fired during the drill."""


class DrillLease:
    """Holds one override of a region. control/overrides/leases.py has the edge's side.

    Call `set_override` for each step, `renew_if_due` about once a second, and `release` in any case.
    There is no thread, so that a drill that hangs loses its override, too.

    Args:
        urls: The admin URLs of the edges, in the order in which they are tried.
        region: The drilled region.

    Attributes:
        edge: The edge that has responded last.
    """

    def __init__(self, urls: Sequence[AdminUrl], region: str) -> None:
        self._edges = [DrilledEdge(url) for url in urls]
        self.edge = self._edges[0]
        self._region = region
        self._id = secrets.token_hex(8)
        self._sequence = 0
        self._override: JsonObject | None = None
        self._renew_at = 0.0

    def set_override(
        self, action: str, percent: float | None = None, *, forwards_sessions: bool = False
    ) -> None:
        """Set the override, or change it without a gap. The arguments are as for `POST /overrides`.

        Raises:
            LeaseLost: The region has another override, a safety rule forbids this one, the lease
                has ended, or no edge responds.
        """
        self._override = {
            "action": action,
            "percent": percent,
            "forwards_sessions": forwards_sessions,
            "for": f"{LEASE_S}s",
        }
        self._extend(self._override)

    def renew_if_due(self) -> None:
        """Call `renew` if RENEW_S have passed since the last renewal."""
        if time.monotonic() >= self._renew_at:
            self.renew()

    def renew(self) -> None:
        """Renew the override, if there is one, and check that the drill may continue.

        Raises:
            UnexpectedPage: A page has fired, even if an operator has silenced it.
            LeaseLost: As for `set_override`.
        """
        if self._override is None:
            return
        self._extend(self._override)

        try:
            response = self._at_any_edge(lambda url: client.request(url, "/alerts", AlertsResponse))
        except client.RequestFailed as error:
            raise LeaseLost(str(error)) from error
        for alert in response.alerts:
            if alert.has_fired and alert.level == "page":
                raise UnexpectedPage(f"the alert {alert.rule} has fired: {alert.text}")

    def counts(self) -> Mapping[str, DrillTotals | None]:
        """Return what each region node has counted under this lease.

        Raises:
            LeaseLost: No edge responds.
        """
        path = f"/drill-counts/{self._id}"
        try:
            return self._at_any_edge(
                lambda url: client.request(url, path, DrillCountsResponse)
            ).nodes
        except client.RequestFailed as error:
            raise LeaseLost(str(error)) from error

    def release(self, *, has_passed: bool = False) -> None:
        """Remove the override, unless it has ended already or an operator has replaced it.

        Raises:
            NodeError: No edge responds.
        """
        if self._override is None:
            return
        self._override = None
        try:
            self._send({"action": "auto", "has_passed": has_passed})
        except client.RequestFailed as error:
            if not _is_conflict(error):
                raise NodeError(
                    f"{self._region} may still be out of service: {error}. "
                    f"The override expires within {LEASE_S} s"
                ) from error

    def _extend(self, override: JsonObject) -> None:
        self._renew_at = time.monotonic() + RENEW_S
        try:
            self._send(override)
        except client.RequestFailed as error:
            raise LeaseLost(str(error)) from error

    def _send(self, override: JsonObject) -> None:
        body = override | {
            "target": self._region,
            "author": client.operator(),
            "reason": "drill",
            "lease": self._id,
            "sequence": self._sequence,
        }
        self._sequence += 1
        self._at_any_edge(
            lambda url: client.request_json(url, "/overrides", method="POST", body=body)
        )

    def _at_any_edge[T](self, request: Callable[[AdminUrl], T]) -> T:
        """Try the edges in turn, starting with `edge`. A conflict is final."""
        errors = []
        for edge in sorted(self._edges, key=lambda edge: edge is not self.edge):
            try:
                response = request(edge.url)
            except client.RequestFailed as error:
                if _is_conflict(error):
                    self.edge = edge
                    raise
                errors.append(error)
            else:
                self.edge = edge
                return response
        raise errors[0]


def _is_conflict(error: client.RequestFailed) -> bool:
    return isinstance(error, client.NodeRefused) and error.status == HTTPStatus.CONFLICT

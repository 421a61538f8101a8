"""A worker's part in `gslb maintenance`: which requests get the 503 page.

Routes have the step only while a service is in maintenance. It follows `allow`, `deny` and the CORS
preflight, and precedes limits, logins and forwarding. So the page needs no password and no server,
and a request that passes it still meets all guards of its route.
"""

from collections.abc import Mapping

from gslb.balancer.maintenance_scope import closed_services, service_of_page
from gslb.balancer.proxy.exchange import HttpExchange, Refusal, Step
from gslb.balancer.proxy.runtime import Runtime
from gslb.common.telemetry import Counters
from gslb.health.passive.samples import RequestSample
from gslb.http.client_address import Networks, parse_networks
from gslb.http.probe_token import is_signed_check
from gslb.model import World
from gslb.model.maintenance import MaintenancePage

OVERDUE_RETRY_S = 60  # `Retry-After` once the planned end has passed


class MaintenanceGate:
    """Applies `Status.maintenance` to the requests of one worker."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._pages: Mapping[str, MaintenancePage] = {}
        self._excepted: Mapping[str, Networks] = {}

    def update(self, world: World, counters: Counters) -> None:
        self._plan = world.plan
        self._counters = counters
        if world.status.maintenance != self._pages:
            self._pages = world.status.maintenance
            self._excepted = {
                name: parse_networks(page.excepted) for name, page in self._pages.items()
            }

    @property
    def step(self) -> Step | None:
        """The step that all routes need now, if any."""
        return self._show_page if self._pages else None

    def _show_page(self, exchange: HttpExchange) -> Refusal | None:
        closed = closed_services(self._plan, self._pages, exchange.route.config, exchange)
        if not closed or self._is_check(exchange):
            return None
        service = service_of_page(closed, self._excepted, exchange.verified_client())
        if not service:
            return None
        self._counters.add(
            self._counters.index("gslb_maintenance_responses_total", service=service)
        )
        left_s = self._pages[service].ends_unix_s - int(self._runtime.wall_s)
        fields = b"Retry-After: %d\r\n" % (left_s if left_s > 0 else OVERDUE_RETRY_S)
        return Refusal(503, "maintenance", fields)

    def _is_check(self, exchange: HttpExchange) -> bool:
        if exchange.request.is_check:
            return True
        # A check with another method than GET or HEAD is known only by its signature.
        secrets = self._plan.session_secret, *self._plan.old_session_secrets
        return bool(exchange.specials) and is_signed_check(exchange, secrets)

    def as_evidence(self, samples: tuple[RequestSample, ...]) -> tuple[RequestSample, ...]:
        """Leave out the services in maintenance.

        Their excepted clients try servers that may be half started, and a front door can't tell the
        page from a failure. Neither must move clients, page, or undo a new configuration.
        """
        return tuple(one for one in samples if one.group.service not in self._pages)

"""The rehearsal of `gslb demo --once`: kills a region's servers, and measures the failover.

The servers are killed with SIGKILL, and gslb isn't notified. Each step has a name, and reports
whether it succeeded and what it observed.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from gslb.config.compile.plan import edge_settings
from gslb.control.monitors.responses import RegionHealthSection
from gslb.model import Location, Region
from gslb.runtime.sockets import split
from gslb.steering.cables import cable_km
from gslb.tools.demo.clients import LOCATIONS, ClientLocation, NoAnswer, get, query_dns
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.models import EchoResponse

READY_MAX_S = 20.0
FAILOVER_MAX_S = 8.0
FAILBACK_MAX_S = 45.0
POLL_S = 0.05


@dataclass(frozen=True, slots=True)
class Step:
    """The result of one step, with the times that it measured."""

    name: str
    ok: bool
    duration_s: float
    detail: str
    measurements: Mapping[str, float]


@dataclass(frozen=True, slots=True)
class RehearsalReport:
    """The results of the whole rehearsal."""

    ok: bool
    region: str
    steps: Sequence[Step]


class Rehearsal:
    """Checks a running demo cluster end to end, by failing one region and restoring it.

    Args:
        cluster: The running cluster.
        regions: The regions of the service, by name.
        service: The name that the sample clients resolve and request.
        on_step: Called with the result of each step.
    """

    def __init__(
        self,
        cluster: Cluster,
        regions: dict[str, Region],
        service: str,
        on_step: Callable[[Step], None],
    ) -> None:
        edge = edge_settings(cluster.config, cluster.edges[0])
        self._cluster = cluster
        self._regions = regions
        self._service = service
        self._on_step = on_step
        self._dns_address = split(edge.dns_listen[0])
        self._front_door_url = f"http://{edge.listen[0]}"
        self._admin_url = f"http://{edge.admin}"
        self._failing_region: Region | None = None
        self._nearby_client: ClientLocation = LOCATIONS[0]

    def run(self) -> RehearsalReport:
        """Run the steps in order, until one fails."""
        actions = (
            ("DNS and front door answer", self._wait_until_ready),
            (
                f"clients of {len(LOCATIONS)} countries get the nearest region from DNS",
                self._check_countries,
            ),
            ("the front door redirects to a region, and a backend responds", self._follow_redirect),
            ("the region's backends are killed: DNS and front door fail over", self._kill_backends),
            ("every client gets a healthy region", self._check_failover),
            ("the backends are restarted: DNS and front door fail back", self._restart_backends),
        )
        steps: list[Step] = []
        for name, action in actions:
            started = time.monotonic()
            ok = True
            measurements: dict[str, float] = {}
            try:
                detail = action(measurements)
            except NoAnswer as error:
                ok = False
                detail = str(error)
            steps.append(Step(name, ok, round(time.monotonic() - started, 3), detail, measurements))
            self._on_step(steps[-1])
            if not ok:
                break
        return RehearsalReport(
            steps[-1].ok, self._failing_region.name if self._failing_region else "", steps
        )

    # What clients see

    def _dns_region(self, client: ClientLocation) -> str:
        """Return the region that DNS gives a client. Raise NoAnswer if it gives none."""
        addresses, _, _ = query_dns(self._dns_address, self._service, "A", client.subnet)
        for region in self._regions.values():
            if addresses and addresses[0] in region.ipv4:
                return region.name
        raise NoAnswer(f"DNS gives {addresses or 'no address'}, which no region publishes")

    def _front_door_redirect(self) -> tuple[str, str]:
        """Return the region and the URL to which the front door redirects."""
        reply = get(f"{self._front_door_url}/hello?from=rehearsal", host=self._service)
        location = reply.headers.get("location", "")
        if reply.status != 302 or not location:
            raise NoAnswer(f"the front door answers {reply.status} without a Location")
        return reply.headers.get("x-gslb-region", ""), location

    def _nearest(self, client: ClientLocation, candidates: Iterable[Region]) -> Region:
        location = Location(client.latitude, client.longitude)
        return min(candidates, key=lambda region: cable_km(location, region.location))

    def _nearest_answers(self, candidates: Iterable[Region]) -> dict[str, str]:
        """Return the region that DNS gives each country; NoAnswer if it isn't the nearest."""
        by_country = {}
        regions = tuple(candidates)
        for client in LOCATIONS:
            expected = self._nearest(client, regions).name
            actual = self._dns_region(client)
            if expected != actual:
                health = get(f"{self._admin_url}/v1/status").parse(RegionHealthSection)
                status = health.regions[expected]
                views = [
                    f"{source}: {evidence.message}, {evidence.age_s} s ago"
                    for source, evidence in status.evidence.items()
                ]
                state = f"{status.state}, {status.reason} ({'; '.join(views)})"
                raise NoAnswer(
                    f"{client.country} gets {actual}; nearest is {expected}, "
                    f"which the edge sees as {state}"
                )
            by_country[client.country] = actual
        return by_country

    def _wait_until(
        self, timeout_s: float, description: str, condition: Callable[[], bool]
    ) -> float:
        """Wait until `condition` is true, and return the seconds waited; NoAnswer on timeout."""
        started = time.monotonic()
        last_error = ""
        while (waited := time.monotonic() - started) < timeout_s:
            self._check_nodes_running()
            try:
                if condition():
                    return round(waited, 3)
            except NoAnswer as error:
                last_error = f" ({error})"
            time.sleep(POLL_S)
        raise NoAnswer(f"{description} not seen within {timeout_s:.0f} s{last_error}")

    def _check_nodes_running(self) -> None:
        # A stand-in for a third-party balancer is a sample server, which is killed on purpose.
        balancers = self._regions.keys() & self._cluster.config.balancers.keys()
        for name in (*balancers, *self._cluster.edges):
            member = self._cluster.members[name]
            if not member.running:
                raise NoAnswer(f"{name} has exited: {self._cluster.log_tail(name) or 'no output'}")

    # The steps

    # Each step fills `measurements`, and returns a description of what it observed. It raises
    # NoAnswer if it fails.
    def _wait_until_ready(self, measurements: dict[str, float]) -> str:
        def all_up() -> bool:
            self._nearest_answers(self._regions.values())
            name, location = self._front_door_redirect()
            statuses = get(f"{self._admin_url}/v1/status").parse(RegionHealthSection).regions
            # Before all regions are up, answers are right only by chance.
            up = all(
                region in statuses and statuses[region].state == "up" for region in self._regions
            )
            return up and name in self._regions and get(location).status == 200

        measurements["ready_s"] = self._wait_until(
            READY_MAX_S, "a correct answer for every client", all_up
        )
        return f"after {measurements['ready_s']:.1f} s"

    def _check_countries(self, _: dict[str, float]) -> str:
        by_country = self._nearest_answers(self._regions.values())
        return ", ".join(f"{country} → {name}" for country, name in by_country.items())

    def _follow_redirect(self, _: dict[str, float]) -> str:
        name, location = self._front_door_redirect()
        parts = urlsplit(location)
        region = self._regions.get(name)
        if (
            region is None
            or f"{parts.scheme}://{parts.netloc}" != region.url
            or parts.query != "from=rehearsal"
        ):
            raise NoAnswer(f"the front door redirects to {location} for the region {name!r}")
        echo = get(location).parse(EchoResponse)
        if echo.region != name or echo.path != "/hello?from=rehearsal":
            raise NoAnswer(f"{location} was answered by {echo}")
        nearby_clients = [
            client
            for client in LOCATIONS
            if self._nearest(client, self._regions.values()) is region
        ]
        if not nearby_clients or len(self._regions) < 2:
            raise NoAnswer(f"no sample client is nearest to {name}, or it is the only region")
        self._failing_region = region
        self._nearby_client = nearby_clients[0]
        return f"{location} answered by {echo.server} of {name}"

    def _kill_backends(self, measurements: dict[str, float]) -> str:
        assert self._failing_region is not None
        self._cluster.kill(f"{self._failing_region.name}-backends")
        return self._measure_move(
            measurements, FAILOVER_MAX_S, self._failing_region.name, back=False
        )

    def _measure_move(
        self, measurements: dict[str, float], timeout_s: float, region: str, *, back: bool
    ) -> str:
        """Measure how long DNS and the front door take to leave `region`, or with `back` to return.

        Both are polled in the same loop, so that neither measurement waits for the other.
        """
        started = time.monotonic()

        def both_have_moved() -> bool:
            if (
                "dns_s" not in measurements
                and (self._dns_region(self._nearby_client) == region) is back
            ):
                measurements["dns_s"] = round(time.monotonic() - started, 3)
            if (
                "front_door_s" not in measurements
                and (self._front_door_redirect()[0] == region) is back
            ):
                measurements["front_door_s"] = round(time.monotonic() - started, 3)
            return len(measurements) == 2

        self._wait_until(
            timeout_s, f"both {'back at' if back else 'away from'} {region}", both_have_moved
        )
        dns_s = measurements["dns_s"]
        front_door_s = measurements["front_door_s"]
        return f"DNS after {dns_s:.2f} s, front door after {front_door_s:.2f} s"

    def _check_failover(self, measurements: dict[str, float]) -> str:
        remaining = [
            region for region in self._regions.values() if region is not self._failing_region
        ]
        description = "the nearest remaining region, for every client,"
        measurements["settled_s"] = self._wait_until(
            FAILOVER_MAX_S, description, lambda: bool(self._nearest_answers(remaining))
        )
        name, location = self._front_door_redirect()
        reply = get(location)
        if reply.status != 200 or reply.parse(EchoResponse).region != name:
            raise NoAnswer(f"{location} answers {reply.status}")
        return f"{len(LOCATIONS)} countries, and {location}"

    def _restart_backends(self, measurements: dict[str, float]) -> str:
        assert self._failing_region is not None
        self._cluster.start(f"{self._failing_region.name}-backends")
        return self._measure_move(
            measurements, FAILBACK_MAX_S, self._failing_region.name, back=True
        )

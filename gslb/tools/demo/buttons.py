"""Implements the dashboard's buttons, and measures the effect of a kill on DNS clients.

The edges forward clicks through a Unix socket in the demo's private folder (admin/demo_api.py), as
one line of JSON in each direction. gslb isn't notified of a fault: it must detect it by itself.
"""

import contextlib
import json
import socket
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import cycle, islice

from pydantic import ValidationError

from gslb.admin.demo_api import DemoRegion, DemoState
from gslb.common.json_documents import dumps, from_json
from gslb.config.compile.plan import edge_settings
from gslb.control.plans.comparison.answers import even_sample
from gslb.control.status.client_map import network_text
from gslb.http.own_responses import WELL_KNOWN
from gslb.http.tls.outbound import tls_context
from gslb.model import Region
from gslb.runtime.sockets import split
from gslb.tools.demo.clients import LOCATIONS, ClientLocation, NoAnswer, get, query_dns
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.models import ButtonAction, ButtonError, ButtonRequest
from gslb.tools.demo.server_faults import current_fault, set_fault
from gslb.tools.demo.visitors import FIRST_SERVICE_VISITORS

POLL_S = 0.05  # the precision of the failover time
RETURN_POLL_S = 0.25  # longer, because each poll queries for many clients
RETURN_POLL_CLIENTS = 20  # the polls take turns, so that they don't dominate the dashboard's charts
MEASURE_MAX_S = 120.0  # DNS never changes if all regions are down, or because of an override
REQUEST_MAX_BYTES = 4096
REQUEST_MAX_S = 5.0


@dataclass(slots=True)
class _Click:
    """The last click for a region, and the measurement of its effect on DNS.

    Attributes:
        action: The button that was clicked.
        at: The time of the click, on the monotonic clock.
        waiting: After a kill, the sample clients that still get the region, each with the edge that
            it queries.
        measuring: Whether the measurement is still in progress.
        polled_at: When the edges were last asked whether the region is back.
        subnets: After a start, the clients for which the edges are asked, in an endless cycle.
        took_s: How long DNS took to change; None until it has.
        moved_to: The regions to which the clients have failed over.
    """

    action: ButtonAction
    at: float
    waiting: list[tuple[str, ClientLocation]] = field(default_factory=list)
    measuring: bool = True
    polled_at: float = 0.0
    subnets: Iterable[str] = ()
    took_s: float | None = None
    moved_to: set[str] = field(default_factory=set)


class RegionButtons:
    """Breaks and repairs the regions of the demo, and measures how long DNS takes to follow.

    The demo calls `serve` in a loop. Each call handles at most one click.

    Args:
        cluster: The processes of the demo.
        service: The name that is queried to measure failover times.
        regions: The regions of that service, by name.
    """

    def __init__(self, cluster: Cluster, service: str, regions: Mapping[str, Region]) -> None:
        self._cluster = cluster
        self._service = service
        self._region_by_address = {
            address: name for name, region in regions.items() for address in region.ipv4
        }
        self._dns_addresses = {
            edge: split(edge_settings(cluster.config, edge).dns_listen[0]) for edge in cluster.edges
        }
        self._clicks: dict[str, _Click] = {}
        # A slow start begins with a tenth of a region's clients, which LOCATIONS alone would miss.
        visitors = map(network_text, even_sample(FIRST_SERVICE_VISITORS))
        self._subnets = [*(client.subnet for client in LOCATIONS), *visitors]

    def serve(self, listening: socket.socket) -> None:
        """Handle a request if one arrives within POLL_S, and continue the measurements."""
        listening.settimeout(POLL_S)
        with contextlib.suppress(
            TimeoutError, ConnectionError, json.JSONDecodeError, ValidationError
        ):
            connection, _ = listening.accept()
            connection.settimeout(REQUEST_MAX_S)
            with connection, connection.makefile("rb") as lines:
                request = from_json(ButtonRequest, json.loads(lines.readline(REQUEST_MAX_BYTES)))
                response = self._handle(request.action, request.region)
                connection.sendall(dumps(response).encode() + b"\n")
        for region, click in self._clicks.items():
            if click.measuring:
                self._measure(region, click)

    def _handle(self, action: ButtonAction, region: str | None) -> DemoState | ButtonError:
        names = self._cluster.config.regions
        if region is not None:
            if region not in names:
                return ButtonError(f"there is no such region; known: {', '.join(names)}")
            if action == "kill":
                self._kill(region)
            elif action == "start":
                self._start(region)
            elif action != "show":
                set_fault(self._cluster.folder, region, None if action == "repair" else action)
        return DemoState(self._service, [self._describe(name) for name in names])

    def _describe(self, region: str) -> DemoRegion:
        running = all(self._running(region))
        fault = current_fault(self._cluster.folder, region)
        click = self._clicks.get(region)
        # The state doesn't match the click if someone has since used `kill` in a shell.
        if click is None or running != (click.action == "start"):
            return DemoRegion(region, running, fault)
        took_s = click.took_s
        return DemoRegion(
            region,
            running,
            fault,
            waiting_s=round(time.monotonic() - click.at, 2) if click.measuring else None,
            took_s=None if took_s is None else round(took_s, 2),
            moved_to=sorted(click.moved_to),
        )

    def _running(self, region: str) -> list[bool]:
        """Return whether the region's node is running, and whether its servers are."""
        return [self._cluster.members[name].running for name in (region, f"{region}-backends")]

    # The buttons (idempotent)

    def _kill(self, region: str) -> None:
        if any(self._running(region)):
            clients = [
                (edge, client)
                for edge in self._running_edges()
                for client in self._clients_of(region, edge)
            ]
            self._clicks[region] = _Click(
                "kill", time.monotonic(), clients, measuring=bool(clients)
            )
            self._cluster.kill_region(region)
            set_fault(self._cluster.folder, region, None)

    def _start(self, region: str) -> None:
        if not all(self._running(region)):
            self._clicks[region] = _Click("start", time.monotonic(), subnets=cycle(self._subnets))
            self._cluster.start_region(region)

    # Measuring what clients see

    def _measure(self, region: str, click: _Click) -> None:
        """Poll the edges once, and end the measurement if DNS has changed or time is up."""
        if click.action == "kill":
            done = self._has_left(region, click)
        else:
            done = self._has_returned(region, click)
        elapsed_s = time.monotonic() - click.at
        if done:
            click.took_s = elapsed_s
        click.measuring = not done and elapsed_s < MEASURE_MAX_S

    def _has_left(self, region: str, click: _Click) -> bool:
        """Return whether every edge now sends all former clients of the region elsewhere."""
        while click.waiting:
            edge, client = click.waiting[-1]
            if edge in self._running_edges():
                try:
                    regions = self._regions_of(edge, client.subnet)
                except NoAnswer:
                    return False
                if region in regions:
                    return False
                click.moved_to |= regions
            click.waiting.pop()
        return True

    def _has_returned(self, region: str, click: _Click) -> bool:
        """Return whether every edge sends some client to the region, and the region can serve.

        DNS alone isn't enough: it returns a dead region until the failover, and indefinitely if
        all regions are down.
        """
        if time.monotonic() - click.polled_at < RETURN_POLL_S:
            return False
        click.polled_at = time.monotonic()
        with contextlib.suppress(NoAnswer):
            for subnet in islice(click.subnets, RETURN_POLL_CLIENTS):
                if all(region in self._regions_of(edge, subnet) for edge in self._running_edges()):
                    return self._can_serve(region)
        return False

    def _can_serve(self, region: str) -> bool:
        """Return whether the region's node reports that it is up.

        Any response counts if it comes from the stand-in for a third-party balancer.
        """
        file = self._cluster.config.regions[region]
        # The certificate isn't verified: only a time on the dashboard depends on the response.
        tls = tls_context(None, verify=False)
        try:
            reply = get(file.url.rstrip("/") + WELL_KNOWN.decode(), tls=tls)
            return file.balancer is None or reply.json().get("state") == "up"
        except NoAnswer:
            return False

    def _running_edges(self) -> list[str]:
        return [edge for edge in self._dns_addresses if self._cluster.members[edge].running]

    def _clients_of(self, region: str, edge: str) -> Iterator[ClientLocation]:
        """Iterate over the sample clients that `edge` currently sends to the region."""
        with contextlib.suppress(NoAnswer):
            yield from (one for one in LOCATIONS if region in self._regions_of(edge, one.subnet))

    def _regions_of(self, edge: str, subnet: str) -> set[str]:
        """Return the regions in an edge's answer for a client. Raise NoAnswer if there is none."""
        addresses, _, _ = query_dns(self._dns_addresses[edge], self._service, "A", subnet)
        return {self._region_by_address.get(address, address) for address in addresses}

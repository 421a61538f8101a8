"""Simulates visitors from all over the world for the demo.

Usage: `python -m gslb.tools.demo.visitors CONFIG`

Each visitor sends a DNS query with its client subnet to one of the edges, caches the answer for its
TTL, and sends requests to that region. The dashboard then shows where clients go and how they move.
"""

import contextlib
import os
import sys
import threading
import time
from collections.abc import Mapping
from itertools import chain, cycle, repeat
from pathlib import Path

from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.control.plans.comparison.answers import even_sample
from gslb.control.status.client_map import network_text
from gslb.model import host_of
from gslb.runtime.sockets import split
from gslb.tools.demo.clients import NoAnswer, get, loopback_source, query_dns

# A slow or failing region moves its clients only on the evidence of many networks. These numbers
# give each sample region at least 30 networks and 10 requests a second for the first service.
VISITORS = 210
FIRST_SERVICE_VISITORS = 150
INTERVAL_S = 3.0  # from one request of a visitor to the next
PATIENCE_S = 5.0  # a request that is abandoned early doesn't count as slow


class Visitor:
    """A visitor that sends requests repeatedly.

    Args:
        unit: The visitor's network, as `even_sample` returns it.
        service: The name to resolve and request.
        edge: The address and port of the name server.
        urls: For each address in DNS answers, the URL at which the demo runs that region.
    """

    def __init__(
        self, unit: int, service: str, edge: tuple[str, int], urls: Mapping[str, str]
    ) -> None:
        self._subnet = network_text(unit)
        self._service = service
        self._edge = edge
        self._urls = urls
        self._url = ""
        self._expires_at = 0.0

    def visit(self) -> None:
        """Send one request, after resolving the name again if its TTL has expired."""
        with contextlib.suppress(NoAnswer):
            if time.monotonic() >= self._expires_at:
                addresses, ttl_s, _ = query_dns(self._edge, self._service, "A", self._subnet)
                # The answer has no address if the service has only IPv6, or answers with a CNAME.
                self._url = self._urls.get(addresses[0], "") if addresses else ""
                self._expires_at = time.monotonic() + ttl_s
            if self._url:
                source = loopback_source(self._subnet)
                get(f"{self._url}/", host=self._service, timeout_s=PATIENCE_S, source=source)

    def keep_visiting(self, first_after_s: float) -> None:
        """Send a request every INTERVAL_S, however long the responses take within that time."""
        time.sleep(first_after_s)
        while True:
            next_at = time.monotonic() + INTERVAL_S
            self.visit()
            time.sleep(max(0.0, next_at - time.monotonic()))


def main() -> None:
    """Run the visitors until the demo ends. The argument is the configuration folder."""
    config = load(Path(sys.argv[1]), environment=dict(os.environ))
    edges = [
        split(edge_settings(config, name).dns_listen[0]) for name in config.edges or ("edge-1",)
    ]
    plan = compile_plan(config)
    urls = {address: plan.regions[name].url for address, name in plan.regions_by_address.items()}
    first, *others = map(host_of, config.services)
    services = chain(repeat(first, FIRST_SERVICE_VISITORS), cycle(others or [first]))
    assignments = zip(even_sample(VISITORS), services, cycle(edges), strict=False)

    # Each visitor has a thread, so that those of a slow region don't hold up the others.
    for number, (unit, service, edge) in enumerate(assignments):
        visit = Visitor(unit, service, edge, urls).keep_visiting
        threading.Thread(target=visit, args=(INTERVAL_S * number / VISITORS,), daemon=True).start()
    threading.Event().wait()  # until the demo ends this process


if __name__ == "__main__":
    main()

"""Simulates visitors from all over the world for the demo.

Usage: `python -m gslb.tools.demo.visitors CONFIG`

Each visitor sends a DNS query with its client subnet to one of the edges, caches the answer for its
TTL, and sends requests to that region. The dashboard then shows where clients go and how they move.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from itertools import cycle
from pathlib import Path

from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.control.plans.comparison.answers import even_sample
from gslb.control.status.client_map import network_text
from gslb.model import host_of
from gslb.runtime.sockets import split
from gslb.tools.demo.clients import NoAnswer, get, query_dns

VISITORS = 60
PAUSE_S = 2.0  # between a visitor's requests, which makes 30 requests a second in total
THREADS = 6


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
                get(f"{self._url}/", host=self._service)


def main() -> None:
    """Run the visitors until the demo ends. The argument is the configuration folder."""
    config = load(Path(sys.argv[1]), environment=dict(os.environ))
    edges = [
        split(edge_settings(config, name).dns_listen[0]) for name in config.edges or ("edge-1",)
    ]
    plan = compile_plan(config, generation=1, region=None, geo=None)
    urls = {address: plan.regions[name].url for address, name in plan.regions_by_address.items()}
    assignments = zip(
        even_sample(VISITORS), cycle(map(host_of, config.services)), cycle(edges), strict=False
    )
    visitors = [Visitor(unit, service, edge, urls) for unit, service, edge in assignments]

    def run(group: Sequence[Visitor]) -> None:
        while True:
            for visitor in group:
                visitor.visit()
                time.sleep(PAUSE_S / len(group))

    for first in range(THREADS):
        threading.Thread(target=run, args=(visitors[first::THREADS],), daemon=True).start()
    threading.Event().wait()  # until the demo ends this process


if __name__ == "__main__":
    main()

"""The clients of the soak test, and what they may notice of a fault."""

import math
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Self

from gslb.tools.demo.clients import NoAnswer, get
from tests.lab.chaos.hosts import ADDRESSES, BERLIN, MUMBAI, NEW_YORK, Hosts

FAILOVER_S = 8.0  # after which no client is sent to a lost region
PAUSE_S = 0.05


class Clients:
    """Clients that ask both edges, and send requests to the region that they were told.

    Failures are: a query that no edge answers; an edge that is silent, but for a short time after it was killed; an
    answer with a region that is lost for more than FAILOVER_S; a request that fails, unless its region was lost.
    """

    def __init__(self, hosts: Hosts, seed: int) -> None:
        self.hosts = hosts
        self.counts: Counter[str] = Counter()
        self.lost_since: dict[str, float] = {}  # the regions and edges that can't serve
        self.silent_until: dict[str, float] = {}  # until when requests to a node may fail
        self._random, self._stop = random.Random(seed), threading.Event()
        self._region = ""
        self._threads = [
            threading.Thread(target=self._run, args=(one,)) for one in (self._query, self._request)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def lose(self, name: str, grace_s: float = 0.0) -> None:
        """From now on this node can't serve. FAILOVER_S begins after `grace_s`."""
        self.silent_until[name] = math.inf
        self.lost_since[name] = time.monotonic() + grace_s

    def recover(self, name: str, silent_s: float = FAILOVER_S) -> None:
        """This node can serve again; for `silent_s` more, requests to it may fail."""
        self.silent_until[name] = time.monotonic() + silent_s
        self.lost_since.pop(name, None)

    def _run(self, act: Callable[[], None]) -> None:
        with self.hosts.on("clients"):
            while not self._stop.wait(PAUSE_S):
                act()

    def fail(self, what: str) -> None:
        self.counts["failures"] += 1
        print(f"{time.strftime('%H:%M:%S')} failure: {what}", flush=True)

    def _query(self) -> None:
        subnet, answered = self._random.choice((BERLIN, NEW_YORK, MUMBAI)), 0
        for edge in self.hosts.edges:
            started = time.monotonic()
            self.counts["queries"] += 1
            found = self.hosts.answer(edge, subnet, client="clients", tries=1)
            if not found:
                self.counts["queries without an answer"] += 1
                if started > self.silent_until.get(edge, 0.0):
                    self.fail(f"{edge} was silent")
                continue
            answered += 1
            self._region = found
            since = self.lost_since.get(found)
            if since is not None and started - since > FAILOVER_S:
                self.fail(f"{edge} answered with {found}, which is lost")
        if not answered:
            self.fail("no edge answered")

    def _request(self) -> None:
        region = self._region
        if not region:
            return
        started = time.monotonic()
        self.counts["requests"] += 1
        try:
            status = get(f"http://{ADDRESSES[region]}:8101/", host="www.example.com").status
        except NoAnswer:
            status = 0
        if status != 200:
            self.counts["requests that failed"] += 1
            if started > self.silent_until.get(region, 0.0):
                self.fail(f"{region} answered {status or 'nothing'}")

"""The simulated clients of a drill.

There are three kinds: "TTL-respecting" and "TTL-ignoring" clients differ in how long their resolver
caches an answer, and "front door" clients follow the front door's redirects.

Each client runs in a thread. It resolves the name, caches the answer as its resolver would, and
sends requests with one retry, as browsers do. Two watchers query continuously without a cache, so
they see every change of the answers.

A fault of the servers that their checks don't see needs other DNS clients: each stands for a whole
network, sends a request every ROUND_S, and notes which region's server has responded.
"""

import contextlib
import itertools
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from gslb.health.check import ProbeReply
from gslb.tools.demo.clients import ClientLocation, HttpReply, NoAnswer, get, loopback_source
from gslb.tools.demo.models import EchoResponse
from gslb.tools.demo.server_faults import DELAY_S
from gslb.tools.drill.environment import ClientEnvironment
from gslb.tools.drill.report import (
    CLIENTS,
    ROUND_S,
    SLOW_S,
    WATCH_S,
    DrillAnswer,
    DrillRequest,
    failures,
)

PAUSE_S = 0.1  # time between two requests of a client
# How long the resolver of each kind of DNS client caches an answer; None for its TTL.
CACHE_S = {"TTL-respecting": None, "TTL-ignoring": 300.0}
SAMPLES_MAX = 1_000_000


@dataclass(slots=True)
class ClientSimulator:
    """Runs all clients of a drill in threads, and records what they observe.

    Call `start` before the fault and `stop` after the recovery. The records can be read at any
    time.

    Attributes:
        environment: Where the clients send their queries and requests.
        is_server_fault: Whether the kind of the drill is one of SERVER_FAULTS.
        answers: The answers that the watchers have received.
        requests: The requests that the clients have sent.
        states: The changes of the failing region's state on an edge, as (time, state).
    """

    environment: ClientEnvironment
    is_server_fault: bool = False
    answers: list[DrillAnswer] = field(default_factory=list)
    requests: list[DrillRequest] = field(default_factory=list)
    states: list[tuple[float, str]] = field(default_factory=list)
    _stop: threading.Event = field(default_factory=threading.Event)
    _threads: list[threading.Thread] = field(default_factory=list)

    def start(self, state: Callable[[], str]) -> None:
        """Start the clients. `state` returns the state of the failing region on an edge."""
        first_location = self.environment.locations[0]
        loops = [
            self._answer_watcher("dns", lambda: self.environment.region_for(first_location)[0]),
            self._state_watcher(state),
        ]
        if self.environment.front_door_url:
            loops.append(self._answer_watcher("front door", self._front_door_region))
            loops += [self._visit_front_door] * 2
        if self.is_server_fault:
            everyone = (*self.environment.locations, *self.environment.other_locations)
            for number, (location, client) in enumerate(zip(everyone, itertools.cycle(CACHE_S))):
                loops.append(self._network_client(client, location, number / len(everyone)))
        else:
            for location, client in itertools.product(self.environment.locations, CACHE_S):
                loops.append(self._dns_client(client, location))
        for loop in loops:
            thread = threading.Thread(target=self._repeat_until_stopped, args=(loop,), daemon=True)
            thread.start()
            self._threads.append(thread)

    def stop(self) -> None:
        """Stop the clients, and wait for their threads."""
        self._stop.set()
        for thread in self._threads:
            thread.join(10)

    @property
    def kinds(self) -> tuple[str, ...]:
        """The kinds of clients that take part. Without a front door, there are only DNS clients."""
        return CLIENTS if self.environment.front_door_url else CLIENTS[:2]

    def unserved(self, success_min: float) -> str:
        """Describe the first kind of client with a success rate below `success_min`; "" if none."""
        for client in self.kinds:
            requests = [request for request in self.requests if request.client == client]
            share = sum(request.ok for request in requests) / (len(requests) or 1)
            if share < success_min:
                reasons = "; ".join(failures(requests)) or "no request has finished"
                return f"{share:.0%} of the requests of {client} clients are served: {reasons}"
        return ""

    def _repeat_until_stopped(self, step: Callable[[], None]) -> None:
        while (
            not self._stop.is_set()
            and len(self.requests) < SAMPLES_MAX
            and len(self.answers) < SAMPLES_MAX
        ):
            step()

    # Watchers

    def _answer_watcher(self, source: str, query_region: Callable[[], str]) -> Callable[[], None]:
        """Create a step that records which region `source` currently answers with."""

        def step() -> None:
            at = time.monotonic()
            try:
                region = query_region()
            except NoAnswer:
                region = ""
            self.answers.append(DrillAnswer(at, source, region, time.monotonic() - at))
            self._stop.wait(WATCH_S)

        return step

    def _state_watcher(self, state: Callable[[], str]) -> Callable[[], None]:
        """Create a step that records the failing region's state whenever it changes."""

        def step() -> None:
            at = time.monotonic()
            current = state()
            if current and (not self.states or self.states[-1][1] != current):
                self.states.append((at, current))
            self._stop.wait(WATCH_S)

        return step

    def _front_door_region(self) -> str:
        reply = self.environment.get(self.environment.front_door_url)
        return reply.headers.get("x-gslb-region", "")

    # Clients

    def _resolver(self, client: str, location: ClientLocation) -> Callable[[], str]:
        """Create the caching resolver of a client, which returns a region."""
        cache_s = CACHE_S[client]
        region: str | None = None
        expires_at = 0.0

        def resolve() -> str:
            nonlocal region, expires_at
            now = time.monotonic()
            if region is None or expires_at <= now:
                region, ttl_s = self.environment.region_for(location)
                expires_at = now + (ttl_s if cache_s is None else cache_s)
            return region

        return resolve

    def _dns_client(self, client: str, location: ClientLocation) -> Callable[[], None]:
        resolve = self._resolver(client, location)
        region = ""

        def visit() -> tuple[str, HttpReply]:
            nonlocal region
            region = ""  # in case the query fails
            region = resolve()
            return region, self.environment.get(self.environment.region_urls[region])

        return lambda: self._visit(client, visit, resolved_to=lambda: region)

    def _network_client(
        self, client: str, location: ClientLocation, phase: float
    ) -> Callable[[], None]:
        """Create a client that sends one request in each round, after the share `phase` of it.

        It waits until the end of the round at most. If it kept waiting, a slow region would get
        fewer requests than a healthy one, and the share of failures would look smaller than it is.
        Like a browser, it doesn't repeat a request that is slow or gets an error.

        If the clients are meant to stay, it accepts a slow response: giving up would be an outage.
        """
        environment = self.environment
        is_patient = bool(environment.stays_because)
        timeout_s = 2 * DELAY_S if is_patient else ROUND_S
        resolve = self._resolver(client, location)
        source = loopback_source(location.subnet)
        next_at = time.monotonic() + phase * ROUND_S

        def step() -> None:
            nonlocal next_at
            if self._stop.wait(next_at - time.monotonic()):
                return
            at = time.monotonic()
            next_at = at + ROUND_S
            region = ""
            try:
                url = environment.region_urls[resolve()]
                reply = get(url, environment.host, environment.tls, timeout_s, source)
                result = environment.check.evaluate(ProbeReply(reply.status))
                failure = "" if result.ok else result.reason
                with contextlib.suppress(NoAnswer):  # the balancer's own errors name no region
                    region = reply.parse(EchoResponse).region
            except NoAnswer as error:
                failure = str(error)
            latency_s = time.monotonic() - at
            if latency_s > SLOW_S and not is_patient:
                failure = f"no response within {SLOW_S:g} s"
            if location in environment.locations:
                self.requests.append(
                    DrillRequest(at, client, not failure, failure, region, latency_s)
                )

        return step

    def _visit_front_door(self) -> None:
        """Send one request as a client that follows the front door's redirect."""

        def follow() -> tuple[str, HttpReply]:
            redirect = self.environment.get(self.environment.front_door_url)
            region = redirect.headers.get("x-gslb-region", "")
            url = urlsplit(redirect.headers.get("location", ""))
            if region not in self.environment.region_urls:
                raise NoAnswer(f"the front door answers {redirect.status} and names no region")
            if not url.netloc:  # the front door has forwarded the request
                return region, redirect
            target = url.path + (f"?{url.query}" if url.query else "")
            return region, self.environment.get(
                self.environment.region_urls[region], url.netloc, target
            )

        self._visit("front door", follow)

    def _visit(
        self,
        client: str,
        attempt: Callable[[], tuple[str, HttpReply]],
        resolved_to: Callable[[], str] = str,
    ) -> None:
        """Send and record one request. It has failed only if the retry fails, too."""
        at = time.monotonic()
        failure = ""
        region = ""
        for _ in range(2):
            try:
                region, reply = attempt()
                result = self.environment.check.evaluate(ProbeReply(reply.status))
                failure = "" if result.ok else result.reason
            except NoAnswer as error:
                failure = str(error)
                region = ""
            if not failure:
                break
        self.requests.append(
            DrillRequest(
                at, client, not failure, failure, region, time.monotonic() - at, resolved_to()
            )
        )
        self._stop.wait(PAUSE_S)

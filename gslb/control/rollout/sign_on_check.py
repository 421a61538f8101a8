"""Finds an `auth.forward` that admits everybody, by asking about a request without a login.

Any 2xx admits a request, because Authelia's `bypass` relies on that. So if `path` is that of the login
page, or `pool` that of the application, no request is ever refused, and nothing else looks wrong.

A change is stopped with a finding (server_precheck.py). The monitor covers the ways around that: a
start, a catch-up, `--accept`, and a sign-on service that didn't answer at the time.
"""

import asyncio
import contextlib
import random
import re
import secrets
import string
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import replace
from functools import cache
from typing import NamedTuple
from urllib.parse import quote

from gslb.balancer.routing.router import Router
from gslb.config.requests.paths import Paths
from gslb.config.requests.samples import Sample, find_sample
from gslb.control.health.servers.targets import server_targets
from gslb.health.anonymous_request import ADMITTED, AnonymousRequest, anonymous_fields
from gslb.health.check import ProbeResult
from gslb.health.probing.probes import ProbeTarget
from gslb.model import (
    ForwardAuth,
    HealthCheck,
    Listener,
    Plan,
    Pool,
    Route,
    ServerKey,
    State,
    Status,
)
from gslb.model.findings import LISTED_MAX, ConfigFinding
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot

SERVERS_MAX = 3  # of a pool, for each question
PARALLEL_MAX = 8  # questions at once
TIMEOUT_S = 3.0  # of one subrequest
ASKING_MAX_S = 10.0  # for all questions
CHECK_INTERVAL_S = 1.0
RETRY_S = 30.0  # until the sign-on service has refused

REMEDY = "correct its `pool` and `path`, or set `allow_anonymous: true` if this is intended"

Probe = Callable[[ProbeTarget], Awaitable[ProbeResult]]


class _SignOn(NamedTuple):
    """An `auth.forward` for one host. A sign-on service may have other rules for each."""

    auth: ForwardAuth
    host: str


class _Question(NamedTuple):
    """A request that gets a guarded route. `shown` is its path with `*` for the random part."""

    route: Route
    sample: Sample
    shown: str
    region: str


def _sign_ons_of(plan: Plan) -> dict[_SignOn, _Question]:
    """Return the guards to check, each with a request for its widest route that has one.

    A narrower one, such as /public/*, may well be one that the sign-on service leaves open.
    """
    if plan.balancer is None:
        return {}
    region = plan.balancer.region
    routes = plan.balancer.routes
    with_routes = {host for route in routes for host in route.hosts}
    names = (
        name
        for name, service in plan.services.items()
        if any(one.name == region for one in service.regions)
    )
    any_host = min(set(names) - with_routes, default=plan.regions[region].authority)

    router = cache(lambda: Router(routes, routes))
    word = secrets.token_hex(8)
    guards: dict[_SignOn, _Question] = {}
    for route in sorted(routes, key=_narrowness):
        auth = route.access.auth
        if isinstance(auth, ForwardAuth) and not auth.allow_anonymous:
            guard = _SignOn(auth, next(iter(route.hosts), any_host))
            if guard not in guards and (sample := _sample(router(), route, guard.host, word)):
                guards[guard] = _Question(route, sample, sample.path.replace(word, "*"), region)
    return guards


def _sample(router: Router[Route], route: Route, host: str, word: str) -> Sample | None:
    """Return a request that gets a route, if possible a GET with a random word in its path."""

    def obstacle(sample: Sample) -> Route | None:
        chosen = router.choose(sample.request())
        return None if chosen is route else chosen

    start = Sample(host.replace("*", word), Listener("", name=route.listener))
    like = replace(route, methods=tuple(sorted(route.methods, key="GET".__ne__)))
    with_word = f".*{word}.*" if route.pattern else re.sub(r"\*+", word, route.path_label)
    narrower = (Paths.matching if route.pattern else Paths.written)(with_word)
    for paths in [Paths.of(route), narrower], [Paths.of(route)]:
        sample = find_sample(start, paths, [like], obstacle)
        if sample and router.choose(sample.request()) is route:
            return sample
    return None


def _narrowness(route: Route) -> tuple[bool, bool, bool, int]:
    is_exact = bool(route.path) and "*" not in route.path
    return bool(route.pattern), is_exact, route.conditional, len(route.path)


class SignOnCheck:
    """Asks the sign-on services of a region node.

    Args:
        probe: Sends a probe, also to a pool that isn't in use yet.
        status: Returns the current Status.
    """

    def __init__(self, probe: Probe, status: Callable[[], Status]) -> None:
        self._probe = probe
        self._status = status

    async def findings(
        self, old: Plan, new: Plan, pools: Mapping[str, Pool]
    ) -> list[ConfigFinding]:
        """Return the new or changed guards that admit everybody. `pools` are those of `new`."""
        known = _sign_ons_of(old)
        guards = {guard: one for guard, one in _sign_ons_of(new).items() if guard not in known}
        region = new.balancer.region if new.balancer else ""
        return [
            ConfigFinding.of(
                "sign-on-open",
                region,
                guard.host,
                text=f"auth.forward in {region}: {text}: {REMEDY}",
            )
            for guard, text in (await self.ask(guards, pools)).items()
            if text is not None
        ]

    async def ask(
        self, guards: Mapping[_SignOn, _Question], pools: Mapping[str, Pool]
    ) -> dict[_SignOn, str | None]:
        """Return what each guard has admitted, or None if it has refused.

        A guard whose sign-on service gave no verdict is left out.
        """
        verdicts: dict[_SignOn, str | None] = {}
        pending = iter(guards.items())

        async def ask_next() -> None:
            for guard, question in pending:
                targets = self._targets(guard.auth, question, pools)
                results = await asyncio.gather(*map(self._probe, targets))
                if admitted := next((one for one in results if one.excerpt == ADMITTED), None):
                    verdicts[guard] = (
                        f"{guard.auth.path} of the pool {guard.auth.pool} admits a request for "
                        f"{guard.host}{question.shown} without a login ({admitted.reason})"
                    )
                elif any(one.ok for one in results):
                    verdicts[guard] = None

        if guards:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ASKING_MAX_S):
                    await asyncio.gather(*(ask_next() for _ in range(PARALLEL_MAX)))
        return verdicts

    def _targets(
        self, auth: ForwardAuth, question: _Question, pools: Mapping[str, Pool]
    ) -> Iterator[ProbeTarget]:
        """Yield the subrequest for a few servers, first those that are up."""
        pool = pools[auth.pool]
        route, sample, _, region = question
        # The sample's header fields are left out, since one of them may be a login.
        host, target = sample.host, quote(sample.target, string.punctuation, "latin-1")
        schemes = (pools[name].client_scheme for name in route.pools if name in pools)
        scheme = next(filter(None, schemes), "https")
        fields = anonymous_fields(auth, region, sample.method, scheme, host, target)
        not_up = self._status().servers
        servers = sorted(
            pool.weighted.values(),
            key=lambda one: not_up.get(str(ServerKey(pool.name, one.id)), State.UP) is not State.UP,
        )
        for server in servers[:SERVERS_MAX]:
            check = AnonymousRequest(auth.path, host=pool.host_for(server) or host, headers=fields)
            asked = replace(server, health=HealthCheck(check, timeout_s=TIMEOUT_S))
            # Without `client_scheme`, the prober adds no forwarding fields of its own.
            yield from server_targets(
                [replace(pool, servers=(asked,), client_scheme=None)]
            ).values()


class SignOnMonitor(Component):
    """Reports the guards in use that admit everybody. Each is asked until it has refused once."""

    def __init__(self, check: SignOnCheck) -> None:
        self._check = check
        self._balancer_routes: object = None  # the source of `_guards`
        self._region = ""
        self._pools: Mapping[str, Pool] = {}
        self._guards: dict[_SignOn, _Question] = {}
        self._due_at: dict[_SignOn, float] = {}  # those that haven't refused yet
        self._admitted: dict[_SignOn, str] = {}

    def configure(self, plan: Plan) -> None:
        if plan.balancer is None:
            return
        self._region = plan.balancer.region
        self._pools = plan.balancer.pools
        if plan.balancer.routes is self._balancer_routes:
            return  # only servers have changed
        self._balancer_routes = plan.balancer.routes
        old, self._guards = self._guards, _sign_ons_of(plan)
        self._due_at = {
            guard: self._due_at.get(guard, 0.0)
            for guard in self._guards
            if guard in self._due_at or guard not in old
        }
        self._admitted = {one: text for one, text in self._admitted.items() if one in self._guards}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            now = time.monotonic()
            due = [guard for guard, due_at in self._due_at.items() if due_at <= now]
            # In another order each time, so that a pool that hangs can't use up the time for good.
            random.shuffle(due)
            self._due_at |= dict.fromkeys(due, now + RETRY_S)
            verdicts = await self._check.ask({one: self._guards[one] for one in due}, self._pools)
            for guard, text in verdicts.items():
                if text is None:
                    self._due_at.pop(guard, None)
                    self._admitted.pop(guard, None)
                elif guard in self._guards:
                    self._admitted[guard] = text

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._admitted:
            headline = f"Single sign-on in {self._region} admits everybody"
            details = *sorted(self._admitted.values())[:LISTED_MAX], REMEDY
            yield Problem("sign_on_open", Subject(region=self._region), headline, details)

"""Has all nodes of a service answer an HTTP challenge (RFC 8555 §8.3).

The ordering edge shares its challenges. Each node that serves the domain puts them in its Status, and
confirms them once all its HTTP workers have that. This takes two trips through Redis, and the orders
that run at the same time share them. challenge_readiness.py decides whose confirmations are needed.
"""

import asyncio
import contextlib
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping
from itertools import chain, islice
from typing import cast

from gslb.control.certificates.acme.models import OrderError
from gslb.control.cluster.members import ALIVE_S, Members
from gslb.control.domains.challenge_readiness import (
    ANSWERED,
    ANSWERED_MAX,
    CHALLENGES,
    CHALLENGES_MAX,
    ChallengeNodes,
    ChallengeReadiness,
    HttpChallenge,
    answered_regions,
)
from gslb.control.domains.models import Domain
from gslb.control.domains.store.component import DomainStore
from gslb.control.plans.component import Plans
from gslb.health.check import Check
from gslb.health.checks.http import HttpCheck
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.model import Plan, Region
from gslb.model.units import host_port
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import DNS, STATUS_NUMBER

CONFIRMATION_MAX_S = ALIVE_S + 5  # so that an order outlasts a node that has just died
SILENT_EDGE_S = (
    600.0  # its challenges are answered for this long, which is more than an order takes
)
RECHECK_S = 0.5
WORKER_POLL_S = 0.01
OBSTACLES_SHOWN = 3
HTTP_PORT = 80  # the only one that a CA uses
REQUESTS_PER_ADDRESS = 8  # a balancer behind the address may take turns among the nodes
REQUEST_MAX_S = 5.0


class NodesNotReady(OrderError):
    """Our own nodes don't answer a challenge, which is not the customer's fault.

    `kind` is "" if the CA wasn't told. Otherwise a node was lost later, and a validation has failed.
    """

    def __init__(self, obstacles: list[str], kind: str = "") -> None:
        text = "; ".join(obstacles[:OBSTACLES_SHOWN])
        super().__init__(f"not all nodes can answer the CA: {text}", is_temporary=True, kind=kind)


class HttpChallenges(Component):
    """Shares the challenges of this edge's orders, and passes those of all edges to the workers.

    Attributes:
        responses: `Status.challenges`.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        store: DomainStore,
        evaluate: Callable[[], None],
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._store = store
        self._evaluate = evaluate
        self.responses: Mapping[str, str] = {}
        self._is_used = False  # whether any service takes domains
        self._nodes = ChallengeNodes(plans.config, members)
        self._own: list[HttpChallenge] = []
        self._answered: list[str] | None = None  # see ANSWERED
        self._outdated = asyncio.Event()
        self._confirmed = asyncio.Event()  # wakes all waiting orders
        members.watch(lambda _: self._outdated.set(), CHALLENGES)
        members.watch(lambda _: self._wake_orders(), ANSWERED)
        store.changed.connect(lambda _: self._outdated.set())

    def configure(self, plan: Plan) -> None:
        self._is_used = any(service.takes_domains for service in plan.services.values())
        self._nodes = ChallengeNodes(self._plans.config, self._members)
        self._outdated.set()

    def report(self) -> Mapping[str, object]:
        report: dict[str, object] = {}
        if self._own:
            report[CHALLENGES.name] = list(self._own)
        if self._is_used and self._answered is not None:
            report[ANSWERED.name] = self._answered
        return report

    # At every node

    async def run(self) -> None:
        """Pass the challenges to the workers, and then confirm them."""
        while True:
            self._outdated.clear()
            challenges = self._accepted(time.monotonic())
            responses = {f"{one.name}/{one.token}": one.response for one in challenges}
            if responses != self.responses:
                self.responses = responses
                self._evaluate()
            answered = [challenge.id for challenge in challenges]
            if self._is_used and answered != self._answered:
                await self._wait_for_workers()
                self._answered = answered
                self._members.own_changed.send()
                self._wake_orders()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ALIVE_S if challenges else None):
                    await self._outdated.wait()

    def _accepted(self, now: float) -> list[HttpChallenge]:
        """Return the challenges to answer. An outage of Redis must not end those of an order.

        Whoever can add one gets a certificate for the domain, so only signed values of edges count.
        """
        of_edges = (
            member.get(CHALLENGES)
            for member in self._members.known.values()
            if not member.region and member.is_signed and now - member.heard_at < SILENT_EDGE_S
        )
        return list(islice(filter(self._serves, chain(self._own, *of_edges)), ANSWERED_MAX))

    def _serves(self, challenge: HttpChallenge) -> bool:
        domain = self._store.served(challenge.name)
        if domain is None or domain.service != challenge.service:
            return False
        regions = self._plans.plan.services[domain.service].region_names
        return self._context.role == "edge" or self._context.region in regions

    async def _wait_for_workers(self) -> None:
        """Wait until all HTTP workers have a Status with `responses`."""
        publisher = self._publisher
        while not publisher.number or publisher.status.challenges != self.responses:
            await asyncio.sleep(WORKER_POLL_S)
        wanted = publisher.number
        rows = [row for row in self._context.scoreboard.workers if row.serves != DNS]
        # A greater number than the current one is from the previous control process.
        while not all(wanted <= row.header[STATUS_NUMBER] <= publisher.number for row in rows):
            await asyncio.sleep(WORKER_POLL_S)

    # At the ordering edge

    def verify_nodes(self, domain: Domain, *, at_front_door: bool = False) -> None:
        """Raise NodesNotReady if a challenge would not be confirmed, so that no order is wasted."""
        if obstacles := self._readiness(domain, None, at_front_door=at_front_door).obstacles:
            raise NodesNotReady(obstacles)

    @contextlib.asynccontextmanager
    async def answered(
        self, domain: Domain, token: str, response: str, *, at_front_door: bool = False
    ) -> AsyncIterator[None]:
        """Run a block while every node that the CA may reach answers. Raises NodesNotReady.

        Args:
            domain: The name to validate.
            token: That of the challenge.
            response: Its key authorization, which begins with the token.
            at_front_door: Whether the domain's own address records lead to front doors.
        """
        challenge = HttpChallenge(secrets.token_urlsafe(6), domain.name, domain.service, response)
        assert challenge.token == token
        if len(self._own) >= CHALLENGES_MAX:
            raise NodesNotReady([f"{CHALLENGES_MAX} other challenges are in progress"])
        self._own.append(challenge)
        self._announce()
        try:
            await self._wait_for_nodes(domain, challenge, at_front_door=at_front_door)
            try:
                yield
            except OrderError as error:
                # A region may have returned without Redis in the meantime, for example.
                after = self._readiness(domain, challenge.id, at_front_door=at_front_door)
                if error.kind in {"connection", "unauthorized"} and after.obstacles:
                    raise NodesNotReady(after.obstacles, error.kind) from error
                raise
        finally:
            self._own.remove(challenge)
            self._announce()

    def _announce(self) -> None:
        self._outdated.set()
        self._members.own_changed.send()

    def _wake_orders(self) -> None:
        self._confirmed.set()
        self._confirmed.clear()

    def _readiness(
        self, domain: Domain, challenge_id: str | None, *, at_front_door: bool
    ) -> ChallengeReadiness:
        if conflict := self._store.admission.conflict(domain.name, domain.service):
            return ChallengeReadiness([conflict])
        service = self._plans.plan.services[domain.service]
        regions = answered_regions(service, self._publisher.status)
        now = time.monotonic()
        result = self._nodes.readiness(regions, challenge_id, now, at_front_door=at_front_door)
        if challenge_id is not None and challenge_id not in (self._answered or ()):
            result.obstacles.append(f"{self._context.node} hasn't confirmed the challenge")
        return result

    async def _wait_for_nodes(
        self, domain: Domain, challenge: HttpChallenge, *, at_front_door: bool
    ) -> None:
        deadline = time.monotonic() + CONFIRMATION_MAX_S
        while (
            state := self._readiness(domain, challenge.id, at_front_door=at_front_door)
        ).obstacles:
            if time.monotonic() >= deadline:
                raise NodesNotReady(state.obstacles)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RECHECK_S):
                    await self._confirmed.wait()
        failures = await asyncio.gather(*(self._request(challenge, one) for one in state.in_doubt))
        if obstacles := list(filter(None, failures)):
            raise NodesNotReady(obstacles)

    async def _request(self, challenge: HttpChallenge, region: Region) -> str | None:
        """Request a challenge from the addresses of a region. Return why that has failed, if it has."""
        path = f"/.well-known/acme-challenge/{challenge.token}"
        check = HttpCheck(path, expect=200, host=challenge.name, body=challenge.response)
        own_host = self._plans.plan.own_host
        targets = [
            ProbeTarget(
                cast("Check", check),  # the registry adds its name
                f"http://{host_port(address, HTTP_PORT)}",
                interval_s=0.0,
                fast_interval_s=0.0,
                timeout_s=REQUEST_MAX_S,
                own_host=own_host,
            )
            for address in (*region.ipv4, *region.ipv6)
        ] * REQUESTS_PER_ADDRESS
        results = await asyncio.gather(*map(Prober().probe, targets))
        has_passed = any(result.ok for result in results)
        for target, result in zip(targets, results, strict=True):
            if not result.ok and not (result.lacks_route and has_passed):  # as without IPv6
                failure = f"{target.host} fails the challenge ({result.reason})"
                return f"a node of the region {region.name} doesn't report, and {failure}"
        return None

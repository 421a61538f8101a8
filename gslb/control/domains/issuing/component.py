"""Leads each domain from its checks to its certificate, and again for each renewal.

At the acting edge, a domain is in one of four places:

    the agenda -> being checked -> the queue -> being ordered -> the agenda

A check leads back to the agenda unless the domain leads here, needs a certificate, and has no pause.
These places are only in memory. What must outlast an edge is in DomainProgress and OrderLedger.

Each tick, every edge looks at the next few domains. That counts them for metrics and alerts, and puts
those on the agenda that are in no place, as after a start, a handover or a new configuration.
"""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
from itertools import islice
from typing import Any, NamedTuple

from gslb.common.json_documents import JsonObject, to_json
from gslb.common.tasks import run_once
from gslb.config.compile.certificate_names import automatic_regions, has_automatic_front_door
from gslb.config.schema.config import Config
from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.account import CaAccount, Setback
from gslb.control.certificates.acme.challenges import DnsChallenges
from gslb.control.certificates.acme.issuer import RESULTS
from gslb.control.certificates.acme.models import OrderError, digest_of
from gslb.control.cluster.members import Member, Members
from gslb.control.domains.http_challenges import HttpChallenges
from gslb.control.domains.issuing.agenda import (
    CHECK_MAX_S,
    LANE_CHECKS_MAX,
    CheckAgenda,
    CheckLane,
    check_interval_s,
    first_check_s,
)
from gslb.control.domains.issuing.allowance import OrderRank
from gslb.control.domains.issuing.census import DomainCensus
from gslb.control.domains.issuing.checks import DomainChecks
from gslb.control.domains.issuing.destination import DomainVerdict
from gslb.control.domains.issuing.edges import (
    DOMAIN_ORDERS,
    ORDERS_MAX,
    REPEATED_MAX,
    DomainOrdersReport,
    acting_edge,
)
from gslb.control.domains.issuing.orders import DomainOrders
from gslb.control.domains.issuing.renewals import DomainRenewals
from gslb.control.domains.models import Domain
from gslb.control.domains.progress import QUEUED, UNAVAILABLE, DomainState
from gslb.control.domains.responses import CONFLICT
from gslb.control.domains.store.component import DomainStore
from gslb.control.plans.component import Plans
from gslb.model import Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher

TICK_S = 0.5
SWEPT_PER_TICK = 250  # so a pass through 10,000 domains takes 20 s
AFTER_ORDER_S = 5.0  # until the next check
BEHIND_MAX_S = 30.0  # how long an edge acts while it lacks some changes of the others
REPEATED_MS = 10_000  # how long an edge reports that a domain was added again
FAULTS_SHOWN = 3


class _Job(NamedTuple):
    """A check in a lane, or an order of a rank."""

    domain: Domain
    kind: CheckLane | OrderRank
    task: asyncio.Task[None]


class DomainIssuer(Component):
    """Obtains and renews the certificates of domains, and gives them to the store."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        store: DomainStore,
        account: CaAccount,
        http: HttpChallenges,
        dns: DnsChallenges,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._store = store
        self._account = account
        self._checks = DomainChecks(plans, publisher, dns)
        self._renewals = DomainRenewals(store, account, self._checks)
        self._orders = DomainOrders(context, plans, store, account, http, dns)

        self._config: Config | None = None
        self._is_used = asyncio.Event()  # whether any service takes domains
        self._certified: set[str] = set()  # those of them that have automatic certificates

        self._agenda = CheckAgenda()
        self._queues: dict[OrderRank, dict[str, Domain]] = {rank: {} for rank in OrderRank}
        self._jobs: dict[str, _Job] = {}
        self._uncharged: set[str] = set()  # orders that have begun, but aren't in the ledger yet
        self._unswept: list[str] = []
        self._census = DomainCensus()  # the last complete one
        self._next_census = DomainCensus()

        self._is_acting = False
        self._current_at = -math.inf
        self._no_resolver = Setback()
        self._repeated: dict[str, int] = {}
        self._heard_repeated: dict[str, Mapping[str, int]] = {}  # by edge
        self._reported: tuple[DomainOrdersReport, JsonObject] | None = None
        self._orders.ledger_changed.connect(members.own_changed.send)
        store.changed.connect(self._on_domains_changed)
        members.watch(self._on_report, DOMAIN_ORDERS)

    def configure(self, plan: Plan) -> None:
        config = self._plans.config
        if config is self._config:
            return
        if self._config is None or config.acme.directory != self._config.acme.directory:
            self._checks.identities = ()
        self._config = config
        self._checks.configure()
        services = [service for service in plan.services.values() if service.takes_domains]
        regions, at_front_door = automatic_regions(config), has_automatic_front_door(config)
        self._certified = {
            one.name
            for one in services
            if at_front_door or not one.region_names.isdisjoint(regions)
        }
        self._agenda = CheckAgenda()  # any result may have changed
        if services:
            self._is_used.set()
        else:
            self._is_used.clear()
            self._stop_acting()
            self._census = DomainCensus()

    def check_soon(self, name: str) -> None:
        """Have a domain checked now, by whichever edge acts. The pause after an order still holds."""
        self._repeated.pop(name, None)
        self._repeated[name] = self._context.now_ms()
        if len(self._repeated) > REPEATED_MAX:
            del self._repeated[next(iter(self._repeated))]
        self._members.own_changed.send()
        self._plan_repeated([name])

    def _plan_repeated(self, names: Collection[str]) -> None:
        for name in names if self._is_acting else ():
            if name in self._store.domains:
                self._agenda.put(name, CheckLane.REPEATED, time.monotonic())

    def _on_domains_changed(self, names: Collection[str]) -> None:
        for name in names:
            domain = self._store.domains.get(name)
            job = self._jobs.get(name)
            if job and (domain is None or _addition(domain) != _addition(job.domain)):
                job.task.cancel()
            self._dequeue(name)
            if domain is None or domain.certificate is None:
                self._agenda.drop(name)
                self._renewals.forget(name)
                if domain is not None and self._is_acting:
                    self._agenda.put_new(name, time.monotonic())

    # The loop

    async def run(self) -> None:
        while True:
            await self._is_used.wait()
            now = time.monotonic()
            self._decide_turn(now)
            self._sweep()
            if self._is_acting:
                self._start_checks(now)
                self._start_orders(now)
            await asyncio.sleep(TICK_S)

    async def stop(self) -> None:
        for job in self._jobs.values():
            job.task.cancel()

    def _sweep(self) -> None:
        unix_s = self._context.unix_s()
        self._unswept = self._unswept or list(self._store.domains)
        for name in self._unswept[-SWEPT_PER_TICK:]:
            if domain := self._store.served(name):
                progress = self._store.progress(name)
                is_unreached = self._orders.is_unreached(domain.service)
                self._next_census.add(domain, progress, unix_s, is_unreached=is_unreached)
                if self._is_acting and self._needs_check(domain, unix_s):
                    self._plan(domain, *self._first_check(domain, unix_s))
            elif domain := self._store.domains.get(name):
                self._next_census.states[domain.service, CONFLICT] += 1
        del self._unswept[-SWEPT_PER_TICK:]
        if not self._unswept:
            self._census, self._next_census = self._next_census, DomainCensus()

    def _needs_check(self, domain: Domain, unix_s: float) -> bool:
        """Return whether a domain is in no place, or its rank or its reason in the queue is stale."""
        name = domain.name
        if name in self._agenda or name in self._jobs:
            return False
        if name not in self._queues[self._rank(domain, unix_s)]:
            self._dequeue(name)
            return True
        return bool(self._account.error) and not self._store.progress(name).delay

    def _rank(self, domain: Domain, unix_s: float) -> OrderRank:
        if domain.certificate is not None and unix_s < domain.certificate.expires:
            is_due = self._renewals.due_in_s(domain, unix_s) <= 0
            return OrderRank.RENEWAL if is_due else OrderRank.SPARE
        has_failed = self._orders.progress(domain).attempt.failures
        return OrderRank.SPARE if has_failed else OrderRank.FIRST

    def _dequeue(self, name: str) -> None:
        for queue in self._queues.values():
            queue.pop(name, None)

    def _first_check(self, domain: Domain, unix_s: float) -> tuple[CheckLane, float]:
        """Return the lane and the delay for a domain that is in no place."""
        progress = self._store.progress(domain.name)
        if progress.obstacle:
            return CheckLane.DUE, first_check_s(domain.name, unix_s - domain.added_at_s)
        if not progress.is_due and domain.certificate is None:
            return CheckLane.NEW, 0.0
        is_due = progress.is_due or self._renewals.due_in_s(domain, unix_s) <= 0
        return CheckLane.DUE if is_due else CheckLane.ACTIVE, 0.0

    def _start(
        self, domain: Domain, kind: CheckLane | OrderRank, work: Coroutine[Any, Any, None]
    ) -> None:
        def finish(_: object) -> None:
            del self._jobs[domain.name]
            self._uncharged.discard(domain.name)

        task = run_once("the certificate of a domain", work)
        task.add_done_callback(finish)
        self._jobs[domain.name] = _Job(domain, kind, task)

    def _plan(self, domain: Domain, lane: CheckLane, delay_s: float) -> None:
        """Plan the next check, unless one was requested in the meantime."""
        if self._is_acting and domain.name not in self._agenda:
            self._agenda.put(domain.name, lane, time.monotonic() + delay_s)

    # Checks

    def _start_checks(self, now: float) -> None:
        if now < self._no_resolver.until:
            return
        running = Counter(job.kind for job in self._jobs.values())
        for lane in CheckLane:
            room = min(int(lane.per_second * TICK_S), LANE_CHECKS_MAX - running[lane])
            for name in islice(self._agenda.take(lane, now), room):
                if name in self._jobs:
                    self._agenda.put(name, lane, now + TICK_S)
                elif domain := self._store.served(name):
                    self._start(domain, lane, self._visit(domain))

    async def _check(self, domain: Domain) -> DomainVerdict | None:
        """Return how a domain can be validated. If it can't, record why, and plan the next check."""
        verdict = DomainVerdict("the service has no automatic certificates")
        if domain.service in self._certified:
            try:
                verdict = await self._checks.check(domain)
            except OrderError as error:
                if time.monotonic() >= self._no_resolver.until:
                    self._no_resolver = self._no_resolver.repeated(error)
                return None
        self._no_resolver = Setback()
        if not verdict.obstacle:
            return verdict
        self._dequeue(domain.name)
        await self._orders.record(domain, obstacle=verdict.obstacle)
        interval_s = check_interval_s(self._context.unix_s() - domain.added_at_s)
        self._plan(domain, CheckLane.SLOW if verdict.is_slow else CheckLane.DUE, interval_s)
        return None

    async def _visit(self, domain: Domain) -> None:
        """Check a domain, and queue it if it needs a certificate."""
        if (verdict := await self._check(domain)) is None:
            return
        old = domain.certificate
        if old and old.source == self._account.source and self._context.unix_s() < old.expires:
            await self._renewals.fetch(domain)
            if (due_in_s := self._renewals.due_in_s(domain, self._context.unix_s())) > 0:
                await self._orders.record(domain, obstacle="", is_due=False, delay="")
                ask_in_s = self._renewals.ask_in_s(domain, time.monotonic())
                lane = CheckLane.DUE if due_in_s <= ask_in_s else CheckLane.ACTIVE
                self._plan(domain, lane, min(due_in_s, ask_in_s))
                return

        now, unix_s = time.monotonic(), self._context.unix_s()
        progress = self._orders.progress(domain)
        rank = self._rank(domain, unix_s)
        pause_s = schedule.remaining_pause_s(progress.attempt, unix_s)
        unready_s = self._orders.unready_s(domain, verdict, now)
        delay = progress.delay
        if not delay and (unready_s > 0 or self._account.error):
            delay = UNAVAILABLE
        elif not delay and rank is not OrderRank.RENEWAL:
            ahead = sum(len(self._queues[one]) for one in {OrderRank.FIRST, rank})
            delay = QUEUED if pause_s > 0 or not self._has_room(rank, ahead) else ""
        await self._orders.record(domain, obstacle="", is_due=True, delay=delay)
        if (wait_s := max(pause_s, unready_s)) > 0:
            self._plan(domain, CheckLane.DUE, min(wait_s, CHECK_MAX_S))
        elif self._is_acting:
            self._queues[rank][domain.name] = domain

    # Orders

    def _has_room(self, rank: OrderRank, ahead: int = 0) -> bool:
        limit = self._plans.config.acme.order_limit
        ahead += len(self._uncharged)
        return self._orders.ledger.has_room(rank, ahead, limit, self._context.unix_s())

    def _ordering(self) -> list[str]:
        return [name for name, job in self._jobs.items() if isinstance(job.kind, OrderRank)]

    def _is_paused(self, now: float) -> bool:
        is_limited = self._context.unix_s() < self._orders.ledger.limited_until_s
        return is_limited or self._account.pause_s(now) > 0

    def _start_orders(self, now: float) -> None:
        if self._is_paused(now) or self._account.is_needed or now < self._no_resolver.until:
            return
        # After a failure of the CA, one order finds out whether it is back.
        room = (1 if self._account.error else ORDERS_MAX) - len(self._ordering())
        for rank, queue in self._queues.items():
            for name in list(islice(queue, max(room, 0))):
                if not self._has_room(rank):
                    return
                domain = queue.pop(name)
                if name not in self._jobs and self._store.served(name) == domain:
                    room -= 1
                    if rank is not OrderRank.RENEWAL:
                        self._uncharged.add(name)
                    self._start(domain, rank, self._obtain(domain, rank))
                    self._members.own_changed.send()

    async def _obtain(self, domain: Domain, rank: OrderRank) -> None:
        """Check a domain once more, since it may have been queued for days, and order.

        Whatever happens, the next check decides how to go on.
        """
        try:
            ca = await self._account.register()
        except OrderError as error:
            if not self._account.pause_s(time.monotonic()):
                self._account.record_outage(error)
            await self._orders.record_fault(domain)
        else:
            self._checks.identities = ca.caa_identities
            if (verdict := await self._check(domain)) is None:
                return
            servers = await self._orders.rehearse(domain, verdict)
            if servers is not None and self._may_order(domain):
                self._uncharged.discard(domain.name)
                await self._orders.place(ca, domain, verdict, servers, rank)
        self._plan(domain, CheckLane.DUE, AFTER_ORDER_S)

    def _may_order(self, domain: Domain) -> bool:
        """Return whether nothing has come between, at this edge or at another one."""
        now = time.monotonic()
        attempt = self._orders.progress(domain).attempt
        digest = digest_of(domain.name)
        return (
            self._is_acting
            and self._store.served(domain.name) == domain
            and not self._store.awaits_certificate(domain.name)
            and not self._is_paused(now)
            and schedule.remaining_pause_s(attempt, self._context.unix_s()) <= 0
            and not any(digest in report.ordering for report in self._peers(now).values())
        )

    # Between edges

    def _peers(self, now: float) -> dict[str, DomainOrdersReport]:
        return {
            edge.node: report
            for edge in self._members.of_region("", now)
            if edge.is_signed and not edge.has_left and (report := edge.get(DOMAIN_ORDERS))
        }

    def _is_behind(self, now: float) -> bool:
        return now - self._current_at > BEHIND_MAX_S or not self._members.knows_enough(now)

    def _is_stuck(self, now: float) -> bool:
        return self._is_behind(now) or self._account.is_stuck(now) or now < self._no_resolver.until

    def _decide_turn(self, now: float) -> None:
        edges = self._members.of_region("", now)
        if self._store.is_current(now) and all(edge.has_values for edge in edges):
            self._current_at = now
        peers = self._peers(now)
        self._orders.update_ledger([report.ledger for report in peers.values()])
        node, is_stuck = self._context.node, self._is_stuck(now)
        stuck = {edge: report.is_stuck for edge, report in peers.items()} | {node: is_stuck}
        if not self._is_behind(now) and acting_edge(stuck) == node:
            self._is_acting = True
        elif self._is_acting:
            self._stop_acting()
        if not self._is_acting and not is_stuck:
            self._no_resolver = Setback()

    def _stop_acting(self) -> None:
        self._is_acting = False
        self._agenda = CheckAgenda()
        self._queues = {rank: {} for rank in OrderRank}
        self._orders.forget_setbacks()

    def _on_report(self, edge: Member) -> None:
        report = edge.get(DOMAIN_ORDERS)
        before = self._heard_repeated.pop(edge.node, {})
        if report and report.repeated and edge.is_signed and not edge.region:
            self._heard_repeated[edge.node] = report.repeated
            self._plan_repeated([name for name, _ in report.repeated.items() - before.items()])

    def report(self) -> Mapping[str, object]:
        if not self._is_used.is_set():
            return {}
        since_ms = self._context.now_ms() - REPEATED_MS
        self._repeated = {name: at for name, at in self._repeated.items() if at > since_ms}
        report = DomainOrdersReport(
            self._orders.ledger,
            self._is_stuck(time.monotonic()),
            tuple(map(digest_of, self._ordering())),
            dict(self._repeated),
        )
        if self._reported is None or self._reported[0] != report:
            self._reported = report, to_json(report)
        return {DOMAIN_ORDERS.name: self._reported[1]}

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        """Report only faults of ours, and each once for all domains."""
        yield from self._census.problems()
        faults = dict.fromkeys(self._orders.faults(self._census))
        if self._no_resolver.error and self._census.pending:
            faults[self._no_resolver.error] = None
        if faults:
            yield Problem(
                "certificate_renewal",
                Subject(aspect="domain orders"),
                "Certificates for customers' domains can't be obtained at {nodes}",
                tuple(faults)[:FAULTS_SHOWN],
            )

    def gauge(self, put: Callable[..., None]) -> None:
        if not self._is_used.is_set():
            return
        states = self._census.states
        for service in {service for service, _ in states} | self._certified:
            for state in (*DomainState, CONFLICT):
                put("gslb_domains", states[service, state], service=service, state=str(state))
        for result in RESULTS:
            put("gslb_domain_orders_total", self._orders.results[result], result=result)


def _addition(domain: Domain) -> tuple[str, int]:
    """Return what changes if a domain is removed and added again."""
    return domain.service, domain.added_at_s

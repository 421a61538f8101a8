"""Orders the certificate of one domain, and records the result for all edges."""

import asyncio
import contextlib
import logging
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import replace

from gslb.common.events import emit
from gslb.common.json_documents import to_json
from gslb.common.report_fields import ReportType
from gslb.common.signals import Signal
from gslb.config.compile.certificate_names import delegated_name
from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.account import CaAccount, CertificateRequest, Setback
from gslb.control.certificates.acme.challenges import Address, DnsChallenges
from gslb.control.certificates.acme.models import OrderAttempt, OrderError
from gslb.control.domains.http_challenges import HttpChallenges, NodesNotReady
from gslb.control.domains.issuing import allowance
from gslb.control.domains.issuing.allowance import OrderLedger, OrderRank
from gslb.control.domains.issuing.census import DomainCensus
from gslb.control.domains.issuing.destination import DomainVerdict
from gslb.control.domains.models import Domain
from gslb.control.domains.progress import (
    QUEUED,
    UNAVAILABLE,
    DomainProgress,
    DomainState,
    delay_of,
)
from gslb.control.domains.store.component import DomainStore
from gslb.control.plans.component import Plans
from gslb.runtime.context import NodeContext
lazy from gslb.control.certificates.acme.client import AcmeClient, AcmeOrder

# If the CA fails to connect for so many customers in a row, the fault is ours, such as a firewall.
UNREACHED_MIN = 3
# After so many failures in a row, which take at least five minutes, a fault of ours outweighs an old refusal.
LASTING_FAILURES = 7
_SAVED_LEDGER = ReportType(OrderLedger, default=OrderLedger())

log = logging.getLogger("gslb.certificates")


class DomainOrders:
    """Places the orders that the issuer has chosen.

    Attributes:
        ledger: See OrderLedger. It is saved in the state file `acme`.
        ledger_changed: Sent with each change, which the other edges should know at once.
        results: How many orders were "issued", and how many have "failed".
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        store: DomainStore,
        account: CaAccount,
        http: HttpChallenges,
        dns: DnsChallenges,
    ) -> None:
        self._context = context
        self._plans = plans
        self._store = store
        self._account = account
        self._http = http
        self._dns = dns
        self.ledger = _SAVED_LEDGER.parse(account.saved.get("domains"))
        self.ledger_changed: Signal[[]] = Signal()
        self.results = Counter[str]()
        self._turn = asyncio.Lock()  # so that the cluster's own names wait for one call at most
        # Why our side can't answer challenges, by service and by how the CA would come.
        self._unready: dict[tuple[str, DomainVerdict], Setback] = {}
        # By service, the customers for whom the CA hasn't reached it since its last success.
        self._unreached: dict[str, set[str]] = {}

    # Records

    def update_ledger(self, others: list[OrderLedger]) -> None:
        """Adopt the pauses of the other edges and of the account."""
        account, unix_s = self._account, self._context.unix_s()
        ledger = self.ledger
        if ledger.settings != account.settings or not ledger.is_plausible(unix_s):
            ledger = OrderLedger(account.settings)
        for other in (ledger.limited(account.limited_until_s), *others):
            if other != ledger:
                ledger = ledger.merged(other, unix_s)
        account.limited_until_s = ledger.limited_until_s
        self._save(ledger)

    def _save(self, ledger: OrderLedger) -> None:
        if ledger != self.ledger:
            self.ledger = ledger
            self._account.save({"domains": to_json(ledger)})
            self.ledger_changed.send()

    def progress(self, domain: Domain) -> DomainProgress:
        """Return the stored progress, with the last order that still counts."""
        progress = self._store.progress(domain.name)
        version = domain.certificate.version if domain.certificate else 0
        if progress.settings != self._account.settings or progress.attempt.version < version:
            progress = replace(
                progress, delay="", attempt=OrderAttempt(), settings=self._account.settings
            )
        if not version and (last := self.ledger.last_order(domain.name)) > progress.attempt:
            return replace(progress, attempt=last)
        return progress

    async def record(self, domain: Domain, **changes: object) -> None:
        """Change some fields of a domain's progress.

        A refusal stays while the certificate is due, unless another replaces it. A retry that has
        no result doesn't make it our fault.
        """
        old = self.progress(domain)
        new = replace(old, **changes)  # type: ignore[arg-type]  # by name
        if old.is_refused and new.is_due and not new.is_refused:
            new = replace(new, delay=old.delay)
        await self._store.put_progress(domain.name, new)

    async def record_fault(self, domain: Domain) -> None:
        """Note that the CA or our own nodes keep a domain from getting its certificate.

        If it lasts, it replaces a refusal, whose cause may be gone. Otherwise the certificate would
        expire without an alert.
        """
        unready = (one for (service, _), one in self._unready.items() if service == domain.service)
        setbacks = self._account.outage, self._account.refusal, *unready
        if all(one.count < LASTING_FAILURES for one in setbacks):
            await self.record(domain, delay=UNAVAILABLE)
        else:
            progress = replace(self.progress(domain), delay=UNAVAILABLE)
            await self._store.put_progress(domain.name, progress)

    async def _record_attempt(self, domain: Domain, attempt: OrderAttempt, delay: str) -> None:
        if domain.certificate is None:
            self._save(self.ledger.with_order(domain.name, attempt, self._context.unix_s()))
        await self.record(domain, attempt=attempt, delay=delay)
        if delay == UNAVAILABLE:
            await self.record_fault(domain)

    # Our side of the challenge

    def unready_s(self, domain: Domain, verdict: DomainVerdict, now: float) -> float:
        """Return how long a domain waits, because our nodes have failed for its service."""
        return self._unready.get((domain.service, verdict), Setback()).until - now

    def forget_setbacks(self) -> None:
        self._unready.clear()
        self._unreached.clear()

    def _note_unready(self, domain: Domain, verdict: DomainVerdict, error: OrderError) -> None:
        key = domain.service, verdict
        setback = self._unready.get(key, Setback())
        if str(error) != setback.error:
            text = f"can't obtain certificates for the domains of {domain.service}: {error}"
            emit(log, "certificate", domain.service, "failed", text)
        if time.monotonic() >= setback.until:  # orders that fail together count once
            self._unready[key] = setback.repeated(error)

    async def rehearse(self, domain: Domain, verdict: DomainVerdict) -> list[Address] | None:
        """Return the name servers for a DNS challenge, if any; None if our side would fail."""
        if self.unready_s(domain, verdict, time.monotonic()) <= 0:
            try:
                if verdict.by_http:
                    self._http.verify_nodes(domain, at_front_door=verdict.at_front_door)
                    return []
                entry = delegated_name(domain.name, domain.service, self._plans.plan)
                return await self._dns.verify_zone(entry)
            except OrderError as error:
                self._note_unready(domain, verdict, error)
        await self.record_fault(domain)
        return None

    # The order

    async def place(
        self,
        ca: AcmeClient,
        domain: Domain,
        verdict: DomainVerdict,
        servers: list[Address],
        rank: OrderRank,
    ) -> None:
        """Order a certificate, and store it. The order is on record before the CA hears of it."""
        name, unix_s = domain.name, self._context.unix_s
        if rank is not OrderRank.RENEWAL:
            self._save(self.ledger.charged(self._plans.config.acme.order_limit, unix_s()))
        version = domain.certificate.version if domain.certificate else 0
        attempt = allowance.started(self.progress(domain).attempt, version, unix_s())
        await self._record_attempt(domain, attempt, "")

        def answered(order: AcmeOrder) -> AbstractAsyncContextManager[None]:
            if not order.text:
                return contextlib.nullcontext()
            if verdict.by_http:
                at_front_door = verdict.at_front_door
                return self._http.answered(
                    domain, order.token, order.text, at_front_door=at_front_door
                )
            entry = delegated_name(name, domain.service, self._plans.plan)
            return self._dns.answered(entry, order.text, servers)

        old = (await self._store.certificates([name])).get(name)
        request = CertificateRequest(
            name, old, answered, lambda _: None, verdict.by_http, self._turn
        )
        try:
            new = await self._account.issue(ca, request, self.results)
        except OrderError as error:
            # The history is the operator's: thousands of customers would displace its events.
            log.warning("can't obtain a certificate for %s: %s", name, error)
            failed = schedule.failed(attempt, error.retry_after_s, unix_s())
            await self._record_attempt(domain, failed, self._blame(domain, verdict, error))
            return
        log.info("obtained the certificate %s", new.info.label)
        self._unready.pop((domain.service, verdict), None)
        if verdict.by_http:
            self._unreached.pop(domain.service, None)
        await self._store.put_certificate(new)
        attempt = schedule.succeeded(attempt, new, unix_s())
        progress = DomainProgress(attempt=attempt, settings=self._account.settings)
        await self._store.put_progress(name, progress)

    def _blame(self, domain: Domain, verdict: DomainVerdict, error: OrderError) -> str:
        """Pause whatever else would fail alike, and return `DomainProgress.delay`."""
        if isinstance(error, NodesNotReady):
            self._note_unready(domain, verdict, error)
            return UNAVAILABLE
        if error.affects_all:
            if self._account.outage.until <= time.monotonic() or error.retry_after_s:
                self._account.record_outage(error)
            return UNAVAILABLE
        self._account.end_outage()
        if schedule.account_limit_s(error):
            self.update_ledger([])
            return QUEUED
        if verdict.by_http and error.kind in {"connection", "unauthorized"}:
            customers = self._unreached.setdefault(domain.service, set())
            if len(customers) < UNREACHED_MIN:
                customers.add(".".join(domain.name.split(".")[-2:]))
        return delay_of(error.kind)

    def is_unreached(self, service: str) -> bool:
        """Return whether the CA's failures to reach a service are our fault, and no customer's."""
        return len(self._unreached.get(service, ())) >= UNREACHED_MIN

    def faults(self, census: DomainCensus) -> Iterator[str]:
        """Yield the faults of ours because of which domains are waiting for certificates."""
        ordering = {service for service, state in census.pending if state is DomainState.ORDERING}
        if ordering and self._account.error:
            yield self._account.error
        for (service, _), setback in self._unready.items():
            if service in ordering:
                yield setback.error
        for service in filter(self.is_unreached, self._unreached):
            if census.pending[service, DomainState.FAILED]:
                yield f"the CA doesn't reach {service}: is port 80 open to all countries?"

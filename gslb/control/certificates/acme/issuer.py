"""Orders and renews certificates at an edge.

Every edge has this component; peers.py decides which of them acts. An order is recorded on disk
and reported to the other edges before it is placed. So the pause after it also holds if this edge
crashes or another one takes over. Orders follow each other, but a slow one goes on beside the next.

Every edge registers its account after a start, so that a refusal shows before its turn comes.

A certificate whose key has leaked is revoked only when the nodes have switched to its replacement.
Otherwise clients that check revocations would be refused, for as long as the order fails.
"""

import asyncio
import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from gslb.admin.handlers import Operations
from gslb.common.events import emit
from gslb.common.json_documents import from_json, to_json
from gslb.config.compile.certificate_names import AutomaticName
from gslb.config.schema.acme import AcmeSection
from gslb.control.certificates.acme import peers, schedule
from gslb.control.certificates.acme.account import CaAccount, CertificateRequest, Setback
from gslb.control.certificates.acme.challenges import Address, DnsChallenges
from gslb.control.certificates.acme.component import AutomaticCertificates
from gslb.control.certificates.acme.models import (
    ISSUER,
    DeactivationRequest,
    DeactivationResponse,
    HeldCertificate,
    IssuerStatus,
    Leak,
    LeakedCertificate,
    OrderAttempt,
    OrderError,
    PendingOrder,
    RenewalRequest,
    RenewalResponse,
    RenewalWindow,
    SavedOrders,
    digest_of,
)
from gslb.control.certificates.acme.problems import (
    failed_orders,
    failed_revocations,
    refused_account,
)
from gslb.control.cluster.members import DISCOVERY_S, Members
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused
from gslb.model import Plan
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
lazy from gslb.control.certificates.acme import envelopes
lazy from gslb.control.certificates.acme.client import AcmeClient  # most nodes never need it

TICK_S = 0.5
HEAD_START_S = 10.0  # how long an order may keep the next one waiting
RESULTS = ("issued", "failed")


log = logging.getLogger("gslb.certificates")


def connect(settings: AcmeSection, account_key: str) -> AcmeClient:
    """Open a session with the CA. The simulator replaces this function."""
    return AcmeClient(settings, account_key)


@dataclass(slots=True)
class _Renewal:
    """What only this edge knows about replacing one version of a certificate.

    Attributes:
        window: The CA's advice.
        ask_at: When to ask for it again, on the monotonic clock.
        delegation: The failures of the check before an order.
        error: Why the last order has failed.
        is_urgent: An operator has asked for an order, which hasn't been tried yet.
    """

    version: int
    window: RenewalWindow | None = None
    ask_at: float = -math.inf
    delegation: Setback = field(default_factory=Setback)
    error: str = ""
    is_urgent: bool = False


def _key_of(held: HeldCertificate) -> tuple[str, int]:
    return held.public.name, held.version


class CertificateIssuer(Component):
    """Obtains the certificates that are missing or due, and gives them to `certificates`.

    Attributes:
        account: This edge's account at the CA. The issuer of customers' domains uses it, too.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        certificates: AutomaticCertificates,
        challenges: DnsChallenges,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._certificates = certificates
        self._challenges = challenges
        self._has_names = asyncio.Event()

        self.account = CaAccount(context, plans, connect)
        saved = from_json(SavedOrders, self.account.saved)
        self._attempts = dict(saved.attempts)
        self._withdrawn = dict(saved.withdrawn)
        self._leaks = {_key_of(leak.certificate): leak for leak in saved.leaks}
        certificates.leaked = self._leaks.keys()

        self._renewals: dict[str, _Renewal] = {}
        self._unrevoked = Setback()
        self._in_use_until: dict[tuple[str, int], float] = {}  # of the leaks that are replaced
        self._ordering: set[str] = set()
        self._is_stuck = False
        self._results = Counter[str]()

    def configure(self, plan: Plan) -> None:
        """Forget the failures of removed names, and all of them if `acme` has changed."""
        names = self._certificates.names
        if self.account.configure():
            self._attempts = {}
            self._renewals = {}
        for table in (self._attempts, self._renewals, self._withdrawn):
            for name in table.keys() - names.keys():
                del table[name]
        if names or self._leaks:
            self._has_names.set()

    def _save(self) -> None:
        leaks = list(self._leaks.values())
        saved = SavedOrders(attempts=self._attempts, withdrawn=self._withdrawn, leaks=leaks)
        self.account.save(to_json(saved))

    # What is due

    def _renewal(self, name: str) -> _Renewal:
        version = self._certificates.version_of(name)
        if name not in self._renewals or self._renewals[name].version != version:
            self._renewals[name] = _Renewal(version)
        return self._renewals[name]

    def _attempt(self, name: str) -> OrderAttempt:
        """Return the last order for a name, unless a newer certificate has arrived since."""
        attempt = self._attempts.get(name, OrderAttempt())
        return attempt if attempt.version >= self._certificates.version_of(name) else OrderAttempt()

    def _is_withdrawn(self, name: str) -> bool:
        version = self._certificates.version_of(name)
        return self._withdrawn.get(name) == version or (name, version) in self._leaks

    def _due_names(self) -> list[str]:
        unix_s = self._context.unix_s()
        source = self.account.source
        return [
            name
            for name in self._certificates.names
            if (held := self._certificates.newest.get(name)) is None
            or held.public.source != source
            or self._is_withdrawn(name)
            or unix_s >= schedule.renewal_time(held, self._renewal(name).window)
        ]

    def _pause_s(self, name: str, now: float) -> float:
        """Return how long this edge must wait before it tries to order a name."""
        renewal = self._renewal(name)
        if renewal.is_urgent:
            return 0.0
        after_order_s = schedule.remaining_pause_s(self._attempt(name), self._context.unix_s())
        return max(after_order_s, renewal.delegation.until - now, self.account.pause_s(now))

    def _may_order(self, name: str, now: float) -> bool:
        """Return whether no pause is running, and no newer certificate is on its way."""
        at_edges = peers.version_at_edges(name, self._certificates.peers)
        return self._pause_s(name, now) <= 0 and at_edges <= self._certificates.version_of(name)

    def _is_own_turn(self, name: str) -> bool:
        """Return whether this edge acts for a name. One that got an operator's request does."""
        others = self._certificates.peers
        return self._is_withdrawn(name) or peers.is_turn_of(self._context.node, name, others)

    @property
    def _is_cut_off(self) -> bool:
        return self._members.has_store and not self._members.is_connected

    def _is_informed(self, now: float) -> bool:
        """Return whether this edge has had time to learn what the other nodes have."""
        return (
            self._members.knows_enough(now)
            and all(edge.has_values for edge in self._members.of_region("", now))
            and now - self._certificates.received_at >= DISCOVERY_S  # another batch may follow
        )

    # The loop

    async def run(self) -> None:
        await self._has_names.wait()
        self._ordering.clear()  # if this is a restart after a failure
        async with asyncio.TaskGroup() as orders:
            while True:
                await self._register_early(time.monotonic())
                if entry := await self._step(time.monotonic()):
                    self._ordering.add(entry.name)
                    order = orders.create_task(self._obtain(entry))
                    await asyncio.wait([order], timeout=HEAD_START_S)
                else:
                    await asyncio.sleep(TICK_S)

    async def stop(self) -> None:
        self.account.close()

    async def _step(self, now: float) -> AutomaticName | None:
        """Do the most urgent piece of work, or return the name to order."""
        self._merge_attempts()
        self.account.is_needed = False
        if not self._is_informed(now):
            return None
        await self._revoke_next(now)
        due = [name for name in self._due_names() if name not in self._ordering]
        ready = [name for name in due if self._may_order(name, now)]
        has_setback = any(self._renewal(name).delegation.until > now for name in due)
        self._is_stuck = self.account.is_stuck(now) or (has_setback and not ready)

        # Names that have failed come last, so that they can't hold up the others.
        ready.sort(
            key=lambda name: self._attempt(name).failures + self._renewal(name).delegation.count
        )
        name = next(filter(self._is_own_turn, ready), None)
        try:
            if name is not None and not self._needs_window(name, now):
                self.account.is_needed = True
                return self._certificates.names[name]
            for candidate in [name] if name else self._certificates.names:
                if self._needs_window(candidate, now) and self._is_own_turn(candidate):
                    await self._fetch_window(candidate)
                    break
        except OrderError as error:
            self.account.record_outage(error)
        return None

    async def _register_early(self, now: float) -> None:
        account = self.account
        if self._certificates.names and not account.is_registered and not account.pause_s(now):
            try:
                await self.account.register()
            except OrderError as error:
                self.account.record_outage(error)

    def _needs_window(self, name: str, now: float) -> bool:
        held = self._certificates.newest.get(name)
        return (
            held is not None
            and held.public.source == self.account.source
            and self._context.unix_s() < held.info.expires
            and not self._is_withdrawn(name)
            and now >= max(self._renewal(name).ask_at, self.account.outage.until)
        )

    async def _fetch_window(self, name: str) -> None:
        """Ask the CA when to renew. If it doesn't answer, its last advice or the lifetime counts."""
        renewal = self._renewal(name)
        chain = self._certificates.newest[name].public.chain
        ca = await self.account.session()
        try:
            renewal.window = await self.account.call(partial(ca.renewal_window, chain))
        except OrderError as error:
            log.warning("can't ask when to renew the certificate for %s: %s", name, error)
        renewal.ask_at = time.monotonic() + schedule.window_check_interval_s(renewal.window)
        self.account.end_outage()

    # Orders

    async def _obtain(self, entry: AutomaticName) -> None:
        """Verify the delegation, and then order. The name is in `_ordering` until that ends."""
        name = entry.name
        renewal = self._renewal(name)
        is_urgent = renewal.is_urgent
        renewal.is_urgent = False
        self._members.own_changed.send()
        try:
            try:
                servers = await self._challenges.verify_delegation(entry)
            except OrderError as error:
                if str(error) != renewal.delegation.error:
                    self._log_failure(name, error)
                renewal.delegation = renewal.delegation.repeated(error)
                return
            renewal.delegation = Setback()
            if not is_urgent and self.account.pause_s(time.monotonic()):
                return
            ca = await self.account.register()

            # The other edges have had time to report what they are doing.
            self._merge_attempts()
            if self._is_cut_off or self._renewal(name) is not renewal:
                return
            others = self._certificates.peers
            has_turn = not peers.must_yield(self._context.node, others)
            if is_urgent or (has_turn and self._may_order(name, time.monotonic())):
                await self._order(ca, entry, servers, renewal)
        except OrderError as error:
            self.account.record_outage(error)
        finally:
            self._ordering.remove(name)

    async def _order(
        self, ca: AcmeClient, entry: AutomaticName, servers: list[Address], renewal: _Renewal
    ) -> None:
        """Place an order, and record its result. Raises OrderError if the CA can't be used."""
        name = entry.name
        attempt = schedule.started(self._attempt(name), renewal.version, self._context.unix_s())
        self._record(name, attempt)

        def show(error: str) -> None:
            if error != renewal.error:
                renewal.error = error
                self._log_failure(name, OrderError(error))

        request = CertificateRequest(
            name,
            self._certificates.newest.get(name),
            lambda order: self._challenges.answered(entry, order.text, servers),
            show,
        )
        try:
            new = await self.account.issue(ca, request, self._results)
        except OrderError as error:
            self._record(
                name, schedule.failed(attempt, error.retry_after_s, self._context.unix_s())
            )
            renewal.error = str(error)
            self._log_failure(name, error)
            if error.affects_all:
                raise
            return
        text = f"obtained the certificate {new.info.label}"
        emit(log, "certificate", name, "issued", text, level=logging.INFO)
        self._certificates.add([new])
        self._withdrawn.pop(name, None)
        self._record(name, schedule.succeeded(attempt, new, self._context.unix_s()))
        if self._attempt(name).failures:
            self._renewal(
                name
            ).error = "the new one is already due for renewal: is the clock right?"

    def _record(self, name: str, attempt: OrderAttempt) -> None:
        self._attempts[name] = attempt
        self._save()
        self._members.own_changed.send()

    def _log_failure(self, name: str, error: OrderError) -> None:
        emit(log, "certificate", name, "failed", f"can't obtain a certificate for {name}: {error}")

    # Leaked keys

    async def _revoke_next(self, now: float) -> None:
        """Revoke one leaked certificate that no node uses any more."""
        self._forget_leaks()
        unused = [key for key in self._leaks if not self._may_be_in_use(key, now)]
        key = next((key for key in unused if not self._leaks[key].is_revoked), None)
        if key is None or now < self._unrevoked.until:
            return
        leak = self._leaks[key]
        held = leak.certificate
        try:
            ca = await self.account.session()
            await self.account.call(partial(ca.revoke, held.public.chain, held.key))
        except OrderError as error:
            self._unrevoked = self._unrevoked.repeated(error)
            self._leaks[key] = self._leaks.pop(key)  # so that it can't hold up the others
            return
        self._unrevoked = Setback()
        self._leaks[key] = replace(leak, is_revoked=True)
        self._save()
        text = f"the certificate {held.info.label} was revoked"
        emit(log, "certificate", held.public.name, "revoked", text, author=leak.author)

    def _may_be_in_use(self, key: tuple[str, int], now: float) -> bool:
        """Return whether a node may still present a certificate. Regions don't report their switch."""
        name, version = key
        if name not in self._certificates.names:
            return False
        newest = self._certificates.version_of(name)
        if newest <= version or peers.is_awaited(name, newest, self._certificates.peers):
            self._in_use_until.pop(key, None)
            return True
        switch_s = DISCOVERY_S + 2 * self._plans.config.reload.canary
        return now < self._in_use_until.setdefault(key, now + switch_s)

    def _forget_leaks(self) -> None:
        """Keep a revoked certificate in mind until it is replaced: a removed name may return."""
        for (name, version), leak in list(self._leaks.items()):
            is_done = leak.is_revoked and self._certificates.version_of(name) != version
            if is_done or leak.certificate.info.expires < self._context.unix_s():
                del self._leaks[name, version]
                self._in_use_until.pop((name, version), None)
                self._save()

    # Reports between edges

    def report(self) -> Mapping[str, object]:
        if not self._certificates.names:
            return {}
        unix_s = self._context.unix_s()
        attempts = {
            digest_of(name): attempt
            for name in self._attempts
            if (attempt := self._attempt(name)).failures
            or schedule.remaining_pause_s(attempt, unix_s)
        }
        return {
            ISSUER.name: {
                "settings": self.account.settings,
                "attempts": attempts,
                "is_busy": bool(self._ordering),
                "is_stuck": self._is_stuck,
            }
        }

    def _merge_attempts(self) -> None:
        """Adopt the newer records of other edges, so that their pauses outlast them."""
        before = dict(self._attempts)
        for peer in self._certificates.peers:
            if peer.issuer is None or peer.issuer.settings != self.account.settings:
                continue
            for name in self._certificates.names if peer.issuer.attempts else ():
                attempt = peer.issuer.attempts.get(digest_of(name))
                if attempt is None or attempt <= self._attempts.get(name, OrderAttempt()):
                    continue
                version = self._certificates.version_of(name)
                if schedule.is_plausible_attempt(attempt, version, self._context.unix_s()):
                    self._attempts[name] = attempt
        if self._attempts != before:
            self._save()

    # For operators

    def add_routes(self, api: Operations) -> None:
        summary = "Replace an automatic certificate and its key, and optionally revoke it (edges)"
        api.change("POST", "/certificates/renew", summary, self._renew, self._preview_renewal)
        summary = "Deactivate the ACME account of a compromised edge (edges)"
        path = "/certificates/deactivate-account"
        api.change("POST", path, summary, self._deactivate, self._preview_deactivation)

    def _preview_renewal(self, body: RenewalRequest) -> RenewalResponse:
        if body.revoke and body.name not in self._certificates.newest:
            raise ChangeRefused(f"this edge has no certificate for {body.name!r}", 404, "name")
        if not body.revoke and body.name not in self._certificates.names:
            raise ChangeRefused(f"{body.name!r} gets no automatic certificate", 404, "name")
        return RenewalResponse(body.name, will_revoke=body.revoke)

    async def _renew(self, body: RenewalRequest) -> RenewalResponse:
        response = self._preview_renewal(body)
        name = body.name
        if body.revoke:
            held = self._certificates.newest[name]
            self._leaks.setdefault(_key_of(held), Leak(held, body.author))
            self._unrevoked = Setback()
            self._has_names.set()
        if name in self._certificates.names:
            self._withdrawn[name] = self._certificates.version_of(name)
            self._renewal(name).is_urgent = True
            text = f"a new certificate for {name} was requested"
            emit(log, "certificate", name, "withdrawn", text, author=body.author)
        self._save()
        await self._context.directory.wait_before_response("acme")
        return response

    def _preview_deactivation(self, body: DeactivationRequest) -> DeactivationResponse:
        if body.node_key == self._plans.config.secrets.node:
            raise ChangeRefused("this is the key of this edge", 409, "node_key")
        return DeactivationResponse(had_account=False)

    async def _deactivate(self, body: DeactivationRequest) -> DeactivationResponse:
        self._preview_deactivation(body)
        key = envelopes.account_key_of(body.node_key)
        try:
            ca = await self.account.call(partial(connect, self._plans.config.acme, key))
            had_account = await self.account.call(ca.deactivate)
        except OrderError as error:
            raise ChangeRefused(f"it was not deactivated: {error}", 409, "node_key") from None
        if had_account:
            text = "the ACME account of a compromised edge was deactivated"
            emit(log, "certificate", "CA", "deactivated", text, author=body.author)
        return DeactivationResponse(had_account)

    def _error(self, name: str) -> str:
        """Return why a name that is due has no new certificate; "" if nothing has failed."""
        if self._is_cut_off:
            return "Redis is unreachable"
        renewal = self._renewal(name)
        if error := renewal.delegation.error or self.account.error or renewal.error:
            return error
        issuers = (peer.issuer for peer in self._certificates.peers)
        is_in_progress = self._ordering or any(issuer and issuer.is_busy for issuer in issuers)
        if self._attempt(name).failures and not is_in_progress and self._is_own_turn(name):
            return "its last order has failed, or was interrupted; the history has the reason"
        return ""

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if not snapshot.is_starting or self._members.is_connected:
            errors = {name: error for name in self._due_names() if (error := self._error(name))}
            yield from failed_orders(errors)
        unrevoked = [name for (name, _), leak in self._leaks.items() if not leak.is_revoked]
        yield from failed_revocations(unrevoked, self._unrevoked.error)
        yield from refused_account(self._context.node, self._account_error)

    @property
    def _account_error(self) -> str:
        return self.account.refusal.error if self._certificates.names else ""

    def describe(self) -> IssuerStatus:
        now = time.monotonic()
        orders = [
            PendingOrder(
                name=name,
                error=self._error(name),
                retry_in_s=0 if name in self._ordering else math.ceil(self._pause_s(name, now)),
            )
            for name in self._due_names()
        ]
        leaks = [
            LeakedCertificate(
                name=name,
                version=version,
                is_revoked=leak.is_revoked,
                error="" if leak.is_revoked else self._unrevoked.error,
            )
            for (name, version), leak in self._leaks.items()
        ]
        return IssuerStatus(orders, leaks, self._account_error)

    def gauge(self, put: Callable[..., None]) -> None:
        for result in RESULTS:
            put("gslb_acme_orders_total", self._results[result], result=result)

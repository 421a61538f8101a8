"""An edge's account and session at the CA, which the cluster's names and customers' domains share."""

import asyncio
import logging
import math
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json
from gslb.common.tasks import SerialExecutor
from gslb.config.schema.acme import AcmeSection
from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.models import (
    AccountRefused,
    CertificateChain,
    HeldCertificate,
    OrderError,
    SavedOrders,
    digest_of,
)
from gslb.control.certificates.acme.polling import OrderPoller
from gslb.control.plans.component import Plans
from gslb.errors import TlsError
from gslb.runtime.context import NodeContext
lazy from gslb.control.certificates.acme import envelopes
lazy from gslb.control.certificates.acme.client import AcmeClient

if TYPE_CHECKING:
    from gslb.control.certificates.acme.client import AcmeOrder

CALL_MAX_S = 90.0  # for a few requests to the CA

log = logging.getLogger("gslb.certificates")


@dataclass(frozen=True, slots=True)
class Setback:
    """A failure at this edge, which another one may not have. `until` is on the monotonic clock."""

    error: str = ""
    count: int = 0
    until: float = -math.inf

    def repeated(self, error: OrderError) -> Setback:
        is_refusal = isinstance(error, AccountRefused)
        pause = schedule.account_pause_s if is_refusal else schedule.check_pause_s
        pause_s = pause(self.count + 1, error.retry_after_s)
        return Setback(str(error), self.count + 1, max(self.until, time.monotonic() + pause_s))


@dataclass(frozen=True, slots=True)
class CertificateRequest:
    """What to order, and how to prove the name.

    Attributes:
        replaced: The certificate that the name has now.
        answered: Serves the challenge of an order during a block.
        on_error: Is told why the challenge has failed, while that can still succeed.
        turn: Is held for each call to the CA. Orders that share a lock take one place in its line.
    """

    name: str
    replaced: HeldCertificate | None
    answered: Callable[[AcmeOrder], AbstractAsyncContextManager[None]]
    on_error: Callable[[str], None]
    by_http: bool = False
    turn: asyncio.Lock | None = None


class CaAccount:
    """Makes all calls to the CA, one at a time, and knows when it must be left alone.

    Args:
        context: The identity, the clock and the state directory of the edge.
        plans: Provides the configuration.
        connect: Opens a session, given the settings and the account's key.

    Attributes:
        saved: The state file `acme`. Each issuer changes its own keys with `save`.
        settings: See IssuerReport.
        source: See CertificateChain.
        outage: Of the CA.
        refusal: Of the account.
        limited_until_s: Until when the CA seems to accept no orders of the account, in Unix time.
            Only domains wait for that. The cluster's own names are few, and may be exempt.
        is_needed: Whether one of the cluster's own names is about to be ordered.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, connect: Callable[[AcmeSection, str], AcmeClient]
    ) -> None:
        self._context = context
        self._plans = plans
        self._connect = connect
        self.saved: JsonObject = {}
        self.key = ""
        self.settings = ""
        self.source = ""
        self.limited_until_s = 0
        context.directory.restore("acme", self._restore)

        self.outage = Setback()
        self.refusal = Setback()
        self.is_registered = False
        self.is_needed = False
        self._acme: AcmeSection | None = None  # to which the refusal and the registration belong
        self._session: tuple[AcmeSection, AcmeClient] | None = None
        self._executor = SerialExecutor("acme")
        self._connecting = asyncio.Lock()
        self._calling = asyncio.Lock()
        self._poller = OrderPoller()

    def _restore(self, document: JsonObject) -> None:
        saved = from_json(SavedOrders, document)
        self.key = saved.account_key
        self.settings = saved.settings
        self.saved = document

    def save(self, changes: JsonObject) -> None:
        """Change some keys of the state file. The next call to the CA waits for the disk."""
        self.saved = self.saved | changes | {"account_key": self.key, "settings": self.settings}
        self._context.directory.save("acme", self.saved)

    def configure(self) -> bool:
        """Apply the section `acme`. Return whether earlier failures no longer count."""
        acme = self._plans.config.acme
        account = acme.external_account.key_id if acme.external_account else ""
        self.source = digest_of(f"{acme.directory} {acme.profile}")
        settings = digest_of(f"{self.source} {acme.email} {account}")
        if acme != self._acme:
            self._acme = acme
            self.refusal = Setback()
            self.is_registered = False
        if settings == self.settings:
            return False
        self.settings = settings
        self.saved.pop("attempts", None)  # another issuer may save the file with the new settings
        self.outage = Setback()
        self.limited_until_s = 0
        return True

    def close(self) -> None:
        self._executor.shutdown(wait=False, cancel_futures=True)

    # Pauses

    @property
    def error(self) -> str:
        """Why the CA can't be used; "" if it has worked last time."""
        return self.outage.error or self.refusal.error

    def is_stuck(self, now: float) -> bool:
        """Return whether the next edge should try."""
        return self.outage.until > now or bool(self.refusal.error)

    def pause_s(self, now: float) -> float:
        """Return how long this edge must wait before its next order."""
        resumes_at = max(self.outage.until, self.refusal.until, self._poller.quiet_until)
        return max(resumes_at - now, 0.0)

    def record_outage(self, error: OrderError) -> None:
        if str(error) not in {self.outage.error, self.refusal.error}:
            emit(log, "certificate", "CA", "unusable", f"the CA can't be used: {error}")
        if isinstance(error, AccountRefused):
            self.refusal = self.refusal.repeated(error)
            self.outage = Setback()
            self.is_registered = False
        else:
            self.outage = self.outage.repeated(error)
        self._session = None

    def end_outage(self) -> None:
        """Note that the CA works. A pause runs on: another order may have been told to wait."""
        self.outage = Setback(until=self.outage.until)

    # The session

    async def session(self) -> AcmeClient:
        """Return a session, which may have no account yet. Raises OrderError."""
        if not self.key:
            node_key = self._plans.config.secrets.node
            self.key = envelopes.account_key_of(node_key) if node_key else envelopes.new_key()
            self.save({})
        async with self._connecting:
            settings = self._plans.config.acme
            if self._session is None or self._session[0] != settings:
                client = await self.call(partial(self._connect, settings, self.key))
                self._session = settings, client
            return self._session[1]

    async def register(self) -> AcmeClient:
        """Return a session that has an account. Raises OrderError."""
        settings = self._acme
        ca = await self.session()
        await self.call(partial(ca.register, self._context.node))
        if not self.is_registered and settings == self._acme:
            self.is_registered = True
            self.outage = self.refusal = Setback()
        return ca

    async def call[T](self, work: Callable[[], T]) -> T:
        """Run blocking requests to the CA in a thread."""
        # The CA limits accounts and orders, so a crash must not lose the key or the last attempt.
        await self._context.directory.wait_until_saved("acme")
        try:
            async with self._calling, asyncio.timeout(CALL_MAX_S):
                return await asyncio.get_running_loop().run_in_executor(self._executor, work)
        except TimeoutError:
            # The thread may hang on a response that trickles in, so later calls get another one.
            self._executor.shutdown(wait=False)
            self._executor = SerialExecutor("acme")
            text = f"it doesn't respond within {CALL_MAX_S:.0f} s"
            raise OrderError(text, affects_all=True) from None

    # Orders

    async def issue(
        self, ca: AcmeClient, request: CertificateRequest, results: Counter[str]
    ) -> HeldCertificate:
        """Lead one order to its checked certificate, which has a new key. Raises OrderError.

        Args:
            ca: The result of `register`.
            request: What to order.
            results: Counts it as "issued" or "failed".
        """
        try:
            new = await self._issue(ca, request)
        except OrderError as error:
            results["failed"] += 1
            self._session = None  # the CA may have forgotten the account
            if pause_s := schedule.account_limit_s(error):
                self.limited_until_s = math.ceil(self._context.unix_s() + pause_s)
            raise
        results["issued"] += 1
        self.end_outage()
        return new

    async def _issue(self, ca: AcmeClient, request: CertificateRequest) -> HeldCertificate:
        async def call[T](work: Callable[[], T]) -> T:
            async with request.turn or nullcontext():
                return await self.call(work)

        name, old, source = request.name, request.replaced, self.source
        replaced_chain = old.public.chain if old and old.public.source == source else ""
        key, signing_request = envelopes.new_request(name)
        order = await call(partial(ca.begin, name, replaced_chain, by_http=request.by_http))
        async with request.answered(order):
            advance = partial(call, partial(ca.advance, order, signing_request))
            chain = await self._poller.wait_for_chain(advance, request.on_error)
        try:
            info = envelopes.check_chain(name, chain, key)
        except TlsError as error:
            raise OrderError(f"the certificate that the CA has issued {error}") from None
        if info.not_before > self._context.unix_s() + schedule.POSTDATED_MAX_S:
            raise OrderError(
                "the certificate that the CA has issued isn't valid yet: is the clock right?"
            )
        version = schedule.new_version(chain, info, old.version if old else 0)
        return HeldCertificate(CertificateChain(name, version, source, chain), key, info)

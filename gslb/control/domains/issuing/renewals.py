"""Knows when the certificate of each domain is due, by the CA's advice (RFC 9773) or its lifetime."""

import asyncio
import logging
import math
import time
from functools import partial
from typing import NamedTuple

from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.account import CaAccount, Setback
from gslb.control.certificates.acme.models import OrderError, RenewalWindow
from gslb.control.domains.issuing.checks import DomainChecks
from gslb.control.domains.models import Domain
from gslb.control.domains.store.component import DomainStore

log = logging.getLogger("gslb.certificates")


class _Advice(NamedTuple):
    """The window of one version of a certificate, and when to ask again on the monotonic clock."""

    version: int
    window: RenewalWindow | None = None
    ask_at: float = -math.inf


class DomainRenewals:
    """Keeps the windows in memory. After a start, they are fetched as the domains are checked."""

    def __init__(self, store: DomainStore, account: CaAccount, checks: DomainChecks) -> None:
        self._store = store
        self._account = account
        self._checks = checks
        self._advice: dict[str, _Advice] = {}
        self._setback = Setback()
        self._asking = asyncio.Lock()  # so that an order waits for at most one of these calls

    def forget(self, name: str) -> None:
        self._advice.pop(name, None)

    def _advice_for(self, domain: Domain) -> _Advice:
        version = domain.certificate.version if domain.certificate else 0
        advice = self._advice.get(domain.name)
        return advice if advice and advice.version == version else _Advice(version)

    def due_in_s(self, domain: Domain, unix_s: float) -> float:
        """Return the time until a domain's certificate is to be renewed; 0 or less if it is."""
        if (old := domain.certificate) is None:
            return 0.0
        window = self._advice_for(domain).window
        return schedule.renewal_time_of(old.version, old.not_before, old.expires, window) - unix_s

    def ask_in_s(self, domain: Domain, now: float) -> float:
        """Return the time until `fetch` should be called again."""
        return max(self._advice_for(domain).ask_at - now, schedule.WINDOW_CHECK_MIN_S)

    async def fetch(self, domain: Domain) -> None:
        """Ask for the window if it is time. If the CA doesn't answer, its last advice counts."""
        advice = self._advice_for(domain)
        if time.monotonic() < advice.ask_at:
            return
        account = self._account
        async with self._asking:
            if time.monotonic() < max(self._setback.until, account.outage.until):
                return
            held = (await self._store.certificates([domain.name])).get(domain.name)
            if held is None:
                return
            window = advice.window
            try:
                ca = await account.session()
                self._checks.identities = ca.caa_identities
                window = await account.call(partial(ca.renewal_window, held.public.chain))
                self._setback = Setback()
                account.end_outage()
            except OrderError as error:
                log.warning(
                    "can't ask when to renew the certificate for %s: %s", domain.name, error
                )
                if error.affects_all or error.retry_after_s:
                    self._setback = self._setback.repeated(error)
        ask_at = time.monotonic() + schedule.window_check_interval_s(window)
        self._advice[domain.name] = _Advice(held.version, window, ask_at)

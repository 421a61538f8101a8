"""Passes the domains and their certificates to the workers, beside the Plan.

Workers get two sealed memory files: a table of all domains, and the changes since that table. A
change rewrites only the second, until that has more than CHANGES_MAX rows and is merged into a new
table. The supervisor keeps both, so a new worker has all domains even while control is down.

Control holds no copy of the large table, but maps the workers' file when it has to merge.
"""

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Sequence
from itertools import batched, chain

from gslb.config.schema.config import Config
from gslb.control.certificates.acme.models import HeldCertificate
from gslb.control.domains.store.component import DomainStore
from gslb.control.plans.component import Plans
from gslb.model import Plan
from gslb.model.domains import NO_DOMAINS, DomainRow, PackedDomains
from gslb.runtime.component import Component
from gslb.runtime.messages import ChangedDomains, NewDomains
from gslb.runtime.publisher import Publisher

CHANGES_MAX = 256
READ_MAX = 256  # certificates in one read of the store, which limits their memory
PAUSE_S = 0.1  # the changes within this time are sent together
READ_TIMEOUT_S = 2.0  # a hanging disk must not keep a removal from the workers
# Nor may it keep a node from serving its own names. This limits each step of the first table, and not
# their sum, so that a host which is merely busy still starts with its domains.
STALL_MAX_S = 10.0

_CERTIFICATE_END = "-----END CERTIFICATE-----"


class DomainFeed(Component):
    """Keeps the workers' domains equal to the stored ones that don't conflict with the Plan.

    It sends nothing before it can send all domains, since the workers may still have those of an
    earlier control process.
    """

    def __init__(self, plans: Plans, publisher: Publisher, store: DomainStore) -> None:
        self._plans = plans
        self._publisher = publisher
        self._store = store
        self._is_needed = asyncio.Event()  # a service has taken domains since the start
        self._needs_certificates = False
        self._config: Config | None = None  # the last one that all domains were compared with
        self._conflicting: set[str] = set()
        self._serial: bytes | None = None  # of the table that the workers have
        self._changes = NO_DOMAINS
        self._unsent: set[str] = set()  # the names whose rows are outdated
        self._has_unsent = asyncio.Event()
        store.changed.connect(self._send_soon)

    async def prepare(self) -> None:
        """Build the first table, so that no worker begins to serve without its domains."""
        self._follow(self._plans.plan)
        if self._is_needed.is_set():
            await self._try_first_table()

    def configure(self, plan: Plan) -> None:
        """Withdraw the domains that a new configuration claims, and restore those that it frees."""
        if self._plans.config is self._config:
            return
        self._config = self._plans.config
        self._follow(plan)
        before = self._conflicting
        self._conflicting = set(filter(self._store.has_conflict, self._store.domains))
        if self._serial is not None and (changed := before ^ self._conflicting):
            # This must precede the Plan, and so can't wait for the certificates.
            self._publish([PackedDomains.of(self._row(name, None) for name in changed)])
        self._send_soon(before - self._conflicting)

    def _follow(self, plan: Plan) -> None:
        if any(service.takes_domains for service in plan.services.values()):
            self._is_needed.set()
        if self._needs_certificates != plan.presents_domains:
            self._needs_certificates = plan.presents_domains
            self._send_soon(self._store.domains)

    async def run(self) -> None:
        await self._is_needed.wait()
        while self._serial is None:
            await self._try_first_table()
        while True:
            await self._has_unsent.wait()
            await self._send_unsent()
            await asyncio.sleep(PAUSE_S)

    def _send_soon(self, names: Collection[str]) -> None:
        if names:
            self._unsent.update(names)
            self._has_unsent.set()

    async def _try_first_table(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STALL_MAX_S):
                while not self._store.is_loaded:
                    await asyncio.sleep(PAUSE_S)
            self._send_soon(self._store.domains)
            await self._send_unsent()

    async def _send_unsent(self) -> None:
        self._has_unsent.clear()
        names, self._unsent = self._unsent, set()
        try:
            tables = [await self._read(some) for some in batched(names, READ_MAX, strict=False)]
            if self._serial is None or any(tables):
                self._publish(tables)
        except BaseException:
            self._send_soon(names)
            raise

    async def _read(self, names: Sequence[str]) -> PackedDomains:
        """Return the rows of these names. One whose certificate is unreadable is tried again."""
        is_first = self._serial is None
        unread = set(filter(self._has_certificate, names))
        held: Mapping[str, HeldCertificate] = {}
        try:
            async with asyncio.timeout(STALL_MAX_S if is_first else READ_TIMEOUT_S):
                held = await self._store.certificates(unread)
        except TimeoutError:
            if is_first:
                raise
        unread -= held.keys()
        self._send_soon(unread)

        self._conflicting.difference_update(names)
        if self._config is not None:  # otherwise `configure` will compare all domains
            self._conflicting.update(filter(self._store.has_conflict, names))
        # Meanwhile, the workers keep the certificate that they have.
        ready = (name for name in names if is_first or name not in unread)
        return PackedDomains.of(self._row(name, held.get(name)) for name in ready)

    def _has_certificate(self, name: str) -> bool:
        domain = self._store.domains.get(name)
        return self._needs_certificates and domain is not None and domain.certificate is not None

    def _row(self, name: str, held: HeldCertificate | None) -> DomainRow:
        domain = self._store.domains.get(name)
        if domain is None or name in self._conflicting:
            return DomainRow(name)
        if held is None:
            return DomainRow(name, domain.service)
        own, end, issuers = held.public.chain.partition(_CERTIFICATE_END)
        return DomainRow(name, domain.service, f"{held.key}\n{own}{end}".encode(), issuers.encode())

    def _publish(self, tables: Sequence[PackedDomains]) -> None:
        """Send the workers these changes, in addition to the earlier ones."""
        # A Plan may have claimed a name since its row was read.
        rows = (
            DomainRow(row.name) if row.name in self._conflicting else row
            for row in chain(self._changes, *tables)
        )
        if self._serial is not None and len(self._changes) + sum(map(len, tables)) <= CHANGES_MAX:
            self._changes = PackedDomains.of(rows)
        else:
            old = self._publisher.newest(NewDomains)
            newest = {row.name: row for row in chain(old.table if old else (), rows)}
            message = NewDomains(PackedDomains.of(row for row in newest.values() if row.service))
            self._publisher.renew(message)
            self._serial, self._changes = message.serial, NO_DOMAINS
        self._publisher.renew(ChangedDomains(self._serial, self._changes))

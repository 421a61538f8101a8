"""Passes the domains and their certificates to the workers, beside the Plan.

Workers get two sealed memory files: a table of all domains, and the changes since that table. A
change rewrites only the second, until that has more than CHANGES_MAX rows and is merged into a new
table. The supervisor keeps both, so a new worker has all domains even while control is down.

Control holds no copy of the large table, but maps the workers' file when it has to merge.
"""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from itertools import batched, chain

from gslb.config.schema.config import Config
from gslb.control.certificates.acme.models import HeldCertificate
from gslb.control.domains.store.component import DomainStore
from gslb.control.plans.component import Plans
from gslb.model import Plan
from gslb.model.domains import NO_DOMAINS, DomainRow, DomainTable
from gslb.runtime.component import Component
from gslb.runtime.messages import DomainChanges, NewDomains
from gslb.runtime.publisher import Publisher

CHANGES_MAX = 256
READ_MAX = 256  # certificates in one read of the store, which limits their memory
PAUSE_S = 0.1  # the changes within this time are sent together

_CERTIFICATE_END = "-----END CERTIFICATE-----"


class DomainFeed(Component):
    """Keeps the workers' domains equal to the stored ones that don't conflict with the Plan."""

    def __init__(self, plans: Plans, publisher: Publisher, store: DomainStore) -> None:
        self._plans = plans
        self._publisher = publisher
        self._store = store
        self._config: Config | None = None  # the last one that all domains were compared with
        self._needs_certificates = False
        self._serial: bytes | None = None  # of the table that the workers have
        self._changes = NO_DOMAINS
        self._conflicting: set[str] = set()
        self._unsent: set[str] = set()  # the names whose rows are outdated
        self._has_unsent = asyncio.Event()
        store.changed.connect(self._send_soon)

    async def prepare(self) -> None:
        """Build the first table, so that no worker begins to serve without its domains."""
        self._needs_certificates = self._plans.plan.presents_domains
        self._unsent.update(self._store.domains)
        await self._send_unsent()

    def configure(self, plan: Plan) -> None:
        """Withdraw the domains that a new configuration claims, and restore those that it frees."""
        if self._plans.config is self._config:
            return
        self._config = self._plans.config
        if self._serial is None and any(one.takes_domains for one in plan.services.values()):
            # Even an empty table is needed, since workers may have that of an earlier control.
            self._publish([DomainTable.of(self._row(name, None) for name in self._store.domains)])

        before = self._conflicting
        self._conflicting = set(filter(self._has_conflict, self._store.domains))
        if changed := before ^ self._conflicting:
            # This must precede the Plan, and so can't wait for the certificates.
            self._publish([DomainTable.of(self._row(name, None) for name in changed)])
            self._send_soon(before - self._conflicting)
        if self._needs_certificates != plan.presents_domains:
            self._needs_certificates = not self._needs_certificates
            self._send_soon(self._store.domains)

    async def run(self) -> None:
        while True:
            await self._send_unsent()
            await asyncio.sleep(PAUSE_S)
            await self._has_unsent.wait()

    def _send_soon(self, names: Collection[str]) -> None:
        self._unsent.update(names)
        self._has_unsent.set()

    def _has_conflict(self, name: str) -> bool:
        domain = self._store.domains.get(name)
        if domain is None or self._config is None:
            return False
        return self._store.admission.conflict(name, domain.service) is not None

    async def _send_unsent(self) -> None:
        self._has_unsent.clear()
        names, self._unsent = self._unsent, set()
        if not names:
            return
        try:
            tables = [await self._read(some) for some in batched(names, READ_MAX, strict=False)]
            self._publish(tables)
        except BaseException:
            self._unsent |= names  # for the next run
            raise

    async def _read(self, names: Sequence[str]) -> DomainTable:
        held = await self._store.certificates(names) if self._needs_certificates else {}
        self._conflicting.difference_update(names)
        self._conflicting.update(filter(self._has_conflict, names))
        return DomainTable.of(self._row(name, held.get(name)) for name in names)

    def _row(self, name: str, held: HeldCertificate | None) -> DomainRow:
        domain = self._store.domains.get(name)
        if domain is None or name in self._conflicting:
            return DomainRow(name)
        if held is None:
            return DomainRow(name, domain.service)
        own, end, issuers = held.public.chain.partition(_CERTIFICATE_END)
        return DomainRow(name, domain.service, f"{held.key}\n{own}{end}".encode(), issuers.encode())

    def _publish(self, tables: Sequence[DomainTable]) -> None:
        """Send the workers these changes, in addition to the earlier ones."""
        # A Plan may have claimed a name since its row was read.
        rows: Iterable[DomainRow] = (
            DomainRow(row.name) if row.name in self._conflicting else row
            for row in chain(self._changes, *tables)
        )
        if self._serial is not None and len(self._changes) + sum(map(len, tables)) <= CHANGES_MAX:
            self._changes = DomainTable.of(rows)
        else:
            old = self._publisher.newest(NewDomains)
            newest = {row.name: row for row in chain(old.table if old else (), rows)}
            message = NewDomains(DomainTable.of(row for row in newest.values() if row.service))
            self._publisher.renew(message)
            self._serial, self._changes = message.serial, NO_DOMAINS
        self._publisher.renew(DomainChanges(self._serial, self._changes))

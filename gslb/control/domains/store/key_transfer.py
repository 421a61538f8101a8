"""Fetches the certificates that a node lacks, and hands out those that it has.

The log says which version each domain has. A node asks one other node for those that it lacks, and
that one replies with the keys encrypted for it, as for the cluster's own names. All small requests
share one reply, so a new certificate reaches all nodes at once. Large ones take turns in another.
"""

import asyncio
import logging
import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from gslb.common.json_documents import to_json
from gslb.common.logs import is_repeat
from gslb.common.report_fields import ReportField
from gslb.control.certificates.acme.models import HeldCertificate, KeyDelivery
from gslb.control.cluster.members import Member, Members
from gslb.control.domains.store.replication import REQUEST_TIMEOUT_S
from gslb.control.domains.store.reports import (
    DOMAINS,
    KEY_PAGE,
    KEY_REQUEST,
    KEYS,
    PAGE_CERTIFICATES_MAX,
    DomainKey,
    KeyReply,
    KeyRequest,
    WantedCertificate,
)
from gslb.control.domains.store.storage import DomainStorage
from gslb.control.domains.store.turns import Turns
from gslb.errors import TlsError
from gslb.runtime.context import NodeContext
lazy from gslb.control.certificates.acme import envelopes

SMALL_REQUEST_MAX = 50  # certificates
REPLY_KEYS_MAX = 5000  # encrypted keys, of about 400 bytes each
# A node that had no certificate to give is asked again after a pause, which doubles.
RETRY_MIN_S = 1.0
RETRY_MAX_S = 60.0

ServiceRegions = Mapping[str, Collection[str]]  # by service

log = logging.getLogger("gslb.domains")


def may_hold(regions: ServiceRegions, service: str, region: str) -> bool:
    """Return whether the nodes of a region, or for "" the edges, get the keys of a service."""
    return not region or region in regions.get(service, ())


def _reply_field(request: KeyRequest) -> ReportField[KeyReply | None]:
    return KEYS if len(request.wanted) <= SMALL_REQUEST_MAX else KEY_PAGE


class KeyFetcher:
    """Asks for certificates, one request at a time. `now` is monotonic.

    Attributes:
        values: This node's shared values. The mapping is replaced when they change.
    """

    def __init__(self, context: NodeContext, members: Members, storage: DomainStorage) -> None:
        self.values: Mapping[str, object] = {}
        self.exchange = envelopes.KeyExchange()
        self._context = context
        self._members = members
        self._storage = storage
        self._regions: ServiceRegions = {}
        self._request: KeyRequest | None = None
        self._requested_at = 0.0
        self._number = context.now_ms()
        self._declined = defaultdict[str, set[DomainKey]](set)  # by node
        self._retry_s = RETRY_MIN_S
        self._retry_at = math.inf
        self._searched: object = None  # what the last search for a request was based on

    def configure(self, regions: ServiceRegions) -> None:
        self._regions = regions
        self._declined.clear()
        self._retry_s = RETRY_MIN_S
        self._searched = None

    @property
    def is_catching_up(self) -> bool:
        """Whether it is fetching pages of certificates."""
        return self._request is not None and _reply_field(self._request) is KEY_PAGE

    def lacking(self) -> list[DomainKey]:
        """Return the domains whose newest certificate this node should have, but hasn't.

        They are sorted, so that nodes which lack the same ones can share their pages.
        """
        return sorted(
            (name, service)
            for service, names in self._storage.table.outdated.items()
            if may_hold(self._regions, service, self._context.region)
            for name in names
        )

    def expects(self, key: DomainKey, now: float) -> bool:
        """Return whether this node lacks a certificate that a live node may still give it."""
        is_lacking = self._storage.table.is_outdated(key)
        return is_lacking and self._supplier_of(key, self._suppliers(now)) is not None

    async def update(self, now: float) -> None:
        """Take the reply to the current request, and make the next."""
        suppliers = self._suppliers(now)
        if request := self._request:
            supplier = next((one for one in suppliers if one.node == request.supplier), None)
            reply = supplier.get(_reply_field(request)) if supplier else None
            if reply is not None and reply.answered.get(self._members.node) == request.number:
                await self._take(request, reply)
            elif supplier is not None and now - self._requested_at < REQUEST_TIMEOUT_S:
                return
            self._end(request, now)
        if now >= self._retry_at:
            self._declined.clear()
            self._retry_at = math.inf
            self._searched = None
        # While the disk is full, only one page waits in memory.
        if len(self._storage.table.unsaved_certificates) <= PAGE_CERTIFICATES_MAX:
            self._ask(suppliers, now)

    def _suppliers(self, now: float) -> list[Member]:
        """Return the nodes to ask, the edges first. Regions return certificates only to edges."""
        members = [
            member
            for member in self._members.alive(now)
            if member.is_signed and member.get(DOMAINS)
            if not (member.region and self._context.region)
        ]
        return sorted(members, key=lambda member: (bool(member.region), member.node))

    def _supplier_of(self, key: DomainKey, suppliers: Sequence[Member]) -> str | None:
        _, service = key
        if may_hold(self._regions, service, self._context.region):
            for member in suppliers:
                has_declined = key in self._declined.get(member.node, ())
                if not has_declined and may_hold(self._regions, service, member.region):
                    return member.node
        return None

    def _ask(self, suppliers: Sequence[Member], now: float) -> None:
        table = self._storage.table
        basis = table.entries.head, len(table.held), [member.node for member in suppliers]
        if basis == self._searched:
            return
        self._searched = basis

        lacking = self.lacking()
        wanted: list[WantedCertificate] = []
        chosen = None
        for key in lacking:
            supplier = self._supplier_of(key, suppliers)
            chosen = chosen or supplier
            if supplier is not None and supplier == chosen:
                _, entry = table.entries.rows[key]
                wanted.append(WantedCertificate(*key, entry.stamp, table.version_of(key)))
                if len(wanted) == PAGE_CERTIFICATES_MAX:
                    break
        if chosen is not None:
            self._number += 1
            request = KeyRequest(chosen, self._number, self.exchange.public_key, tuple(wanted))
            self._request, self._requested_at = request, now
            self.values = {KEY_REQUEST.name: to_json(request)}
            self._members.want(_reply_field(request), [chosen])
        elif not lacking:
            self._retry_s = RETRY_MIN_S

    async def _take(self, request: KeyRequest, reply: KeyReply) -> None:
        table = self._storage.table
        for wanted, held in await asyncio.to_thread(self._open, request, reply):
            entry = table.active((wanted.name, wanted.service))
            is_allowed = may_hold(self._regions, wanted.service, self._context.region)
            if entry is not None and entry.stamp == wanted.added and is_allowed:
                table.hold(wanted.service, held)

    def _open(
        self, request: KeyRequest, reply: KeyReply
    ) -> list[tuple[WantedCertificate, HeldCertificate]]:
        """Return the certificates of a reply that were requested, and pass all checks."""
        by_name = {wanted.name: wanted for wanted in request.wanted}
        opened = []
        for delivery in reply.deliveries:
            public = delivery.public
            encrypted = delivery.keys.get(self._members.node)
            if encrypted and (wanted := by_name.pop(public.name, None)):
                key = self.exchange.decrypt(public, encrypted, reply.public_key)
                try:
                    info = envelopes.check_chain(public.name, public.chain, key)
                except TlsError as error:
                    if not is_repeat("domain certificate", request.supplier):
                        text = "ignoring the certificate for %s from %s: it %s"
                        log.warning(text, public.name, request.supplier, error)
                else:
                    opened.append((wanted, HeldCertificate(public, key, info)))
        return opened

    def _end(self, request: KeyRequest, now: float) -> None:
        """Withdraw a request, and note what it hasn't brought."""
        table = self._storage.table
        for name, service, _, version in request.wanted:
            if table.is_outdated((name, service)) and table.version_of((name, service)) == version:
                self._declined[request.supplier].add((name, service))
        if self._declined and self._retry_at == math.inf:
            self._retry_at = now + self._retry_s
            self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)
        self._members.want(_reply_field(request), [])
        self._request = self._searched = None
        self.values = {}


class _Asker(NamedTuple):
    """A request of another node, as far as it identifies it."""

    node: str
    number: int


class KeySupplier:
    """Answers the small requests to this node, or the large ones.

    Attributes:
        values: This node's shared values. The mapping is replaced when they change.
    """

    def __init__(
        self,
        members: Members,
        storage: DomainStorage,
        exchange: envelopes.KeyExchange,
        field: ReportField[KeyReply | None],
    ) -> None:
        self.values: Mapping[str, object] = {}
        self._members = members
        self._storage = storage
        self._exchange = exchange
        self._field = field
        self._turns = Turns[_Asker](0) if field is KEYS else Turns[_Asker]()

    async def update(self, regions: ServiceRegions, now: float) -> None:
        """Bring the reply up to date. Only this node's configuration decides who gets a key."""
        requests = {
            _Asker(member.node, request.number): (member, request)
            for member in self._members.alive(now)
            if member.is_signed and (request := member.get(KEY_REQUEST))
            if request.supplier == self._members.node and _reply_field(request) is self._field
        }
        due = self._turns.due(requests, now)
        if not due:
            if due is not None and self.values:
                self.values = {}
            return

        recipients = defaultdict[DomainKey, dict[str, str]](dict)  # their public keys, by node
        answered = []
        key_count = 0
        for asker in due:
            member, request = requests[asker]
            keys = self._granted(request, member.region, regions)
            if len(recipients.keys() | keys) <= PAGE_CERTIFICATES_MAX:
                if (key_count := key_count + len(keys)) > REPLY_KEYS_MAX:
                    break
                answered.append(asker)
                for key in keys:
                    recipients[key][member.node] = request.public_key
        certificates = await self._storage.certificates(sorted(recipients))
        reply = await asyncio.to_thread(self._reply, answered, certificates, recipients)
        self.values = {self._field.name: reply}
        self._turns.record_reply(answered, now)

    def _granted(self, request: KeyRequest, region: str, regions: ServiceRegions) -> set[DomainKey]:
        table = self._storage.table
        return {
            (name, service)
            for name, service, added, version in request.wanted
            if may_hold(regions, service, region) and table.version_of((name, service)) > version
            if table.entries.rows[name, service][1].stamp == added
        }

    def _reply(
        self,
        answered: Sequence[_Asker],
        certificates: Mapping[DomainKey, HeldCertificate],
        recipients: Mapping[DomainKey, Mapping[str, str]],
    ) -> object:
        encrypt = self._exchange.encrypt
        deliveries = tuple(
            KeyDelivery(
                held.public, {node: encrypt(held, peer) for node, peer in recipients[key].items()}
            )
            for key, held in certificates.items()
        )
        return to_json(KeyReply(self._exchange.public_key, dict(answered), deliveries))

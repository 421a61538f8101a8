"""Keeps a node's automatic certificates: on disk, in its listeners, and in step with other nodes.

Certificates travel in reports, so nothing is lost with a Redis. Each node lists the versions that
it has. Whoever has a newer one puts it into its own report, with the private key encrypted for that
node, until the node lists the new version. Edges send to all nodes, and region nodes only to edges,
which matters if these have lost their disks.
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import astuple, replace
from functools import cached_property

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, to_json
from gslb.common.text import some_names
from gslb.config.compile.certificate_names import (
    AutomaticName,
    automatic_names,
    certificate_name,
    https_host,
    is_automatic,
)
from gslb.config.schema.config import Config
from gslb.control.certificates.acme import peers, schedule
from gslb.control.certificates.acme.interim import INTERIM_VERSION, interim_certificates
from gslb.control.certificates.acme.models import (
    DELIVERIES,
    INVENTORY,
    ISSUER,
    AutomaticCertificate,
    AutomaticCertificatesStatus,
    HeldCertificate,
    KeyDelivery,
    SavedCertificates,
    digest_of,
)
from gslb.control.certificates.acme.peers import CertificatePeer
from gslb.control.certificates.acme.problems import is_overdue, unrenewed_certificates
from gslb.control.certificates.component import CertificateWatcher
from gslb.control.cluster.members import Member, Members, ranked
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.errors import TlsError
from gslb.http.tls.material import CertifiedKey
from gslb.model import KeyPair, Plan, RegionStatus, State, service_key
from gslb.model.listeners import AUTOMATIC_NAMES_MAX
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
lazy from gslb.control.certificates.acme import envelopes
lazy from gslb.http.tls.loader import read_pair

TICK_S = 0.5
# Certificates of names that were removed are kept until they expire, for a rollback.
REMOVED_MAX = AUTOMATIC_NAMES_MAX
# After its first certificates, a node or a service drains at most this long while its checks fail.
RECOVERY_MAX_S = 30.0
TRUST_RECHECK_S = 60.0

log = logging.getLogger("gslb.certificates")


class AutomaticCertificates(Component):
    """Holds the automatic certificates of one node, and exchanges them with the other nodes.

    Args:
        context: The identity, the clock and the state directory of the node.
        plans: Provides the configuration.
        members: The other nodes.
        watcher: Passes the certificates to the workers.
        regions: Knows how other nodes see this node's region.

    Attributes:
        names: All names of the cluster that get certificates.
        newest: The newest certificate of each name that this node holds.
        peers: The live members that have automatic certificates.
        received_at: When a certificate last arrived from one of them.
        leaked: The names and versions that this edge is about to revoke. Its issuer sets them.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        watcher: CertificateWatcher,
        regions: RegionMonitor,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._watcher = watcher
        self._regions = regions
        self._is_edge = context.role == "edge"
        self._config: Config | None = None  # the source of `names`
        self._has_names = asyncio.Event()

        self.names: Mapping[str, AutomaticName] = {}
        self._held_names: list[str] = []  # those whose keys this node may have
        self._served_names: list[str] = []  # those that its listeners present
        self.newest: dict[str, HeldCertificate] = {}
        # These are still in use, although there is a newer one, or until there is a first one.
        self._replaced: dict[str, list[HeldCertificate]] = {}
        self._switch_at: dict[str, float] = {}  # for each of those, on the monotonic clock
        self._distrusted: dict[str, str] = {}  # why the newer one isn't used
        self._files: dict[str, tuple[KeyPair, ...]] = {}  # of the listeners, by address

        self.peers: list[CertificatePeer] = []
        self.received_at = -math.inf
        self.leaked: Collection[tuple[str, int]] = ()
        self._versions: dict[str, int] = {}  # for this node's Inventory
        self._deliveries: list[JsonObject] = []
        # Their keys, by name, version and the recipient's key. Encrypting again would change them.
        self._encrypted: dict[tuple[str, int, str], str] = {}
        self._missing_in_regions: Mapping[str, set[str]] = {}
        # Until when a failing check may be due to a missing certificate, by its key in the Status.
        self._uncertified_until: dict[str, float] = {}

        self._is_waiting = False  # for its first certificates
        self._was_incomplete_at = -math.inf
        context.directory.restore("certificates", self._restore)
        members.watch(self._on_change, INVENTORY, DELIVERIES, ISSUER)

    @cached_property
    def _exchange(self) -> envelopes.KeyExchange:
        return envelopes.KeyExchange()

    def configure(self, plan: Plan) -> None:
        if self._plans.config is self._config:
            return
        self._config = self._plans.config
        known = self.names.keys() | self.newest.keys()
        self.names = automatic_names(self._config, plan)
        self._await_rollout(self.names.keys() - known)
        if self._is_edge:
            self._held_names = list(self.names)
            served = [name for name, entry in self.names.items() if entry.at_front_door]
            self._served_names = served if is_automatic(plan.listeners) else []
        else:
            region = self._context.region
            self._held_names = [name for name in self.names if region in self.names[name].regions]
            self._served_names = self._held_names
        if self.names:
            self._has_names.set()
        self._keep_previous(plan)
        self._serve()
        self._update(time.monotonic())
        for peer in self.peers:  # it may have sent a name that has only now been configured
            self._take_deliveries(peer)

    async def run(self) -> None:
        await self._has_names.wait()
        while True:
            await asyncio.sleep(TICK_S)
            now = time.monotonic()
            self._update(now)
            await self._switch_next(now)

    def _update(self, now: float) -> None:
        """Recompute what this node reports, and what follows from the reports of the others."""
        self.peers = peers.from_members(self._members.alive(now))
        edges = [peer for peer in self.peers if not peer.region]
        at_edges = {name: peers.version_at_edges(name, edges) for name in self._held_names}
        versions = {
            digest_of(name): version
            for name in self._held_names
            if (version := self._reported_version(name)) < max(1, at_edges[name]) or self._is_edge
        }
        partners = self.peers if self._is_edge else edges
        deliveries = self._make_deliveries(partners)
        if versions != self._versions or deliveries != self._deliveries:
            self._versions = versions
            self._deliveries = deliveries
            self._members.own_changed.send()
        senders = {peer.region for peer in partners} if versions else ()
        self._members.want(DELIVERIES, senders)
        self._missing_in_regions = peers.missing_in_regions(self.peers)
        if not self._is_edge:
            self._update_waiting(at_edges, now)

    # This node's certificates

    def version_of(self, name: str) -> int:
        """Return the newest version that this node has; 0 for none."""
        return self.newest[name].version if name in self.newest else 0

    def _reported_version(self, name: str) -> int:
        if not self._is_edge and name in self._replaced:
            return self.version_of(name) or INTERIM_VERSION
        return self.version_of(name)

    def _in_use(self, name: str) -> HeldCertificate | None:
        """Return the certificate in use for a name; of several, the one that expires first."""
        if name in self._replaced:
            return min(self._replaced[name], key=lambda held: held.info.expires)
        return self.newest.get(name)

    def _presented(self, names: Iterable[str]) -> Iterator[HeldCertificate]:
        for name in names:
            replaced = self._replaced.get(name, ())
            yield from replaced
            # A first wildcard is used at once for the hosts that have had no certificate.
            if name in self.newest and not any(name in held.info.names for held in replaced):
                yield self.newest[name]

    def _keep_previous(self, plan: Plan) -> None:
        """Keep certificates in use after a change from files, or to or from a wildcard."""
        files = {one.address: one.tls.pairs for one in plan.listeners if one.tls and one.tls.pairs}
        before = self._files, dict(self._replaced)
        if self._served_names:
            unix_s = self._context.unix_s()
            former_files = self._read_files(self._files.keys() - files.keys())
            others = self._presented(sorted({*self.newest, *self._replaced}))
            interim = interim_certificates(self.names, others, unix_s)
            interim |= interim_certificates(self.names, former_files, unix_s)
            for name in self._served_names:
                held = self._in_use(name)
                if name in interim and (held is None or held.info.expires <= unix_s):
                    self._replaced[name] = interim[name]

        for name in self._replaced.keys() - {*self._served_names, *self.newest}:
            del self._replaced[name]
        self._files = files
        if (self._files, self._replaced) != before:
            self._save()

    def _read_files(self, addresses: Iterable[str]) -> Iterator[HeldCertificate]:
        """Yield the certificates that these listeners have had."""
        for address in sorted(addresses):
            for pair in self._files[address]:
                try:
                    yield envelopes.from_files(
                        self._watcher.keys.pairs.get(pair) or read_pair(pair)
                    )
                except TlsError as error:
                    log.warning("%s can't keep its previous certificate: %s", address, error)

    def add(self, certificates: Sequence[HeldCertificate]) -> None:
        """Save checked certificates, except those that aren't newer than ours.

        A name without any uses it at once. Otherwise it waits for this node's turn.
        """
        for certificate in certificates:
            name = certificate.public.name
            if certificate.version <= self.version_of(name):
                continue
            if name not in self._served_names:
                self._replaced.pop(name, None)
            elif held := self._in_use(name):
                self._replaced.setdefault(name, [held])
            else:
                self._log_in_use(certificate)
            self._switch_at.pop(name, None)
            self.newest[name] = certificate
        self._save()
        self._serve()
        self._update(time.monotonic())

    async def _switch_next(self, now: float) -> None:
        """Replace one certificate whose successor has waited long enough."""
        unix_s = self._context.unix_s()
        for name in self._replaced:
            old = self._in_use(name)
            if old is None or name not in self.newest:
                continue
            if name not in self._switch_at:
                self._switch_at[name] = now + self._switch_delay_s(name)
            wait_s = self._switch_at[name] - now
            if name in self._distrusted and self._is_leaked(old):
                wait_s = 0.0
            if name in self._distrusted and wait_s > 0:
                continue
            if schedule.may_switch(old.info, self.newest[name].info, wait_s, unix_s):
                await self._switch(name, old, self.newest[name])
                return

    def _is_leaked(self, held: HeldCertificate) -> bool:
        """Return whether an edge is about to revoke a certificate."""
        name = held.public.name
        reports = (peer.inventory.leaked for peer in self.peers if not peer.region)
        is_reported = any((digest_of(name), held.version) in leaked for leaked in reports)
        return is_reported or (name, held.version) in self.leaked

    def _switch_delay_s(self, name: str) -> float:
        node = self._context.node
        others = peers.serving_nodes(self.names[name], self.peers) if name in self.names else []
        nodes = ranked([node, *others])
        return schedule.switch_delay_s(
            nodes.index(node), len(nodes), self._plans.config.reload.canary
        )

    async def _switch(self, name: str, old: HeldCertificate, new: HeldCertificate) -> None:
        """Use a new certificate, unless clients trust only the old one and that isn't revoked."""
        authorities = self._watcher.keys.authorities.get(self._plans.config.probe.ca)
        # Loading the system's CAs takes 30 ms.
        reason = await asyncio.to_thread(
            envelopes.loses_trust, _material(old), _material(new), authorities
        )
        if self.newest.get(name) is not new or self._in_use(name) is not old:
            return
        if reason and not self._is_leaked(old):
            self._distrusted[name] = reason
            self._switch_at[name] = time.monotonic() + TRUST_RECHECK_S
            return
        self._distrusted.pop(name, None)
        del self._replaced[name], self._switch_at[name]
        self._log_in_use(new)
        self._save()
        self._serve()

    def _log_in_use(self, certificate: HeldCertificate) -> None:
        text = f"the certificate {certificate.info.label} is in use"
        emit(log, "certificate", certificate.public.name, "applied", text, level=logging.INFO)

    def _serve(self) -> None:
        in_use = self._presented(self._served_names)
        self._watcher.set_automatic(tuple(map(_material, in_use)))

    def _save(self) -> None:
        unix_s = self._context.unix_s()
        removed = sorted(
            self.newest.keys() - set(self._held_names),
            key=lambda name: -self.newest[name].info.expires,
        )
        for position, name in enumerate(removed):
            if position >= REMOVED_MAX or self.newest[name].info.expires < unix_s:
                for table in (self.newest, self._replaced, self._switch_at, self._distrusted):
                    table.pop(name, None)
        saved = SavedCertificates(
            newest=list(self.newest.values()),
            replaced=[held for replaced in self._replaced.values() for held in replaced],
            files={address: list(map(astuple, pairs)) for address, pairs in self._files.items()},
        )
        self._context.directory.save("certificates", to_json(saved))

    def _restore(self, document: JsonObject) -> None:
        if not document:
            return
        saved = from_json(SavedCertificates, document)
        self.newest = {held.public.name: held for held in saved.newest}
        for held in saved.replaced:
            self._replaced.setdefault(held.public.name, []).append(held)
        for address, pairs in saved.files.items():
            self._files[address] = tuple(KeyPair(*fields) for fields in pairs)

    # Reports between nodes

    def report(self) -> Mapping[str, object]:
        if not self._held_names:
            return {}
        inventory: dict[str, object] = {
            "public_key": self._exchange.public_key,
            "versions": self._versions,
        }
        if self.leaked:
            inventory["leaked"] = [[digest_of(name), version] for name, version in self.leaked]
        if not self._deliveries:
            return {INVENTORY.name: inventory}
        return {INVENTORY.name: inventory, DELIVERIES.name: self._deliveries}

    def _make_deliveries(self, recipients: Sequence[CertificatePeer]) -> list[JsonObject]:
        versions = {name: held.version for name, held in self.newest.items()}
        previous = self._encrypted
        self._encrypted = {}
        deliveries = []
        for name, chosen in sorted(peers.requests(self.names, versions, recipients).items()):
            held = self.newest[name]
            keys = {}
            for peer in chosen:
                public_key = peer.inventory.public_key
                request = name, held.version, public_key
                keys[peer.node] = previous.get(request) or self._exchange.encrypt(held, public_key)
                self._encrypted[request] = keys[peer.node]
            deliveries.append(to_json(KeyDelivery(held.public, keys)))
        return deliveries

    def _on_change(self, member: Member) -> None:
        if self.names and not member.region:  # the many region nodes can wait for the next tick
            self._update(time.monotonic())
        for peer in peers.from_members([member]):
            self._take_deliveries(peer)

    def _take_deliveries(self, sender: CertificatePeer) -> None:
        if sender.region and not self._is_edge:
            return
        received = [
            held
            for delivery in self._members.known[sender.node].get(DELIVERIES)
            if delivery.public.version > self.version_of(delivery.public.name)
            if (held := self._open(delivery, sender))
        ]
        if received:
            self.received_at = time.monotonic()
            self.add(received)

    def _open(self, delivery: KeyDelivery, sender: CertificatePeer) -> HeldCertificate | None:
        """Return the certificate in a delivery, if it is for this node and passes all checks."""
        public = delivery.public
        encrypted = delivery.keys.get(self._context.node)
        if not encrypted or public.name not in self._held_names:
            return None
        key = self._exchange.decrypt(public, encrypted, sender.inventory.public_key)
        try:
            info = envelopes.check_chain(public.name, public.chain, key)
        except TlsError:
            return None
        return HeldCertificate(public, key, info)

    # Steering

    def _await_rollout(self, new_names: Iterable[str]) -> None:
        """Expect the checks of new names to fail. A region can't report that before it knows them."""
        until = time.monotonic() + self._plans.config.reload.canary + RECOVERY_MAX_S
        for name in new_names if self._is_edge else ():
            for region in self.names[name].regions:
                for host in self.names[name].hosts:
                    self._uncertified_until[service_key(host, region)] = until

    def _update_waiting(self, at_edges: Mapping[str, int], now: float) -> None:
        """Decide whether this region node still waits for its first certificates.

        It begins to wait if it has none, or not the one that probes need. It goes on until it has
        all that exist, and until the other nodes see it up: or else it would count as down.
        The names of TCP listeners don't stop HTTP: `with_missing_certificates` drains their services.
        """
        if not is_automatic(one for one in self._plans.plan.listeners if one.is_https):
            self._is_waiting = False
            return
        own_host = https_host(self._plans.plan.regions[self._context.region].url)
        missing = [name for name in self._served_names if self._in_use(name) is None]
        if missing and (
            certificate_name(own_host, self.names) in missing or missing == self._served_names
        ):
            self._is_waiting = True
            self._was_incomplete_at = now
        elif self._is_waiting and any(at_edges[name] for name in missing):
            self._was_incomplete_at = now
        elif self._is_waiting:
            is_seen_down = State.DOWN in self._regions.health.votes_on(self._context.region, now)
            self._is_waiting = is_seen_down and now - self._was_incomplete_at < RECOVERY_MAX_S

    @property
    def waiting(self) -> list[str]:
        """This node's region while the node waits for its first certificates; otherwise empty."""
        return [self._context.region] if self._is_waiting else []

    @property
    def draining(self) -> str:
        """Why this node takes no clients yet; "" if it does."""
        return "it is waiting for its first certificates" if self._is_waiting else ""

    def with_missing_certificates(
        self, regions: Mapping[str, RegionStatus], services: Mapping[str, RegionStatus]
    ) -> dict[str, RegionStatus]:
        """Return `Status.services`, with each service drained where it has no certificate.

        After the certificate has arrived, it drains until its check has had time to pass.
        """
        now = time.monotonic()
        result = peers.drain_services(
            self._plans.plan.services.values(),
            self.names,
            self._missing_in_regions,
            regions,
            services,
        )
        for key, until in list(self._uncertified_until.items()):
            if now >= until:
                del self._uncertified_until[key]
        drained = [key for key, status in result.items() if status is not services.get(key)]
        self._uncertified_until |= dict.fromkeys(drained, now + RECOVERY_MAX_S)
        for key in self._uncertified_until.keys() & result.keys():
            if result[key].state is State.DOWN:
                reason = "its check hasn't passed since it got its certificate"
                result[key] = replace(result[key], state=State.DRAINING, reason=reason)
        return result

    # Status and metrics

    def _missing(self) -> list[str]:
        return [name for name in self._held_names if name not in self.newest]

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        node = self._context.node
        in_use = {name: held.info for name in self._held_names if (held := self._in_use(name))}
        yield from unrenewed_certificates(in_use, self._context.unix_s())
        if self._is_waiting and (missing := self._missing()):
            headline = (
                f"{node} takes no clients until it has a certificate for {some_names(missing)}"
            )
            yield Problem(
                "certificate_renewal", Subject(node=node, aspect="certificates"), headline
            )
        for name, reason in self._distrusted.items():
            if name in self._served_names:  # that of a removed name is only kept for a rollback
                headline = f"The new certificate for {name} isn't used at {{nodes}}"
                yield Problem(
                    "certificate_renewal",
                    Subject(service=name, aspect="chain"),
                    headline,
                    (reason,),
                )

    def describe(self) -> AutomaticCertificatesStatus:
        return AutomaticCertificatesStatus([self._describe(name) for name in self._held_names])

    def _describe(self, name: str) -> AutomaticCertificate:
        held = self._in_use(name)
        if held is None:
            return AutomaticCertificate(name=name)
        return AutomaticCertificate(
            name=name,
            version=held.version,
            expires_in_s=round(held.info.expires - self._context.unix_s()),
            is_overdue=is_overdue(held.info, self._context.unix_s()),
            has_successor=name in self._replaced and name in self.newest,
        )

    def gauge(self, put: Callable[..., None]) -> None:
        for name in self._held_names:
            if held := self._in_use(name):
                put("gslb_acme_certificate_expiry_seconds", held.info.expires, certificate=name)


def _material(held: HeldCertificate) -> CertifiedKey:
    return CertifiedKey(held.public.chain.encode(), held.key.encode(), b"", held.info)

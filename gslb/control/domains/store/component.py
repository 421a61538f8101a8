"""The domains as the other components see them."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from dataclasses import replace

from gslb.common.signals import Signal
from gslb.common.tasks import run_once
from gslb.config.schema.config import Config
from gslb.control.certificates.acme.models import HeldCertificate
from gslb.control.cluster.members import Members
from gslb.control.domains.admission import DomainAdmission
from gslb.control.domains.models import Domain
from gslb.control.domains.progress import DomainProgress
from gslb.control.domains.store.key_transfer import ServiceRegions, may_hold
from gslb.control.domains.store.storage import DomainStorage
from gslb.control.domains.store.sync import CATCH_UP_MAX_S, DomainSync
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused, DatabaseUnavailable
from gslb.model import Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

LOAD_TIMEOUT_S = 2.0  # how long the start waits for the file
TICK_S = 1.0
CHECK_INTERVAL_S = 10.0  # of the file
# How long a change waits for the disk and for other nodes. A command gives up after 5 s.
CHANGE_TIMEOUT_S = 4.0
POLL_S = 0.05

_NO_PROGRESS = DomainProgress()

log = logging.getLogger("gslb.domains")


class DomainStore(Component):
    """This node's copy of the domains. Only edges change it, and all nodes read it.

    It does nothing until a service takes domains, or the node has a file of them.

    Args:
        is_new_start: Whether the whole node has started, and not only its control process.

    Attributes:
        admission: That of the current configuration.
        changed: Sent with the names that were added or removed, or have a new certificate. Those
            that are loaded before the first `configure` are left out.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, members: Members, *, is_new_start: bool
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self.admission: DomainAdmission
        self.changed: Signal[[Collection[str]]] = Signal()
        self._storage = DomainStorage(context)
        self._sync: DomainSync | None = None
        self._is_used = asyncio.Event()
        self._should_save = asyncio.Event()
        self._config: Config | None = None  # the source of `_regions`
        self._regions: ServiceRegions = {}
        self._purged_for: ServiceRegions | None = None
        self._started_at = time.monotonic()
        # A node that is already serving when a service opts in has nothing to wait for.
        self._waits = is_new_start and plans.config.takes_domains

    # Lifecycle

    async def prepare(self) -> None:
        await asyncio.wait({run_once("loading the domains", self._open())}, timeout=LOAD_TIMEOUT_S)

    async def _open(self) -> None:
        if self._plans.config.takes_domains or await self._storage.exists():
            self._is_used.set()
            with contextlib.suppress(DatabaseUnavailable):
                await self._load()

    async def _load(self) -> None:
        await self._storage.load()
        if self._config is None:
            self._storage.table.changed.clear()
        self._announce()

    def configure(self, plan: Plan) -> None:
        config = self._plans.config
        self.admission = DomainAdmission(config, plan)
        if config is self._config:
            return
        self._config = config
        if config.takes_domains:
            self._is_used.set()
        regions = {name: frozenset(service.regions) for name, service in config.services.items()}
        if regions != self._regions:
            self._regions = regions
        if self._sync is not None:
            self._sync.configure(config.regions, self._regions)

    async def run(self) -> None:
        await self._is_used.wait()
        while not self.is_loaded:
            try:
                await self._load()
            except DatabaseUnavailable:
                await asyncio.sleep(TICK_S)
        if self._sync is None and self._members.has_store:
            self._sync = DomainSync(
                self._context, self._members, self._storage, self._announce, waits=self._waits
            )
            self._sync.configure(self._plans.config.regions, self._regions)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._keep_saved())
            for loop in self._sync.loops() if self._sync else ():
                tasks.create_task(loop)

    async def stop(self) -> None:
        await self._storage.close()

    async def _keep_saved(self) -> None:
        check_at = 0.0
        while True:
            self._should_save.clear()
            self._purge_keys()
            if self._storage.has_unsaved or self._storage.error or time.monotonic() >= check_at:
                check_at = time.monotonic() + CHECK_INTERVAL_S
                try:
                    await self._storage.save()
                except DatabaseUnavailable:
                    await asyncio.sleep(TICK_S)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._should_save.wait(), TICK_S)

    def _purge_keys(self) -> None:
        """Delete the keys of the services that have left this region, once their trial is over."""
        revisions = self._plans.revisions
        is_final = not revisions.pending and self._plans.loaded.version == revisions.active.version
        if is_final and self._purged_for is not self._regions:
            self._purged_for = self._regions
            table, region = self._storage.table, self._context.region
            if keys := [key for key in table.held if not may_hold(self._regions, key[1], region)]:
                log.info("deleting %d keys of services that %s no longer has", len(keys), region)
                table.drop_certificates(keys)
                self._announce()

    def _announce(self) -> None:
        """Pass the changes of the table to the disk and to the other components."""
        table = self._storage.table
        if self._storage.has_unsaved:
            self._should_save.set()
        if table.changed:
            names, table.changed = table.changed, set()
            self.changed.send(names)

    def report(self) -> Mapping[str, object]:
        return self._sync.report() if self._sync else {}

    # Reading

    @property
    def is_loaded(self) -> bool:
        return self._storage.is_loaded

    @property
    def domains(self) -> Mapping[str, Domain]:
        """All domains by name, including those that conflict with the configuration."""
        return self._storage.table.domains

    def served(self, name: str) -> Domain | None:
        """Return a domain if it is stored, and doesn't conflict with the configuration."""
        domain = self.domains.get(name)
        return None if domain is None or self.admission.conflict(name, domain.service) else domain

    def has_conflict(self, name: str) -> bool:
        """Return whether a domain is stored, but not served."""
        return name in self.domains and self.served(name) is None

    def is_current(self, now: float) -> bool:
        """Return whether this node has all changes and certificates of the nodes that it hears."""
        if self._is_used.is_set():
            return self._why_stale(now) is None and not (self._sync and self._sync.is_fetching)
        return self._members.knows_enough(now)

    def _why_stale(self, now: float) -> str | None:
        if self.is_loaded and not self._members.has_store:
            return None
        if self._sync is None:
            return self._storage.error or "it is loading the domains"
        return self._sync.why_stale(now)

    def awaits_certificate(self, name: str) -> bool:
        """Return whether another node has stored a newer certificate, which may still arrive."""
        if self._sync is None or name not in self.domains:
            return False
        return self._sync.expects((name, self.domains[name].service), time.monotonic())

    async def certificates(self, names: Collection[str]) -> Mapping[str, HeldCertificate]:
        """Read the certificates of those domains that have one. Nothing is parsed."""
        keys = [(name, self.domains[name].service) for name in names if name in self.domains]
        return {name: held for (name, _), held in (await self._storage.certificates(keys)).items()}

    def progress(self, name: str) -> DomainProgress:
        """Return what any edge has last found out about a domain since it was added."""
        return self._storage.table.progress_of(name) or _NO_PROGRESS

    # Changes

    async def add(self, name: str, service: str) -> Domain:
        """Add a domain, unless the service has it already. Raises ChangeRefused."""
        context = self._context
        await self._begin_change(service)
        table = self._storage.table
        table.add(name, service, context.now_ms(), context.unix_s())
        await self._commit(service)

        # Another edge may have accepted a change of the same name in the meantime.
        if name not in self.domains:
            raise ChangeRefused(f"{name} was removed at the same time", 409)
        if self.domains[name].service != service:
            table.remove(name, service, context.now_ms())
            self._publish()
            table.check_owner(name, service)
        return self.domains[name]

    async def remove(self, name: str, service: str) -> bool:
        """Remove a domain and its key. Return whether the service had it. Raises ChangeRefused."""
        await self._begin_change(service)
        is_removed = self._storage.table.remove(name, service, self._context.now_ms())
        await self._commit(service)
        return is_removed

    async def put_certificate(self, held: HeldCertificate) -> None:
        """Store a checked certificate, unless its domain was removed in the meantime."""
        if domain := self.domains.get(held.public.name):
            table = self._storage.table
            version = table.next_version((domain.name, domain.service), held.version)
            table.hold(domain.service, replace(held, public=replace(held.public, version=version)))
            await self._save_if_possible()

    async def put_progress(self, name: str, progress: DomainProgress) -> None:
        """Store it, and pass it to the other edges. An unchanged one costs nothing."""
        if name in self.domains and progress != self.progress(name):
            self._storage.table.set_progress(name, progress, self._context.now_ms())
            await self._save_if_possible()

    def _publish(self) -> None:
        if self._sync is not None:
            self._sync.wake()
        self._announce()

    async def _save_if_possible(self) -> None:
        self._publish()
        with contextlib.suppress(DatabaseUnavailable):  # it is reported, and saved later
            await self._storage.save()

    async def _begin_change(self, service: str) -> None:
        """Refuse a change that would be judged on a stale copy, or that only this edge would have."""
        if not self.is_loaded and self._is_used.is_set():
            await _within_time(self._load, "the domains aren't loaded yet")
        reason = self._storage.error or self._why_stale(time.monotonic())
        if not reason and self._lacks_holder(service):
            reason = f"it hears no other edge, and no node in the regions of {service}"
        if reason:
            raise ChangeRefused(f"{self._context.node} can't change domains now: {reason}", 503)

    async def _commit(self, service: str) -> None:
        """Wait until the changes so far are on disk, at all live edges, and at least at one node.

        A repeated request waits, too, although it changes nothing: the first may have failed here.
        """
        serial = self._storage.table.entries.head.serial
        deadline = time.monotonic() + CHANGE_TIMEOUT_S
        self._publish()
        await _within_time(self._storage.save, "the change isn't saved yet")
        while self._sync is not None:
            is_over = time.monotonic() >= deadline
            if not self._lacks_holder(service, serial):
                if is_over or self._sync.edges_have(serial):
                    return
            elif is_over:
                raise ChangeRefused("no other node has confirmed the change yet: repeat it", 503)
            await asyncio.sleep(POLL_S)

    def _lacks_holder(self, service: str, serial: int = 0) -> bool:
        """Return whether the cluster has nodes that could return a change, but none has it."""
        if self._sync is None or self._sync.has_holder(service, serial):
            return False
        config = self._plans.config
        regions = self._regions.get(service, ())
        return len(config.edges) > 1 or any(region in config.balancers for region in regions)

    # For operators

    def waiting_for(self) -> str | None:
        if self._sync is not None:
            is_waiting = self._sync.is_starting
        else:
            is_pending = self._members.has_store or not self.is_loaded
            is_hopeless = (
                self._storage.error or time.monotonic() - self._started_at > CATCH_UP_MAX_S
            )
            is_waiting = self._waits and is_pending and not is_hopeless
        return "the domains of customers" if is_waiting else None

    @property
    def draining(self) -> str:
        """Why this region node takes no clients yet; "" if it does."""
        is_lacking = self._context.region and self._sync and self._sync.starts_incomplete
        return "it is fetching the domains of customers" if is_lacking else ""

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if error := self._storage.error:
            node, path = self._context.node, self._context.directory.path
            headline = f"{node} can't store the domains of customers in {path}"
            yield Problem(
                "resource_shortage", Subject(node=node, aspect=f"disk {path}"), headline, (error,)
            )


async def _within_time(work: Callable[[], Awaitable[None]], failure: str) -> None:
    """Wait for the disk, or raise ChangeRefused."""
    try:
        async with asyncio.timeout(CHANGE_TIMEOUT_S):
            await work()
    except (DatabaseUnavailable, TimeoutError) as error:
        reason = str(error) or "the disk is slow"
        raise ChangeRefused(f"{failure}, so repeat the request: {reason}", 503) from error

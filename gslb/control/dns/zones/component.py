"""Applies the dynamic updates that an edge's workers relay, and assigns the serials of its zones.

NOERROR is answered only when the change is on disk (RFC 2136 §3.5), and is served by every live
edge. Edges share their records, but only those that all of their workers serve.

With a store or with secondaries, the serial of a zone increases whenever its content changes:
through an update, the expiry of a record, a new configuration, or anything else that secondaries
receive. See edge/dns/transfers/serials.py.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Any

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields, to_json
from gslb.common.report_fields import ReportField
from gslb.common.resolver.names import ResolvedName
from gslb.common.tasks import run_once
from gslb.common.text import counted
from gslb.control.cluster.members import ALIVE_S, Member, Members, ranked
from gslb.control.dns.claims.problems import claims_not_in_zone
from gslb.control.dns.dnssec.signing import ZoneSigning
from gslb.control.dns.dnssec.wildcard_copies import COPY_SIGNATURES_MAX
from gslb.control.dns.zones.models import SERIALS, SNAPSHOT, TRANSFERS, UPDATES, SavedZones
from gslb.control.dns.zones.notifier import Notifier
from gslb.control.dns.zones.update_queue import Outcome, UpdateQueue
from gslb.control.plans.component import Plans
from gslb.edge.dns.claimed_names import ZoneClaims
from gslb.edge.dns.transfers.agreement import TransferReport, agreed
from gslb.edge.dns.transfers.damper import AliasTarget, Damper, TransferInputs
from gslb.edge.dns.transfers.secondary_views import SecondaryViews
from gslb.edge.dns.transfers.serials import ZoneSerials
from gslb.edge.dns.updates.changes import UpdateReader
from gslb.edge.dns.updates.records import RECORDS_MAX, Change, DynamicRecord, DynamicRecords
from gslb.edge.dns.updates.reports import RecordsByKey, SharedRecords, by_key, confirms
from gslb.edge.dns.updates.tsig import BADTIME
from gslb.edge.dns.wire import NOERROR, REFUSED, SERVFAIL, TXT, encode_name
from gslb.errors import WireError
from gslb.model import Plan, Status, Zone, ZoneUpdates
from gslb.model.problems import Problem
from gslb.model.steering import Claims, NamespacesByName
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import DnsUpdate, DnsUpdateAnswer, LostUpdates
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import DNS, STATUS_NUMBER

# An update that isn't served everywhere within this time after it was applied gets SERVFAIL.
# It outlasts an edge that has just failed.
PATIENCE_S = ALIVE_S + 1
# How often an update checks whether the workers serve it.
POLL_S = 0.005
# How often an update checks whether the edge that it waits for is still alive.
RECHECK_S = 0.25
# The interval and the number of attempts to send an answer to a worker that lags behind.
RESEND_S = 0.25
RESENDS_MAX = 40
# This many recent updates are remembered, so that none of them is applied twice.
KNOWN_MAX = 10_000
# While this many tasks are running, new updates get SERVFAIL.
TASKS_MAX = 5000
# The pause after a snapshot, which is costly for the other edges, and while records can't be signed.
REPORT_PAUSE_S = 1.0
# The lifetime of the TXT records with which edges obtain automatic certificates.
CHALLENGE_LIFETIME_MS = 600_000
# A test record and the challenge follow each other within milliseconds, and a name shares its record
# with its wildcard. With any other TTL, a resolver would give the CA the previous text.
CHALLENGE_TTL_S = 0

log = logging.getLogger("gslb.updates")


class UpdateControl(Component):
    """Maintains this edge's copy of the dynamic DNS records, and the serials of all zones.

    A worker verifies the signature of an UPDATE message, and relays it to this component. The
    update is queued, applied in a batch and saved. The worker gets its answer once all workers and
    all other live edges serve the change. Changes made at other edges arrive in their reports.

    The evaluator calls `observe` and `zones` for each new Status, which carries the records to the
    workers.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        evaluate: Callable[[], None],
        members: Members,
        signing: ZoneSigning,
        outdated: Callable[[], str | None],
    ) -> None:
        """Start without records. `prepare` restores the saved ones.

        Args:
            context: The node's context.
            plans: Provides the current configuration.
            publisher: Exchanges messages with the workers.
            evaluate: Computes a new Status at once.
            members: The other nodes.
            signing: Signs the records of signed zones, before the workers get them.
            outdated: Returns why keys can't be trusted now, or None.
        """
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._evaluate = evaluate
        self._members = members
        self._signing = signing
        self._outdated = outdated
        self._signing_digests: Mapping[str, int] = {}

        # The components that this feature adds to an edge's control.
        self.components: tuple[Component, ...] = self, Notifier(context, publisher)

        self._started_at = time.monotonic()
        self._records = DynamicRecords(context.node)
        self._serials = ZoneSerials()
        # The zones whose serials this component assigns.
        self._numbered_zones: Mapping[str, Zone] = {}

        self._views = SecondaryViews(Plan("", 0, {}, {}, {}))
        self._claims = ZoneClaims()
        self._is_incomplete = False
        self._damper = Damper(TransferInputs())
        self._transfers = TransferReport(
            {}, {}, {}, is_isolated=False, started_s=int(context.unix_s())
        )
        self._transfers_json = to_json(self._transfers)
        self._ranked_transfers = [self._transfers]  # with those of the other live edges

        # The host names that have been looked up.
        self._resolved_names: set[str] = set()
        # What the workers should serve, and when it has to be rebuilt.
        self._zones: dict[str, ZoneUpdates] = {}
        self._zones_expire_ms = math.inf

        # The records that wait for the queue, with `Member.ahead_ms`, by edge and value.
        self._unmerged: dict[tuple[str, str], tuple[RecordsByKey, int]] = {}
        self._shared = SharedRecords()
        # This event is set when the records have changed since `_shared` was updated.
        self._report_outdated = asyncio.Event()
        # This event wakes the updates that wait for other edges, when their records arrive.
        self._arrived = asyncio.Event()
        # Of all updates that wait for the workers, only the holder of this lock polls.
        self._poll_lock = asyncio.Lock()

        self._reader = UpdateReader(Plan("", 0, {}, {}, {}))
        # Maps the MAC of each recent update to its source address and the future for its RCODE.
        self._recent_updates: dict[bytes, tuple[str, asyncio.Future[int]]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._queue = UpdateQueue(self._stage, self._commit)
        # The changes that are being saved. They are neither served nor reported yet.
        self._staged: list[DynamicRecord] = []

        if context.role == "edge":
            members.watch(self._on_zones_changed, SERIALS, TRANSFERS)
            for key in (UPDATES, SNAPSHOT):
                members.watch(partial(self._on_records_changed, key), key)

    async def prepare(self) -> None:
        """Restore the records from before a restart, and subscribe to the workers' messages."""
        self._context.directory.restore("dns-updates", self._restore)
        self._publisher.on(DnsUpdate, self._receive_update)
        self._publisher.on(LostUpdates, self._receive_lost_updates)

    def _restore(self, document: JsonObject) -> None:
        saved = from_json(SavedZones, document)
        self._serials.restore(saved.serials)
        self._records.restore(saved.records, *self._context.clock.resume(document))
        if transfers := TRANSFERS.parse(saved.transfers):
            self._damper = Damper(agreed([transfers]))
            self._offer_inputs(is_isolated=False)
            self._read_edges(time.monotonic())

        self._rebuild_zones()
        self._report_outdated.set()

    def configure(self, plan: Plan) -> None:
        self._reader = UpdateReader(plan)
        self._views = SecondaryViews(plan)
        self._claims.configure(plan.zones)
        self._damper.hurry()

        # Without a store, only the zones that have secondaries get their serials from here.
        self._numbered_zones = plan.zones if self._plans.config.state.redis else self._views.zones
        edges = sorted({*self._plans.config.edges, self._context.node})
        self._serials.position = edges.index(self._context.node), len(edges)

        # Force a rebuild, so that the next Status has the serials of the new zones.
        self._zones_expire_ms = 0

    def observe_claims(
        self, claims: Mapping[str, Claims], namespaces: NamespacesByName, *, is_incomplete: bool
    ) -> None:
        """Update the claimed names of the zones that are signed or have secondaries.

        While its knowledge `is_incomplete`, an edge transfers no zone. For example, secondaries
        would lose all claimed names while a new edge waits for its first claims.
        """
        if is_incomplete != self._is_incomplete:
            self._is_incomplete = is_incomplete
            self._claims.take_all()
            self._zones_expire_ms = 0
        signed = self._signing.signed_claims()
        if self._claims.observe(claims, namespaces, signed, self._context.unix_s()):
            self._zones_expire_ms = 0

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for zone, namespaces in self._claims.full_namespaces.items():
            yield claims_not_in_zone(zone, namespaces)

    def has_serials(self) -> bool:
        """Whether the serials of all zones are known, from disk or from another edge.

        Otherwise they are assigned anew, and all secondaries fetch all zones. What secondaries
        receive depends on the other edges, so for their zones the disk is not enough.
        """
        config = self._plans.config
        serials = self._serials
        is_standalone = not config.state.redis or config.edges.keys() <= {self._context.node}
        is_saved = self._numbered_zones.keys() <= serials.own.keys() and not self._views.zones
        edges = self._members.of_region("", time.monotonic())
        has_received = any(edge.get(SERIALS) for edge in edges)
        is_complete = all(edge.has_values for edge in edges)
        return is_standalone or (has_received and is_complete) or is_saved

    def observe(
        self, status: Status, names: Mapping[str, ResolvedName], now: float, *, is_isolated: bool
    ) -> None:
        """Update the inputs of zone transfers. Call `observe_claims` first.

        Args:
            status: The next Status, with its health states and the addresses of ALIAS targets.
            names: All host names that this node resolves.
            now: The time on the monotonic clock.
            is_isolated: Whether this edge reaches no region.
        """
        if not self._views.zones:
            return

        aliases = {
            name: AliasTarget(status.aliases[name], names[name].has_failed)
            for name in self._views.alias_targets & status.aliases.keys()
        }
        self._damper.observe(status, aliases, now)
        is_new = self._offer_inputs(is_isolated=is_isolated)
        edges_changed = self._read_edges(now)
        before = self._resolved_names
        self._resolved_names = {name for name, resolved in names.items() if resolved.was_looked_up}

        signing_digests = self._signing.transfer_digests()
        is_signed_anew = signing_digests != self._signing_digests
        self._signing_digests = signing_digests

        if is_new or edges_changed or is_signed_anew or self._resolved_names != before:
            self._rebuild_zones(save=is_new)
            self._members.own_changed.send()

    def _offer_inputs(self, *, is_isolated: bool) -> bool:
        """Share this edge's inputs of zone transfers, and return whether they have changed."""
        inputs = self._damper.inputs
        report = TransferReport(
            inputs.states,
            inputs.addresses,
            inputs.aliases,
            is_isolated,
            self._transfers.started_s,
            inputs.held,
        )
        if report == self._transfers:
            return False
        self._transfers = report
        self._transfers_json = to_json(report)
        return True

    def zones(self) -> Mapping[str, ZoneUpdates]:
        """Return what the workers should serve. It is the same object until it changes."""
        if self._context.now_ms() >= self._zones_expire_ms:
            self._rebuild_zones()
        return self._zones

    def _rebuild_zones(self, *, save: bool = False) -> None:
        """Recompute the records and serials that the workers should serve.

        The state is saved if `save` is true, or if a serial has changed.
        """
        now_ms = self._context.now_ms()
        self._records.purge(now_ms)
        zones, self._zones_expire_ms = self._records.zones(now_ms)
        zones = self._claims.add_to(zones)

        if self._views.zones and not self._is_incomplete:
            self._views.set_claims(self._claims.for_secondaries)
            zones = self._views.add_to(
                zones, agreed(self._ranked_transfers), self._resolved_names, self._signing_digests
            )

        if self._numbered_zones:
            numbered, is_new = self._serials.number(
                self._numbered_zones, zones, int(self._context.unix_s())
            )
            zones = numbered if self._plans.config.state.redis else zones | numbered
            save = save or is_new

        # Keep the same object if nothing has changed, because callers compare it by identity.
        if zones != self._zones:
            self._zones = zones
        if save:
            self._save()

    # Updates

    def _receive_update(self, slot: int, update: DnsUpdate) -> None:
        """Handle an update that a worker has verified. The worker limits the rate of each key."""
        if len(self._tasks) < TASKS_MAX:
            self._start_task(self._process_update(slot, update))
        else:
            self._send_answer(slot, DnsUpdateAnswer(update.mac, SERVFAIL))

    def _send_answer(self, slot: int, answer: DnsUpdateAnswer) -> None:
        """Send an answer to the worker in `slot`.

        A worker that lacks the latest Status can't get it yet, so it is sent again later.
        """
        if not self._publisher.send_to(slot, answer) and slot in self._publisher.slots:
            self._start_task(self._resend_answer(slot, answer))

    async def _resend_answer(self, slot: int, answer: DnsUpdateAnswer) -> None:
        for _ in range(RESENDS_MAX):
            await asyncio.sleep(RESEND_S)
            if self._publisher.send_to(slot, answer):
                return

    def _start_task(self, work: Coroutine[Any, Any, None]) -> None:
        task = run_once("a dynamic update", work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _process_update(self, slot: int, update: DnsUpdate) -> None:
        """Apply an update, and send the result to the worker that has relayed it."""
        result = SERVFAIL
        reason = ""
        try:
            result = await self._apply_once(update)
        except WireError as error:
            result = error.rcode
            reason = str(error)
        finally:
            # Always answer the worker. After an unexpected exception, the result is SERVFAIL.
            self._send_answer(slot, DnsUpdateAnswer(update.mac, result, reason))

    def _receive_lost_updates(self, _: int, lost: LostUpdates) -> None:
        """Mark updates as failed that may have crashed the previous control process.

        If a client repeats one of them, it gets SERVFAIL, and the update isn't applied again.
        """
        for mac, source in lost.sources.items():
            if mac not in self._recent_updates:
                self._remember(mac, source).set_result(SERVFAIL)

    def _remember(self, mac: bytes, source: str) -> asyncio.Future[int]:
        """Record the first source of an update, and return the future for its RCODE."""
        if len(self._recent_updates) >= KNOWN_MAX:
            del self._recent_updates[next(iter(self._recent_updates))]
        result = asyncio.get_running_loop().create_future()
        self._recent_updates[mac] = source, result
        return result

    async def _apply_once(self, update: DnsUpdate) -> int:
        """Apply an update, and return its RCODE. A client that repeats it gets the same result.

        Raises:
            WireError: The update has failed, or is a replay from another source.
        """
        if reason := self._outdated():
            raise WireError(reason, REFUSED)
        if update.mac in self._recent_updates:
            first_source, result = self._recent_updates[update.mac]

            # A retransmission gets the original result. The same signed message from another
            # address is treated as a replay.
            if update.source == first_source:
                return await result
            raise WireError("a replay", BADTIME)

        result = self._remember(update.mac, update.source)
        rcode = SERVFAIL
        try:
            await self._apply_and_replicate(update)
            rcode = NOERROR
        except WireError as error:
            rcode = error.rcode
            raise
        finally:
            result.set_result(rcode)
        return rcode

    async def _apply_and_replicate(self, update: DnsUpdate) -> None:
        """Apply the changes, and wait until they are served. Raises WireError."""
        changed = await self._queue.submit(update)
        if not changed:
            return

        text = f"{counted(len(changed), 'record')} of {update.zone} changed"
        emit(log, "zone", update.zone, "updated", text, author=update.key, level=logging.INFO)

        await self._wait_until_served(changed)

    async def _wait_until_served(self, changed: Sequence[DynamicRecord]) -> None:
        """Wait until all workers and all live edges serve these records. Raises WireError."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                await self._wait_for_signatures(changed[0].zone)
                await self._wait_for_workers()
                await self._wait_for_edges(changed)
        except TimeoutError:
            behind = ", ".join(self._lagging_edges(changed)) or "all workers"
            raise WireError(
                f"it is not served yet by {behind}, after {PATIENCE_S:g} s", SERVFAIL
            ) from None

    def _stage(self, updates: Iterable[DnsUpdate]) -> list[Outcome]:
        """Compute the changes of a batch of updates, and begin to save them."""
        zones = dict(self.zones())
        previous_entries = dict(self._records.entries)
        outcomes: list[Outcome] = []

        for update in updates:
            try:
                changed = self._apply(update, zones)
            except WireError as error:
                outcomes.append(error)
                continue
            outcomes.append(changed)

            # Later updates in the batch must see this change.
            if changed:
                zones[update.zone] = self._records.peek(update.zone, self._context.now_ms())

        entries = self._records.entries.items()
        self._staged = [one for key, one in entries if one is not previous_entries.get(key)]
        if self._staged:
            self._records.roll_back(previous_entries)
            self._save()
        return outcomes

    async def _commit(self) -> bool:
        """Serve the staged changes once they are on disk. Return False if they are discarded."""
        if not self._staged:
            return True
        is_saved = await self._context.directory.wait_until_saved("dns-updates")
        staged, self._staged = self._staged, []
        with self._queue.counted():
            if is_saved:
                self._records.merge_entries(staged, self._context.now_ms())
                self._rebuild_zones()
                self._publish_records()
            else:
                self._save()  # or else a retry would write them
        return is_saved

    def _apply(self, update: DnsUpdate, zones: Mapping[str, ZoneUpdates]) -> list[DynamicRecord]:
        """Change the records in memory, and return the changed ones. Raises WireError."""
        key, changes = self._reader.read(update.message, update.zone, update.key, zones)
        if self._records.is_replay(update.zone, changes, update.signed_s):
            raise WireError("a replay", BADTIME)
        if not changes:
            return []
        self._check_signing_limit(update.zone, changes, zones.get(update.zone, ZoneUpdates()))

        changed = self._records.change(
            update.zone,
            changes,
            lifetime_ms=int(key.lifetime_s * 1000),
            signed_s=update.signed_s,
            now_ms=self._context.now_ms(),
        )

        # There were changes to make, so an empty result means that a limit has refused them.
        if not changed:
            raise WireError(
                f"the cluster would exceed its limit of {RECORDS_MAX} dynamic records, or of their "
                "total size: delete records after use, or shorten `lifetime` in `updates`",
                REFUSED,
            )
        return changed

    def _check_signing_limit(self, zone: str, changes: list[Change], served: ZoneUpdates) -> None:
        """Raise WireError if the new names of an update need too many signatures."""
        added = {change.owner for change in changes if change.ttl_s is not None}
        new_names = [name for name in added if name not in served.names]
        if new_names and not self._signing.has_room_for(zone, chain(served.names, new_names)):
            raise WireError(
                f"the zone would exceed its limit of {COPY_SIGNATURES_MAX} signatures for names "
                "below wildcards: delete records after use, or shorten `lifetime` in `updates`",
                REFUSED,
            )

    def _save(self) -> None:
        """Write the records, including the staged ones, and the serials to the state directory."""
        records = dict(self._records.entries)
        for record in self._staged:
            if record.stamp >= records.get(record.key, record).stamp:
                records[record.key] = record
        saved = SavedZones(
            records=[record.row for record in records.values()],
            serials=self._serials.own,
            transfers=self._transfers_json,
        )
        document = json_fields(saved) | self._context.clock.mark()
        self._context.directory.save("dns-updates", document)

    def _publish_records(self) -> None:
        """Publish the records to the workers, and then to the other edges."""
        self._evaluate()
        self._report_outdated.set()

    async def _wait_for_signatures(self, zone: str) -> None:
        """Wait until the current records of a zone are signed, if they must be. Raises WireError."""
        if await self._signing.catch_up({zone}):
            raise WireError("it can't be signed; see `gslb status`", SERVFAIL)

    async def _wait_for_workers(self) -> None:
        """Wait until all DNS workers have the current Status."""
        publisher = self._publisher
        rows = self._context.scoreboard.rows
        wanted = publisher.number
        slots = [slot for slot in publisher.slots if rows[slot].serves == DNS]

        async with self._poll_lock:
            while not all(
                wanted <= rows[slot].header[STATUS_NUMBER] <= publisher.number for slot in slots
            ):
                await asyncio.sleep(POLL_S)

    async def _wait_for_edges(self, records: Sequence[DynamicRecord]) -> None:
        """Wait until all other edges serve these records.

        After its start, an edge first has to receive the reports of the others.
        """
        is_discovering = partial(self._members.is_discovering, self._started_at)
        while is_discovering(time.monotonic()) or self._lagging_edges(records):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RECHECK_S):
                    await self._arrived.wait()

    def _lagging_edges(self, records: Sequence[DynamicRecord]) -> list[str]:
        """Return the edges that lack these records. One that is stopping may never confirm them."""
        return [
            edge.node
            for edge in self._members.of_region("", time.monotonic())
            if edge.is_signed and not edge.has_left
            if not all(confirms(one, edge.get(UPDATES), edge.get(SNAPSHOT)) for one in records)
        ]

    # The challenges of automatic certificates

    async def add_challenge(self, zone: str, owner: str, text: str) -> None:
        """Add a TXT record, and wait until all live edges serve it. Raises WireError."""
        changed = self._change_challenge(zone, owner, text, CHALLENGE_TTL_S)
        if not changed:
            raise WireError(f"there are already {RECORDS_MAX} dynamic records", REFUSED)
        await self._wait_until_served(changed)

    def remove_challenge(self, zone: str, owner: str, text: str) -> None:
        """Delete such a record. After a crash, it expires by itself."""
        self._change_challenge(zone, owner, text, None)

    def _change_challenge(
        self, zone: str, owner: str, text: str, ttl_s: int | None
    ) -> list[DynamicRecord]:
        rdata = bytes([len(text)]) + text.encode()
        changed = self._records.change(
            zone,
            [Change(encode_name(f"{owner}."), TXT, rdata, ttl_s)],
            lifetime_ms=CHALLENGE_LIFETIME_MS,
            signed_s=int(self._context.unix_s()),
            now_ms=self._context.now_ms(),
        )
        self._rebuild_zones(save=True)
        self._publish_records()
        return changed

    # Replication between edges

    async def run(self) -> None:
        """Report the records whenever all workers serve a new version of them."""
        while True:
            await self._report_outdated.wait()
            self._report_outdated.clear()

            # Copy the records before waiting, so that the report contains nothing that the workers
            # don't serve yet.
            records = [*self._records.entries.values()]
            zones = {record.zone for record in records}
            unsigned = await self._signing.catch_up_unless_stalled(zones)
            if unsigned:
                records = [record for record in records if record.zone not in unsigned]
                self._report_outdated.set()
            await self._wait_for_workers()
            with self._queue.counted():
                is_snapshot = self._shared.update(by_key(records), self._context.now_ms())
            self._members.own_changed.send()
            if unsigned or is_snapshot:
                await asyncio.sleep(REPORT_PAUSE_S)

    def report(self) -> Mapping[str, object]:
        report = {
            UPDATES.name: self._shared.changes,
            SNAPSHOT.name: self._shared.snapshot,
            SERIALS.name: self._serials.own,
            TRANSFERS.name: self._transfers_json if self._views.zones else None,
        }
        return {name: value for name, value in report.items() if value}

    def _on_records_changed(self, key: ReportField[RecordsByKey], member: Member) -> None:
        # Without signatures, anybody who can write to Redis could get certificates for the zones.
        if member.is_signed and not member.region:
            self._unmerged[member.node, key.name] = member.get(key), member.ahead_ms
            self._queue.merge_soon(self._merge_reports)
            self._arrived.set()
            self._arrived.clear()

    def _on_zones_changed(self, _: Member) -> None:
        if self._read_edges(time.monotonic()):
            self._queue.merge_soon(self._merge_reports)

    def _read_edges(self, now: float) -> bool:
        """Read the serials and transfer inputs of all edges, and return whether they have changed.

        Serials need no signature: they have limits that make a forged one harmless.
        """
        edges = [member for member in self._members.known.values() if not member.region]
        reports = {self._context.node: self._transfers}
        for edge in edges:
            if edge.is_signed and edge.is_alive(now) and (report := edge.get(TRANSFERS)):
                reports[edge.node] = report
        before = self._ranked_transfers
        order = ranked(reports, lambda node: reports[node].rank)
        self._ranked_transfers = [reports[node] for node in order]

        serials = {edge.node: edge.get(SERIALS) for edge in edges}
        silent = {edge.node for edge in edges if not edge.is_alive(now)}
        return self._serials.observe(serials, silent) or self._ranked_transfers != before

    def _merge_reports(self) -> None:
        """Merge the latest reports, and serve what has changed. This costs as much as a batch."""
        changed = False
        now_ms = self._context.now_ms()
        while self._unmerged:
            _, (received, ahead_ms) = self._unmerged.popitem()
            records = self._records.well_formed(received.values())
            changed = self._records.merge_entries(records, now_ms, now_ms + ahead_ms) or changed

        before = self._zones
        self._rebuild_zones(save=changed)
        if changed or self._zones is not before:
            self._publish_records()

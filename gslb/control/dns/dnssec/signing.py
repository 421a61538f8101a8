"""Keeps the signed zones of an edge signed, and passes the signatures to its workers.

There are three kinds of work. Each has its own signer process, so that none waits for another:

- Static: the configuration. A reload waits for it, which takes seconds for a large zone.
- Dynamic: the keys, the serial, dynamic records and resolved addresses. Workers keep the previous
  content until the new one is signed, which takes milliseconds.
- Combinations of addresses, for the current health. Nothing waits for them.

If a signer fails, the workers keep what they have, until it expires.
"""

import asyncio
import contextlib
import logging
import math
import time
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from gslb.common.tasks import keep_running
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.dns.dnssec.cache import SignatureCache
from gslb.control.dns.dnssec.content import ContentInputs, SignedPlan
from gslb.control.dns.dnssec.keys import DnssecKeys
from gslb.control.dns.dnssec.problems import signing_problem
from gslb.control.dns.dnssec.rrsets import ZoneSource
from gslb.control.dns.dnssec.signer_process import SignerProcess
from gslb.control.dns.dnssec.validity import (
    DAY_S,
    dynamic_to_serve,
    is_due,
    keys_after,
    static_to_serve,
)
from gslb.control.dns.dnssec.wildcard_copies import CopyCosts
from gslb.control.health.target_names import TargetNames
from gslb.control.plans.component import Plans
from gslb.edge.dns.claimed_names import SignedClaims
from gslb.errors import ConfigError, ConfigProblem, SigningError
from gslb.model import Plan, Status, ZoneUpdates
from gslb.model.dnssec import (
    DynamicContent,
    DynamicSignatures,
    Signatures,
    StaticSignatures,
    ZoneKeys,
)
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import NewSignatures
from gslb.runtime.publisher import Publisher
lazy from gslb.control.dns.dnssec.combinations import (
    COMBINATIONS_MAX,
    ClientClasses,
    has_limit,
    health_for_combinations,
)
lazy from gslb.control.dns.dnssec.jobs import (
    OpenZone,
    SignCombinations,
    SignDynamic,
    SigningTerms,
    SignStatic,
)

CHECK_INTERVAL_S = 1.0
RETRY_S = 5.0  # the pause before a job that has failed is tried again
# A node that starts waits this long for the signer. Then it serves the zones that it can.
START_WAIT_S = 5.0
DYNAMIC_TIMEOUT_S = 120.0
# If a round of dynamic jobs takes longer, the other zones' records are reported without it.
STALLED_S = 5.0
# The longest pause of the dynamic work, if a reload hangs or fails after it has read the content.
PAUSE_MAX_S = 10.0
PAUSE_POLL_S = 0.01
BULK_TIMEOUT_S = 1800.0  # a million records take a few minutes of CPU time
BULK_NICENESS = 5
# While a signer works through many zones, the workers get its results at this interval.
PUBLISH_INTERVAL_S = 1.0

log = logging.getLogger("gslb.dnssec")


@dataclass(slots=True)
class _Work:
    """The state of one kind of work for one zone.

    Attributes:
        previous: Its last signatures, possibly of another version, for the signer to reuse.
        saved: Those that are in the cache for this version.
        error: Why its last job has failed, or "".
        retry_at: The earliest time for the next job, on the monotonic clock.
    """

    previous: Signatures | None = None
    saved: Signatures | None = None
    error: str = ""
    retry_at: float = 0.0


@dataclass(slots=True)
class _ZoneState:
    """One version of a signed zone.

    Attributes:
        last_keys: They stay in use if DnssecKeys has none.
        wanted: The content that should be served; None without keys.
        combined_for: The inputs for which the combinations were last signed.
        incomplete: The services whose combinations were not all signed then.
    """

    source: ZoneSource
    cache: SignatureCache
    copy_costs: CopyCosts
    static: StaticSignatures | None = None
    dynamic: DynamicSignatures | None = None
    last_keys: ZoneKeys | None = None
    wanted: DynamicContent | None = None
    combined_for: object = None
    incomplete: list[str] = field(default_factory=list)
    static_work: _Work = field(default_factory=_Work)
    dynamic_work: _Work = field(default_factory=_Work)
    combination_work: _Work = field(default_factory=_Work)

    @property
    def name(self) -> str:
        return self.source.zone.origin

    @property
    def size_bytes(self) -> int:
        return len(self.source.zone.image.data)

    @property
    def error(self) -> str:
        if self.wanted is None:
            return "it has no usable key; see `gslb dnssec status`"
        return self.static_work.error or self.dynamic_work.error or self.combination_work.error

    @property
    def is_current(self) -> bool:
        """Whether the wanted content is signed."""
        return self.dynamic is not None and self.dynamic.content == self.wanted

    @property
    def tables(self) -> list[Signatures]:
        """All its signatures, or none unless the zone can be served with them."""
        if self.static is None or self.dynamic is None:
            return []
        if self.static.signatures.dnskey not in self.dynamic.content.keys.dnskeys:
            return []
        tables = (self.static.signatures, self.dynamic.signatures, self.static.combinations)
        return [table for table in tables if table is not None]


class ZoneSigning(Component):
    """Runs the signer whenever a signed zone changes, or its signatures are due.

    The evaluator passes each Status through `with_signatures`, and the rollout calls `sign_config`
    before it applies a configuration.

    Args:
        context: The node's context.
        plans: Provides the current Plan.
        publisher: Sends the static signatures to the workers.
        keys: Decides which keys sign.
        names: Resolves ALIAS targets and the host names of regions.
        updates: Returns the dynamic records and the serials of all zones.
        evaluate: Computes a new Status at once.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        keys: DnssecKeys,
        names: TargetNames,
        updates: Callable[[], Mapping[str, ZoneUpdates]],
        evaluate: Callable[[], None],
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._keys = keys
        self._names = names
        self._updates = updates
        self._evaluate = evaluate

        self._plan = SignedPlan(Plan("", 0, {}, {}, {}))
        self._zones: dict[str, _ZoneState] = {}  # by name
        # The zones of the configuration that is about to be applied.
        self._next_zones: dict[str, _ZoneState] = {}
        self._inputs: ContentInputs | None = None
        self._published: dict[str, StaticSignatures] = {}

        self._static_signer = SignerProcess(BULK_TIMEOUT_S, BULK_NICENESS)
        self._dynamic_signer = SignerProcess(DYNAMIC_TIMEOUT_S)
        self._combination_signer = SignerProcess(BULK_TIMEOUT_S, BULK_NICENESS)
        self._open_versions: set[str] = set()  # those that the dynamic signer was given
        self._tasks: list[asyncio.Task[None]] = []
        self._content_changed = asyncio.Event()
        self._round: asyncio.Future[set[str]] | None = None  # see `_next_round`
        self._round_stalls_at = math.inf
        self._paused_until = -math.inf  # see `_wait_for_reload`
        self._has_started = asyncio.Event()

    async def prepare(self) -> None:
        """Load the signatures from before a restart."""
        for name, source in SignedPlan(self._plans.plan).sources.items():
            self._next_zones[name] = await asyncio.to_thread(self._restore, source)

    def _restore(self, source: ZoneSource) -> _ZoneState:
        zone = self._new_state(source)
        version, static = zone.cache.load_static()
        if static is not None:
            zone.static_work.previous = static.signatures
            if version == source.version:
                zone.static = static
                zone.static_work.saved = static.signatures
        version, dynamic = zone.cache.load_dynamic()
        if dynamic is not None:
            zone.dynamic_work.previous = dynamic.signatures
            zone.last_keys = dynamic.content.keys
            if version == source.version:
                zone.dynamic = dynamic
                zone.dynamic_work.saved = dynamic.signatures
        return zone

    def _new_state(self, source: ZoneSource) -> _ZoneState:
        cache = SignatureCache(self._context.cache, source.zone.origin)
        return _ZoneState(source, cache, CopyCosts(source))

    def _state_for(self, source: ZoneSource) -> _ZoneState:
        """Return the state of this version of a zone. A new one reuses the current signatures."""
        current = self._zones.get(source.zone.origin)
        for zone in (current, self._next_zones.get(source.zone.origin)):
            if zone is not None and zone.source.version == source.version:
                return zone
        zone = self._new_state(source)
        if current is not None:
            zone.last_keys = current.last_keys
            zone.static_work.previous = current.static_work.previous
            zone.dynamic_work.previous = current.dynamic_work.previous
            zone.combination_work.previous = current.combination_work.previous
        return zone

    def configure(self, plan: Plan) -> None:
        self._plan = SignedPlan(plan)
        self._zones = {name: self._state_for(source) for name, source in self._plan.sources.items()}
        self._next_zones = {}
        self._inputs = None
        self._paused_until = -math.inf
        self._publish_static()
        if self._zones and not self._tasks:
            self._tasks = [
                keep_running("static signatures", self._keep_static_signed),
                keep_running("dynamic signatures", self._keep_dynamic_signed),
                keep_running("signatures of combinations", self._keep_combinations_signed),
            ]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for signer in (self._static_signer, self._dynamic_signer, self._combination_signer):
            await signer.close()

    # For the evaluator, the rollout and dynamic updates

    async def wait_for_start(self) -> None:
        """Wait until the signer has caught up with the time in which the node was off."""
        if self._zones:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(START_WAIT_S):
                    await self._has_started.wait()

    def waiting_for(self) -> str | None:
        unsigned = [name for name in self._zones if (self.expires_s(name) or 0) <= self._now_s()]
        # A zone that can't be signed must not keep the edge from serving the others.
        if unsigned and not self._has_started.is_set():
            return f"the signatures of {some_names(unsigned)}"
        return None

    def with_signatures(self, status: Status) -> Status:
        """Add the signatures to a Status, and hold back the updates that aren't signed yet."""
        if not (self._zones or self._next_zones or status.signatures):
            return status
        self._update_wanted()
        updates = dict(status.updates)
        for name, zone in self._zones.items():
            updates[name] = zone.dynamic.content.updates if zone.dynamic else ZoneUpdates()
        # Signatures expire at once if the clock jumps, and the loops may all be waiting for a job.
        now_s = self._now_s()
        if any(static_to_serve(static, now_s) != static for static in self._published.values()):
            self._publish_static()
        return replace(status, updates=updates, signatures=self._dynamic_signatures())

    def _dynamic_signatures(self) -> dict[str, DynamicSignatures]:
        now_s = self._now_s()
        return {
            zone.source.version: dynamic_to_serve(zone.dynamic, now_s)
            for zone in (*self._zones.values(), *self._next_zones.values())
            if zone.dynamic is not None
        }

    async def sign_config(self, config: Config) -> None:
        """Sign the changed zones of a new configuration, and send the result to the workers.

        Raises:
            ConfigError: The configuration must not be applied.
        """
        if self._context.role != "edge":
            return
        keys = await self._keys.for_config(config)
        if not any(section.dnssec for section in config.zones.values()):
            return
        plan = SignedPlan(await self._plans.draft(config))
        zones = {name: self._state_for(source) for name, source in plan.sources.items()}
        changed = {name: zone for name, zone in zones.items() if zone is not self._zones.get(name)}
        keys = _with_last_keys(keys, changed)

        # A reload has its own signer, so that it doesn't wait for a renewal.
        signer = SignerProcess(BULK_TIMEOUT_S, BULK_NICENESS)
        try:
            for name, zone in changed.items():
                with self._refusing(name):
                    if name not in keys:
                        raise SigningError(zone.error)
                    await self._sign_static(signer, zone, keys[name])
            # The dynamic content is read only now, because it may have changed meanwhile.
            contents = plan.contents(self._read_inputs(plan, keys))
            if changed:
                self._paused_until = time.monotonic() + PAUSE_MAX_S
            for name, zone in changed.items():
                with self._refusing(name):
                    await self._sign_dynamic(signer, zone, contents[name])
        finally:
            await signer.close()
        self._next_zones = changed
        self._publish()

    @contextlib.contextmanager
    def _refusing(self, zone: str) -> Iterator[None]:
        try:
            yield
        except SigningError as error:
            folder = str(self._context.config_directory)
            text = f"the zone can't be signed: {error}"
            raise ConfigError([ConfigProblem(folder, 0, f"zones.{zone}", text)]) from None

    async def catch_up(self, zones: set[str]) -> set[str]:
        """Wait until the current content of these zones is signed. Return those that have failed."""
        if zones.isdisjoint(self._zones):
            return set()
        # A caller with a timeout must not cancel the job, which others wait for, too.
        return zones & await asyncio.shield(self._next_round())

    async def catch_up_unless_stalled(self, zones: set[str]) -> set[str]:
        """Like `catch_up`, but while the signer hangs, all signed zones fail at once."""
        if zones.isdisjoint(self._zones):
            return set()
        result = self._next_round()
        while not result.done() and time.monotonic() < self._round_stalls_at:
            await asyncio.wait([result], timeout=CHECK_INTERVAL_S)
        return zones.intersection(result.result() if result.done() else self._zones)

    def has_room_for(self, zone: str, names: Iterable[bytes]) -> bool:
        """Whether a zone may have dynamic records at all these names: see wildcard_copies.py."""
        return zone not in self._zones or self._zones[zone].copy_costs.allows(names)

    def signed_claims(self) -> dict[str, SignedClaims]:
        """Return the claimed names that are signed, by zone."""
        return {
            name: SignedClaims(
                zone.dynamic.content.updates.claimed if zone.dynamic else frozenset(),
                zone.copy_costs.per_claimed_name,
            )
            for name, zone in self._zones.items()
        }

    def transfer_digests(self) -> dict[str, int]:
        """Return a number for each zone that changes when secondaries must fetch it again.

        That is when its keys change, and once a day for the renewed signatures.
        """
        digests = {}
        for name, zone in self._zones.items():
            # The secondaries are no part of the version, so `zone.source` may have older ones.
            if self._plan.sources[name].zone.secondaries and zone.static and zone.dynamic:
                keys = zone.dynamic.content.keys
                signers = [key.dnskey for key in (keys.zone_key, *keys.key_set_keys)]
                published = (keys.dnskeys, keys.cds, keys.cdnskeys, keys.ttl_s)
                state = (published, signers, zone.static.signatures.dnskey, self._now_s() // DAY_S)
                digests[name] = zlib.crc32(repr(state).encode())
        return digests

    # For key management

    def served_keys(self, name: str) -> ZoneKeys | None:
        """Return the keys with which all of a zone is signed; None while they are changing."""
        zone = self._zones.get(name)
        if zone is None or zone.dynamic is None:
            return None
        keys = zone.dynamic.content.keys
        return keys if {table.dnskey for table in zone.tables} == {keys.zone_key.dnskey} else None

    def expires_s(self, name: str) -> int | None:
        """Return the Unix time at which the first signature of a zone expires, if it has any."""
        tables = self._zones[name].tables if name in self._zones else ()
        return min((table.expires_s for table in tables), default=None)

    def max_ttl_s(self, name: str) -> int:
        """Return the longest TTL among the signed records of a zone."""
        tables = self._zones[name].tables if name in self._zones else ()
        return max((table.max_ttl_s for table in tables), default=0)

    # What all kinds of work share

    def _now_s(self) -> int:
        return int(self._context.unix_s())

    def _read_inputs(self, plan: SignedPlan, keys: Mapping[str, ZoneKeys]) -> ContentInputs:
        aliases = self._names.alias_addresses(plan.alias_targets)
        addresses = {region.name: self._names.addresses(region) for region in plan.regions}
        return ContentInputs(keys, self._updates(), aliases, addresses)

    def _update_wanted(self) -> None:
        """Find out what each zone should serve now."""
        inputs = self._read_inputs(self._plan, _with_last_keys(self._keys.current(), self._zones))
        if inputs == self._inputs:
            return
        self._inputs = inputs
        for name, content in self._plan.contents(inputs).items():
            self._zones[name].wanted = content
            self._zones[name].last_keys = content.keys
        self._content_changed.set()

    @contextlib.contextmanager
    def _attempt(self, zone: _ZoneState, work: _Work) -> Iterator[None]:
        """Record whether a job succeeds, and log a new error."""
        try:
            yield
        except SigningError as error:
            if str(error) != zone.error:
                log.error("%s can't be signed: %s", zone.name, error)
            work.error = str(error)
            work.retry_at = time.monotonic() + RETRY_S
        else:
            work.error = ""

    def _publish_static(self) -> None:
        now_s = self._now_s()
        signatures = {
            zone.source.version: static_to_serve(zone.static, now_s)
            for zone in (*self._zones.values(), *self._next_zones.values())
            if zone.static is not None
        }
        if signatures != self._published:
            self._published = signatures
            self._publisher.renew(NewSignatures(signatures))

    def _publish(self) -> None:
        self._publish_static()
        self._evaluate()

    # Static signatures

    async def _keep_static_signed(self) -> None:
        while True:
            self._update_wanted()
            published_at = time.monotonic()
            # Small zones come first, so that a new edge soon serves most of them.
            for zone in sorted(self._zones.values(), key=lambda zone: zone.size_bytes):
                await self._renew_static(zone)
                if time.monotonic() - published_at > PUBLISH_INTERVAL_S:
                    self._publish_static()
                    published_at = time.monotonic()
            self._publish_static()
            await self._static_signer.close()
            if not self._has_started.is_set():
                await self.catch_up(set(self._zones))
                self._has_started.set()
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _renew_static(self, zone: _ZoneState) -> None:
        work = zone.static_work
        if zone.wanted is not None and time.monotonic() >= work.retry_at:
            keys = zone.wanted.keys
            with self._attempt(zone, work):
                if not zone.static or is_due(zone.static.signatures, keys.zone_key, self._now_s()):
                    await self._sign_static(self._static_signer, zone, keys)

        if zone.static is not None and work.saved is not zone.static.signatures:
            work.saved = zone.static.signatures
            await asyncio.to_thread(zone.cache.save_static, zone.source.version, zone.static)

    async def _sign_static(self, signer: SignerProcess, zone: _ZoneState, keys: ZoneKeys) -> None:
        started_at = time.monotonic()
        terms = SigningTerms(zone.name, keys, zone.static_work.previous, self._now_s())
        static = await signer.run(SignStatic(terms, zone.source))
        zone.static = replace(static, combinations=zone.combination_work.previous)
        zone.static_work.previous = static.signatures
        self._content_changed.set()
        log.info("signed %s in %.1f s", zone.name, time.monotonic() - started_at)

    # Dynamic signatures

    def _next_round(self) -> asyncio.Future[set[str]]:
        """Request a round of dynamic jobs, and return the future for the zones that fail in it."""
        if self._round is None:
            self._round = asyncio.get_running_loop().create_future()
        self._content_changed.set()
        return self._round

    async def _keep_dynamic_signed(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_INTERVAL_S):
                    await self._content_changed.wait()
            self._update_wanted()
            result = self._next_round()
            self._round = None
            self._content_changed.clear()

            failed = set(self._zones)
            self._round_stalls_at = time.monotonic() + STALLED_S
            try:
                await self._close_old_versions()
                for name in tuple(self._zones):
                    await self._wait_for_reload()
                    if name not in self._zones or await self._renew_dynamic(self._zones[name]):
                        failed.discard(name)
                if self._publisher.status.signatures != self._dynamic_signatures():
                    self._evaluate()
            finally:
                self._round_stalls_at = math.inf
                result.set_result(failed)

    async def _wait_for_reload(self) -> None:
        """Wait while a reload has read the dynamic content, but isn't applied yet.

        An update that was confirmed in that time would vanish when the new version takes over.
        """
        while time.monotonic() < self._paused_until:
            await asyncio.sleep(PAUSE_POLL_S)
            self._update_wanted()

    async def _close_old_versions(self) -> None:
        """Replace the signer after a reload, because it keeps the zones that it has opened."""
        versions = {zone.source.version for zone in self._zones.values()}
        if not self._open_versions <= versions:
            await self._dynamic_signer.close()
        self._open_versions = versions

    async def _renew_dynamic(self, zone: _ZoneState) -> bool:
        """Sign the wanted content if that is necessary, and return whether it is signed."""
        work = zone.dynamic_work
        if zone.wanted is None or zone.static is None:
            return False
        wanted = replace(zone.wanted, keys=keys_after(zone.static.signatures, zone.wanted.keys))
        if time.monotonic() >= work.retry_at:
            with self._attempt(zone, work):
                if (
                    zone.dynamic is None
                    or zone.dynamic.content != wanted
                    or is_due(zone.dynamic.signatures, wanted.keys.zone_key, self._now_s())
                ):
                    await self._sign_dynamic(self._dynamic_signer, zone, wanted)

        if zone.dynamic is None:
            return False
        if work.saved is not zone.dynamic.signatures:
            work.saved = zone.dynamic.signatures
            await asyncio.to_thread(zone.cache.save_dynamic, zone.source.version, zone.dynamic)
        return zone.dynamic.content == wanted

    async def _sign_dynamic(
        self, signer: SignerProcess, zone: _ZoneState, content: DynamicContent
    ) -> None:
        assert zone.static is not None
        terms = SigningTerms(zone.name, content.keys, zone.dynamic_work.previous, self._now_s())
        job = SignDynamic(terms, zone.source.version, content)
        dynamic = await signer.run(job)
        if dynamic is None:
            await signer.run(OpenZone(zone.source, zone.static.chain))
            dynamic = await signer.run(job)
        if dynamic is None:
            raise SigningError("the signer has ended between two jobs")
        zone.dynamic = dynamic
        zone.dynamic_work.previous = dynamic.signatures

    # Combinations of addresses

    async def _keep_combinations_signed(self) -> None:
        while True:
            for zone in tuple(self._zones.values()):
                if time.monotonic() >= zone.combination_work.retry_at:
                    with self._attempt(zone, zone.combination_work):
                        await self._renew_combinations(zone)
            self._publish_static()
            await self._combination_signer.close()
            await asyncio.sleep(CHECK_INTERVAL_S)

    async def _renew_combinations(self, zone: _ZoneState) -> None:
        """Sign the combinations of a zone if anything has changed that they depend on."""
        if zone.static is None or zone.wanted is None or zone is not self._zones.get(zone.name):
            return
        keys = zone.wanted.keys
        work = zone.combination_work
        steered_names = zone.source.steered_names
        classes = self._client_classes(zone)
        status = health_for_combinations(
            self._publisher.status, zone.wanted, with_states=bool(classes)
        )

        inputs = (status, classes)
        is_outdated = work.previous and is_due(work.previous, keys.zone_key, self._now_s())
        if inputs == zone.combined_for and not is_outdated:
            return

        incomplete: list[str] = []
        if classes or (steered_names and status.addresses):
            terms = SigningTerms(zone.name, keys, work.previous, self._now_s())
            job = SignCombinations(terms, steered_names, classes, status)
            work.previous, incomplete = await self._combination_signer.run(job)
        else:
            work.previous = None
        zone.static = replace(zone.static, combinations=work.previous)
        zone.combined_for = inputs

        if incomplete and incomplete != zone.incomplete:
            log.warning(
                "%s has reached the limit of %d signed combinations of addresses: "
                "some clients of %s get fewer regions than `limit` allows",
                zone.name,
                COMBINATIONS_MAX,
                some_names(incomplete),
                extra={"remedy": "lower `limit.regions`; see docs/reference/dnssec.md"},
            )
        zone.incomplete = incomplete

    def _client_classes(self, zone: _ZoneState) -> ClientClasses:
        services = filter(has_limit, zone.source.steered_names.values())
        return {service.name: self._plans.locator.all_views(service.name) for service in services}

    # Status and metrics

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for name, zone in self._zones.items():
            expires_s = self.expires_s(name)
            left_s = None if expires_s is None else expires_s - self._now_s()
            if (left_s is None or left_s <= 0) and snapshot.is_starting:
                continue
            has_changes = not zone.is_current
            if problem := signing_problem(
                name, zone.error, left_s, has_unsigned_changes=has_changes
            ):
                yield problem

    def gauge(self, put: Callable[..., None]) -> None:
        if self._zones:
            expires_s = min(self.expires_s(name) or 0 for name in self._zones)
            put("gslb_dnssec_signature_expiry_seconds", expires_s)


def _with_last_keys(
    keys: Mapping[str, ZoneKeys], zones: Mapping[str, _ZoneState]
) -> dict[str, ZoneKeys]:
    last_keys = {name: zone.last_keys for name, zone in zones.items() if zone.last_keys}
    return {**last_keys, **keys}

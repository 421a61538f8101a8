"""Follows the key rings on disk, and watches the name servers of the zones and of their parents."""

import asyncio
import contextlib
import logging
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Protocol

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, to_json
from gslb.common.resolver.client import NoReply, system_resolvers
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.texts import MAIN_FILE
from gslb.config.files.zone_names import nameservers
from gslb.config.schema.config import Config
from gslb.config.validate.child_zones import ds_error
from gslb.control.cluster.members import Members
from gslb.control.dns.dnssec import rings
from gslb.control.dns.dnssec.delegations import DelegationWatch, KnownDelegation
from gslb.control.dns.dnssec.models import KEY_RINGS, KeysStatus, SavedZone, ZoneKeyStatus
from gslb.control.dns.dnssec.progress import ZoneProgress, finish_wait_s
from gslb.control.dns.dnssec.queries import DNS_PORT, KeyQueries, is_local_edge
from gslb.control.plans.component import Plans
from gslb.errors import ConfigError, ConfigProblem
from gslb.model import Plan
from gslb.model.dnssec import ZoneKeys
from gslb.model.problems import Problem, Subject
from gslb.model.public_keys import KeyRing
from gslb.model.units import split_host_port
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

FILE_INTERVAL_S = 2.0
ZONES_PER_TURN_MAX = 100  # more zones take turns, so that they never stall control
QUERY_INTERVAL_S = 60.0  # while a step or a problem depends on the answers
IDLE_QUERY_INTERVAL_S = 600.0
PARALLEL_ZONES_MAX = 8

log = logging.getLogger("gslb.control")


class SigningState(Protocol):
    """What the edge has signed: see `ZoneSigning`."""

    def served_keys(self, zone: str) -> ZoneKeys | None: ...

    def expires_s(self, zone: str) -> int | None: ...

    def max_ttl_s(self, zone: str) -> int: ...


class DnssecKeys(Component):
    """Decides which keys each zone of an edge publishes and signs with.

    Attributes:
        signing: It is set afterwards, because the signing depends on this component.
    """

    def __init__(self, context: NodeContext, plans: Plans, members: Members) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self.signing: SigningState | None = None
        self._zones: dict[str, SavedZone] = {}
        self._on_disk: dict[str, SavedZone] = {}
        self._keys: dict[str, ZoneKeys] = {}
        self._file_errors: dict[str, str] = {}
        self._progress: defaultdict[str, ZoneProgress] = defaultdict(ZoneProgress)
        self._query_at: dict[str, float] = {}
        self._served: list[str] = []  # see KEY_RINGS
        self._reported: list[str] = []  # the same, once a restart can no longer undo it
        self._delegations = DelegationWatch()
        self._saved_delegations: dict[str, KnownDelegation] | None = None

    # The keys

    async def prepare(self) -> None:
        self._zones = rings.saved_zones(self._context.directory)
        self._context.directory.restore("delegations", self._restore_delegations)
        self._read_files()

    def configure(self, plan: Plan) -> None:
        self._read_files()

    def current(self) -> Mapping[str, ZoneKeys]:
        """Return the keys by zone. A signed zone that is missing keeps those that it last had."""
        return self._keys

    async def for_config(self, config: Config) -> Mapping[str, ZoneKeys]:
        """Return the keys with which the signed zones of a new configuration would start.

        Raises:
            ConfigError: The configuration must not be applied. Bad key files are no reason for
                that if the zone is signed already.
        """
        directory = KeyDirectory(config.secrets.dnssec)
        keys = {}
        for zone, section in config.zones.items():
            saved = self._zones.get(zone)
            if saved is not None:
                ring = rings.newest_ring(directory, saved.ring)
            elif section.dnssec:
                ring = rings.read_successor(directory, zone, None)
            elif zone in self._file_errors:
                raise self._unsigning_error(zone)
            else:
                ring = None
            # A rollback may bring back the DS record of a key that has since been removed.
            if error := ds_error(config, zone, ring):
                raise self._config_error(*error)
            if ring is None:
                continue
            if section.dnssec:
                is_established = saved is not None and saved.is_established
                keys[zone] = rings.zone_keys(directory, ring, is_established=is_established)
            elif ring.stage != "released":
                raise self._unsigning_error(zone)
        return keys

    def _unsigning_error(self, zone: str) -> ConfigError:
        message = f"{zone} would become unsigned, but resolvers may have a DS record for it"
        remedy = (
            f"keep `dnssec: true` until `gslb dnssec unsign {zone}` has finished, "
            "and you have copied the key directory to this edge"
        )
        return self._config_error(message, remedy)

    def _config_error(self, message: str, remedy: str) -> ConfigError:
        file = str(self._context.config_directory / MAIN_FILE)
        return ConfigError([ConfigProblem(file, 0, "", message, remedy)])

    def _read_files(self) -> None:
        self._file_errors = {}
        self._keys = {}
        for zone, section in self._plans.config.zones.items():
            if section.dnssec:
                self._read_ring(zone)
            else:
                self._zones.pop(zone, None)
        self._save()

    def _read_ring(self, zone: str) -> None:
        """Take up a new key ring. A zone whose files are bad keeps its keys."""
        directory = KeyDirectory(self._plans.config.secrets.dnssec)
        current = self._zones[zone].ring if zone in self._zones else None
        try:
            ring = rings.read_successor(directory, zone, current)
        except ConfigError as error:
            self._file_errors[zone] = str(error)
        else:
            self._file_errors.pop(zone, None)
            if ring != current:
                self._use_ring(ring)
        if saved := self._zones.get(zone):
            keys = rings.zone_keys(directory, saved.ring, is_established=saved.is_established)
            if keys != self._keys.get(zone):
                self._keys = self._keys | {zone: keys}  # the signing may hold the old mapping

    def _save(self) -> None:
        if self._zones != self._on_disk:
            self._on_disk = {zone: replace(saved) for zone, saved in self._zones.items()}
            self._context.directory.save(rings.STATE_FILE, to_json(self._zones))
            self._served = [saved.ring.digest for saved in self._zones.values() if saved.is_served]

    def _use_ring(self, ring: KeyRing) -> None:
        saved = self._zones.setdefault(ring.zone, SavedZone(ring))
        if saved.ring.stage == "switched" and ring.stage == "signed":
            saved.zone_ttl_s = 0
            saved.ds_ttl_s = None
        if ring.stage == "released":
            saved.is_established = False  # other edges may answer without signatures from now on
        saved.ring = ring
        saved.is_served = False
        self._query_at[ring.zone] = time.monotonic() + FILE_INTERVAL_S
        text = f"{ring.zone} is in the stage `{ring.stage}`, and key {ring.active_key.tag} signs it"
        emit(log, "dnssec", ring.zone, ring.stage, text, level=logging.INFO)

    # Watching

    async def run(self) -> None:
        queries: dict[str, asyncio.Task[None]] = {}
        waiting: list[str] = []
        async with asyncio.TaskGroup() as group:
            while True:
                await asyncio.sleep(FILE_INTERVAL_S)
                now = time.monotonic()
                signed = self._keys.keys() | self._file_errors.keys()
                waiting = waiting[ZONES_PER_TURN_MAX:] or sorted(signed)
                for zone in signed.intersection(waiting[:ZONES_PER_TURN_MAX]):
                    self._update_progress(zone, now)
                    self._read_ring(zone)
                self._save()
                self._save_delegations()

                queries = {zone: task for zone, task in queries.items() if not task.done()}
                for zone in self._due_zones(now):
                    if zone not in queries and len(queries) < PARALLEL_ZONES_MAX:
                        queries[zone] = group.create_task(self._query(zone))

    def _restore_delegations(self, data: JsonObject) -> None:
        self._delegations.known = from_json(dict[str, KnownDelegation], data)
        # A delegation may have been wrong before the restart, so don't wait for the usual interval.
        self._query_at |= dict.fromkeys(self._delegations.known, time.monotonic())

    def _save_delegations(self) -> None:
        self._delegations.keep_only(self._plans.config.zones)
        if self._delegations.known != self._saved_delegations:
            self._saved_delegations = dict(self._delegations.known)
            self._context.directory.save("delegations", to_json(self._saved_delegations))

    def _due_zones(self, now: float) -> list[str]:
        """Return the zones whose servers must be queried, the most overdue first."""
        zones = self._plans.config.zones
        for zone in self._progress.keys() - zones.keys():
            del self._progress[zone]
        is_local = is_local_edge(self._context.dns_listen)
        self._query_at = {
            zone: self._query_at.get(zone, now if section.dnssec else now + IDLE_QUERY_INTERVAL_S)
            for zone, section in zones.items()
            if section.dnssec or not is_local
        }
        due = [zone for zone, at in self._query_at.items() if at <= now]
        return sorted(due, key=self._query_at.__getitem__)

    async def _query(self, zone: str) -> None:
        config = self._plans.config
        section = config.zones.get(zone)
        if section is None:
            return
        saved = self._zones.get(zone)
        is_waiting = saved is not None and (
            saved.ring.stage != "signed" or not saved.is_established
        )
        started_at = time.monotonic()
        self._query_at[zone] = started_at + (
            QUERY_INTERVAL_S if is_waiting else IDLE_QUERY_INTERVAL_S
        )
        progress = self._progress[zone]
        queries = KeyQueries(zone, config.probe.resolvers or system_resolvers())
        port = next((split_host_port(listen)[1] for listen in self._context.dns_listen), DNS_PORT)
        hosts = nameservers(section, zone)
        # Without a resolver, the last answers remain. `gslb dnssec status` shows what is missing.
        with contextlib.suppress(NoReply):
            parents = await queries.parent_servers()
            progress.parents.record(parents, time.monotonic())
            self._delegations.record(zone, hosts, list(filter(None, parents.values())))
        if section.dnssec:
            delegated = {host for view in progress.parents.views() for host in view.nameservers}
            with contextlib.suppress(NoReply):
                views = await queries.own_servers(section, delegated, port)
                progress.servers.record(views, time.monotonic())

        progress.has_broken_chain = progress.is_chain_broken(self._zones.get(zone), hosts)
        if progress.has_broken_chain or zone in self._delegations.problems:
            self._query_at[zone] = started_at + QUERY_INTERVAL_S

    def _update_progress(self, zone: str, now: float) -> None:
        saved = self._zones.get(zone)
        if self.signing is None or saved is None:
            return
        saved.is_served |= _signs_alike(self._keys[zone], self.signing.served_keys(zone))
        digest = saved.ring.digest
        config = self._plans.config
        # Without Redis or a list of edges, only queries can show what the others serve.
        views: dict[str, str | None] = dict.fromkeys(config.edges if config.state.redis else ())
        for edge in self._members.of_region("", now):
            if edge.node in views and edge.has_values:
                views[edge.node] = digest if digest in edge.get(KEY_RINGS) else ""
        views[self._context.node] = digest if saved.is_served else ""
        self._progress[zone].edges.record(views, now)
        self._progress[zone].update(saved, self.signing.max_ttl_s(zone), now)

    def report(self) -> Mapping[str, object]:
        if not self._context.directory.pending(rings.STATE_FILE):
            self._reported = self._served
        return {KEY_RINGS.name: self._reported} if self._reported else {}

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for zone, error in self._file_errors.items():
            yield Problem(
                "dnssec_failed",
                Subject(zone=zone, aspect="keys"),
                f"{{nodes}} can't use the key files of {zone}",
                (error,),
                None if zone in self._keys else "page",
            )
        for zone in sorted(zone for zone, one in self._progress.items() if one.has_broken_chain):
            headline = f"The DS records of {zone} in the parent zone match no key at {{nodes}}"
            effect = "validating resolvers answer SERVFAIL"
            yield Problem("dnssec_ds", Subject(zone=zone), headline, (effect,))
        yield from self._delegations.problems.values()

    def describe(self) -> KeysStatus:
        zones = {zone: self._status(zone) for zone in self._keys.keys() & self._plans.config.zones}
        return KeysStatus(zones, self._file_errors)

    def _status(self, zone: str) -> ZoneKeyStatus:
        saved = self._zones[zone]
        ring = saved.ring
        progress = self._progress[zone]
        hosts = nameservers(self._plans.config.zones[zone], zone)
        return ZoneKeyStatus(
            stage=ring.stage,
            digest=ring.digest,
            key_tags=[key.tag for key in (*ring.keys, *ring.foreign_keys)],
            active_tag=ring.active_key.tag,
            is_established=saved.is_established,
            parent_tags=progress.parent_tags(),
            conditions=progress.conditions(saved, hosts, time.monotonic()),
            finish_wait_s=finish_wait_s(saved),
            expires_s=self.signing.expires_s(zone) if self.signing else None,
        )


def _signs_alike(keys: ZoneKeys, served: ZoneKeys | None) -> bool:
    return served is not None and (served.zone_key, served.dnskeys) == (keys.zone_key, keys.dnskeys)

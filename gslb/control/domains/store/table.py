"""One node's copy of the domains: which change wins, and which service owns a name.

It is a last-writer-wins map like common/lww_map.py, whose tombstones it keeps for the same reasons.
But that map is sent and sorted as a whole, and here the cost of a change must not grow with the table.
"""

import sys
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable

from gslb.common.lww_map import AHEAD_MAX_MS, COUNT_MAX, HybridClock, Stamp
from gslb.control.certificates.acme.models import HeldCertificate
from gslb.control.domains.models import DOMAINS_MAX, CertificateSummary, Domain
from gslb.control.domains.progress import DomainProgress
from gslb.control.domains.store.change_log import ChangeLog
from gslb.control.domains.store.reports import DomainEntry, DomainKey, ProgressEntry
from gslb.errors import ChangeRefused

# Enough to remove all domains while a node is away.
TOMBSTONES_MAX = DOMAINS_MAX
# Both sides of a partition may have filled the table.
MERGED_MAX = 2 * DOMAINS_MAX


class DomainTable:
    """The domains, their progress, and the summaries of their certificates.

    In all methods, `now_ms` is the time on the node's clock.

    Attributes:
        domains: The owner of each name.
        held: The certificates that this node has.
        outdated: By service, the names of which another node has stored a newer certificate.
        unsaved_certificates: What the disk lacks of `held`. None stands for one to delete.
        changed: The names whose `domains` have changed. The owner empties it.
    """

    def __init__(self, node: str) -> None:
        self.entries = ChangeLog[DomainEntry]()
        self.progress = ChangeLog[ProgressEntry]()
        self.domains: dict[str, Domain] = {}
        self.held: dict[DomainKey, CertificateSummary] = {}
        self.outdated: dict[str, set[str]] = {}
        self.unsaved_certificates: dict[DomainKey, HeldCertificate | None] = {}
        self.changed: set[str] = set()
        self._clock = HybridClock(node)
        self._services: dict[str, tuple[str, ...]] = {}  # by name; several after a partition
        self._tombstones: dict[str, list[tuple[Stamp, str]]] = {}  # by service, the oldest first
        self._tombstone_count = 0

    def index(self, summary_of: Callable[[DomainKey], CertificateSummary | None]) -> None:
        """Derive the rest from the restored logs and the certificates on disk."""
        for key, (_, entry) in self.entries.rows.items():
            self._clock.receive(*entry.stamp[:2])
            if entry.version and (summary := summary_of(key)):
                self.held[key] = summary
            self._link(entry)
            self._refresh(key)
        for _, row in self.progress.rows.values():
            self._clock.receive(*row.stamp[:2])

    def active(self, key: DomainKey) -> DomainEntry | None:
        """Return the entry of a domain, unless it is removed."""
        entry = self.entries.get(key)
        return None if entry is None or entry.is_removed else entry

    # Changes at this edge

    def add(self, name: str, service: str, now_ms: int, unix_s: float) -> None:
        """Add a domain, unless the service has it. Raises ChangeRefused."""
        self.check_owner(name, service)
        if name in self.domains:
            return
        if self._active_count >= DOMAINS_MAX:
            raise ChangeRefused(f"a cluster has at most {DOMAINS_MAX:,} domains", 409)
        self._put(DomainEntry(name, service, self._clock.tick(now_ms), int(unix_s)))

    def check_owner(self, name: str, service: str) -> None:
        """Raise ChangeRefused if another service has a name. A limited token may see the text."""
        if self._is_taken(name, service):
            raise ChangeRefused(f"{name} is a domain of another service", 409)

    def remove(self, name: str, service: str, now_ms: int) -> bool:
        """Remove a domain, and return whether the service had it."""
        if self.active((name, service)) is None:
            return False
        self._put(DomainEntry(name, service, self._clock.tick(now_ms), is_removed=True))
        return True

    def progress_of(self, name: str) -> DomainProgress | None:
        if (entry := self._owner(name)) is None:
            return None
        row = self.progress.get((name, entry.service))
        return row.progress if row is not None and row.added == entry.stamp else None

    def set_progress(self, name: str, progress: DomainProgress, now_ms: int) -> None:
        if entry := self._owner(name):
            stamp = self._clock.tick(now_ms)
            self.progress.put(
                ProgressEntry(entry.name, entry.service, entry.stamp, stamp, progress)
            )

    # Certificates

    def version_of(self, key: DomainKey) -> int:
        """Return the version of the certificate that this node has; 0 for none."""
        return self.held[key].version if key in self.held else 0

    def is_outdated(self, key: DomainKey) -> bool:
        entry = self.active(key)
        return entry is not None and entry.version > self.version_of(key)

    def hold(self, service: str, certificate: HeldCertificate) -> None:
        """Keep a checked certificate, unless its domain is removed or has a newer one."""
        key = certificate.public.name, service
        entry = self.active(key)
        if entry is None or certificate.version <= self.version_of(key):
            return
        info, source = certificate.info, sys.intern(certificate.public.source)
        self.held[key] = CertificateSummary(
            certificate.version, source, info.not_before, info.expires
        )
        self.unsaved_certificates[key] = certificate
        if certificate.version > entry.version:
            self.entries.put(entry._replace(version=certificate.version))
        self._refresh(key)

    def next_version(self, key: DomainKey, version: int) -> int:
        """Return the version to give a new certificate, so that all nodes ask for it.

        An edge may have announced a greater one, and lost it with its disk.
        """
        entry = self.active(key)
        if entry is None or not self.is_outdated(key):
            return version
        return min(max(version, entry.version + 1), COUNT_MAX)

    def drop_certificates(self, keys: Iterable[DomainKey]) -> None:
        for key in keys:
            if self.held.pop(key, None):
                self.unsaved_certificates[key] = None
                self._refresh(key)

    # The changes of other nodes

    def merge(self, entry: DomainEntry, now_ms: int) -> None:
        """Merge an entry that an edge has sent."""
        current = self.entries.get((entry.name, entry.service))
        if current is not None and current.stamp == entry.stamp:
            merged = current._replace(
                version=max(current.version, entry.version),
                is_recovered=current.is_recovered and entry.is_recovered,
            )
            if merged != current:
                self._put(merged)
        elif current is None or current.stamp < entry.stamp:
            has_room = entry.is_removed or self._active_count < MERGED_MAX
            if has_room and self._receive(entry.stamp, now_ms):
                self._put(entry._replace(service=sys.intern(entry.service)))

    def recover(self, entry: DomainEntry, now_ms: int) -> None:
        """Merge an entry that one of its service's regions has sent.

        A region's host can invent any stamp. So its entry is refused if the name is taken, and loses
        to one that an edge brings later. Nor may it push this edge's clock to the limit at which other
        nodes refuse its stamps.
        """
        if entry.stamp[0] > now_ms + AHEAD_MAX_MS // 2:
            return
        current = self.active((entry.name, entry.service))
        is_addition = not entry.is_removed and (current is None or current.stamp != entry.stamp)
        is_full = current is None and self._active_count >= DOMAINS_MAX
        if not (is_addition and (is_full or self._is_taken(entry.name, entry.service))):
            self.merge(entry._replace(is_recovered=True), now_ms)

    def merge_progress(self, row: ProgressEntry, now_ms: int) -> None:
        """Merge the progress that an edge has sent. It may arrive before its domain."""
        key = row.name, row.service
        entry, current = self.entries.get(key), self.progress.get(key)
        if entry is not None and entry.stamp > row.added:
            return
        if current is None:
            is_new = len(self.progress.rows) < MERGED_MAX
        else:
            is_new = (current.added, current.stamp) < (row.added, row.stamp)
        if is_new and self._receive(row.stamp, now_ms):
            self.progress.put(row)

    def _receive(self, stamp: Stamp, now_ms: int) -> bool:
        if is_plausible := stamp[0] <= now_ms + AHEAD_MAX_MS:
            self._clock.receive(*stamp[:2])
        return is_plausible

    # The indexes

    @property
    def _active_count(self) -> int:
        return len(self.entries.rows) - self._tombstone_count

    def _is_taken(self, name: str, service: str) -> bool:
        return name in self.domains and self.domains[name].service != service

    def _owner(self, name: str) -> DomainEntry | None:
        entries = (self.entries.rows[name, service][1] for service in self._services.get(name, ()))
        return min(entries, key=lambda entry: (entry.is_recovered, entry.stamp), default=None)

    def _put(self, entry: DomainEntry) -> None:
        key = entry.name, entry.service
        if current := self.entries.get(key):
            if current.stamp != entry.stamp:
                self.drop_certificates([key])
            self._unlink(current)
        if (row := self.progress.get(key)) and row.added < entry.stamp:
            self.progress.discard(key)
        self._link(entry)

        evicted = self._evict_tombstone()
        if evicted is not None:
            self.entries.discard(evicted)
        if evicted != key:  # or else nodes would pass it back and forth
            self.entries.put(entry)
        self._refresh(key)

    def _link(self, entry: DomainEntry) -> None:
        if entry.is_removed:
            insort(self._tombstones.setdefault(entry.service, []), (entry.stamp, entry.name))
            self._tombstone_count += 1
        else:
            self._services[entry.name] = (*self._services.get(entry.name, ()), entry.service)

    def _unlink(self, entry: DomainEntry) -> None:
        if entry.is_removed:
            tombstones = self._tombstones[entry.service]
            del tombstones[bisect_left(tombstones, (entry.stamp, entry.name))]
            self._tombstone_count -= 1
        elif others := tuple(one for one in self._services.pop(entry.name) if one != entry.service):
            self._services[entry.name] = others

    def _evict_tombstone(self) -> DomainKey | None:
        """If there are too many, choose the oldest of the service that has the most."""
        if self._tombstone_count <= TOMBSTONES_MAX:
            return None
        service = max(self._tombstones, key=lambda one: (len(self._tombstones[one]), one))
        _, name = self._tombstones[service].pop(0)
        self._tombstone_count -= 1
        return name, service

    def _refresh(self, key: DomainKey) -> None:
        """Update `outdated` and `domains` after a change of an entry or its certificate."""
        name, service = key
        if self.is_outdated(key):
            self.outdated.setdefault(service, set()).add(name)
        elif service in self.outdated:
            self.outdated[service].discard(name)

        previous = self.domains.get(name)
        if owner := self._owner(name):
            held = self.held.get((name, owner.service))
            self.domains[name] = Domain(owner.name, owner.service, int(owner.added_at_s), held)
        else:
            self.domains.pop(name, None)
        if self.domains.get(name) != previous:
            self.changed.add(name)

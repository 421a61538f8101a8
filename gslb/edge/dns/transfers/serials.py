"""Assigns the SOA serials of zones: they only rise, and are the same on every edge.

The first edge with new content uses Unix time, or the last serial + 1 if that is higher. It reports
the serial with a digest of the content, and each edge with this content adopts the highest serial
that it receives. An edge that returns to old content needs a new serial, because secondaries have a
higher one by then.

Secondaries take whatever has the highest serial, so there are more rules for their zones:
- Each edge makes only serials with its own remainder, so two edges that can't reach each other
  never make the same one.
- If that happens anyway, because the configuration doesn't list the edges, one of them makes a new
  one.
- An edge goes beyond the serial of one that has stopped reporting, if their contents differ.
"""

import json
import zlib
from collections.abc import Collection, Mapping
from dataclasses import replace

from gslb.model import Zone, ZoneUpdates

MODULUS = 1 << 32
# A wrong clock or a forged report can move a serial at most this far ahead, which is 34 years. All
# serials then stay comparable.
AHEAD_MAX_S = 1 << 30
# An edge that has no serial for a zone accepts one from another edge up to this age, 17 years.
BEHIND_MAX_S = 1 << 29
# The serials of this many zones are remembered, including zones that are no longer configured.
ZONES_MAX = 20_000

# An entry is a digest of a zone's content, and the serial of that content.
Entry = tuple[int, int]


def is_newer(serial: int, other: int) -> bool:
    """Compare two serials by the arithmetic of RFC 1982 §3.2."""
    return 0 < (serial - other) % MODULUS < MODULUS // 2


class ZoneSerials:
    """Assigns the serial of each zone on this edge, in agreement with the other edges.

    Control calls `number` whenever the content of a zone may have changed. It shares `own` with the
    other edges, and passes theirs to `observe`. In all methods, `now_s` is Unix time.

    Attributes:
        own: For each zone, a digest of its content and the serial of that content. The owner saves
            it, and passes it to `restore` after a restart. A change replaces the object.
        position: This edge's index among the configured edges, and their number. The owner sets it.
            For a zone with secondaries, this edge makes only serials that leave its index as the
            remainder when they are divided by that number.
    """

    def __init__(self) -> None:
        self.own: dict[str, Entry] = {}
        self.position = 0, 1

        self._zones: Mapping[str, Zone] = {}
        # The last result of `number`.
        self._numbered: dict[str, ZoneUpdates] = {}

        # The last arguments of `observe`.
        self._others: Mapping[str, Mapping[str, Entry]] = {}
        self._silent: Collection[str] = set()
        # The zones for which an edge has reported a new entry since the last call of `number`.
        self._reported = set[str]()

    def restore(self, saved: Mapping[str, Entry]) -> None:
        """Restore `own` as it was saved before a restart."""
        self.own = {zone: (content, serial % MODULUS) for zone, (content, serial) in saved.items()}

    def number(
        self, zones: Mapping[str, Zone], updates: Mapping[str, ZoneUpdates], now_s: int
    ) -> tuple[dict[str, ZoneUpdates], bool]:
        """Assign serials. Only zones whose serial can have changed cost time.

        Returns:
            The updates of all `zones` with their serials, and whether a serial is new. If so, `own`
            must be saved.
        """
        if zones is not self._zones:
            self._zones = zones
            self._numbered = {}

        # Revisit the zones that another edge has reported, and those that have or had dynamic
        # records. After a change of the configuration, revisit all zones.
        had_updates = {
            name for name, previous in self._numbered.items() if previous.names or previous.claimed
        }
        outdated = had_updates if self._numbered else zones.keys()

        numbered = dict(self._numbered)
        changed = {}
        for name in zones.keys() & {*self._reported, *outdated, *updates}:
            served = updates.get(name) or ZoneUpdates()
            entry = self._choose_entry(zones[name], _content_digest(zones[name], served), now_s)
            if entry != self.own.get(name):
                changed[name] = entry
            numbered[name] = replace(served, serial=entry[1])
        self._reported = set()
        if changed:
            self.own = self.own | changed

            # Keep the serials of removed zones in case they return, as far as ZONES_MAX allows.
            removed = [name for name in self.own if name not in zones]
            excess = max(0, len(self.own) - ZONES_MAX)
            for name in removed[:excess]:
                del self.own[name]

        self._numbered = numbered
        return numbered, bool(changed)

    def _choose_entry(self, zone: Zone, content: int, now_s: int) -> Entry:
        """Keep the serial of this content, adopt that of another edge, or make a new one."""
        last_content, last_serial = self.own.get(zone.origin, (content, 0))
        present = _newest(now_s % MODULUS, zone.file_serial)
        oldest = last_serial or present - BEHIND_MAX_S

        # Collect what the other edges report for this zone, ignoring implausible serials.
        other_entries = {}
        for edge, entries in self._others.items():
            if zone.origin in entries:
                _, serial = entries[zone.origin]
                if _is_credible(serial, oldest, present):
                    other_entries[edge] = entries[zone.origin]

        # Use the newest serial that any edge has for the same content, if there is one.
        matching = (serial for digest, serial in other_entries.values() if digest == content)
        shared_serial = _newest(last_serial, *matching)
        has_serial = shared_serial != last_serial or (last_serial and last_content == content)
        if has_serial and not (
            zone.secondaries and self._is_hidden(content, shared_serial, other_entries)
        ):
            return content, shared_serial

        # Otherwise go beyond all known serials, and round up to this edge's own remainder.
        highest = _newest(last_serial, *(serial for _, serial in other_entries.values()))
        serial = _next_serial(highest, now_s, zone.file_serial)
        index, count = self.position if zone.secondaries else (0, 1)
        serial = (serial + (index - serial) % count) % MODULUS
        # A serial of 0 means "none", so use the next one with the same remainder instead.
        return content, serial or count + index

    def _is_hidden(self, content: int, serial: int, others: Mapping[str, Entry]) -> bool:
        """Whether secondaries may keep another edge's content, unless ours gets a new serial."""
        for edge, (other_content, other_serial) in others.items():
            if other_content == content or is_newer(serial, other_serial):
                continue
            has_stopped_reporting = edge in self._silent
            # If two contents have the same serial, the edge with the lower digest makes a new one.
            loses_tie = other_serial == serial and content < other_content
            if has_stopped_reporting or loses_tie:
                return True
        return False

    def observe(self, others: Mapping[str, Mapping[str, Entry]], silent: Collection[str]) -> bool:
        """Take the entries of other edges, including the `silent` ones; return whether it's news."""
        for edge, entries in others.items():
            previous = self._others.get(edge, {})
            if entries is not previous:
                self._reported.update(zone for zone, _ in entries.items() - previous.items())
        is_new = bool(self._reported) or silent != self._silent
        self._others = others
        self._silent = silent
        return is_new


def _is_credible(serial: int, oldest: int, present: int) -> bool:
    """Whether another edge's serial is `oldest` or newer, and not too far ahead of `present`.

    `present` comes from the clock or the zone's file. "Newer" is not transitive: seen from a serial
    far ahead, one far behind is newer. So this compares their distances from the present.
    """
    ahead = _distance(serial, present)
    oldest_ahead = _distance(oldest, present)
    return oldest_ahead <= ahead <= AHEAD_MAX_S and ahead - oldest_ahead < MODULUS // 2


def _distance(serial: int, present: int) -> int:
    """Return how far a serial is ahead of `present`; negative if it is behind."""
    return (serial - present + MODULUS // 2) % MODULUS - MODULUS // 2


def _newest(*serials: int) -> int:
    """Return the newest serial; 0 counts as none."""
    highest = 0
    for serial in serials:
        if serial and (not highest or is_newer(serial, highest)):
            highest = serial
    return highest


def _next_serial(last: int, now_s: int, file_serial: int) -> int:
    """Return the serial for new content after `last`. It is never 0, which means "none"."""
    present = _newest(now_s % MODULUS, file_serial) or 1
    if not last or (present == file_serial and is_newer(present, last)):
        return present

    # Use the present time, unless the last serial has already reached it. In that case, count on
    # from the last serial, skipping 0.
    following = last % (MODULUS - 1) + 1
    return following if (present - following) % MODULUS > AHEAD_MAX_S else present


def _content_digest(zone: Zone, updates: ZoneUpdates) -> int:
    """Return a digest of a zone's configuration, its dynamic records and its secondary view."""
    content = zone.serial
    if updates.view is not None:
        content = zlib.crc32(b"%d" % updates.view.digest, content)
    if not updates.names:
        return content
    names = {name.hex(): sets for name, sets in updates.names.items()}
    return zlib.crc32(json.dumps(names, sort_keys=True, default=bytes.hex).encode(), content)

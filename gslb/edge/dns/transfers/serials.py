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

from __future__ import annotations

import base64
import json
import struct
import zlib
from collections.abc import Iterator, Mapping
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
EDGES_MAX = 64
# An edge no longer counts after this time without a report.
SILENT_S = 10.0
# One report has the serials of at most this many zones, which take up to 6 kB.
REPORTED_MAX = 400
# If there are more zones, half of a report is for the newest serials. The other zones take turns in
# the second half, each for this time.
WINDOW_S = 30.0

# An entry is a digest of a zone's content, and the serial of that content.
Entry = tuple[int, int]


def is_newer(serial: int, other: int) -> bool:
    """Compare two serials by the arithmetic of RFC 1982 §3.2."""
    return 0 < (serial - other) % MODULUS < MODULUS // 2


class ZoneSerials:
    """Assigns the serial of each zone on this edge, in agreement with the other edges.

    Control calls `number` whenever the content of a zone may have changed. It publishes the result
    of `report` in the shared store, and passes the reports of other edges to `receive`.

    In all methods, `now_s` is Unix time, and `now` is on the monotonic clock.

    Attributes:
        own: For each zone, a digest of its content and the serial of that content. The owner saves
            it, and passes it to `restore` after a restart.
        position: This edge's index among the configured edges, and their number. The owner sets it.
            For a zone with secondaries, this edge makes only serials that leave its index as the
            remainder when they are divided by that number.
    """

    def __init__(self) -> None:
        self.own: dict[str, Entry] = {}
        self.position = 0, 1

        self._zones: Mapping[str, Zone] = {}
        self._names_by_digest: dict[int, str] = {}
        # The last result of `number`.
        self._numbered: dict[str, ZoneUpdates] = {}

        # The entries that each other edge has reported, by the digest of the zone's name.
        self._received: dict[str, dict[int, Entry]] = {}
        # The zones for which an edge has reported a new entry since the last call of `number`.
        self._changed_digests = set[int]()
        # The text of the last report of each edge.
        self._report_texts: dict[str, str] = {}
        # When that report arrived, for the edges that still report.
        self._received_at: dict[str, float] = {}

        # The number of a window, and the result of `report` for it. -1 marks it as out of date.
        self._reported: tuple[int, str] = -1, ""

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
            self._names_by_digest = {_name_digest(name): name for name in zones}
            self._numbered = {}

        # Revisit the zones that another edge has reported, and those that have or had dynamic
        # records. After a change of the configuration, revisit all zones.
        reported = {
            self._names_by_digest[digest]
            for digest in self._changed_digests & self._names_by_digest.keys()
        }
        had_updates = {
            name for name, previous in self._numbered.items() if previous.names or previous.claimed
        }
        outdated = had_updates if self._numbered else zones.keys()

        numbered = dict(self._numbered)
        changed = False
        self._changed_digests = set()
        for name in zones.keys() & {*reported, *outdated, *updates}:
            served = updates.get(name) or ZoneUpdates()
            entry = self._choose_entry(zones[name], _content_digest(zones[name], served), now_s)
            if entry != self.own.get(name):
                self.own[name] = entry
                changed = True
            numbered[name] = replace(served, serial=entry[1])
        if changed:
            self._reported = -1, ""

            # Keep the serials of removed zones in case they return, as far as ZONES_MAX allows.
            removed = [name for name in self.own if name not in zones]
            excess = max(0, len(self.own) - ZONES_MAX)
            for name in removed[:excess]:
                del self.own[name]

        self._numbered = numbered
        return numbered, changed

    def _choose_entry(self, zone: Zone, content: int, now_s: int) -> Entry:
        """Keep the serial of this content, adopt that of another edge, or make a new one."""
        last_content, last_serial = self.own.get(zone.origin, (content, 0))
        name_digest = _name_digest(zone.origin)
        present = _newest(now_s % MODULUS, zone.file_serial)
        oldest = last_serial or present - BEHIND_MAX_S

        # Collect what the other edges report for this zone, ignoring implausible serials.
        other_entries = {}
        for edge, entries in self._received.items():
            if name_digest in entries:
                _, serial = entries[name_digest]
                if _is_credible(serial, oldest, present):
                    other_entries[edge] = entries[name_digest]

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
            has_stopped_reporting = edge not in self._received_at
            # If two contents have the same serial, the edge with the lower digest makes a new one.
            loses_tie = other_serial == serial and content < other_content
            if has_stopped_reporting or loses_tie:
                return True
        return False

    # Among edges

    @property
    def has_received(self) -> bool:
        """Whether any other edge has reported its serials yet."""
        return bool(self._received)

    def report(self, now_s: float) -> str:
        """Encode the serials for the other edges.

        With at most REPORTED_MAX zones, the text stays the same until a serial changes.
        """
        window = int(now_s // WINDOW_S) if len(self.own) > REPORTED_MAX else 0
        if self._reported[0] != window:
            entries = (
                (serial, _name_digest(name), content)
                for name, (content, serial) in self.own.items()
            )
            rows = sorted(entries, reverse=True)

            # If not all zones fit, send the newest serials, and a part of the others in turn.
            if window:
                newest = rows[: REPORTED_MAX // 2]
                rest = rows[REPORTED_MAX // 2 :]
                start = window * (REPORTED_MAX // 2) % len(rest)
                rows = newest + (rest + rest)[start : start + REPORTED_MAX // 2]

            # Pack the rows column by column: all serials, then all names, then all contents.
            columns = [number for column in zip(*rows, strict=True) for number in column]
            packed = zlib.compress(struct.pack(f"!{len(columns)}I", *columns))
            self._reported = window, base64.b64encode(packed).decode()
        return self._reported[1]

    def receive(self, edge: str, text: str | None, now: float = 0.0) -> bool:
        """Record the report of another edge; return whether it has new entries."""
        if text is None:
            return False

        self._received_at[edge] = now
        if self._report_texts.get(edge) == text:
            return False

        # Bound the memory for each edge, and the number of edges. Removing the entry and adding it
        # again keeps the edges in the order of their last change.
        entries = self._received.pop(edge, {})
        if len(entries) > ZONES_MAX:
            entries = {}
        while len(self._received) >= EDGES_MAX:
            oldest = next(iter(self._received))
            del self._received[oldest], self._report_texts[oldest]
            self._received_at.pop(oldest, None)

        # A report may cover only some zones, so merge it with the edge's earlier ones.
        new = {name: entry for name, entry in _decode_report(text) if entries.get(name) != entry}
        self._received[edge] = {**entries, **new}
        self._report_texts[edge] = text
        self._changed_digests |= new.keys()
        return bool(new)

    def expire(self, now: float) -> bool:
        """Note the edges that have stopped reporting; return whether there were any."""
        count = len(self._received_at)
        self._received_at = {
            edge: received_at
            for edge, received_at in self._received_at.items()
            if now - received_at <= SILENT_S
        }
        return len(self._received_at) < count


def _decode_report(text: str) -> Iterator[tuple[int, Entry]]:
    """Yield the rows of a report; none if it is invalid."""
    try:
        packed = base64.b64decode(text, validate=True)
        # Limit the decompressed size. Each row has three numbers of four bytes.
        data = zlib.decompressobj().decompress(packed, 12 * ZONES_MAX)
        numbers = struct.unpack(f"!{len(data) // 4}I", data)
    except (ValueError, zlib.error, struct.error):
        return

    count = len(numbers) // 3
    for serial, name, content in zip(
        numbers[:count], numbers[count : 2 * count], numbers[2 * count :], strict=False
    ):
        yield name, (content, serial)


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


def _name_digest(name: str) -> int:
    return zlib.crc32(name.encode())


def _content_digest(zone: Zone, updates: ZoneUpdates) -> int:
    """Return a digest of a zone's configuration, its dynamic records and its secondary view."""
    content = zone.serial
    if updates.view is not None:
        content = zlib.crc32(b"%d" % updates.view.digest, content)
    if not updates.names:
        return content
    names = {name.hex(): sets for name, sets in updates.names.items()}
    return zlib.crc32(json.dumps(names, sort_keys=True, default=bytes.hex).encode(), content)

"""The counters of a node's rate limits, in memory that all its processes share.

This is nginx's `limit_req_zone` without its lock. It is a set-associative cache: the hash of a
counter's name selects a set of WAYS slots, and the counter is in one of them.

Each field is one aligned 64-bit word, so nobody reads half of a write. If two processes add to one
counter in the same instant, one addition can be lost, which admits a request too many.

The table outlives a restart in place. If its layout changes, SIZE_BYTES must change, too.
"""

from hashlib import blake2b
from mmap import mmap
from zlib import crc32

SLOTS = 262_144
WAYS = 8
PLACES_MAX = 16_384  # names whose hash a process caches. Their keys have at most 64 bytes
# The memory ends with the key of the hash, so that no client can aim at the set of another one.
SECRET_BYTES = 16
_RESERVED_S = 1.0  # so that no other process takes a new slot before `keep` is called
_WORD_BYTES = 8
_COLUMNS = 5
SIZE_BYTES = _COLUMNS * SLOTS * _WORD_BYTES + SECRET_BYTES


class CounterTable:
    """Maps names to numbers that expire. All times are monotonic seconds.

    A name begins with that of its limit, and a colon.

    Args:
        memory: Zeros or an existing table, followed by the secret. Its size sets the number of
            slots.

    Attributes:
        values: The value of each counter, by slot.
        evictions: How many counters this object has replaced before they expired.
    """

    __slots__ = (
        "_expires_at",
        "_hash",
        "_memory",
        "_owners",
        "_places",
        "_sets",
        "_used_at",
        "evictions",
        "values",
    )

    def __init__(self, memory: mmap) -> None:
        self._memory = memory
        self._hash = blake2b(digest_size=2 * _WORD_BYTES, salt=memory[-SECRET_BYTES:])
        self._places: dict[bytes, tuple[bytes, int]] = {}  # the results of `_locate`
        self.evictions = 0

        words = memoryview(memory)[:-SECRET_BYTES].cast("d")
        slots = len(words) // _COLUMNS
        self._sets = slots // WAYS
        # The first column has the tags, which are a part of each name's hash.
        self.values = words[slots : 2 * slots]
        self._expires_at = words[2 * slots : 3 * slots]
        self._used_at = words[3 * slots : 4 * slots]
        self._owners = words[4 * slots :]

    def get(self, name: bytes, now: float) -> float:
        """Return the value of a counter, or 0.0 if there is none."""
        tag, first = self._places.get(name) or self._locate(name)
        slot = self._find(tag, first, now)
        return 0.0 if slot is None else self.values[slot]

    def slot(self, name: bytes, now: float) -> int:
        """Return the slot of a counter, for use at once. A new one has the value 0.0."""
        tag, first = self._places.get(name) or self._locate(name)
        slot = self._find(tag, first, now)
        if slot is None:
            slot = self._make_room(first, now)
            self._expires_at[slot] = now + _RESERVED_S
            self.values[slot] = 0.0
            self._owners[slot] = crc32(name.partition(b":")[0])
            self._used_at[slot] = now
            self._memory[slot * _WORD_BYTES : (slot + 1) * _WORD_BYTES] = tag
        return slot

    def keep(self, slot: int, until: float) -> None:
        """Set the time from which a counter has no effect, so that its slot may be reused."""
        self._expires_at[slot] = until

    def _locate(self, name: bytes) -> tuple[bytes, int]:
        """Return the tag of a name, and the first slot of its set."""
        hashed = self._hash.copy()
        hashed.update(name)
        digest = hashed.digest()
        place = digest[:_WORD_BYTES], int.from_bytes(digest[_WORD_BYTES:]) % self._sets * WAYS
        if len(self._places) >= PLACES_MAX:
            self._places.clear()
        self._places[name] = place
        return place

    def _find(self, tag: bytes, first: int, now: float) -> int | None:
        offset = self._memory.find(tag, first * _WORD_BYTES, (first + WAYS) * _WORD_BYTES)
        if offset < 0:
            return None
        slot = offset // _WORD_BYTES
        self._used_at[slot] = now
        return slot

    def _make_room(self, first: int, now: float) -> int:
        """Return a slot of the set that has expired, or else evict the least recently used one.

        The limit with the most slots gives way, so a flood of invented keys resets no other limit.
        """
        slots = range(first, first + WAYS)
        for slot in slots:
            if self._expires_at[slot] <= now:
                return slot
        self.evictions += 1
        owners = list(self._owners[first : first + WAYS])
        return min(slots, key=lambda slot: (-owners.count(self._owners[slot]), self._used_at[slot]))


def private_table() -> CounterTable:
    """Return an empty table for a proxy that shares no limits. Unused pages take no memory."""
    return CounterTable(mmap(-1, SIZE_BYTES))

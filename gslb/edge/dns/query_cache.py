"""The cache from which the responder's fast path answers queries without parsing them.

A query is looked up in two steps. Its flags, its counts and the fixed bytes after its name (type,
class, OPT) select a `QueryShape`. Its name, in lower case, then selects an entry in that shape's
table. Shapes that get the same answers share a table, so a name is cached once, however many kinds
of resolvers ask for it. Entries are small, so that all names of a large zone stay cached.

A known shape also saves parsing a query whose name has no entry.

Lower-casing is safe because it changes only the bytes 0x41 to 0x5A, and label lengths end at 0x3F.

`_speedups.c` reads these objects, too, by the names of their attributes.
"""

from collections.abc import Set as AbstractSet

from gslb.edge.dns import edns
from gslb.edge.dns.answers import variant_of
from gslb.edge.dns.counters import SCRATCH_CELL, QueryCounters
from gslb.edge.dns.edns import Edns, opt_record
from gslb.edge.dns.lookups import Answer
from gslb.edge.dns.steered_answers import SteeredName
from gslb.edge.dns.wire import (
    AXFR,
    CLASS_IN,
    CNAME,
    DNAME,
    HEADER_BYTES,
    HTTPS,
    IXFR,
    MX,
    NS,
    NSEC,
    RRSIG,
    SOA,
    SRV,
    SVCB,
    Query,
)

# The limit on cached shapes. There is one for each type, set of flags and variant of EDNS.
SHAPES_MAX = 8192
# The limit on the memory of all tables. It is enough for 120,000 answers with one address.
CACHE_BYTES_MAX = 32 << 20
# The memory of an entry besides its name and its records, and that of an empty table.
_ENTRY_BYTES = 240
_TABLE_BYTES = 1024

# A client subnet option up to its address, for an IPv4 /24, which nearly all resolvers send.
NET_24 = b"\0\x08\0\7\0\1\x18\0"
# These are RD, AD and CD. A query with any other flag takes the slow path.
_CACHEABLE_FLAGS = 0x0130
# If its first record has one of these types, an answer may depend on other names.
_DEPENDENT_TYPES = {
    kind.to_bytes(2, "big") for kind in (CNAME, SOA, DNAME, NS, MX, SRV, SVCB, HTTPS, NSEC, RRSIG)
}


class StaticAnswer:
    """The parts of a `CachedAnswer` that the fast path needs, for a name that is not steered."""

    __slots__ = ("heads", "tail")
    cell = SCRATCH_CELL

    def __init__(self, answer: Answer) -> None:
        self.heads = answer.heads
        self.tail = answer.tail


Entry = StaticAnswer | SteeredName


class QueryShape:
    """What queries have in common that differ only in their ID, their name and their EDNS options.

    Attributes:
        names: The entries by name, in wire form and lower case, without the final zero.
        variant: The index into `CachedAnswer.heads`.
        options_bytes: The total length of the query's EDNS options.
        opt: The response's OPT record without options, or b"" if the query has no EDNS.
        edns_flags: The DO bit.
        udp_bytes_max: The size of the longest response that may be sent over UDP.
        table: The table with `names`, or None if such queries are never cached.
    """

    __slots__ = (
        "cls",
        "edns_flags",
        "names",
        "opt",
        "opt_both",
        "opt_cookie",
        "opt_head",
        "opt_net",
        "options_bytes",
        "table",
        "type",
        "udp_bytes_max",
        "variant",
    )

    def __init__(self, query: Query, parsed: Edns | None) -> None:
        self.table: _Table | None = None
        self.names: dict[bytes, Entry] = {}
        self.type = query.type
        self.cls = query.cls
        self.edns_flags = parsed.flags if parsed is not None else 0
        # Without EDNS, a response over UDP is limited to 512 bytes.
        payload_bytes = parsed.payload_bytes if parsed is not None else edns.PAYLOAD_BYTES_MIN
        self.udp_bytes_max = min(payload_bytes, edns.PAYLOAD_BYTES)
        self.variant = variant_of(query.flags, edns=parsed is not None)
        self.options_bytes = len(query.opt[2]) if query.opt is not None else 0
        self.opt = opt_record(flags=parsed.flags) if parsed is not None else b""

        # The constant beginnings of the OPT record for the common options. They include the length
        # of the options and, with an IPv4 /24, the client subnet option up to its scope.
        self.opt_head = self.opt[:-1]
        self.opt_cookie = self.opt_head + b"\x1c"
        self.opt_net = self.opt_head + b"\x0b" + NET_24[:-1]
        self.opt_both = self.opt_head + b"\x27" + NET_24[:-1]


class _Table:
    """The entries for one type, DO bit and size of UDP packets.

    Attributes:
        dependent: The names whose answers may depend on other names, with their sizes in bytes.
    """

    __slots__ = ("dependent", "names")

    def __init__(self) -> None:
        self.names: dict[bytes, Entry] = {}
        self.dependent: dict[bytes, int] = {}


class QueryCache:
    """Holds the shapes and their tables. At a limit, it starts again with none.

    Attributes:
        shapes: The shapes, by bytes 2 to 12 of a query and the 17 bytes from its name's final zero.
            The fast path keeps a reference to this dictionary, so it is never replaced.
        entries: The number of entries in all tables.
    """

    def __init__(self, counters: QueryCounters) -> None:
        self.shapes: dict[bytes, QueryShape] = {}
        self.entries = 0
        self._tables: dict[tuple[int, int, int], _Table] = {}
        self._size_bytes = 0
        self._counters = counters

    def shape_of(self, wire: bytes, query: Query, parsed: Edns | None) -> QueryShape:
        """Return the shape of a query, and cache it unless the query is unusual."""
        if not _is_usual(wire, query):
            return QueryShape(query, parsed)
        end = HEADER_BYTES + len(query.name) - 1
        key = wire[2:HEADER_BYTES] + wire[end : end + 17]
        if key in self.shapes:
            return self.shapes[key]

        if self._size_bytes >= CACHE_BYTES_MAX:
            self._evict()
        # The tables stay, so a client that varies its EDNS fields doesn't evict any answer.
        if len(self.shapes) >= SHAPES_MAX:
            self._counters.evicted(len(self.shapes))
            self.shapes.clear()
        shape = self.shapes[key] = QueryShape(query, parsed)
        shape.table = self._table_for(shape)
        shape.names = shape.table.names
        return shape

    def add(self, shape: QueryShape, name: bytes, answer: Answer | SteeredName) -> None:
        """Cache the answer for a name in wire form, unless the shape is unusual.

        The fast path never truncates, so every possible answer must fit into a UDP packet.
        """
        table = shape.table
        name = name[:-1]
        # The name may be cached already: the shape is new, or the query has NSID.
        if table is None or name in table.names:
            return
        if self._size_bytes >= CACHE_BYTES_MAX:
            self._evict()
            return

        entry: Entry
        if isinstance(answer, SteeredName):
            entry = answer
            is_dependent = bool(answer.response.answer)  # a chain of CNAME records
        else:
            entry = StaticAnswer(answer)
            is_dependent = answer.tail[2:4] in _DEPENDENT_TYPES

        table.names[name] = entry
        size_bytes = _size_bytes(name, entry)
        self.entries += 1
        self._size_bytes += size_bytes
        if is_dependent:
            table.dependent[name] = size_bytes

    def forget(self, names: AbstractSet[bytes]) -> None:
        """Drop the answers that may depend on these names, or show the serial of their zone."""
        keys = {name[:-1] for name in names}
        for table in self._tables.values():
            outdated = table.dependent
            for name in table.names.keys() & keys:
                outdated[name] = _size_bytes(name, table.names[name])

            # No query is answered meanwhile, so this loop does as little as possible.
            for name in outdated:
                del table.names[name]
            self.entries -= len(outdated)
            self._size_bytes -= sum(outdated.values())
            outdated.clear()

    def forget_only(self, names: AbstractSet[bytes]) -> None:
        """Drop the answers for exactly these names."""
        keys = {name[:-1] for name in names}
        for table in self._tables.values():
            for name in table.names.keys() & keys:
                self.entries -= 1
                self._size_bytes -= _size_bytes(name, table.names.pop(name))
                table.dependent.pop(name, None)

    def clear(self) -> None:
        """Drop everything."""
        self.shapes.clear()
        self._tables.clear()
        self.entries = 0
        self._size_bytes = 0

    def _evict(self) -> None:
        self._counters.evicted(self.entries)
        self.clear()

    def _table_for(self, shape: QueryShape) -> _Table:
        key = shape.type, shape.edns_flags, shape.udp_bytes_max
        if key not in self._tables:
            self._tables[key] = _Table()
            self._size_bytes += _TABLE_BYTES
        return self._tables[key]


def _size_bytes(name: bytes, entry: Entry) -> int:
    return _ENTRY_BYTES + len(name) + (len(entry.tail) if isinstance(entry, StaticAnswer) else 0)


def _is_usual(wire: bytes, query: Query) -> bool:
    """Whether a query asks an ordinary question, and has no record but OPT and no rare flag.

    The fast path must also find its name. It takes the first zero byte for the end, which is wrong
    for a name with a zero inside a label.
    """
    return (
        wire[4:11] == b"\0\1\0\0\0\0\0"
        and wire[11] == query.opts
        and query.cls == CLASS_IN
        and query.type not in {AXFR, IXFR}
        and not query.flags & ~_CACHEABLE_FLAGS
        and 0 not in query.name[:-1]
    )

"""Answers DNS queries, on a fast path from a cache and on a slow path that fills it.

gslb.edge.dns.server calls `Responder.respond` for every packet. A query takes one of three paths,
listed from the fastest to the slowest:

1. Cached (gslb.edge.dns.query_cache). The bytes of the query select an entry, and the client's
   address or subnet selects its class. Together they give the answer, which is joined with the
   question as received. Nothing is parsed. Queries with client subnets and cookies take this path,
   too. `_speedups.c` does the same in C, and must be changed together with it.
2. Steered (gslb.edge.dns.steered_answers). The client's class has no answer for this Status yet.
   The steering engine decides once for all clients of the class.
3. Slow (gslb.edge.dns.lookups). The name is looked up in the zones. Its answer is cached if the name
   is configured. The query is parsed in full only if its shape is new or unusual.

The key of every cached answer includes the question and the DO bit (RFC 3225), and for a steered
name the client's class. No steered answer is sent after its decision has expired: `respond` checks
the earliest expiry of all of them.
"""

import contextlib
import math
from collections.abc import Callable, Hashable, Mapping
from collections.abc import Set as AbstractSet

from gslb.common.telemetry import Cells, Counters
from gslb.edge.dns import edns
from gslb.edge.dns.answers import Response, fit, header, pieces, variant_of
from gslb.edge.dns.counters import QueryCounters
from gslb.edge.dns.edns import (
    NO_OPTIONS,
    Cookies,
    Options,
    encode_option,
    opt_record,
    parse_opt,
    parse_options,
)
from gslb.edge.dns.lookups import Answer, Found, Lookups
from gslb.edge.dns.query_cache import NET_24, Entry, QueryCache, QueryShape, StaticAnswer
from gslb.edge.dns.steered_answers import CachedAnswer, Proofs, SteeredAnswers, SteeredName
from gslb.edge.dns.wire import (
    AA,
    AXFR,
    CLASS_IN,
    FORMERR,
    HEADER_BYTES,
    IXFR,
    NOERROR,
    NOTIMP,
    OPCODE_MASK,
    TC,
    TXT,
    Query,
    RRset,
    error_response,
    is_update,
    options_of_bare_opt,
    parse_query,
    question_end,
)
from gslb.edge.dns.witness_queries import WitnessQuery, read_witness_name
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import Zones
from gslb.errors import WireError
from gslb.model import Plan, World
from gslb.model.zones import NAME_BYTES_MAX
from gslb.steering.geo.locate import Locator

NODE_ID_BYTES_MAX = 64
TCP_BYTES_MAX = 65_535
# A longer query gets FORMERR without being parsed.
QUERY_BYTES_MAX = {"udp": 512, "tcp": 4096}
# Returned for packets that have to be relayed: dynamic updates, signed queries, zone transfers, and
# the queries of edges through a witness.
FOR_CONTROL = b""

# The code and length of a cookie option, without and with a server cookie.
_COOKIE_8 = b"\0\x0a\0\x08"
_COOKIE_24 = b"\0\x0a\0\x18"
_BYTE = tuple(bytes((number,)) for number in range(256))
_KEEPALIVE = encode_option(edns.KEEPALIVE, int(10 * edns.IDLE_TIMEOUT_S).to_bytes(2, "big"))
_NAME_END_MAX = HEADER_BYTES + NAME_BYTES_MAX
_NO_BLOCK = (None, b"")


# What `_speedups.c` needs to answer cached queries: the shapes, the type of steered entries, the
# function that makes a cookie, whether client subnets must be passed on, and the counters.
FastPath = tuple[
    dict[bytes, QueryShape], type[SteeredName], Callable[[bytes, str], bytes], bool, Cells
]


class Responder:
    """Turns DNS queries into responses, according to the current Plan and Status.

    Each DNS worker has one Responder, which its UDP and TCP servers share. They call `respond` for
    each packet, and `settle` after each batch of packets. The worker calls `swap` when control
    publishes a new Plan or Status. The class does no I/O, and is not thread-safe.

    Attributes:
        counters: The counters of queries and answers, which the servers use, too.
        takes_updates: Whether any zone accepts dynamic updates.
    """

    def __init__(
        self,
        world: World,
        locator: Locator,
        counters: Counters,
        *,
        node_id: bytes = b"",
        cookie_secret: bytes = b"",
        unix_s: Callable[[], float] = float,
    ) -> None:
        """Compile the zones of `world`.

        Args:
            world: The Plan and the Status.
            locator: Classifies clients by their networks.
            counters: The worker's counters.
            node_id: The answer to NSID and id.server, or b"" for none.
            cookie_secret: The key of DNS cookies, which is the same on every node of a cluster.
            unix_s: The clock for these cookies.

        Raises:
            ValueError: A zone can't be served. Validating the configuration rules this out.
        """
        self.counters = QueryCounters(counters)
        self._node_id = node_id[:NODE_ID_BYTES_MAX]
        self.cookies = Cookies(cookie_secret)
        self.cookies.refresh(unix_s())
        self._unix_s = unix_s

        self._cache = QueryCache(self.counters)
        self._shapes = self._cache.shapes

        self._world = world
        self._counters = counters
        self._cells = counters.cells

        self._steered_answers = SteeredAnswers(world, locator, counters)
        self._load_plan(world.plan)
        self._lookups = Lookups(self._zones, self._steered_answers, self._node_id)
        self._zones.use_signatures(world)
        self._zones.update(world.status.updates)
        self._zones.set_external_addresses(world.status.aliases)
        self._zones.set_claims(world.status.claims)

    def _load_plan(self, plan: Plan) -> None:
        self._zones = Zones([*plan.zones.values(), *plan.witness_zones], plan.services.values())
        self._witness_origins = {wire_name(zone.origin) for zone in plan.witness_zones}
        self._witness_keys = plan.witness_keys
        # The cached names that aren't claimed, but may lead to one that is, by CNAME or ALIAS.
        self._depend_on_claims: set[bytes] = set()
        self.takes_updates = any(zone.updates for zone in plan.zones.values())
        self._accepts_signed = self.takes_updates or any(
            zone.secondaries for zone in plan.zones.values()
        )
        self._transferred_unsigned = {
            wire_name(name)
            for name, zone in plan.zones.items()
            if any(secondary.key is None for secondary in zone.secondaries)
        }

    def swap(
        self, world: World, locator: Locator | None = None, counters: Counters | None = None
    ) -> None:
        """Use `world` from the next query on.

        With the same Plan and Locator, the classes of clients stay cached. If no state that affects
        steering has changed, the answers do, too.

        Args:
            world: The new Plan and Status.
            locator: A new Locator, or None to keep the current one.
            counters: The counters of a new Plan, or None to keep the current ones.

        Raises:
            ValueError: A zone of the Plan can't be served. Nothing has changed then.
        """
        previous = self._world
        same_plan = world.plan is previous.plan
        locator = locator or self._steered_answers.locator

        if not same_plan:
            self._load_plan(world.plan)
            self._counters = counters or self._counters
            self._cells = self._counters.cells
            self.counters.bind_metrics(self._counters)

        # The classes of clients depend on the Plan and on the Locator.
        if same_plan and locator is self._steered_answers.locator:
            self._steered_answers.update(world)
        else:
            self._reset_caches(world, locator)

        has_new_signatures = self._use_signatures(world)
        if (
            world.status.updates is not previous.status.updates
            or has_new_signatures
            or not same_plan
        ):
            self._forget(self._zones.update(world.status.updates))
        if world.status.aliases is not previous.status.aliases or not same_plan:
            self._forget(self._zones.set_external_addresses(world.status.aliases))
        if changed := self._zones.set_claims(world.status.claims):
            self._cache.forget_only(changed | self._depend_on_claims)
            self._depend_on_claims.clear()
            self._lookups.clear()

        self._world = world

    def _use_signatures(self, world: World) -> bool:
        """Serve the signatures of `world`, and return whether any are new."""
        changes = self._zones.use_signatures(world)
        if changes.is_renewed:
            self._reset_caches(world, self._steered_answers.locator)
        elif changes.names:
            if changes.affects_addresses:
                self._steered_answers.clear_all_answers()
            self._steered_answers.clear_denials()
            self._forget(changes.names)
        return bool(changes.names)

    def _reset_caches(self, world: World, locator: Locator) -> None:
        """Empty all caches together, since the others refer to steered names."""
        self._steered_answers = SteeredAnswers(world, locator, self._counters)
        self._lookups = Lookups(self._zones, self._steered_answers, self._node_id)
        self._cache.clear()

    def settle(self, transport: str, received: int) -> None:
        """Count a batch of `received` packets after they are answered."""
        entries = self._cache.entries + self._steered_answers.clients
        self.counters.settle(transport, received, entries)
        self.cookies.refresh(self._unix_s())

    def allow_cache_misses(self, count: float) -> None:
        """Allow this many uncached answers. After them, `respond` raises CacheMissLimitError."""
        self._steered_answers.cache_misses_left = count

    def over_tcp(self, wire: bytes) -> bytes:
        """Build an empty answer with TC, which makes the client retry over TCP."""
        try:
            question = wire[HEADER_BYTES : question_end(wire)]
            # The response is never larger than the query, which may only claim to have an OPT.
            opt = opt_record() if wire[11] and len(wire) >= len(question) + 23 else b""
        except WireError as error:
            self.counters.answered(error.rcode)
            return error_response(wire, error.rcode)

        self.counters.truncated()
        # 0x82 sets QR and TC, and RD is copied from the query. The counts are one question, and one
        # additional record if there is an OPT record.
        return (
            wire[:2]
            + bytes((0x82 | wire[2] & 1, 0, 0, 1, 0, 0, 0, 0, 0, bool(opt)))
            + question
            + opt
        )

    def recent_networks(self, where: float) -> Mapping[str, AbstractSet[int]]:
        return self._steered_answers.recent_networks(where)

    # The fast path

    def fast_path(self, now: float, *, uses_cache: bool) -> FastPath:
        """Return what the compiled loop needs for one batch.

        Without `uses_cache`, the loop finds no answer, and passes all packets on.
        """
        if now >= self._steered_answers.valid_until:
            self._expire()

        records_subnets = self._steered_answers.records_subnets
        shapes = self._shapes if uses_cache else {}
        return shapes, SteeredName, self.cookies.option, records_subnets, self._cells

    # `respond` and `_with_options` run for nearly every query. They are dense on purpose: offsets
    # are literals and look-ups are inlined, since each call, global name or allocation costs
    # throughput. Measure any change with `make bench`.
    def respond(self, wire: bytes, source: str, transport: str, now: float) -> bytes | None:
        """Answer a packet.

        Args:
            wire: The packet.
            source: The client's address, as the socket reports it.
            transport: "udp" or "tcp".
            now: The time in seconds, on the clock of the Status.

        Returns:
            The answer, None if the packet is dropped, or FOR_CONTROL if it has to be relayed.

        Raises:
            CacheMissLimitError: The answer is not cached, and `allow_cache_misses` allows no more.
        """
        if now >= self._steered_answers.valid_until:
            self._expire()

        # The question's name follows the header of 12 bytes, and ends with a zero. The 17 bytes
        # from there cover its type and class, and an OPT record up to its first byte of options.
        end = wire.find(0, 12)
        try:
            shape = self._shapes[wire[2:12] + wire[end : end + 17]]
        except KeyError:
            return self._respond_slowly(wire, source, transport, now)
        entry = shape.names.get(wire[12:end].lower())
        if entry is None:
            return self._respond_slowly(wire, source, transport, now, shape, end)

        if shape.options_bytes:
            return self._with_options(shape, entry, wire, end, source, now) or self._respond_slowly(
                wire, source, transport, now, shape, end
            )

        # The query has no EDNS options, so only its source address can select the answer.
        answer: StaticAnswer | CachedAnswer
        if isinstance(entry, SteeredName):
            try:
                answer = next(entry.ready[entry.keys[source]])
            except KeyError:
                answer = self._steered_answers.by_source(entry, source, now)
        else:
            answer = entry

        # Join the query's ID, the cached header, the question as received, and the cached records.
        self._cells[answer.cell] += 1
        return b"".join(
            (wire[:2], answer.heads[shape.variant], wire[12 : end + 5], answer.tail, shape.opt)
        )

    def _with_options(  # noqa: PLR0912 - inlined for speed
        self,
        shape: QueryShape,
        entry: Entry | Answer,
        wire: bytes,
        end: int,
        source: str,
        now: float,
        proofs: Proofs | None = None,
    ) -> bytes | None:
        """Answer a query with EDNS options, or return None if it needs the slow path.

        The common options, an IPv4 /24 and a cookie, are recognized without a loop. Only the slow
        path passes `proofs`.
        """
        # The options begin after the name's final zero (1 byte), the type and class (4), and the
        # fixed part of the OPT record (11). The slow path handles a packet of the wrong length.
        offset = end + 16
        remaining = shape.options_bytes
        if len(wire) - offset != remaining:
            return None
        net = cookie = b""

        # A /24 subnet option has 11 bytes, of which the last three are the address.
        if wire[offset : offset + 8] == NET_24:
            net = wire[offset + 8 : offset + 11]
            offset += 11
            remaining -= 11

        # A cookie option has 12 bytes, or 28 if it includes a server cookie. Only the client cookie
        # is needed. The second branch handles a cookie that precedes the subnet.
        if (remaining == 12 and wire[offset : offset + 4] == _COOKIE_8) or (
            remaining == 28 and wire[offset : offset + 4] == _COOKIE_24
        ):
            cookie = wire[offset + 4 : offset + 12]
        elif (
            remaining == 23
            and not net
            and wire[offset : offset + 4] == _COOKIE_8
            and wire[offset + 12 : offset + 20] == NET_24
        ):
            cookie, net = wire[offset + 4 : offset + 12], wire[offset + 20 :]
        elif remaining:
            return self._with_uncommon_options(shape, entry, wire, end, source, now, proofs)

        # Select the answer. The subnet matters only for a steered name; otherwise its scope is 0.
        scope = b"\0"
        answer: StaticAnswer | Answer
        if not isinstance(entry, SteeredName):
            answer = entry
        else:
            key: Hashable
            if net:
                key, scope = entry.blocks.get(net[:2], _NO_BLOCK)
            else:
                key = entry.keys.get(source)
            rotation = entry.ready.get(key)
            if rotation is not None:
                answer = next(rotation)
            elif net:
                answer, scope = self._steered_answers.by_ipv4_subnet(entry, net, source, now)
            else:
                answer = self._steered_answers.by_source(entry, source, now)
            if proofs is not None:
                answer = proofs.after(answer)
        self._cells[answer.cell] += 1

        # Build the response, with an OPT record that echoes the options of the query.
        head, question = answer.heads[shape.variant], wire[12 : end + 5]
        if not cookie:
            return b"".join((wire[:2], head, question, answer.tail, shape.opt_net, scope, net))
        option = self.cookies.option(cookie, source)
        if not net:
            return b"".join((wire[:2], head, question, answer.tail, shape.opt_cookie, option))
        return b"".join((wire[:2], head, question, answer.tail, shape.opt_both, scope, net, option))

    def _with_uncommon_options(
        self,
        shape: QueryShape,
        entry: Entry | Answer,
        wire: bytes,
        end: int,
        source: str,
        now: float,
        proofs: Proofs | None,
    ) -> bytes | None:
        """Answer a query with any other client subnet or cookie, or with ignored options."""
        try:
            subnet, cookie, nsid, keepalive = parse_options(wire[end + 16 :])
        except WireError:
            return None

        # Only the slow path adds these two options to a response.
        if nsid or keepalive:
            return None

        scope = 0
        answer: StaticAnswer | Answer
        if isinstance(entry, SteeredName):
            answer, scope = self._steered_answers.by_client(entry, subnet, source, now)
            if proofs is not None:
                answer = proofs.after(answer)
        else:
            answer = entry

        options = subnet.option(scope) if subnet is not None else b""
        if cookie:
            options += self.cookies.option(cookie, source)

        self._cells[answer.cell] += 1
        opt = shape.opt_head + _BYTE[len(options)] + options
        return b"".join(
            (wire[:2], answer.heads[shape.variant], wire[12 : end + 5], answer.tail, opt)
        )

    # The slow path

    def _respond_slowly(
        self,
        wire: bytes,
        source: str,
        transport: str,
        now: float,
        shape: QueryShape | None = None,
        end: int = 0,
    ) -> bytes | None:
        """Answer any packet. It may match a `shape`, if its name ends with the zero at `end`."""
        counters = self.counters
        counters.count_slow_path()

        # A response (QR is set) is never answered: that could start an endless loop.
        if len(wire) < HEADER_BYTES or wire[2] & 0x80:
            counters.dropped("short" if len(wire) < HEADER_BYTES else "response")
            return None

        # Limit the work for an ordinary query (opcode 0) before parsing it. Updates may be longer,
        # and don't count as cache misses.
        if not wire[2] & 0x78:
            if len(wire) > QUERY_BYTES_MAX[transport]:
                counters.answered(FORMERR)
                return error_response(wire, FORMERR)
            self._steered_answers.prepare()

        if self._steered_answers.is_full:
            self._reset_caches(self._world, self._steered_answers.locator)
        elif (
            shape is not None
            and end < _NAME_END_MAX
            and not (shape.type == TXT and self._read_witness_name(wire[12 : end + 1].lower()))
        ):
            try:
                return self._respond_by_shape(shape, wire, end, source, transport, now)
            except WireError:
                pass  # parsing the whole packet finds the right error

        # Parse the packet. Updates, signed queries and zone transfers are relayed, not answered.
        try:
            query = parse_query(wire)
        except WireError as error:
            if self.takes_updates and is_update(wire):
                return FOR_CONTROL
            return self._respond_to_unusual(wire, source, error)
        if self._accepts_signed and (query.signature or self._is_unsigned_transfer(query)):
            return FOR_CONTROL
        try:
            parsed = parse_opt(query)
        except WireError as error:
            counters.answered(error.rcode)
            return _refuse(wire, query, error.rcode)
        if query.type == TXT and self._witness_query_in(query):
            return FOR_CONTROL

        shape = self._cache.shape_of(wire, query, parsed)
        options = parsed[2:] if parsed is not None else NO_OPTIONS
        found = self._lookups.find(query.name, query.type, query.cls, shape.edns_flags != 0)
        return self._build_response(wire, shape, query.name, options, found, source, transport, now)

    def _respond_by_shape(
        self, shape: QueryShape, wire: bytes, end: int, source: str, transport: str, now: float
    ) -> bytes:
        """Answer a query without parsing what its shape says, which is all but its name and options.

        Raises:
            WireError: These are malformed.
        """
        name = wire[12 : end + 1].lower()
        found = self._lookups.find(name, shape.type, shape.cls, shape.edns_flags != 0)
        if not shape.options_bytes:
            return self._build_response(
                wire, shape, name, NO_OPTIONS, found, source, transport, now
            )

        # The fast path is quicker at options, and is enough for an answer that needs nothing else.
        flags, ede, entry, proofs, is_cacheable = found
        other_bytes = end + 5 + (proofs.size_bytes if proofs is not None else 0)
        if ede is None and not is_cacheable and _always_fits(entry, shape, other_bytes):
            response = self._with_options(shape, entry, wire, end, source, now, proofs)
            if response is not None:
                self.counters.answered(flags & 15)
                return response

        if len(wire) != end + 16 + shape.options_bytes:
            raise WireError("the options have another length", FORMERR)
        options = parse_options(wire[end + 16 :])
        return self._build_response(wire, shape, name, options, found, source, transport, now)

    def _build_response(
        self,
        wire: bytes,
        shape: QueryShape,
        name: bytes,
        options: Options,
        found: Found,
        source: str,
        transport: str,
        now: float,
    ) -> bytes:
        """Complete the result of a lookup for one client, count it, and cache it."""
        flags, ede, entry, proofs, is_cacheable = found
        self.counters.answered(flags & 15)
        question_end = HEADER_BYTES + len(name) + 4

        # If the name is steered, choose the addresses for this client.
        scope = 0
        answer: Answer
        if isinstance(entry, SteeredName):
            answer, scope = self._steered_answers.by_client(entry, options[0], source, now)
            self._cells[answer.cell] += 1
            if proofs is not None:
                answer = proofs.after(answer)
        else:
            answer = entry

        opt = shape.opt
        if opt and (options is not NO_OPTIONS or ede is not None):
            opt = self._encode_opt(shape, options, ede, scope, source, transport)

        # Names that aren't configured are never cached, or random ones could fill the cache.
        if is_cacheable and _always_fits(entry, shape, question_end):
            self._cache.add(shape, name, entry)
            if isinstance(entry, SteeredName):
                self._track_claims(name, entry)

        head = answer.heads[shape.variant]
        tail = answer.tail
        room = (
            (TCP_BYTES_MAX if transport == "tcp" else shape.udp_bytes_max) - question_end - len(opt)
        )
        if len(tail) > room:
            # The answer is too long. Drop record sets from its end until it fits.
            parts, truncated = fit(answer.parts, room)
            if truncated:
                self.counters.truncated()
            head = header(flags | TC if truncated else flags, parts, shape.variant)
            tail = b"".join(part for _, _, part in parts)
        return b"".join((wire[:2], head, wire[HEADER_BYTES:question_end], tail, opt))

    # Queries through a witness

    def witness_query(self, wire: bytes) -> tuple[WitnessQuery, bytes] | None:
        """Return the query of an edge and its key, if that is why a packet is FOR_CONTROL."""
        try:
            return self._witness_query_in(parse_query(wire))
        except WireError:
            return None

    def _witness_query_in(self, query: Query) -> tuple[WitnessQuery, bytes] | None:
        is_plain = query.type == TXT and query.cls == CLASS_IN and not query.signature
        return self._read_witness_name(query.name) if is_plain else None

    def _read_witness_name(self, name: bytes) -> tuple[WitnessQuery, bytes] | None:
        return read_witness_name(name, self._witness_origins, self._witness_keys)

    def answer_witness(self, wire: bytes, source: str, transport: str, data: bytes) -> bytes:
        """Answer a `witness_query` with a TXT record of `data`, or without records if it is empty."""
        query = parse_query(wire)
        parsed = parse_opt(query)
        name = query.name
        if data:
            strings = (data[start : start + 255] for start in range(0, len(data), 255))
            text = b"".join(_BYTE[len(string)] + string for string in strings)
            response = Response(answer=[RRset(name, TXT, 0, (text,))])
            found: Found = AA, None, CachedAnswer(response, pieces(response, name)), None, False
        else:
            found = self._lookups.find(name, TXT, CLASS_IN, dnssec=False)
        shape = QueryShape(query, parsed)
        options = parsed[2:] if parsed is not None else NO_OPTIONS
        return self._build_response(wire, shape, name, options, found, source, transport, 0.0)

    # Details of the slow path

    def _track_claims(self, name: bytes, steered: SteeredName) -> None:
        if steered.service.takes_claims and name not in self._zones.claims:
            self._depend_on_claims.add(name)

    def _is_unsigned_transfer(self, query: Query) -> bool:
        """Whether it requests a zone that some secondaries may fetch without a key."""
        return (
            query.type in {AXFR, IXFR}
            and query.cls == CLASS_IN
            and query.name in self._transferred_unsigned
        )

    def _respond_to_unusual(self, wire: bytes, source: str, error: WireError) -> bytes:
        """Answer a packet that is not a query with exactly one question.

        An OPT record in the answer shows that we support EDNS (RFC 6891 §7).
        """
        rcode = error.rcode
        opt = b""
        is_short = len(wire) <= QUERY_BYTES_MAX["tcp"]
        options = options_of_bare_opt(wire) if not wire[2] & OPCODE_MASK >> 8 else None

        with contextlib.suppress(WireError):
            if options is not None:
                # A query without a question may ask for just a cookie (RFC 7873 §5.4).
                opt = opt_record()
                if cookie := parse_options(options)[1]:
                    rcode = NOERROR
                    opt = opt_record(self.cookies.option(cookie, source))
            elif rcode == NOTIMP and is_short and parse_query(wire[:2] + b"\0" + wire[3:]).opts:
                # The opcode is unsupported. Parsing the packet as a query has found an OPT record.
                opt = opt_record()

        self.counters.answered(rcode)
        return error_response(wire, rcode, opt)

    def _encode_opt(
        self,
        shape: QueryShape,
        requested: Options,
        ede: int | None,
        scope: int,
        source: str,
        transport: str,
    ) -> bytes:
        """Encode the OPT record of a response, with the options that the query requests."""
        subnet, cookie, nsid, keepalive = requested
        options = subnet.option(scope) if subnet is not None else b""
        if cookie:
            options += self.cookies.option(cookie, source)
        if nsid and self._node_id:
            options += encode_option(edns.NSID, self._node_id)
        if keepalive and transport == "tcp":
            options += _KEEPALIVE
        if ede is not None:
            options += encode_option(edns.EDE, ede.to_bytes(2, "big"))
        return opt_record(options, shape.edns_flags)

    def _expire(self) -> None:
        """Drop all steered answers, which the engine decides again."""
        self._steered_answers.clear_all_answers()
        self._steered_answers.valid_until = math.inf

    def _forget(self, names: set[bytes]) -> None:
        """Drop cached answers that may depend on these names, or show the serial of their zone."""
        if names:
            self._cache.forget(names)
            self._lookups.clear()


def _always_fits(entry: Answer | SteeredName, shape: QueryShape, other_bytes: int) -> bool:
    """Whether every possible answer fits into a UDP packet. The fast path never truncates."""
    longest = entry.longest if isinstance(entry, SteeredName) else len(entry.tail)
    return other_bytes + longest + edns.OPT_BYTES_MAX <= shape.udp_bytes_max


def _refuse(wire: bytes, query: Query, rcode: int) -> bytes:
    """Build an error response to a query whose question could be parsed.

    Its OPT record shows that we support EDNS (RFC 6891 §7).
    """
    head = header(rcode & 15, [], variant_of(query.flags, edns=True))
    return wire[:2] + head + query.question + opt_record(extended_rcode=rcode >> 4)

"""Caches the steering engine's answers for the clients of steered names.

A steered name is the name of a service, whose addresses depend on the client. Running the steering
engine for each query would be too slow, so answers are cached in two steps:

1. The client's address is mapped to its class. All clients of a class look the same to the
   service's policies (see `gslb.steering.geo.locate`). This stays valid as long as the Plan and the
   GeoIP database do.
2. The class is mapped to a rotation: an endless iterator over encoded answers, of which each query
   takes the next one. It has several if a region has several addresses, or with `by: answer`. This
   stays valid until the Status changes, or the engine's decision expires.

Some policies spread the clients of one class over several regions, by a hash of the client's "hash
unit": its /24 or /48. Their answers are cached for each class and hash unit.

An empty answer is the same for all clients, and has the scope 0 (RFC 7871 §7.4). While a name has one,
its prefix table is replaced by one with a single class, so the fast paths need no test for it.

A private client subnet may be ignored in favour of the resolver's address (see
`Locator.ignored_scope`). Its answer differs between resolvers, so none is ever cached under its key.
The fast paths, in Python and in C, therefore find nothing, and need no test of their own.

Only the responder and its caches use this module.
"""

import math
from array import array
from collections import deque
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from ipaddress import ip_address
from itertools import cycle, islice

from gslb.common.telemetry import Counters
from gslb.edge.dns.answers import AUTHORITY_SECTION, Piece, Response, header_flags, heads, pieces
from gslb.edge.dns.counters import SCRATCH_CELL
from gslb.edge.dns.edns import Subnet
from gslb.edge.dns.steered_signatures import dnssec_bytes_max, with_signatures
from gslb.edge.dns.wire import CNAME, RECORD_FIELDS, SERVFAIL, RRset, pack_address
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import Client, Decision, Region, World
from gslb.steering.engine import (
    ADDRESSES_MAX,
    decide,
    has_internal,
    public_views,
    rotations,
    shared_addresses,
)
from gslb.steering.geo.locate import Locator
from gslb.steering.geo.prefixes import EMBEDDED, ClassTable
from gslb.steering.hashing import UNIT_BITS, client_unit

# The limit on cached source addresses, hash units and /16 networks, for all services together.
CLIENTS_MAX = 100_000
# The limit on SteeredName objects. There is one for each combination of a service, an address
# family, a CNAME chain that leads to the service, and the DO bit. Each claimed name in a signed
# zone has its own, and there can be 20,000 with two families.
STEERED_MAX = 49_152
# The limit on their answers, of which each name has one for each class of clients, and one for
# each further turn of a rotation.
ANSWERS_MAX = 250_000

# A sample of recent clients takes this many from each kind of cache, and from this many names, so
# that it needs less than a millisecond.
SAMPLED_MAX = 100
SAMPLED_NAMES_MAX = 50
# The first client subnets after each sample are recorded for the next one. Recording all of them
# would cost a busy worker 2 % of its time.
SUBNETS_MAX = 1000

# The prefix length of the IPv4 networks in `SteeredName.blocks`.
_BLOCK_BITS = 16
# This is added to the class of a source address that would be ignored as a client subnet. It is
# above all class ids, and keeps that resolver's answer from being found under the subnet's key.
_PRIVATE_SOURCE = 1 << 40
# The same for a resolver that stands in for a client subnet, which gets no internal addresses.
_STAND_IN = 1 << 41
# The key of an empty answer, which no real class has, and a table that gives it to all IPv4 clients.
_EVERYBODY = EMBEDDED
_ONE_CLASS = ClassTable(
    starts4=array("I", [0]),
    classes4=array("B", [_EVERYBODY]),
    starts6=(),
    lows6={},
    classes6=(),
    views=(),
    unlocated=_EVERYBODY,
    firsts4=array("I", [0, 1]),
)
# The name `*.` in wire form. In the cache, it stands for every name below a wildcard.
_WILDCARD_NAME = b"\1*\0"
# What precedes the data of a record: a pointer to its owner, its type, class, TTL and length.
_RECORD_HEADER_BYTES = 12
_SUCCESS = Response()  # for the flags of its header

# These two save an allocation for each query. `_BYTE_STRINGS[n]` is `bytes((n,))`, and looking up a
# class method such as `int.from_bytes` creates an object each time.
_BYTE_STRINGS = tuple(bytes((number,)) for number in range(256))
_from_bytes = int.from_bytes


def _sample[T](items: Collection[T], position: float, size: int) -> Iterator[T]:
    """Return up to `size` consecutive items. `position`, from 0 to 1, selects which ones."""
    first = int(position * max(0, len(items) - size + 1))
    return islice(items, first, first + size)


def _cycle_from[T](items: Sequence[T], start: int) -> Iterator[T]:
    start %= len(items)
    return cycle((*items[start:], *items[:start]))


def _encode_uncompressed(authority: Iterable[RRset]) -> list[Piece]:
    """Encode records with uncompressed names, so that they can follow a question of any length."""
    parts = []
    for rrset in authority:
        for rdata in rrset.rdatas:
            fields = RECORD_FIELDS.pack(rrset.type, rrset.cls, rrset.ttl_s, len(rdata))
            parts.append((AUTHORITY_SECTION, 1, rrset.owner + fields + rdata))
        if rrset.rrsigs:
            parts += _encode_uncompressed([rrset.rrsig_set()])
    return parts


class CacheMissLimitError(Exception):
    """Raised during a flood, when too many queries had no cached answer.

    The UDP server then sends a truncated response, so that the client retries over TCP.
    """


class CachedAnswer:
    """An answer that is encoded once and sent many times.

    To send it, the responder joins the query's ID, one of `heads`, the question as it was received,
    `tail` and the OPT record.

    Attributes:
        heads: The header without its ID, for each variant of a query (see `variant_of`).
        parts: The encoded record sets, from which a truncated answer can be built.
        tail: All record sets joined: the bytes after the question, without the OPT record.
        cell: The index of the counter that is incremented each time the answer is sent.
        hashed: Whether the answer depends on a hash of the client. If so, its scope is at least as
            long as the prefix that is hashed.
    """

    __slots__ = ("cell", "hashed", "heads", "parts", "tail")

    def __init__(
        self,
        response: Response,
        parts: list[Piece],
        *,
        cell: int = SCRATCH_CELL,
        hashed: bool = False,
    ) -> None:
        """`parts` are the encoded record sets of `response`."""
        counts = [0, 0, 0]
        wires = []
        for section, records, wire in parts:
            counts[section] += records
            wires.append(wire)
        self.heads = heads(header_flags(response), *counts)
        self.parts = tuple(parts)
        self.tail = b"".join(wires)
        self.cell = cell
        self.hashed = hashed


class Proofs:
    """The encoded `Response.proofs` of a steered name, which follow each of its answers."""

    __slots__ = ("_after_denial", "parts", "size_bytes")

    def __init__(self, response: Response) -> None:
        self.parts: list[Piece] = []
        self._after_denial: list[Piece] = []
        for owner, rrset in response.proofs.items():
            parts = _encode_uncompressed([rrset])
            self.parts += parts
            # A negative answer already has an NSEC record of its name, with fewer types.
            if response.signed_owner is None or owner != response.signed_owner.name:
                self._after_denial += parts
        self.size_bytes = sum(len(wire) for _, _, wire in self.parts)

    def after(self, answer: CachedAnswer) -> CachedAnswer:
        """Return an answer of the steered name, followed by the proofs."""
        if not answer.parts:  # it is SERVFAIL
            return answer
        proofs = self._after_denial if answer.parts[-1][0] == AUTHORITY_SECTION else self.parts
        return CachedAnswer(_SUCCESS, [*answer.parts, *proofs], cell=answer.cell)


class SteeredName:
    """The cached answers of one service for one address family.

    A question may reach the service directly or through a chain of CNAME records. The chain is part
    of the answer, so each chain has its own instance.

    This class only holds the caches. `SteeredAnswers` fills them, and the responder's fast path
    reads `keys`, `blocks` and `ready` directly.

    Args:
        response: The result of `resolve`, which has the records that precede the addresses.
        name: The name in the question, in wire form and lower case.
        sibling: An instance that is steered in the same way. They share `keys`, `blocks` and
            `hashed`, so that a resolver is cached once for thousands of signed names.

    Attributes:
        ready: Maps a cache key to its rotation. The key is the client's class, or a pair of the
            class and the hash unit if the class is in `hashed`.
        by_decision: The same rotations. Keys with equal decisions share one, so it is encoded once,
            and clients that ask only once don't all get its first answer.
        first_turn: Where new rotations begin. It advances when they are dropped, or else a name with
            few queries would mostly get the first answer.
        hashed: The classes whose answers depend on a hash of the client.
        keys: Maps a source address to its cache key.
        blocks: Maps the first two bytes of an IPv4 address to its class and its scope, if the whole
            /16 lies within one class.
        table: The service's prefix table, or None until it is built. See also `_ONE_CLASS`.
        longest: The maximum size of an answer after the question, without its OPT record.
    """

    __slots__ = (
        "blocks",
        "by_decision",
        "family",
        "first_turn",
        "has_internal",
        "hashed",
        "keys",
        "longest",
        "name",
        "owner",
        "ready",
        "response",
        "service",
        "table",
    )

    def __init__(self, response: Response, name: bytes, sibling: SteeredName | None = None) -> None:
        assert response.steered is not None
        self.service, self.family, self.owner = response.steered
        self.response = response
        self.name = name
        self.first_turn = 0
        self.has_internal = has_internal(self.service)
        self.longest = self._longest_answer_bytes()

        self.keys: dict[str, Hashable] = sibling.keys if sibling else {}
        self.blocks: dict[bytes, tuple[int, bytes]] = sibling.blocks if sibling else {}
        self.hashed: set[int] = sibling.hashed if sibling else set()
        self.ready: dict[Hashable, Iterator[CachedAnswer]] = {}
        self.by_decision: dict[Decision, Iterator[CachedAnswer]] = {}
        self.table: ClassTable | None = None

    def _longest_answer_bytes(self) -> int:
        """Return the size of the longest answer that any client can get for this name."""
        cname_chain_bytes = sum(len(wire) for _, _, wire in pieces(self.response, self.name))

        # The chain is followed either by addresses, or by a single record: the SOA of a negative
        # answer, or a CNAME to the host name of a region.
        address_bytes = 4 if self.family == 4 else 16
        addresses_bytes = ADDRESSES_MAX * (_RECORD_HEADER_BYTES + address_bytes)
        soa = self.response.negative
        soa_bytes = len(soa.owner) + len(soa.rdatas[0]) if soa is not None else 0
        alias_sizes = (len(region.alias) + 2 for region in self.service.regions)
        single_record_bytes = _RECORD_HEADER_BYTES + max(soa_bytes, *alias_sizes)

        signed_owner = self.response.signed_owner
        dnssec_bytes = dnssec_bytes_max(signed_owner) if signed_owner is not None else 0
        return cname_chain_bytes + max(addresses_bytes, single_record_bytes) + dnssec_bytes

    def clear_answers(self) -> None:
        """Drop the answers, which are valid for one Status. The classes of clients stay cached."""
        if self.ready:
            self.first_turn += 1
        self.ready.clear()
        self.by_decision.clear()
        self.hashed.clear()
        if self.table is _ONE_CLASS:
            self.table = None


class SteeredAnswers:
    """Finds the answer for a client of a steered name, and caches it.

    `find` returns the `SteeredName` for a question. With that, the responder calls
    `by_source`, `by_ipv4_subnet` or `by_client`, depending on the client subnet in the query. These
    methods run the steering engine only if no answer is cached for the client's class.

    An instance is valid for one Plan and one Locator. Pass each new Status to `update`.

    Attributes:
        locator: Finds the class of a client.
        clients: The number of cached clients, which is limited to CLIENTS_MAX.
        is_full: Whether there is no room for another steered name.
        valid_until: The earliest time at which any cached answer expires.
        cache_misses_left: How many more answers may be built that aren't cached. It is infinite
            except during a flood.
    """

    def __init__(self, world: World, locator: Locator, counters: Counters) -> None:
        self.locator = locator
        self.clients = 0
        self.is_full = False
        self.valid_until = math.inf
        self.cache_misses_left = math.inf
        self._world = world
        self._counters = counters
        self._steered: dict[Hashable, SteeredName] = {}
        self._siblings: dict[Hashable, SteeredName] = {}  # the first for each way of steering
        self._answer_count = 0
        self._with_denials: set[SteeredName] = set()
        # Recent client subnets, as (steered name, address, family).
        self._recent_subnets = deque[tuple[SteeredName, int, int]](maxlen=SUBNETS_MAX)
        self._subnets_to_record = SUBNETS_MAX

    @property
    def records_subnets(self) -> bool:
        """Whether the sample of `recent_networks` needs more client subnets."""
        return self._subnets_to_record > 0

    def prepare(self) -> None:
        """Count a cache miss, before the work of building its answer is done.

        Raises:
            CacheMissLimitError: There is a flood, and no more cache misses are allowed.
        """
        if self.cache_misses_left <= 0:
            raise CacheMissLimitError
        self.cache_misses_left -= 1

    def update(self, world: World) -> None:
        """Switch to a new Status of the same Plan.

        Cached answers are dropped only if the Status has a new generation, which means that
        something has changed that affects steering.
        """
        if world.status.generation != self._world.status.generation:
            self.clear_all_answers()
        self._world = world

    def clear_all_answers(self) -> None:
        """Drop all answers. The classes of clients stay cached."""
        self._answer_count = 0
        for steered in self._steered.values():
            steered.clear_answers()

    def clear_denials(self) -> None:
        """Drop negative answers and errors, which depend on the serial and the NSEC chain."""
        while self._with_denials:
            self._with_denials.pop().clear_answers()

    # The methods from here to `_get_or_decide` run for each query that misses the responder's fast
    # path. They are dense on purpose, since each call or allocation costs throughput.
    def find(self, response: Response, name: bytes, *, dnssec: bool) -> SteeredName | None:
        """Return the SteeredName for a response, or None if the response is not steered.

        All names below a wildcard share one if their claims are equal, however many are queried.

        Args:
            response: The result of `resolve`.
            name: The QNAME in wire form and lower case.
            dnssec: The query's DO bit.
        """
        if response.steered is None:
            return None

        service, family, _ = response.steered

        # Replace the queried name with a placeholder, so that random names can't fill the cache.
        if service.is_wildcard and not response.answer:
            name = _WILDCARD_NAME
            response = replace(response, steered=(service, family, name))

        # The key contains everything that determines the bytes after the question.
        cname_chain = b"".join(wire for _, _, wire in pieces(response, name))
        steering = service.name, service.claims, family
        key = steering, len(name), cname_chain, dnssec, response.signed_owner
        steered = self._steered.get(key)
        if steered is None:
            steered = self._steered[key] = SteeredName(response, name, self._siblings.get(steering))
            self._siblings.setdefault(steering, steered)
            self.is_full = len(self._steered) >= STEERED_MAX
        return steered

    def by_client(
        self, steered: SteeredName, subnet: Subnet | None, source: str, now: float
    ) -> tuple[CachedAnswer, int]:
        """Return the answer and its scope for a query with any client subnet, or with none.

        A subnet of length 0 is ignored in favour of the source address (RFC 7871 §7.1.2).
        """
        if subnet is None or not subnet.source_length:
            return self.by_source(steered, source, now), 0

        answer, key, scope = self._get_or_decide(
            steered, subnet.address, subnet.family, subnet.source_length, source, now
        )
        if self._subnets_to_record and key is not None:
            self._record_subnet(steered, subnet.address, subnet.family)
        return answer, scope

    def by_source(self, steered: SteeredName, source: str, now: float) -> CachedAnswer:
        """Return the answer for a query without a client subnet, based on its source address.

        The address is cached, so that the responder's fast path can answer its next query.
        """
        cached_key = steered.keys.get(source)
        rotation = steered.ready.get(cached_key)
        if rotation is not None:
            return next(rotation)

        # Either the source is new, or its answer was dropped when the Status changed.
        address = ip_address(source)
        answer, key, _ = self._get_or_decide(
            steered, int(address), address.version, address.max_prefixlen, None, now
        )
        if cached_key is None:
            self._count_client()
        steered.keys[source] = key
        return answer

    def by_ipv4_subnet(
        self, steered: SteeredName, net: bytes, source: str, now: float
    ) -> tuple[CachedAnswer, bytes]:
        """Return the answer for the most common kind of client subnet, an IPv4 /24.

        If the enclosing /16 lies within one class, it is cached for the responder's fast path. This
        happens only after enough subnets have been recorded for `recent_networks`, because the fast
        path records none.

        Args:
            steered: The name that is queried.
            net: The first three bytes of the subnet's address.
            source: The resolver's address.
            now: The time in seconds, on the clock of the Status.

        Returns:
            The answer, and its scope prefix length as a single byte.
        """
        address = _from_bytes(net) << 8

        table = steered.table
        if table is None:
            # A Locator's table never changes: a new database comes with a new Locator.
            table = steered.table = self.locator.table(steered.service.name)

        # Try the answers that are cached for a whole class. Hashed answers aren't among them, and
        # are left to `_get_or_decide`.
        if table is not None:
            class_id, scope = table.find(address, 4)
            rotation = steered.ready.get(class_id)
            if rotation is not None:
                if self._subnets_to_record:
                    self._record_subnet(steered, address, 4)
                elif scope <= _BLOCK_BITS:
                    self._count_client()
                    steered.blocks[net[:2]] = class_id, _BYTE_STRINGS[scope]
                return next(rotation), _BYTE_STRINGS[scope]

        answer, key, scope = self._get_or_decide(steered, address, 4, 24, source, now)
        if self._subnets_to_record and key is not None:
            self._record_subnet(steered, address, 4)
        return answer, _BYTE_STRINGS[scope]

    def _get_or_decide(
        self,
        steered: SteeredName,
        address: int,
        family: int,
        source_length: int,
        resolver: str | None,
        now: float,
        *,
        is_stand_in: bool = False,
    ) -> tuple[CachedAnswer, Hashable, int]:
        """Return a client's cached answer, or run the steering engine and cache its decision.

        `resolver` is the source of a query with a client subnet, or None if `address` is the source.
        With `is_stand_in`, that source takes the place of an ignored subnet.

        Returns:
            The answer, its cache key, and its scope: the length of the prefix around the client for
            which the answer is valid. The key is None if the client subnet is ignored.

        Raises:
            CacheMissLimitError: The answer isn't cached, and a flood leaves no time to build it.
        """
        if steered.table is _ONE_CLASS:
            return next(steered.ready[_EVERYBODY]), _EVERYBODY, 0

        service = steered.service
        class_id, views, scope = self.locator.find(service.name, address, family, source_length)
        if is_stand_in:
            class_id += _STAND_IN
            views = public_views(service, views)
        elif resolver is None and self.locator.ignored_scope(service.name, address, family):
            class_id += _PRIVATE_SOURCE

        # If the answers for this class depend on a hash, each hash unit has its own entry.
        key: Hashable = class_id
        if class_id in steered.hashed:
            key = class_id, client_unit(address, family)
        rotation = steered.ready.get(key)

        if rotation is None:
            if resolver and (private := self.locator.ignored_scope(service.name, address, family)):
                ip = ip_address(resolver)
                if self.locator.is_unlocated_private(int(ip), ip.version):
                    # It says no more than the subnet, which then counts as a source address does.
                    answer, _, scope = self._get_or_decide(
                        steered, address, family, source_length, None, now
                    )
                    return answer, None, max(scope, private) if scope else 0
                if steered.has_internal:
                    answer, _, _ = self._get_or_decide(
                        steered, int(ip), ip.version, ip.max_prefixlen, None, now, is_stand_in=True
                    )
                else:
                    answer = self.by_source(steered, resolver, now)
                # With the scope 0, the service gives all clients and resolvers the same answer.
                differs = (scope or answer.hashed) and steered.table is not _ONE_CLASS
                return answer, None, private if differs else 0

            self.prepare()
            self._count_answer()
            unit = client_unit(address, family)
            decision = decide(service, views, Client(unit), steered.family, self._world.status, now)
            self.valid_until = min(self.valid_until, decision.valid_until)

            # Only the decision reveals that a class is hashed. Remember that for the next lookup.
            if decision.hashed:
                self._count_client()
                steered.hashed.add(class_id)
                key = class_id, unit

            if decision.is_nodata:
                key, scope = _EVERYBODY, 0

            decision = replace(decision, valid_until=math.inf, trace=())
            rotation = steered.by_decision.get(decision)
            if rotation is None:
                rotation = steered.by_decision[decision] = self._encode_rotation(steered, decision)
            steered.ready[key] = rotation
            if decision.is_nodata:
                steered.table = _ONE_CLASS

        answer = next(rotation)
        # A hashed answer is valid only for the client's hash unit, so its scope can't be wider.
        return answer, key, max(scope, UNIT_BITS[family]) if answer.hashed else scope

    def _encode_rotation(self, steered: SteeredName, decision: Decision) -> Iterator[CachedAnswer]:
        """Encode all answers of a decision, and return an iterator that repeats them for ever.

        The rankings of `by: answer` take turns, and each of them rotates its own addresses. With
        one counter for both, two regions with two addresses each would use only one of them.
        """
        rankings = decision.alternatives or (decision.regions,)
        by_ranking = {}
        for ranking in dict.fromkeys(rankings):
            turns = rotations(ranking, steered.family)
            answers = [self._encode(steered, regions, decision) for regions in turns]
            by_ranking[ranking] = _cycle_from(answers, steered.first_turn // len(rankings))
            self._answer_count += len(answers)
        self._answer_count -= 1  # the caller has counted one

        if len(by_ranking) == 1:
            return by_ranking[decision.regions]
        in_turn = [by_ranking[ranking] for ranking in rankings]
        return map(next, _cycle_from(in_turn, steered.first_turn))

    def _encode(
        self, steered: SteeredName, regions: tuple[Region, ...], decision: Decision
    ) -> CachedAnswer:
        """Encode one answer: the addresses of `regions`, those of the fallback, or a CNAME.

        The answer is negative if the family is withheld, or if the targets of all regions are host
        names without it. It is an error if they can't be resolved, or if the client may get none of
        them.
        """
        response = steered.response
        addresses = None
        region = regions[0] if regions and not decision.addresses else None

        if decision.is_nodata and response.negative is not None:
            response = Response(answer=response.answer, authority=[response.negative])
        elif decision.is_nodata or decision.outcome in {"unresolved", "restricted"}:
            response = Response(SERVFAIL)
        elif region is not None and region.alias and response.may_alias:
            alias = RRset(steered.owner, CNAME, decision.ttl_s, (wire_name(region.alias),))
            response = Response(answer=[*response.answer, alias])
        else:
            address_texts = decision.addresses or shared_addresses(
                regions, steered.family, decision.address_limit
            )
            addresses = decision.ttl_s, [pack_address(text) for text in address_texts]

        if steered.response.signed_owner is not None and response.rcode != SERVFAIL:
            response = with_signatures(steered.response, response, regions, decision)
            addresses = None
        if decision.outcome == "withheld":
            # The family may be back after the next failover. The NSEC record must expire with the
            # SOA, because a resolver makes further negative answers from it (RFC 8198, RFC 9077).
            response.authority = [
                replace(rrset, ttl_s=min(rrset.ttl_s, decision.ttl_s))
                for rrset in response.authority
            ]
        if response.authority or response.rcode == SERVFAIL:
            self._with_denials.add(steered)

        region_label = region.name if region is not None else "other"
        cell = self._counters.index(
            "gslb_dns_answers_by_region_total", service=steered.service.name, region=region_label
        )

        # A compression pointer to the zone's name depends on the length of the question, which
        # varies among the names below a wildcard.
        if steered.name == _WILDCARD_NAME and response.authority:
            parts = _encode_uncompressed(response.authority)
        else:
            parts = pieces(response, steered.name, addresses)
        return CachedAnswer(response, parts, cell=cell, hashed=decision.hashed)

    def recent_networks(self, position: float) -> dict[str, set[int]]:
        """Return a sample of the networks that have recently queried, and begin the next sample.

        Control uses the sample to find out how a new configuration would change the answers of real
        clients. It is taken from the cached clients and from the recorded client subnets.

        Args:
            position: A number from 0 to 1 that selects which part of each cache is sampled.

        Returns:
            The hash units of the networks, by the name of the service.
        """
        names = tuple(_sample(self._siblings.values(), position, SAMPLED_NAMES_MAX))
        networks: dict[str, set[int]] = {}
        for steered in names:
            units = networks.setdefault(steered.service.name, set())
            size = SAMPLED_MAX // len(names)
            for source in _sample(steered.keys, position, size):
                address = ip_address(source)
                units.add(client_unit(int(address), address.version))

            # Only the keys of hashed answers identify a network. They are (class, hash unit).
            for key in _sample(steered.ready, position, size):
                if isinstance(key, tuple):
                    _, unit = key
                    units.add(unit)

        distinct_subnets = dict.fromkeys(self._recent_subnets)
        for steered, subnet, family in _sample(distinct_subnets, position, SAMPLED_MAX):
            networks.setdefault(steered.service.name, set()).add(client_unit(subnet, family))
        self._begin_sample()
        return networks

    def _begin_sample(self) -> None:
        """Start recording client subnets again.

        The cached /16 networks are dropped. Otherwise the responder's fast path would answer their
        queries, and they would be missing from the sample.
        """
        self._subnets_to_record = SUBNETS_MAX
        for steered in self._siblings.values():
            self.clients -= len(steered.blocks)
            steered.blocks.clear()

    def _record_subnet(self, steered: SteeredName, address: int, family: int) -> None:
        self._subnets_to_record -= 1
        self._recent_subnets.append((steered, address, family))

    def _count_client(self) -> None:
        """Count one more cached client. At the limit, the caches of all clients are emptied."""
        self.clients += 1
        if self.clients > CLIENTS_MAX:
            self._counters.add(self._counters.index("gslb_dns_cache_evictions_total"), self.clients)
            self.clients = 1
            for steered in self._siblings.values():
                steered.keys.clear()
                steered.blocks.clear()
            self.clear_all_answers()

    def _count_answer(self) -> None:
        """Count one more cached answer. At the limit, all answers are dropped."""
        if self._answer_count >= ANSWERS_MAX:
            evictions = self._counters.index("gslb_dns_cache_evictions_total")
            self._counters.add(evictions, self._answer_count)
            self.clear_all_answers()
        self._answer_count += 1

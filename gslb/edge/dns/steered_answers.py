"""Caches the steering engine's answers for the clients of steered names.

Only `gslb.edge.dns.responder` uses this module. It holds every `SteeredName`, and limits the number
of clients in their caches.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Hashable, Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from ipaddress import ip_address
from itertools import islice
from typing import TypeVar

from gslb.common.telemetry import Counters
from gslb.edge.dns.answers import Piece, Response, counts, flags_of, heads, pieces
from gslb.edge.dns.counters import SCRATCH_CELL
from gslb.edge.dns.edns import Subnet
from gslb.edge.dns.wire import CNAME, SERVFAIL, RRset
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import Client, Decision, Region, World
from gslb.steering.engine import ADDRESSES_MAX, decide, shared_addresses
from gslb.steering.geo.locate import Locator
from gslb.steering.geo.prefixes import ClassTable
from gslb.steering.hashing import UNIT_BITS, client_unit

CLIENTS_MAX = 100_000  # cached source addresses, hash units and /16s, of all services together
STEERED_MAX = 16_384  # services × families × CNAME chains that lead to them, with DO and without
PACKED_CACHED = 16_384
SAMPLED_MAX = 100  # clients of each kind of cache in a sample, which takes less than a millisecond
SAMPLED_NAMES_MAX = 50
# The first client subnets after each sample are recorded for the next one. Recording all of them
# would cost a busy worker 2 % of its time.
SUBNETS_MAX = 1000
_BLOCK_BITS = 16
_ANY_NAME = b"\1*\0"  # stands for each name below a wildcard
_FIXED_BYTES = 12  # fixed part of a record: a pointer to its owner, type, class, TTL, length
T = TypeVar("T")
_BYTE = tuple(bytes((number,)) for number in range(256))
_from_bytes = int.from_bytes  # looking up a class method creates an object each time


@lru_cache(maxsize=PACKED_CACHED)
def _packed(address: str) -> bytes:
    return ip_address(address).packed


def _sample(items: Collection[T], position: float, size: int) -> Iterator[T]:
    """Return up to `size` consecutive items. `position`, from 0 to 1, selects which ones."""
    first = int(position * max(0, len(items) - size + 1))
    return islice(items, first, first + size)


def _uncompressed(authority: Iterable[RRset]) -> list[Piece]:
    """Encode records with uncompressed names, so that they can follow a question of any length."""
    parts = []
    for rrset in authority:
        head = (
            rrset.owner
            + rrset.type.to_bytes(2, "big")
            + rrset.cls.to_bytes(2, "big")
            + rrset.ttl_s.to_bytes(4, "big")
        )
        parts += [(1, 1, head + len(data).to_bytes(2, "big") + data) for data in rrset.rdatas]
    return parts


class NotPreparedError(Exception):
    """During a flood, too many queries have no cached answer. The client has to retry over TCP."""


class CachedAnswer:
    """An encoded answer.

    Attributes:
        heads: Bytes 2 to 12 of the header, for each variant of a query.
        parts: The encoded record sets.
        tail: All of them joined: the bytes after the question, without the OPT record.
        cell: The index of the answer's counter.
        hashed: The answer depends on a hash of the client, so its scope is at least as long as the
            prefix that is hashed.
        valid_until: When the answer expires.
    """

    __slots__ = ("cell", "hashed", "heads", "parts", "tail", "valid_until")

    def __init__(
        self,
        response: Response,
        parts: list[Piece],
        *,
        cell: int = SCRATCH_CELL,
        hashed: bool = False,
    ) -> None:
        """`parts` are the encoded record sets of `response`."""
        self.heads = heads(flags_of(response), *counts(parts))
        self.parts = tuple(parts)
        self.tail = b"".join(wire for _, _, wire in parts)
        self.cell = cell
        self.hashed = hashed
        self.valid_until = response.valid_until


class SteeredName:
    """The answers of one service for one address family, at its name or at the end of CNAMEs.

    Attributes:
        ready: The answers by key. The key is the client's class, or (class, hash unit) for the
            classes in `hashed`.
        hashed: The classes whose answers depend on a hash of the client.
        rotations: By key, the answers that the policy `weighted` rotates through.
        keys: The key of each cached source address.
        blocks: The class and the scope of each cached IPv4 /16 that lies within one class.
        table: The prefix table of the service's chain, once it is built.
        longest: The maximum size of an answer after the question, without its OPT record.
    """

    __slots__ = (
        "blocks",
        "family",
        "hashed",
        "keys",
        "longest",
        "name",
        "owner",
        "ready",
        "response",
        "rotated",
        "rotations",
        "service",
        "table",
    )

    def __init__(self, response: Response, name: bytes) -> None:
        """`response` is what precedes the addresses; `name` is the question's, in lower case."""
        assert response.steered is not None
        self.service, self.family, self.owner = response.steered
        self.response = response
        self.name = name
        self.rotated = 0
        alias_sizes = (len(region.alias) + 2 for region in self.service.regions)
        soa = response.negative
        negative_bytes = len(soa.owner) + len(soa.rdatas[0]) if soa is not None else 0
        addresses_bytes = ADDRESSES_MAX * (_FIXED_BYTES + (4 if self.family == 4 else 16))
        self.longest = sum(len(wire) for _, _, wire in pieces(response, name))
        self.longest += max(addresses_bytes, _FIXED_BYTES + max(negative_bytes, *alias_sizes))
        self.keys: dict[str, Hashable] = {}
        self.blocks: dict[bytes, tuple[int, bytes]] = {}
        self.ready: dict[Hashable, CachedAnswer] = {}
        self.rotations: dict[Hashable, list[CachedAnswer]] = {}
        self.hashed: set[int] = set()
        self.table: ClassTable | None = None

    def answer(self, key: Hashable) -> CachedAnswer | None:
        """Return the cached answer for a key, or the next one if they rotate."""
        rotation = self.rotations.get(key)
        if rotation is None:
            return self.ready.get(key)
        self.rotated += 1
        return rotation[self.rotated % len(rotation)]

    def keep(self, key: Hashable, answers: list[CachedAnswer]) -> CachedAnswer:
        """Cache the answers for a key, several if they rotate, and return the first one."""
        if len(answers) > 1:
            self.rotations[key] = answers
        else:
            self.ready[key] = answers[0]
        return answers[0]

    def forget(self) -> None:
        """Drop the answers, which are valid for one Status. The classes of clients stay cached."""
        self.ready.clear()
        self.rotations.clear()
        self.hashed.clear()


class SteeredAnswers:
    """The answers of all steered names, for one Plan and one Locator.

    Attributes:
        clients: The number of cached clients.
        valid_until: When the first cached answer expires, steered or not. `Responder.respond` drops
            it then.
        unprepared_left: How many more uncached answers are allowed during a flood.
    """

    def __init__(self, world: World, locator: Locator, counters: Counters) -> None:
        self.locator = locator
        self.clients = 0
        self.valid_until = math.inf
        self.unprepared_left = math.inf
        self._world = world
        self._counters = counters
        self._steered: dict[Hashable, SteeredName] = {}
        # Recent client subnets, as (steered name, address, family).
        self._subnets = deque[tuple[SteeredName, int, int]](maxlen=SUBNETS_MAX)
        self._subnets_wanted = SUBNETS_MAX

    @property
    def is_full(self) -> bool:
        """Whether there is no room for another steered name."""
        return len(self._steered) >= STEERED_MAX

    def prepare(self) -> None:
        """Count an uncached answer before it is built. Raises NotPreparedError at the limit."""
        if self.unprepared_left <= 0:
            raise NotPreparedError
        self.unprepared_left -= 1

    def update(self, world: World) -> None:
        """Use a new Status of the same Plan. Answers are dropped if its generation is new."""
        if world.status.generation != self._world.status.generation:
            self.forget_answers()
        self._world = world

    def forget_answers(self) -> None:
        """Drop all answers. The classes of clients stay cached."""
        for steered in self._steered.values():
            steered.forget()

    # The look-ups from here to `_answer` run for each query that misses the responder's fast path.
    # They are dense on purpose, since each call or allocation costs throughput.
    def find(self, response: Response, name: bytes, *, dnssec: bool) -> SteeredName | None:
        """Return the SteeredName for a response, or None if the response is not steered.

        All names below a wildcard share one, however many of them are queried.

        Args:
            response: The result of `resolve`.
            name: The QNAME in wire form and lower case.
            dnssec: The query's DO bit.
        """
        if response.steered is None:
            return None
        service, family, _ = response.steered
        if service.is_wildcard and not response.answer:
            name, response = _ANY_NAME, replace(response, steered=(service, family, _ANY_NAME))
        cname_chain = b"".join(wire for _, _, wire in pieces(response, name))
        # These determine every byte after the question.
        key = service.name, family, len(name), cname_chain, dnssec
        steered = self._steered.get(key)
        if steered is None:
            steered = self._steered[key] = SteeredName(response, name)
        return steered

    def by_client(
        self, steered: SteeredName, subnet: Subnet | None, source: str, now: float
    ) -> tuple[CachedAnswer, int]:
        """Return a client's answer and its scope. A /0 subnet is ignored (RFC 7871 §7.1.2)."""
        if subnet is None or not subnet.source_length:
            return self.by_source(steered, source, now), 0
        answer, _, scope = self._answer(
            steered, subnet.address, subnet.family, subnet.source_length, now
        )
        if self._subnets_wanted:
            self._record_subnet(steered, subnet.address, subnet.family)
        return answer, scope

    def by_source(self, steered: SteeredName, source: str, now: float) -> CachedAnswer:
        """Return the answer for a client without a subnet, and cache the key of its address."""
        cached_key = steered.keys.get(source)
        answer = steered.answer(cached_key) if cached_key is not None else None
        if answer is None:
            address = ip_address(source)
            answer, key, _ = self._answer(
                steered, int(address), address.version, address.max_prefixlen, now
            )
            if cached_key is None:
                self._count_client()
            steered.keys[source] = key
        return answer

    def by_net(self, steered: SteeredName, net: bytes, now: float) -> tuple[CachedAnswer, bytes]:
        """Return the answer for an IPv4 /24, given as three bytes, and its scope as a byte.

        The enclosing /16 is cached if all of it belongs to one class, once the sample is complete.
        """
        address = _from_bytes(net) << 8
        table = steered.table
        if table is None:
            # A Locator's table never changes: a new database comes with a new Locator.
            table = steered.table = self.locator.table(steered.service.name)
        if table is not None:
            class_id, scope = table.find(address, 4)
            answer = steered.ready.get(class_id)
            if answer is not None:
                if self._subnets_wanted:
                    self._record_subnet(steered, address, 4)
                elif scope <= _BLOCK_BITS:
                    self._count_client()
                    steered.blocks[net[:2]] = class_id, _BYTE[scope]
                return answer, _BYTE[scope]
        answer, _, scope = self._answer(steered, address, 4, 24, now)
        if self._subnets_wanted:
            self._record_subnet(steered, address, 4)
        return answer, _BYTE[scope]

    def _answer(
        self, steered: SteeredName, address: int, family: int, source_length: int, now: float
    ) -> tuple[CachedAnswer, Hashable, int]:
        """Return a client's answer, its key in `steered`, and the scope in which it is valid."""
        service = steered.service
        class_id, views, scope = self.locator.find(service.name, address, family, source_length)
        key: Hashable = class_id
        if class_id in steered.hashed:
            key = class_id, client_unit(address, family)
        answer = steered.answer(key)
        if answer is None:
            self.prepare()
            unit = client_unit(address, family)
            decision = decide(service, views, Client(unit), steered.family, self._world.status, now)
            self.valid_until = min(self.valid_until, decision.valid_until)
            if decision.hashed:
                self._count_client()
                steered.hashed.add(class_id)
                key = class_id, unit
            answer = steered.keep(
                key,
                [
                    self._encode(steered, regions, decision)
                    for regions in decision.alternatives or (decision.regions,)
                ],
            )
        return answer, key, max(scope, UNIT_BITS[family]) if answer.hashed else scope

    def _encode(
        self, steered: SteeredName, regions: tuple[Region, ...], decision: Decision
    ) -> CachedAnswer:
        """Encode one answer: the addresses of `regions`, those of the fallback, or a CNAME.

        If the targets of all regions are host names without an address of this family, the answer
        is negative. It is an error if they can't be resolved, or if the client may get none of
        them.
        """
        response = steered.response
        addresses = None
        region = regions[0] if regions and not decision.addresses else None
        if decision.outcome == "no_address" and response.negative is not None:
            response = Response(answer=response.answer, authority=[response.negative])
        elif decision.outcome in {"no_address", "unresolved", "restricted"}:
            response = Response(SERVFAIL)
        elif region is not None and region.alias and response.may_alias:
            alias = RRset(steered.owner, CNAME, decision.ttl_s, (wire_name(region.alias),))
            response = Response(answer=[*response.answer, alias])
        else:
            texts = decision.addresses or shared_addresses(
                regions, steered.family, decision.address_limit
            )
            addresses = decision.ttl_s, [_packed(text) for text in texts]
        name = region.name if region is not None else "other"
        cell = self._counters.index(
            "gslb_dns_answers_by_region_total", service=steered.service.name, region=name
        )
        parts = _uncompressed(response.authority) if steered.name == _ANY_NAME else []
        parts = parts or pieces(response, steered.name, addresses)
        return CachedAnswer(response, parts, cell=cell, hashed=decision.hashed)

    def recent_networks(self, where: float) -> dict[str, set[int]]:
        """Sample the cached clients and the latest client subnets, and begin the next sample.

        Args:
            where: From 0 to 1, which part of the caches to sample.

        Returns:
            By service, the hash units of the networks.
        """
        names = tuple(_sample(self._steered.values(), where, SAMPLED_NAMES_MAX))
        networks: dict[str, set[int]] = {}
        for steered in names:
            units = networks.setdefault(steered.service.name, set())
            size = SAMPLED_MAX // len(names)
            for source in _sample(steered.keys, where, size):
                address = ip_address(source)
                units.add(client_unit(int(address), address.version))
            units.update(
                key[1] for key in _sample(steered.ready, where, size) if isinstance(key, tuple)
            )
        for steered, subnet, family in _sample(dict.fromkeys(self._subnets), where, SAMPLED_MAX):
            networks.setdefault(steered.service.name, set()).add(client_unit(subnet, family))
        self._begin_sample()
        return networks

    def _begin_sample(self) -> None:
        """Record the next client subnets. Those in a cached /16 would never get here."""
        self._subnets_wanted = SUBNETS_MAX
        for steered in self._steered.values():
            self.clients -= len(steered.blocks)
            steered.blocks.clear()

    def _record_subnet(self, steered: SteeredName, address: int, family: int) -> None:
        self._subnets_wanted -= 1
        self._subnets.append((steered, address, family))

    def _count_client(self) -> None:
        """Count one more cached client. At the limit, the caches of all clients are emptied."""
        self.clients += 1
        if self.clients > CLIENTS_MAX:
            self._counters.add(self._counters.index("gslb_dns_cache_evictions_total"), self.clients)
            self.clients = 1
            for steered in self._steered.values():
                steered.keys.clear()
                steered.blocks.clear()
                steered.forget()

"""Looks up and encodes the answers that the query cache doesn't have.

That cache holds only configured names, because there is no end to the others. But the others have
few different answers. All names that a wildcard covers get the same bytes after the question if
they are equally long, and so do all names below a delegation. Between two negative answers, only a
compression pointer to the zone's name differs. In a signed zone, the names must also have the same
NSEC record.

So the answer is built for the first name of such a group, and the other names share it. The
exception is a name that has a longer suffix in common with a name in the answer, such as
`a.b.example` for `*.example CNAME b.example`. That changes the compression, and can change the
chain of CNAME records.

The configured names of an unsigned zone that lack the queried type are such a group, too. That
speeds up the first query for AAAA or HTTPS at each of them.
"""

from collections.abc import Hashable, Iterable

from gslb.edge.dns.answers import (
    AUTHORITY_SECTION,
    Piece,
    Response,
    header_flags,
    heads,
    pieces,
    pointer_to,
    resolve,
    resolve_in,
    split_at_origin,
)
from gslb.edge.dns.counters import SCRATCH_CELL
from gslb.edge.dns.dnssec.nsec import name_bytes
from gslb.edge.dns.dnssec.signed_zone import SignedZone
from gslb.edge.dns.steered_answers import CachedAnswer, Proofs, SteeredAnswers, SteeredName
from gslb.edge.dns.wire import (
    ANY,
    AXFR,
    CLASS_IN,
    IXFR,
    NOERROR,
    NSEC,
    NXDOMAIN,
    PLAIN_NAMES,
    RRSIG,
    WILDCARD,
    is_within,
)
from gslb.edge.dns.zones import Match, Zones

# The limit on the memory of shared answers. It is enough for 2,500 signed NXDOMAIN answers.
SHARED_BYTES_MAX = 4 << 20
# The memory of a shared answer besides its records.
_SHARED_BYTES = 900
_ANY_POINTER = bytes(2)
# The answers for these types don't come from the records of a name.
_CHAIN_TYPES = frozenset({NSEC, RRSIG})
_SYNTHESIZED_TYPES = _CHAIN_TYPES | {ANY}


class _NegativeTemplate:
    """A negative answer without its pointers to `origin`, which belong between the `segments`.

    Attributes:
        sets: For each record set, the number of its records and their size.
    """

    __slots__ = ("flags", "heads", "is_cacheable", "origin", "segments", "sets")

    def __init__(self, response: Response) -> None:
        self.origin = response.authority[0].owner
        self.segments = [b""]
        self.sets = []
        for rrset in response.authority:
            segments = split_at_origin(rrset, self.origin)
            self.segments[-1] += segments[0]
            self.segments += segments[1:]
            self.sets.append((len(segments) - 1, len(_ANY_POINTER.join(segments))))
        self.flags = header_flags(response)
        self.heads = heads(self.flags, 0, len(self.segments) - 1, 0)
        self.is_cacheable = _is_cacheable(response)


class NegativeAnswer:
    """A negative answer for one question. Its attributes are those of a `CachedAnswer`."""

    __slots__ = ("_template", "heads", "tail")
    cell = SCRATCH_CELL

    def __init__(self, template: _NegativeTemplate, name: bytes) -> None:
        self._template = template
        self.heads = template.heads
        self.tail = pointer_to(template.origin, name).join(template.segments)

    @property
    def parts(self) -> list[Piece]:
        parts = []
        start = 0
        for records, size in self._template.sets:
            parts.append((AUTHORITY_SECTION, records, self.tail[start : start + size]))
            start += size
        return parts


Answer = CachedAnswer | NegativeAnswer
# The result of a lookup. It is a plain tuple because one is created for each query in a flood.
#
#   - the `header_flags`, which include the RCODE
#   - an extended DNS error code, if any
#   - the answer, or the steered name that has one for each client
#   - what has to follow each answer of the steered name, if anything
#   - whether the query cache may have it
Found = tuple[int, int | None, Answer | SteeredName, Proofs | None, bool]


class Lookups:
    """Answers questions from the zones. Call `clear` after each change of their content."""

    def __init__(self, zones: Zones, steered_answers: SteeredAnswers, node_id: bytes) -> None:
        self._zones = zones
        self._steered_answers = steered_answers
        self._node_id = node_id
        # For each group of names, the suffixes of its exceptions, and the answer for the others.
        self._shared: dict[Hashable, tuple[tuple[bytes, ...], Found | _NegativeTemplate]] = {}
        self._size_bytes = 0

    def clear(self) -> None:
        """Drop the shared answers."""
        self._shared.clear()
        self._size_bytes = 0

    # This runs for each query in a flood of random names, and is dense on purpose.
    def find(self, name: bytes, kind: int, cls: int, dnssec: bool) -> Found:
        """Answer a question. The arguments are those of `resolve`.

        Raises:
            WireError: The labels of `name`, which must end with a zero, are malformed.
        """
        zones = self._zones
        zone, path = zones.find_with_path(name)
        if zone is None or cls != CLASS_IN or IXFR <= kind <= AXFR:
            response = resolve(zones, name, kind, cls, self._node_id, dnssec=dnssec)
            return self._encode(response, name, dnssec=dnssec)

        # The key of a group has everything that its answer depends on.
        match = how, owner = zone.match(name, path)
        signed = zone.signed if dnssec else None
        key: Hashable = None
        if name in zones.claims:
            pass
        elif how == "none":
            key = (owner, signed.position(name)) if signed else (how, zone, dnssec)
        elif how == "exact":
            if not signed and kind not in _SYNTHESIZED_TYPES and zone.lacks(name, kind):
                key = how, zone, dnssec
        elif how == "wildcard" and kind not in _CHAIN_TYPES:
            key = owner, kind, len(name), dnssec, signed and signed.position(name)
        elif how == "delegation" and zone.get(name) is None:
            key = owner, len(name), dnssec

        group = self._shared.get(key)
        if group is not None and not name.endswith(group[0]):
            shared = group[1]
        else:
            response = resolve_in(zones, zone, name, match, kind, dnssec=dnssec)
            if key is None or group is not None:
                shared = self._encode(response, name, dnssec=dnssec)
            elif how in {"none", "exact"}:
                shared = self._share_negative(key, name, match, response, dnssec=dnssec)
            else:
                shared = self._encode(response, name, dnssec=dnssec)
                self._share(key, name, _exceptions(name, match, signed, response), shared)

        if isinstance(shared, _NegativeTemplate):
            return shared.flags, None, NegativeAnswer(shared, name), None, shared.is_cacheable
        return shared

    def _encode(self, response: Response, name: bytes, *, dnssec: bool) -> Found:
        flags = header_flags(response)
        is_cacheable = _is_cacheable(response)
        steered = self._steered_answers.find(response, name, dnssec=dnssec)
        if steered is None:
            answer = CachedAnswer(response, pieces(response, name))
            return flags, response.ede, answer, None, is_cacheable
        return flags, None, steered, Proofs(response) if response.proofs else None, is_cacheable

    def _share_negative(
        self, key: Hashable, name: bytes, match: Match, response: Response, *, dnssec: bool
    ) -> Found | _NegativeTemplate:
        """Encode and share the response for a name that doesn't exist, or that has no data."""
        how, encloser = match
        # A signature may be missing, or the NSEC chain may have a wildcard for the name.
        if response.rcode != (NXDOMAIN if how == "none" else NOERROR) or response.answer:
            return self._encode(response, name, dnssec=dnssec)

        exceptions: tuple[bytes, ...] = ()
        if len(response.authority) > 1:
            covering = response.authority[1]
            (rdata,) = covering.rdatas
            exceptions = _children(encloser, (covering.owner, rdata[: name_bytes(rdata)]))
        template = _NegativeTemplate(response)
        self._share(key, name, exceptions, template)
        return template

    def _share(
        self,
        key: Hashable,
        name: bytes,
        exceptions: tuple[bytes, ...],
        shared: Found | _NegativeTemplate,
    ) -> None:
        """Keep the answer to `name` for its group. At the limit, start again with no answers."""
        if name.endswith(exceptions):
            return
        size_bytes = _SHARED_BYTES + sum(map(len, exceptions)) + _records_bytes(shared)
        if self._size_bytes + size_bytes > SHARED_BYTES_MAX:
            self.clear()
        self._size_bytes += size_bytes
        self._shared[key] = exceptions, shared


def _is_cacheable(response: Response) -> bool:
    return response.exists and response.rcode == NOERROR and not response.proofs


def _records_bytes(shared: Found | _NegativeTemplate) -> int:
    """Estimate the memory of the records of a shared answer."""
    if isinstance(shared, _NegativeTemplate):
        return sum(map(len, shared.segments)) + 100 * len(shared.sets)
    _, _, answer, proofs, _ = shared
    if not isinstance(answer, SteeredName):
        return 2 * len(answer.tail) + 100 * len(answer.parts)
    return proofs.size_bytes + 100 * len(proofs.parts) if proofs is not None else 0


def _exceptions(
    name: bytes, match: Match, signed: SignedZone | None, response: Response
) -> tuple[bytes, ...]:
    """Return the suffixes of the exceptions among the names of a wildcard or a delegation."""
    others = []
    for rrsets in (response.answer, response.authority, response.additional):
        for rrset in rrsets:
            if rrset.owner != name or rrsets is not response.answer:
                others.append(rrset.owner)
            if rrset.type in PLAIN_NAMES:
                others += map(bytes.lower, rrset.rdatas)

    how, owner = match
    if how == "delegation":
        return _children(owner, others)
    if signed is not None:
        # For a validator, these two names and their ancestors exist, even if only as copies.
        nsec = signed.nsec(name)
        others += (nsec.owner, nsec.next_name)
    return _children(owner[len(WILDCARD) :], others)


def _children(parent: bytes, names: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the children of `parent` that are among `names`, or are above one of them."""
    children = set()
    for name in names:
        if name != parent and is_within(name, parent):
            child = name
            while (ancestor := child[1 + child[0] :]) != parent:
                child = ancestor
            children.add(child)
    return tuple(children)

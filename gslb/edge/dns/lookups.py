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
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable

from gslb.edge.dns.answers import (
    AUTHORITY_SECTION,
    Piece,
    Response,
    header_flags,
    pieces,
    pointer_to,
    resolve,
    resolve_in,
    split_at_origin,
)
from gslb.edge.dns.counters import SCRATCH_CELL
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

# The limit on the memory of shared answers. It is enough for 3,000 signed NXDOMAIN answers.
SHARED_BYTES_MAX = 4 << 20
# The memory of a shared answer besides its records.
_SHARED_BYTES = 900
# The matches whose shared answers are negative, and fit a question of any length.
_NEGATIVE_RCODES = {"none": NXDOMAIN, "exact": NOERROR}
# The answers for these types don't come from the records of a name.
_SYNTHESIZED_TYPES = frozenset({ANY, NSEC, RRSIG})


class _NegativeTemplate:
    """A negative answer without its pointers to `origin`, which belong between the `segments`."""

    __slots__ = ("flags", "heads", "is_cacheable", "origin", "segments", "sets")

    def __init__(self, response: Response, answer: CachedAnswer) -> None:
        """`answer` is `response`, encoded for any one question."""
        self.flags = header_flags(response)
        self.is_cacheable = _is_cacheable(response)
        self.heads = answer.heads
        self.origin = response.authority[0].owner
        self.sets = tuple((records, len(wire)) for _, records, wire in answer.parts)
        self.segments = [b""]
        for rrset in response.authority:
            labels, *others = split_at_origin(rrset, self.origin)
            self.segments[-1] += labels
            self.segments += others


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


# The result of a lookup. It is a plain tuple because one is created for each query in a flood.
#
#   - the `header_flags`, which include the RCODE
#   - an extended DNS error code, if any
#   - the answer, or the steered name that has one for each client
#   - what has to follow each answer of the steered name, if anything
#   - whether the query cache may have it
Found = tuple[int, int | None, CachedAnswer | NegativeAnswer | SteeredName, Proofs | None, bool]


class Lookups:
    """Answers questions from the zones. Call `clear` after each change of their content."""

    def __init__(self, zones: Zones, steered_answers: SteeredAnswers, node_id: bytes) -> None:
        self._zones = zones
        self._steered_answers = steered_answers
        self._node_id = node_id
        # For each group of names, the suffixes of those that don't share its answer, and the answer.
        self._shared: dict[Hashable, tuple[tuple[bytes, ...], Found | _NegativeTemplate]] = {}
        self._size_bytes = 0

    def clear(self) -> None:
        """Drop the shared answers."""
        self._shared.clear()
        self._size_bytes = 0

    # This runs for each query in a flood of random names, and is dense on purpose.
    def find(self, name: bytes, kind: int, cls: int, dnssec: bool) -> Found:  # noqa: FBT001
        """Answer a question. The arguments are those of `resolve`.

        Raises:
            WireError: `name` is malformed, although it ends with a zero.
        """
        zones = self._zones
        zone, path = zones.find_with_path(name)
        if zone is None or cls != CLASS_IN or IXFR <= kind <= AXFR:
            response = resolve(zones, name, kind, cls, self._node_id, dnssec=dnssec)
            return self._encode(response, name, dnssec=dnssec)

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
        elif how == "wildcard":
            if not RRSIG <= kind <= NSEC:
                key = owner, kind, len(name), dnssec, signed and signed.position(name)
        elif how == "delegation" and zone.get(name) is None:
            key = owner, len(name), dnssec

        shared = self._shared.get(key)
        if shared is not None and not name.endswith(shared[0]):
            found = shared[1]
            if isinstance(found, _NegativeTemplate):
                return found.flags, None, NegativeAnswer(found, name), None, found.is_cacheable
            return found

        response = resolve_in(zones, zone, name, match, kind, dnssec=dnssec)
        found = self._encode(response, name, dnssec=dnssec)
        if key is not None and shared is None:
            excluded = _exceptions(name, match, signed, response)
            if not name.endswith(excluded):
                self._share(key, match, excluded, response, found)
        return found

    def _encode(self, response: Response, name: bytes, *, dnssec: bool) -> Found:
        flags = header_flags(response)
        is_cacheable = _is_cacheable(response)
        steered = self._steered_answers.find(response, name, dnssec=dnssec)
        if steered is None:
            answer = CachedAnswer(response, pieces(response, name))
            return flags, response.ede, answer, None, is_cacheable
        return flags, None, steered, Proofs(response) if response.proofs else None, is_cacheable

    def _share(
        self,
        key: Hashable,
        match: Match,
        excluded: tuple[bytes, ...],
        response: Response,
        found: Found,
    ) -> None:
        """Keep an answer for the other names of its group. At the limit, start again with none."""
        _, _, answer, proofs, _ = found
        shared: Found | _NegativeTemplate = found
        size_bytes = _SHARED_BYTES + sum(map(len, excluded))
        if match[0] in _NEGATIVE_RCODES:
            # A signature may be missing, or the NSEC chain may have a wildcard for the name.
            if response.rcode != _NEGATIVE_RCODES[match[0]] or response.answer:
                return
            assert isinstance(answer, CachedAnswer)
            shared = _NegativeTemplate(response, answer)
            size_bytes += len(answer.tail)
        elif isinstance(answer, CachedAnswer):
            size_bytes += _pieces_bytes(answer.parts) + len(answer.tail)
        elif proofs is not None:
            size_bytes += _pieces_bytes(proofs.parts)

        if self._size_bytes + size_bytes > SHARED_BYTES_MAX:
            self.clear()
        self._size_bytes += size_bytes
        self._shared[key] = excluded, shared


def _is_cacheable(response: Response) -> bool:
    return response.exists and response.rcode == NOERROR and not response.proofs


def _pieces_bytes(parts: Iterable[Piece]) -> int:
    return sum(100 + len(wire) for _, _, wire in parts)


def _exceptions(
    name: bytes, match: Match, signed: SignedZone | None, response: Response
) -> tuple[bytes, ...]:
    """Return the suffixes of those names in the group of `name` that need another response."""
    others = []
    for rrsets in (response.answer, response.authority, response.additional):
        for rrset in rrsets:
            if rrset.owner != name or rrsets is not response.answer:
                others.append(rrset.owner)
            if rrset.type in PLAIN_NAMES:
                others += map(bytes.lower, rrset.rdatas)

    how, owner = match
    if signed and how != "delegation":
        # For a validator, these two names and their ancestors exist, even if only as copies.
        nsec = signed.nsec(name)
        others += (nsec.owner, nsec.next_name)

    # The group has the encloser in common. One more label in common makes an exception.
    encloser = owner[len(WILDCARD) :] if how == "wildcard" else owner
    children = set()
    for other in others:
        if other != encloser and is_within(other, encloser):
            child = other
            while (parent := child[1 + child[0] :]) != encloser:
                child = parent
            children.add(child)
    return tuple(children)

"""Looks up and encodes the answers that the query cache doesn't have.

That cache holds only configured names, because there is no end to the others. But the others have
few different answers. All names that a wildcard covers get the same bytes after the question if
they are equally long, and so do all names below a delegation. Between two NXDOMAIN answers, only a
compression pointer to the zone's name differs. In a signed zone, the names must also have the same
NSEC record.

So the answer is built for the first name of such a group, and the other names share it. The
exception is a name that has a longer suffix in common with a name in the answer, such as
`a.b.example` for `*.example CNAME b.example`. That changes the compression, and can change the
chain of CNAME records.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator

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
from gslb.edge.dns.steered_answers import CachedAnswer, Proofs, SteeredAnswers, SteeredName
from gslb.edge.dns.wire import (
    AA,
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
from gslb.edge.dns.zones import Zones

# The limit on the memory of shared answers. It is enough for 3,000 signed NXDOMAIN answers.
SHARED_BYTES_MAX = 4 << 20
# The memory of a shared answer besides its records.
_SHARED_BYTES = 900


class _NameErrorTemplate:
    """An NXDOMAIN answer without its pointers to `origin`, which belong between the `segments`."""

    __slots__ = ("heads", "origin", "segments", "sets")

    def __init__(self, response: Response, answer: CachedAnswer) -> None:
        """`answer` is `response`, encoded for any one question."""
        self.heads = answer.heads
        self.origin = response.authority[0].owner
        self.sets = tuple((records, len(wire)) for _, records, wire in answer.parts)
        self.segments = [b""]
        for rrset in response.authority:
            labels, *others = split_at_origin(rrset, self.origin)
            self.segments[-1] += labels
            self.segments += others


class NameErrorAnswer:
    """An NXDOMAIN answer for one question. Its attributes are those of a `CachedAnswer`."""

    __slots__ = ("_template", "heads", "tail")

    def __init__(self, template: _NameErrorTemplate, name: bytes) -> None:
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
Found = tuple[int, int | None, CachedAnswer | NameErrorAnswer | SteeredName, Proofs | None, bool]


class Lookups:
    """Answers questions from the zones. Call `clear` after each change of their content."""

    def __init__(self, zones: Zones, steered_answers: SteeredAnswers, node_id: bytes) -> None:
        self._zones = zones
        self._steered_answers = steered_answers
        self._node_id = node_id
        # For each group of names, the suffixes of those that don't share its answer, and the answer.
        self._shared: dict[Hashable, tuple[tuple[bytes, ...], Found | _NameErrorTemplate]] = {}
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
            key = (owner, signed.position(name)) if signed else (zone.origin, dnssec)
        elif how == "wildcard" and not RRSIG <= kind <= NSEC:
            key = match, kind, len(name), dnssec, signed and signed.position(name)
        elif how == "delegation" and zone.get(name) is None:
            key = match, len(name), dnssec

        shared = self._shared.get(key)
        if shared is not None and not name.endswith(shared[0]):
            found = shared[1]
            if isinstance(found, tuple):
                return found
            return AA | NXDOMAIN, None, NameErrorAnswer(found, name), None, False

        response = resolve_in(zones, zone, name, match, kind, dnssec=dnssec)
        found = self._encode(response, name, dnssec=dnssec)
        if key is not None and shared is None:
            others = [*_other_names(response, name)]
            if signed and how != "delegation":
                # The names at and below these two exist for a validator, or have other wildcards.
                nsec = signed.nsec(name)
                others += (nsec.owner, nsec.next_name)
            encloser = owner[len(WILDCARD) :] if how == "wildcard" else owner
            excluded = _branches(encloser, others)
            if not name.endswith(excluded):
                self._share(key, excluded, response, found, is_any_length=how == "none")
        return found

    def _encode(self, response: Response, name: bytes, *, dnssec: bool) -> Found:
        flags = header_flags(response)
        is_cacheable = response.exists and response.rcode == NOERROR and not response.proofs
        steered = self._steered_answers.find(response, name, dnssec=dnssec)
        if steered is None:
            answer = CachedAnswer(response, pieces(response, name))
            return flags, response.ede, answer, None, is_cacheable
        return flags, None, steered, Proofs(response) if response.proofs else None, is_cacheable

    def _share(
        self,
        key: Hashable,
        excluded: tuple[bytes, ...],
        response: Response,
        found: Found,
        *,
        is_any_length: bool,
    ) -> None:
        """Keep an answer for the other names of its group. At the limit, start again with none."""
        _, _, answer, proofs, _ = found
        shared: Found | _NameErrorTemplate = found
        size_bytes = _SHARED_BYTES + sum(map(len, excluded))
        if is_any_length:
            # A signature may be missing, or the NSEC chain may still have the name.
            if response.rcode != NXDOMAIN or response.answer:
                return
            assert isinstance(answer, CachedAnswer)
            shared = _NameErrorTemplate(response, answer)
            size_bytes += len(answer.tail)
        elif isinstance(answer, CachedAnswer):
            size_bytes += _pieces_bytes(answer.parts) + len(answer.tail)
        elif proofs is not None:
            size_bytes += _pieces_bytes(proofs.parts)

        if self._size_bytes + size_bytes > SHARED_BYTES_MAX:
            self.clear()
        self._size_bytes += size_bytes
        self._shared[key] = excluded, shared


def _pieces_bytes(parts: Iterable[Piece]) -> int:
    return sum(100 + len(wire) for _, _, wire in parts)


def _other_names(response: Response, name: bytes) -> Iterator[bytes]:
    """Yield the names in a response that may be compressed, except `name` as an answer's owner."""
    for rrsets in (response.answer, response.authority, response.additional):
        for rrset in rrsets:
            if rrset.owner != name or rrsets is not response.answer:
                yield rrset.owner
            if rrset.type in PLAIN_NAMES:
                yield from map(bytes.lower, rrset.rdatas)


def _branches(ancestor: bytes, names: Iterable[bytes]) -> tuple[bytes, ...]:
    """Return the children of `ancestor` that are among `names`, or above one of them."""
    children = set()
    for name in names:
        if name != ancestor and is_within(name, ancestor):
            child = name
            while len(child) - 1 - child[0] > len(ancestor):
                child = child[1 + child[0] :]
            children.add(child)
    return tuple(children)

"""Builds a zone's image from its records, and rejects conflicting ones."""

from collections.abc import Collection, Iterator, Mapping
from collections.abc import Set as AbstractSet

from gslb.edge.dns.records import RR, parse_record, type_name
from gslb.edge.dns.wire import (
    AAAA,
    ALIAS,
    CNAME,
    DNAME,
    NS,
    NSEC,
    NSEC3,
    NSEC3PARAM,
    RRSIG,
    SOA,
    A,
    encode_name,
    name_text,
    suffixes,
)
from gslb.edge.dns.zone_image import Sets, pack
from gslb.model import Record

STEERED_TYPES = frozenset({A, AAAA, CNAME, ALIAS})  # a service replaces these
SIGNATURES = frozenset({RRSIG, NSEC, NSEC3, NSEC3PARAM})
_EXCLUSIVE_TYPES = frozenset({CNAME, ALIAS, SOA})  # these exclude other types, or a second record


class RecordConflict(ValueError):
    """A record conflicts with other records, or with the configuration.

    Attributes:
        remedy: What the user can do about it.
        note: Says that the record was merged or omitted, as other servers do. It is "" if that
            isn't possible.
    """

    def __init__(self, message: str, remedy: str, note: str = "") -> None:
        super().__init__(message)
        self.remedy = remedy
        self.note = note


class ZoneBuilder:
    """Collects the records of one zone, and checks each against those before it.

    Call `add` for each record and `delegate` for each child zone. Then `build` returns the image
    (see zone_image.py) from which the zone is served.
    """

    def __init__(
        self,
        origin: str,
        nameservers: Mapping[str, tuple[str, ...]],
        ttl_s: int,
        services: Collection[str] = (),
    ) -> None:
        """Start with the zone's NS records and their glue.

        All names are absolute, in lower case, and without a trailing dot.

        Args:
            origin: The zone's name.
            nameservers: The addresses of each name server.
            ttl_s: The TTL of the NS records and their glue.
            services: The steered names.
        """
        self._origin = wire_name(origin)
        # owner -> type -> rdata -> TTL
        self._names: dict[bytes, dict[int, dict[bytes, int]]] = {self._origin: {}}
        self._services = frozenset(map(wire_name, services))
        for record in _name_server_records(origin, nameservers, ttl_s):
            self._add_unchecked(record)
        self._name_servers = frozenset(map(wire_name, nameservers))
        self._configured_names = self._name_servers | self._services | {self._origin}

    def _add_unchecked(self, record: RR) -> None:
        sets = self._names.setdefault(record.owner, {})
        rdatas = sets.setdefault(record.type, {})
        rdatas.setdefault(record.rdata, record.ttl_s)

    def add(self, record: RR) -> None:
        """Add a record to the zone.

        Raises:
            RecordConflict: If it has a `note`, the zone is still valid.
        """
        owner, kind, ttl_s, rdata = record
        if kind in SIGNATURES:
            message = (
                f"{name_text(owner)} has a {type_name(kind)} record, but the zone isn't signed here"
            )
            raise RecordConflict(message, "remove it", "signatures of another server are left out")
        if owner in self._configured_names and self._merge_configured(record):
            return
        sets = self._names.setdefault(owner, {})
        rdatas = sets.get(kind)
        if rdatas is not None and rdata in rdatas:
            rdatas[rdata] = min(ttl_s, rdatas[rdata])
            message = f"duplicate {type_name(kind)} record of {name_text(owner)}"
            raise RecordConflict(message, "remove one", "duplicate records are served once")
        if sets and (kind in _EXCLUSIVE_TYPES or not _EXCLUSIVE_TYPES.isdisjoint(sets)):
            _check_exclusive(owner, kind, sets.keys())
        if rdatas is None:
            sets[kind] = {rdata: ttl_s}
            return
        first_ttl_s = next(iter(rdatas.values()))
        rdatas[rdata] = ttl_s
        if ttl_s != first_ttl_s:
            message = f"the {type_name(kind)} records of {name_text(owner)} differ in TTL"
            note = "records of one set with different TTLs get the smallest"
            raise RecordConflict(message, f"write {first_ttl_s}s for all (RFC 2181 §5.2)", note)

    def delegate(self, child: str, nameservers: Mapping[str, tuple[str, ...]], ttl_s: int) -> None:
        """Add the NS records and the glue of a child zone, unless it is already delegated.

        Raises:
            RecordConflict: They conflict with a CNAME, a DNAME or an ALIAS.
        """
        for name in suffixes(wire_name(child)):
            sets = self._names.get(name, {})
            if DNAME in sets:
                message = f"the zone {child} can't be delegated: {name_text(name)} has a DNAME"
                raise RecordConflict(message, "remove the record, or that zone")
            if NS in sets and name != self._origin:
                return
        for record in _name_server_records(child, nameservers, ttl_s):
            try:
                self.add(record)
            except RecordConflict as error:
                if not error.note:
                    raise RecordConflict(
                        f"the zone {child} can't be delegated: {error}", error.remedy
                    ) from None

    def _merge_configured(self, record: RR) -> bool:
        """Compare a record with those that come from the configuration.

        Returns:
            Whether it repeats a configured record of a name server, which then gets its TTL.

        Raises:
            RecordConflict: It contradicts the configuration.
        """
        owner, kind, ttl_s, rdata = record
        if owner in self._services and kind in STEERED_TYPES:
            message = f"{name_text(owner)} is a service: its addresses are steered"
            note = (
                "addresses and CNAMEs of services in the file are not used, since they are steered"
            )
            raise RecordConflict(message, "remove this record, or the service", note)
        if (owner == self._origin and kind == NS) or (
            owner in self._name_servers and kind in (A, AAAA)
        ):
            configured = self._names[owner].get(kind, {})
            for configured_rdata in configured:
                if configured_rdata.lower() == rdata.lower():
                    configured[configured_rdata] = ttl_s
                    return True
            if kind == NS:
                message = "the zone's own NS records come from `nameservers`"
                remedy = "write the server there"
            else:
                message = f"the addresses of {name_text(owner)} come from `nameservers`"
                remedy = "write them there"
            note = (
                "name servers in the file that aren't in `nameservers`, "
                "or have other addresses there, are left out"
            )
            raise RecordConflict(message, remedy, note)
        if owner == self._origin and kind == CNAME:
            raise _exclusive_conflict(owner, CNAME, {SOA, NS})
        return False

    def build(self) -> bytes:
        """Build the zone's image.

        Raises:
            RecordConflict: A service is below a delegation, or a record is outside the zone.
        """
        names = self._names.items()
        cuts = {
            owner
            for owner, sets in names
            if (NS in sets and owner != self._origin) or DNAME in sets
        }
        if cuts:
            self._check_services_not_delegated(cuts)
        for owner in tuple(self._names):
            if owner != self._origin:
                self._add_ancestors(owner)
        packed: dict[bytes, Sets] = {
            owner: {kind: (min(rdatas.values()), tuple(rdatas)) for kind, rdatas in sets.items()}
            for owner, sets in names
        }
        return pack(
            packed, has_cuts=bool(cuts), has_aliases=any(ALIAS in sets for _, sets in names)
        )

    def _check_services_not_delegated(self, cuts: set[bytes]) -> None:
        """Raise RecordConflict if a delegation or a DNAME hides a service."""
        for name in self._services:
            for cut in cuts.intersection(suffixes(name)):
                if cut == name and DNAME in self._names[cut]:
                    continue  # a DNAME affects only the names below its owner
                message = (
                    f"{name_text(name)} is a service below a delegation: "
                    "resolvers would not query this server"
                )
                raise RecordConflict(message, "change or remove the record, or the service")

    def _add_ancestors(self, owner: bytes) -> None:
        """Create the empty non-terminals above a name (RFC 4592 §2.2.2)."""
        parent = owner[1 + owner[0] :]
        while parent not in self._names:
            if len(parent) <= len(self._origin):
                raise RecordConflict(
                    f"{name_text(owner)} is outside the zone", "put the record into its own zone"
                )
            self._names[parent] = {}
            parent = parent[1 + parent[0] :]


def _name_server_records(
    origin: str, nameservers: Mapping[str, tuple[str, ...]], ttl_s: int
) -> Iterator[RR]:
    """Generate the NS records of a zone, and the addresses of the name servers inside it."""
    owner = wire_name(origin)
    for host, addresses in nameservers.items():
        yield RR(owner, NS, ttl_s, encode_name(host + "."))
        if owner in suffixes(wire_name(host)):
            for address in addresses:
                kind = "AAAA" if ":" in address else "A"
                yield parse_record(Record(host, kind, ttl_s, address), origin)


def _check_exclusive(owner: bytes, kind: int, sets: AbstractSet[int]) -> None:
    """Reject records that can't coexist with a CNAME or an ALIAS, and a second SOA."""
    if kind == CNAME or CNAME in sets:
        raise _exclusive_conflict(owner, CNAME, {kind, *sets})
    addresses = {A, AAAA, ALIAS}.intersection({kind, *sets})
    if ALIAS in addresses and (len(addresses) > 1 or (kind == ALIAS and kind in sets)):
        raise _exclusive_conflict(owner, ALIAS, addresses)
    if kind == SOA and SOA in sets:
        raise RecordConflict(f"{name_text(owner)} has two SOA records", "remove one")


def _exclusive_conflict(owner: bytes, kind: int, kinds: AbstractSet[int]) -> RecordConflict:
    name = type_name(kind)
    others = ", ".join(sorted(type_name(other) for other in kinds - {kind})) or f"another {name}"
    excluded = "other records" if kind == CNAME else "addresses"
    message = f"{name_text(owner)} has {others} beside its {name}"
    remedy = "remove it or the others"
    if kind == CNAME and SOA in kinds:  # the bare domain, whose SOA and NS can't be removed
        remedy = "write `type: ALIAS` instead"
    return RecordConflict(message, f"{name} can't be combined with {excluded}: {remedy}")


def wire_name(name: str) -> bytes:
    """Convert an absolute name to wire form and lower case. Raises ValueError."""
    return encode_name(name.rstrip(".") + ".").lower()

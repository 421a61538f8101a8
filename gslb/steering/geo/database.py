"""Reads GeoIP databases of cities, countries or AS numbers.

They are MaxMind DB files in the GeoIP2 or GeoLite2 schema. Private and reserved addresses have a
location only if the file has one for them.

A file that other programs write is read into memory, because truncating a mapped file kills every
process that has mapped it.

geoip2 opens and validates the file, and looks up the names of places and networks. It uses its
reader in pure Python, because the one in C crashes the process on a damaged file. That is too slow
for queries and for building the prefix tables, which use gslb.steering.geo.mmdb_tree.
"""

import os
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address
from mmap import ACCESS_READ, mmap
from pathlib import Path
from types import SimpleNamespace
from typing import ClassVar

from geoip2.database import MODE_FD, Reader
from geoip2.errors import AddressNotFoundError
from maxminddb import InvalidDatabaseError
from maxminddb.decoder import Decoder

from gslb.errors import GeoError
from gslb.model import Location
from gslb.steering.geo.centroids import centroid
from gslb.steering.geo.ipv4_in_ipv6 import RANGES, is_embedded, unwrap
from gslb.steering.geo.mmdb_tree import DamagedTree, Tree

# The size of the cache of decoded records.
RECORDS_CACHED = 65_536
# A file is accepted if any of the first networks of a family, up to this many, has a value.
SAMPLE_NETWORKS = 10_000
_SEPARATOR_BYTES = 16
_METADATA_MARKER = b"\xab\xcd\xefMaxMind.com"  # it follows the data section
# This is a page that was never written. No valid database has so many zeros in a row.
_HOLE = bytes(4096)
# The exceptions that different versions of the decoder raise for a damaged record.
UNREADABLE = (
    InvalidDatabaseError,
    ValueError,
    TypeError,
    LookupError,
    ArithmeticError,
    RecursionError,
    struct.error,
)
# geoip2 also raises these if a record has another schema, or the file a type that it doesn't know.
_NO_RECORD = (AddressNotFoundError, AttributeError, *UNREADABLE)


class GeoFile[T](ABC):
    """An open database that maps networks to values.

    Args:
        path: The MaxMind DB file.
        mapped: Map the file, to share its memory with other processes. This is safe only for a file
            that is replaced, and never changed in place.

    Attributes:
        stamp: A text that changes whenever the file does.

    Raises:
        GeoError: The file is missing, unreadable, truncated, or of another kind.
    """

    values: ClassVar[str]  # what the file must contain, for error messages
    remedy: ClassVar[str]  # the advice in error messages

    def __init__(self, path: str | Path, *, mapped: bool = False) -> None:
        self.path = Path(path)
        self._values: dict[int, T | None] = {}

        try:
            with self.path.open("rb") as file:
                stat = os.fstat(file.fileno())
                self.content = mmap(file.fileno(), 0, access=ACCESS_READ) if mapped else file.read()
            if not mapped and _HOLE in self.content:
                raise InvalidDatabaseError("a part of it was not written")

            # The reader keeps what `read` returns, so it shares one copy of the file with the tree.
            source = SimpleNamespace(name=self.path.name, read=lambda: self.content)
            self._reader = Reader(source, mode=MODE_FD)
            metadata = self._reader.metadata()
        except FileNotFoundError:
            raise GeoError(f"{self.path}: no such file; {self.remedy}") from None
        except (OSError, *UNREADABLE) as error:
            raise GeoError(
                f"{self.path}: can't be read as a MaxMind DB ({error}); {self.remedy}"
            ) from error

        self.type = metadata.database_type
        self.build_epoch = metadata.build_epoch
        self.modified_ns = stat.st_mtime_ns
        self.stamp = f"{stat.st_size}-{stat.st_mtime_ns}-{self.build_epoch}"
        self._tree = Tree(
            self.content, metadata.node_count, metadata.record_size, metadata.ip_version
        )
        self._decoder = Decoder(self.content, self._tree.size_bytes + _SEPARATOR_BYTES)
        self._check_kind()

    @abstractmethod
    def value_of(self, record: object) -> T | None:
        """Return the value in a record, if it has one."""

    def lookup(self, address: int, family: int) -> tuple[T | None, int]:
        """Look up an address. Never raises.

        Returns:
            The value, and the length of the prefix around the address that has this value. The
            value is None if the file has none, or if its record can't be read.
        """
        try:
            pointer, length = self._tree.find(address, family)
        except DamagedTree:
            return None, 32 if family == 4 else 128

        # Many networks point to the same record, so decoded values are cached by pointer.
        if pointer not in self._values:
            if len(self._values) >= RECORDS_CACHED:
                self._values.clear()
            try:
                self._values[pointer] = self.value_of(self._decode_record(pointer))
            except UNREADABLE:
                self._values[pointer] = None
        return self._values[pointer], length

    def networks(self) -> Iterator[tuple[int, int, int, T | None]]:
        """Iterate over all networks, including the gaps, in address order and IPv4 first.

        IPv6 ranges that are aliases of IPv4 count as gaps (see gslb.steering.geo.ipv4_in_ipv6).

        Yields:
            The family, the first address, the prefix length and the value.

        Raises:
            GeoError: The file is damaged.
        """
        values: dict[int, T | None] = {}
        try:
            for family, skip in ((4, frozenset()), (6, frozenset(RANGES))):
                for first, length, pointer in self._tree.walk(family, skip):
                    if pointer not in values:
                        values[pointer] = self.value_of(self._decode_record(pointer))
                    yield family, first, length, values[pointer]
        except UNREADABLE as error:
            raise self._damage_error(error) from error

    def _damage_error(self, error: Exception) -> GeoError:
        return GeoError(f"{self.path}: damaged: {error}; {self.remedy}")

    def close(self) -> None:
        """Unmap the file, if it is mapped. No lookup may follow."""
        self._reader.close()

    def _decode_record(self, pointer: int) -> object:
        """Decode the record that the tree points to. Raises one of UNREADABLE if it is damaged."""
        # A pointer equal to the node count means that the network has no record. Larger ones point
        # into the data section, which follows the tree and a separator.
        offset = pointer - self._tree.node_count
        if not offset:
            return None
        if offset < _SEPARATOR_BYTES or offset + self._tree.size_bytes >= len(self.content):
            raise InvalidDatabaseError("a network points outside of the file")
        return self._decoder.decode(offset + self._tree.size_bytes)[0]

    def _check_kind(self) -> None:
        """Raise GeoError if none of the first networks has a value."""
        for family in (4, 6):
            # In the IPv6 tree, start after the IPv4 addresses.
            bits, address = (32, 0) if family == 4 else (128, 1 << 32)
            for _ in range(SAMPLE_NETWORKS):
                value, length = self.lookup(address, family)
                if value is not None:
                    return

                # Continue with the first address of the next network, until the address space ends.
                host_bits = bits - length
                address = ((address >> host_bits) + 1) << host_bits
                if address >> bits:
                    break
        self.close()
        raise GeoError(
            f"{self.path}: a database of type {self.type!r} has no {self.values}; {self.remedy}"
        )


class Database(GeoFile[Location]):
    """A database of cities or countries. A record without coordinates gets its country's centre."""

    values = "locations"
    remedy = (
        "use a City or Country database in the GeoIP2 schema (GeoLite2, GeoIP2), "
        "or build one: see data/README.md"
    )

    def value_of(self, record: object) -> Location | None:
        return location_of(record)

    def subdivisions(self) -> Iterator[str]:
        """Iterate over the codes that clients can have, such as "US-CA". Some may be repeated.

        Walking through millions of networks would take seconds, so this reads the records in the
        order in which they are stored. They share their parts through pointers, which are followed
        only for a new pair of a country and its subdivisions.

        Raises:
            GeoError: The file is damaged.
        """
        offset = self._tree.size_bytes + _SEPARATOR_BYTES
        end = self.content.rfind(_METADATA_MARKER)
        shallow = Decoder(self.content, offset, pointer_test=True)  # returns pointers as numbers
        seen = set()
        try:
            while offset < end:
                start = offset
                record, offset = shallow.decode(start)
                if not isinstance(record, dict) or "subdivisions" not in record:
                    continue
                pair = repr((record.get("country"), record["subdivisions"]))
                if pair not in seen:
                    location = location_of(self._decoder.decode(start)[0])
                    seen.add(pair)
                    if location is not None and location.subdivision:
                        yield f"{location.country}-{location.subdivision}"
        except UNREADABLE as error:
            raise self._damage_error(error) from error

    def location_name(self, address: int, family: int) -> str:
        """Return the name of an address's location, such as "London, England, United Kingdom".

        Returns "" if the file has none. This is for looking up single addresses: it is too slow for
        answering queries.
        """
        client = _ip_address(address, family)
        try:
            if "Country" in self.type:
                names = [self._reader.country(client).country.name]
            else:
                look_up = (
                    self._reader.enterprise if "Enterprise" in self.type else self._reader.city
                )
                place = look_up(client)
                subdivisions = (subdivision.name for subdivision in reversed(place.subdivisions))
                names = [place.city.name, *subdivisions, place.country.name]
        except _NO_RECORD:
            return ""
        return ", ".join(name for name in names if isinstance(name, str))


class AsnDatabase(GeoFile[int]):
    """A database of AS numbers, in the schema of GeoLite2-ASN."""

    values = "AS numbers"
    remedy = "use an ASN database in the GeoLite2 schema"

    def value_of(self, record: object) -> int | None:
        number = record.get("autonomous_system_number") if isinstance(record, Mapping) else None
        return number if isinstance(number, int) and number > 0 else None

    def holder(self, address: int, family: int) -> str:
        """Return the holder of an address's network, such as "Deutsche Telekom AG", or ""."""
        look_up = self._reader.isp if "GeoIP2-ISP" in self.type else self._reader.asn
        try:
            name = look_up(_ip_address(address, family)).autonomous_system_organization
        except _NO_RECORD:
            return ""
        return name if isinstance(name, str) else ""


def _ip_address(address: int, family: int) -> IPv4Address | IPv6Address:
    """Return the address to look up. As for queries, an embedded IPv4 address counts."""
    if family == 6 and is_embedded(address) and (client := unwrap(address)):
        return IPv4Address(client[0])
    return IPv4Address(address) if family == 4 else IPv6Address(address)


def location_of(record: object) -> Location | None:
    """Return the location in a record of the GeoIP2 City or Country schema, if it has one."""
    if not isinstance(record, Mapping):
        return None

    country = text_of(record.get("country"), "iso_code")
    continent = text_of(record.get("continent"), "code")

    point = record.get("location")
    if not isinstance(point, Mapping):
        point = {}
    latitude = point.get("latitude")
    longitude = point.get("longitude")

    # A record without coordinates, as in a Country database, gets the centre of its country.
    centre = centroid(country) if country else None
    if not isinstance(latitude, float | int) or not isinstance(longitude, float | int):
        if centre is None:
            return None
        latitude = centre.latitude
        longitude = centre.longitude

    if not (-90 <= latitude <= 90 and -180 <= longitude <= 180):
        return None

    if not continent and centre is not None:
        continent = centre.continent
    subdivision = text_of(first_subdivision(record), "iso_code")
    return Location(float(latitude), float(longitude), country, continent, subdivision)


def first_subdivision(record: object) -> Mapping[str, object]:
    """Return the largest subdivision that a record names, or {}."""
    subdivisions = record.get("subdivisions") if isinstance(record, Mapping) else None
    first = subdivisions[0] if isinstance(subdivisions, list) and subdivisions else None
    return first if isinstance(first, Mapping) else {}


def text_of(part: object, key: str) -> str:
    """Return the string under `key` in a part of a record, or ""."""
    value = part.get(key) if isinstance(part, Mapping) else None
    return value if isinstance(value, str) else ""

"""RRSIG records (RFC 4034 §3), and the tables in which the signer passes them to the workers.

A signature is found by a digest of the records that it covers, so a record set can never get the
signature of another one. The digest leaves out the TTL: a signature is valid for every TTL up to
its original one, and the TTL of a steered answer varies.

A table is one block of bytes that workers map:

    index    for each entry, its first 8 bytes as a uint64, for a binary search
    entry    the digest of the record set, the last bytes of the public key, the `Rrsig`
"""

import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

from gslb.edge.dns.wire import WILDCARD, RRset
from gslb.edge.dns.zone_image import count_labels
from gslb.model.public_keys import ALGORITHM, key_tag

SIGNATURE_BYTES = 64

_DIGEST_BYTES = 16
_KEY_BYTES = 8  # a key tag has only two, so two keys of a zone may have the same one
_INDEX_BYTES = 8
_ENTRY = struct.Struct(f"!{_DIGEST_BYTES + _KEY_BYTES}s3I{SIGNATURE_BYTES}s")
# Type covered, algorithm, labels, original TTL, expiration, inception, key tag
_RRSIG_FIELDS = struct.Struct("!HBBIIIH")
# The size of an RRSIG record's data, without the name of the zone.
RRSIG_BYTES = _RRSIG_FIELDS.size + SIGNATURE_BYTES


class Rrsig(NamedTuple):
    """The fields of an RRSIG record that don't follow from its record set and its key.

    Attributes:
        original_ttl_s: The longest TTL with which the record set may be served.
        expiration_s: In Unix time, like `inception_s`.
        value: The numbers r and s, or b"" until they are computed.
    """

    original_ttl_s: int
    expiration_s: int
    inception_s: int
    value: bytes = b""

    def rdata(self, rrset: RRset, origin: bytes, dnskey: bytes) -> bytes:
        """Encode the data of the RRSIG record for `rrset`, in the zone `origin`."""
        labels = count_labels(rrset.owner) - rrset.owner.startswith(WILDCARD)
        fields = _RRSIG_FIELDS.pack(
            rrset.type,
            ALGORITHM,
            labels,
            self.original_ttl_s,
            self.expiration_s,
            self.inception_s,
            key_tag(dnskey),
        )
        return fields + origin + self.value


def rrset_digest(rrset: RRset) -> bytes:
    """Return a digest of a set's owner, type and records, whatever their order and TTL."""
    parts = [rrset.owner, rrset.type.to_bytes(2, "big")]
    for rdata in sorted(rrset.rdatas):
        parts += (len(rdata).to_bytes(2, "big"), rdata)
    return blake2b(b"".join(parts), digest_size=_DIGEST_BYTES).digest()


def signature_id(digest: bytes, dnskey: bytes) -> bytes:
    """Identify the signature of the record set with this `rrset_digest`, by this key."""
    return digest + dnskey[-_KEY_BYTES:]


def pack_entries(signatures: Iterable[tuple[bytes, Rrsig]]) -> list[bytes]:
    """Encode pairs of a `signature_id` and a signature, for `pack_table`."""
    return [_ENTRY.pack(identifier, *signature) for identifier, signature in signatures]


def pack_table(entries: Iterable[bytes]) -> bytes:
    """Join entries, given in any order, for `SignatureTable`."""
    entries = sorted(entries)
    index = array("Q", (int.from_bytes(entry[:_INDEX_BYTES], "big") for entry in entries))
    return b"".join((index.tobytes(), *entries))


class SignatureTable:
    """Looks up signatures in the bytes that `pack_table` has produced, without copying them."""

    def __init__(self, data: bytes | memoryview = b"") -> None:
        index_bytes = len(data) // (_INDEX_BYTES + _ENTRY.size) * _INDEX_BYTES
        self._index = memoryview(data)[:index_bytes].cast("Q")
        self._entries = memoryview(data)[index_bytes:]

    def get(self, identifier: bytes) -> Rrsig | None:
        """Return the signature with this `signature_id`, if there is one."""
        prefix = int.from_bytes(identifier[:_INDEX_BYTES], "big")
        position = bisect_left(self._index, prefix)
        while position < len(self._index) and self._index[position] == prefix:
            entry_id, *fields = _ENTRY.unpack_from(self._entries, position * _ENTRY.size)
            if entry_id == identifier:
                return Rrsig(*fields)
            position += 1
        return None

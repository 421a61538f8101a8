"""Keeps the signatures of each zone on disk, so that a restart needs no signer and no key.

A zone has one file for its static signatures, and one for its dynamic content with its signatures.
Each consists of a line of JSON, the table and the chain.
"""

import logging
from dataclasses import dataclass, replace
from functools import cache
from hashlib import blake2b
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter

from gslb.model import SharedBytes
from gslb.model.dnssec import DynamicContent, DynamicSignatures, Signatures, StaticSignatures
from gslb.store.image_files import ImageFiles

# Increase this when the files, or the record sets that are signed for a zone, change.
FORMAT = "1"

log = logging.getLogger("gslb.dnssec")


@dataclass(frozen=True, slots=True)
class _Header:
    __pydantic_config__ = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    version: str
    dnskey: bytes
    expires_s: int
    max_ttl_s: int
    table_bytes: int
    content: DynamicContent | None


@cache
def _header_adapter() -> TypeAdapter[_Header]:
    return TypeAdapter(_Header)


class SignatureCache:
    """Saves and loads the signatures of one zone, with the version that they were made for.

    All methods block. A file that is missing, damaged or can't be written is not an error.
    """

    def __init__(self, cache_directory: Path, zone: str) -> None:
        # A name of a zone can be longer than that of a file, and can contain a slash.
        folder = cache_directory / "signatures" / blake2b(zone.encode(), digest_size=8).hexdigest()
        self._static = ImageFiles(folder, "static", files_max=1)
        self._dynamic = ImageFiles(folder, "dynamic", files_max=1)

    def save_static(self, version: str, static: StaticSignatures) -> None:
        self._static.save(FORMAT, _encode(version, static.chain, static.signatures, None))

    def save_dynamic(self, version: str, dynamic: DynamicSignatures) -> None:
        # The view for secondaries belongs to a Plan, which doesn't outlive the process.
        updates = replace(dynamic.content.updates, view=None)
        content = replace(dynamic.content, updates=updates)
        self._dynamic.save(FORMAT, _encode(version, dynamic.chain, dynamic.signatures, content))

    def load_static(self) -> tuple[str, StaticSignatures | None]:
        if (saved := _decode(self._static.load(FORMAT))) is None:
            return "", None
        header, chain, signatures = saved
        return header.version, StaticSignatures(chain, signatures)

    def load_dynamic(self) -> tuple[str, DynamicSignatures | None]:
        if (saved := _decode(self._dynamic.load(FORMAT))) is None:
            return "", None
        header, chain, signatures = saved
        if header.content is None:
            return "", None
        return header.version, DynamicSignatures(header.content, chain, signatures)


def _encode(
    version: str, chain: SharedBytes, signatures: Signatures, content: DynamicContent | None
) -> SharedBytes:
    table = signatures.table.data
    header = _Header(
        version, signatures.dnskey, signatures.expires_s, signatures.max_ttl_s, len(table), content
    )
    return SharedBytes(b"".join((_header_adapter().dump_json(header), b"\n", table, chain.data)))


def _decode(file: SharedBytes | None) -> tuple[_Header, SharedBytes, Signatures] | None:
    """Return the header, the chain and the signatures of a file."""
    if file is None:
        return None
    line, _, rest = bytes(file.data).partition(b"\n")
    try:
        header = _header_adapter().validate_json(line)
    except ValueError:
        log.warning("cached signatures are in an unknown format; signing again")
        return None
    table = SharedBytes(rest[: header.table_bytes])
    chain = SharedBytes(rest[header.table_bytes :])
    return header, chain, Signatures(table, header.dnskey, header.expires_s, header.max_ttl_s)

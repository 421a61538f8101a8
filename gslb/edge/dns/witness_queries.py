"""The label by which one edge asks another through a witness. See control/failback/witnesses.py.

It has a keyed hash, so that a DNS worker rejects a stranger's query without waking control. The
same key encrypts the answer. Every node has that key, so the answering edge also signs.
"""

import base64
import binascii
import struct
from collections.abc import Container, Iterable, Sequence
from hashlib import blake2b
from hmac import compare_digest
from typing import NamedTuple

_FIELDS = struct.Struct("!B4sI8s6sH")
_MAC_BYTES = 10
LABEL_BYTES = (_FIELDS.size + _MAC_BYTES) * 8 // 5  # in base32, because resolvers change the case
SESSION_BYTES = 4
NONCE_BYTES = 8
DOCUMENT_ID_BYTES = 6
SUMMARY = bytes(DOCUMENT_ID_BYTES)
REGION_NODE = 255


class WitnessQuery(NamedTuple):
    """What a label says.

    Attributes:
        sender: The position of the asking edge among the sorted names of all, or REGION_NODE.
        session: Is random for each control process that asks.
        number: Counts the queries of a session, so that a worker can tell new ones from replays.
        nonce: Is random for each query, so that nobody can fetch an answer in advance.
        document: SUMMARY, or the id of a document that a summary has named.
        page: The part of that document.
    """

    sender: int
    session: bytes
    number: int
    nonce: bytes
    document: bytes = SUMMARY
    page: int = 0


def witness_keys(cluster: str, secrets: Iterable[str]) -> tuple[bytes, ...]:
    """Derive a key from each cluster key."""
    return tuple(
        blake2b(f"{cluster}\0{secret}".encode(), digest_size=32, person=b"gslb-witness").digest()
        for secret in secrets
    )


def encode_label(query: WitnessQuery, origin: bytes, key: bytes) -> str:
    """Return the label of a query. It is valid only below `origin`, which is in wire form."""
    fields = _FIELDS.pack(*query)
    return base64.b32encode(fields + _mac(fields, origin, key)).decode().lower()


def read_witness_name(
    name: bytes, origins: Container[bytes], keys: Sequence[bytes]
) -> tuple[WitnessQuery, bytes] | None:
    """Return the query in a lower-case wire name and its key; None unless a node has made it."""
    if name[0] != LABEL_BYTES or (origin := name[1 + LABEL_BYTES :]) not in origins:
        return None
    try:
        data = base64.b32decode(name[1 : 1 + LABEL_BYTES], casefold=True)
    except binascii.Error:
        return None
    fields, mac = data[: _FIELDS.size], data[_FIELDS.size :]
    for key in keys:
        if compare_digest(mac, _mac(fields, origin, key)):
            return WitnessQuery(*_FIELDS.unpack(fields)), key
    return None


def _mac(fields: bytes, origin: bytes, key: bytes) -> bytes:
    return blake2b(fields + origin, key=key, digest_size=_MAC_BYTES).digest()

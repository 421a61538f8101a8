"""Encodes the two things that a node writes to Redis: heartbeats and values.

Both begin with a cursor, which the scripts in redis.py compare, and end with the signatures. Nothing
is decompressed or parsed before its size and its signatures are checked.

    heartbeat: cursor, _HEADER, deflate(a _VERSION for each value, JSON), signatures
    value:     cursor, zstd(JSON), signatures
"""

import binascii
import json
import re
import struct
import zlib
from collections.abc import Mapping, Sequence
from compression import zstd
from dataclasses import dataclass, field
from typing import NamedTuple

from gslb.errors import StateError
from gslb.store.signatures import Signer

SCHEMA = 2
NODES_MAX = 1024  # senders that are read
NODE_MAX = 255  # characters of a sender's name
HEARTBEAT_MAX_BYTES = 32 << 10
INFLATED_MAX_BYTES = 128 << 10  # of a heartbeat: votes on all regions with the longest names
VALUE_MAX_BYTES = 8 << 20  # compressed or not; the largest value is a bundle
# Operators also see the names on unsigned heartbeats, so none may contain a URL.
NODE_NAME = re.compile(r"(?!.*://)[A-Za-z0-9._:@/-]{1,255}", re.ASCII)

CURSOR = struct.Struct("!II")  # a checksum of the sender and its incarnation; a sequence number
_HEADER = struct.Struct("!BQqqB")  # schema, incarnation, now_ms, unix_ms, the number of values
_VERSION = struct.Struct("!HI")  # the result of `value_id`, and the version
_RAW_DEFLATE = -12  # no header, and a window of 4 KiB
# A heartbeat is too short to compress without this dictionary. A change needs a new SCHEMA.
_COMMON_TEXT = (
    b'":"down","healthy":[{"regions":{"":"up","":"up"},"region":"","state":"up"},"",[],[]]'
)


class Rejected(StateError):
    """Data from Redis can't be used. The message is the reason, one of `metrics.IGNORED`."""


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """A node's sign of life.

    Attributes:
        incarnation: Increases whenever its control process starts.
        sequence: Increases with each heartbeat of an incarnation.
        now_ms: Its NodeClock, which is monotonic.
        unix_ms: Its wall clock.
        versions: By `value_id`, the sequence number at which each value has last changed.
        inline: The JSON of the values that travel in the heartbeat, such as votes.
        challenge: The token that the nodes in `challenged` must answer: see replay.py.
        answers: The tokens of other nodes.
        is_signed: Whether it was read with all the signatures that it needs.
    """

    node: str
    incarnation: int
    sequence: int
    now_ms: int = 0
    unix_ms: int = 0
    versions: Mapping[int, int] = field(default_factory=dict)
    inline: Mapping[str, object] = field(default_factory=dict)
    challenge: str = ""
    challenged: Sequence[str] = ()
    answers: Sequence[str] = ()
    is_signed: bool = False

    @property
    def order(self) -> tuple[int, int]:
        """A sort key: the newer of two heartbeats of a node has the greater one."""
        return self.incarnation, self.sequence


class ValueKey(NamedTuple):
    """Identifies a value. Its signatures cover all of this, so it is valid nowhere else."""

    node: str
    incarnation: int
    name: str

    @property
    def subject(self) -> str:
        return f"value {self.incarnation} {self.name}"


def cursor(node: str, incarnation: int, sequence: int) -> bytes:
    """Return the first bytes of a heartbeat or value. A reader asks for "this or newer" by them."""
    return CURSOR.pack(zlib.crc32(f"{node} {incarnation}".encode()), sequence % 2**32)


def value_id(name: str) -> int:
    """Return the two bytes that stand for a value in heartbeats. A test rules out collisions."""
    return binascii.crc_hqx(name.encode(), 0)


# Heartbeats


def encode_heartbeat(heartbeat: Heartbeat, signer: Signer) -> bytes:
    """Compress and sign a heartbeat."""
    versions = [_VERSION.pack(*entry) for entry in heartbeat.versions.items()]
    text = _dumps([heartbeat.inline, heartbeat.challenge, heartbeat.challenged, heartbeat.answers])
    deflater = zlib.compressobj(wbits=_RAW_DEFLATE, zdict=_COMMON_TEXT)
    body = cursor(heartbeat.node, *heartbeat.order)
    body += _HEADER.pack(
        SCHEMA, heartbeat.incarnation, heartbeat.now_ms, heartbeat.unix_ms, len(versions)
    )
    body += deflater.compress(b"".join(versions) + text) + deflater.flush()
    return signer.seal(heartbeat.node, "heartbeat", body)


def claimed_order(data: bytes) -> tuple[int, int]:
    """Return the order of a heartbeat without verifying it. Raises Rejected."""
    if not CURSOR.size + _HEADER.size <= len(data) <= HEARTBEAT_MAX_BYTES:
        raise Rejected("size")
    _, sequence = CURSOR.unpack_from(data)
    schema, incarnation, *_ = _HEADER.unpack_from(data, CURSOR.size)
    if schema != SCHEMA:
        raise Rejected("schema")
    return incarnation, sequence


def decode_heartbeat(data: bytes, node: str, signer: Signer) -> Heartbeat:
    """Verify and decode what is stored as the heartbeat of `node`. Raises Rejected."""
    if not NODE_NAME.fullmatch(node):
        raise Rejected("name")
    order = claimed_order(data)
    if not signer.senders.lists(node):
        raise Rejected("unlisted")
    body, is_signed = signer.unseal(node, "heartbeat", data)
    if signer.required and not is_signed:
        raise Rejected("signature")

    try:
        _, _, now_ms, unix_ms, count = _HEADER.unpack_from(body, CURSOR.size)
        inflater = zlib.decompressobj(_RAW_DEFLATE, _COMMON_TEXT)
        content = inflater.decompress(body[CURSOR.size + _HEADER.size :], INFLATED_MAX_BYTES)
        versions = dict(_VERSION.iter_unpack(content[: count * _VERSION.size]))
    except struct.error, zlib.error:
        raise Rejected("shape") from None
    match _loads(content[count * _VERSION.size :]):
        case [dict(inline), str(token), list(names), list(answers), *_]:
            return Heartbeat(
                node, *order, now_ms, unix_ms, versions, inline, token, names, answers, is_signed
            )
    raise Rejected("shape")


# Values


def encode_value(key: ValueKey, version: int, document: object, signer: Signer) -> bytes:
    """Compress and sign a value. Raises StateError if it is too large."""
    text = _dumps(document)
    if len(text) > VALUE_MAX_BYTES:
        raise StateError(f"the value {key.name} exceeds the limit of {VALUE_MAX_BYTES >> 20} MiB")
    # With deflate, the largest value would hold up the heartbeats.
    body = cursor(key.node, key.incarnation, version) + zstd.compress(text)
    return signer.seal(key.node, key.subject, body)


def decode_value(
    data: bytes, key: ValueKey, signer: Signer, *, must_be_signed: bool
) -> tuple[int, object]:
    """Verify a value, and return its version and its JSON. Raises Rejected."""
    if len(data) > VALUE_MAX_BYTES:
        raise Rejected("size")
    body, is_signed = signer.unseal(key.node, key.subject, data)
    if (must_be_signed or signer.required) and not is_signed:
        raise Rejected("signature")

    try:
        _, version = CURSOR.unpack_from(body)
        return version, _loads(_decompress(body[CURSOR.size :]))
    except struct.error, zstd.ZstdError:
        raise Rejected("shape") from None


def _decompress(frame: bytes) -> bytes:
    """Decompress one frame. `zstd.decompress` has no limit, and would go on with further frames."""
    size = zstd.get_frame_info(frame).decompressed_size
    if not size or size > VALUE_MAX_BYTES:
        raise Rejected("size")
    decompressor = zstd.ZstdDecompressor()
    text = decompressor.decompress(frame, max_length=size + 1)
    if not decompressor.eof:
        raise Rejected("shape")
    return text


def _dumps(document: object) -> bytes:
    return json.dumps(document, separators=(",", ":"), allow_nan=False).encode()


def _loads(text: bytes) -> object:
    try:
        return json.loads(text)
    except ValueError, RecursionError:
        raise Rejected("json") from None

"""Parses, verifies and creates TSIG signatures (RFC 8945), in linear time.

A worker verifies the signature before it parses anything else. That takes some microseconds, and a
few milliseconds for the worst message of 64 KiB.
"""

from __future__ import annotations

import hmac
from typing import NamedTuple

from gslb.edge.dns.updates.message import COUNTS, read_name
from gslb.edge.dns.wire import FORMERR, HEADER_BYTES, TSIG, encode_name, skip_name
from gslb.errors import WireError
from gslb.model import TsigKey

BADSIG = 16
BADKEY = 17
BADTIME = 18
ERRORS = {BADSIG: "BADSIG", BADKEY: "BADKEY", BADTIME: "BADTIME"}
# A client may ask for more, but an older signature could be a replay (RFC 8945 §10).
FUDGE_MAX_S = 300
_CLASS_AND_TTL = b"\0\xff\0\0\0\0"


class Signature(NamedTuple):
    """The TSIG record of a message. Names are in wire form and lower case."""

    start: int  # where the record begins
    key: bytes
    algorithm: bytes
    signed_s: int
    fudge_s: int
    mac: bytes
    original_id: bytes
    rest: bytes = bytes(4)  # the error, and the other data with its length


def update_signature(wire: bytes) -> Signature | None:
    """Return the signature of an update, or None if it is unsigned. Raises WireError."""
    zones, *counts = COUNTS.unpack_from(wire, 4)
    if zones != 1:
        raise WireError("not exactly one zone", FORMERR)
    if not counts[2]:
        return None
    at = skip_name(wire, HEADER_BYTES) + 4
    try:
        # a record has 11 bytes or more, so wrong counts end with the message
        for _ in range(sum(counts) - 1):
            at = at + 12 if wire[at] >= 0xC0 else skip_name(wire, at) + 10
            at += wire[at - 2] << 8 | wire[at - 1]
    except IndexError:
        raise WireError("truncated record", FORMERR) from None
    return read_signature(wire, at)


def read_signature(wire: bytes, start: int) -> Signature | None:
    """Parse the last record, at `start`. Return None unless it is TSIG. Raises WireError."""
    at = skip_name(wire, start)
    data = at + 10
    if len(wire) != data + int.from_bytes(wire[at + 8 : data], "big"):
        raise WireError("the last record does not end with the message", FORMERR)
    if wire[at : at + 2] != bytes((0, TSIG)):
        return None
    at = skip_name(wire, data)
    size = int.from_bytes(wire[at + 8 : at + 10], "big")
    mac = wire[at + 10 : at + 10 + size]
    rest = wire[at + 10 + size :]
    fits = len(rest) >= 6 and len(rest) == 6 + int.from_bytes(rest[4:6], "big")
    if not fits or wire[data - 8 : data - 2] != _CLASS_AND_TTL:
        raise WireError("malformed TSIG record", FORMERR)
    return Signature(
        start=start,
        key=read_name(wire, start),
        algorithm=read_name(wire, data),
        signed_s=int.from_bytes(wire[at : at + 6], "big"),
        fudge_s=int.from_bytes(wire[at + 6 : at + 8], "big"),
        mac=mac,
        original_id=rest[:2],
        rest=rest[2:],
    )


def verify(wire: bytes, signature: Signature, key: TsigKey, now_s: int) -> int:
    """Return 0 if the message is signed with `key`, otherwise the TSIG error."""
    if signature.algorithm != bytes((len(key.algorithm),)) + key.algorithm.encode() + b"\0":
        return BADKEY
    records = int.from_bytes(wire[10:12], "big") - 1
    message = wire[:10] + records.to_bytes(2, "big") + wire[HEADER_BYTES : signature.start]
    expected = _mac(b"", message, _variables(signature), signature, key)
    if not hmac.compare_digest(signature.mac, expected):
        return BADSIG
    return BADTIME if abs(signature.signed_s - now_s) > min(signature.fudge_s, FUDGE_MAX_S) else 0


def sign(answer: bytes, asked: Signature, key: TsigKey | None, now_s: int, error: int = 0) -> bytes:
    """Append a TSIG record to the answer to a request that had the signature `asked`.

    BADKEY and BADSIG get an empty MAC, and BADTIME includes the server's time (RFC 8945 §5.3.2).
    """
    other = now_s.to_bytes(6, "big") if error == BADTIME else b""
    rest = error.to_bytes(2, "big") + len(other).to_bytes(2, "big") + other
    signature = asked._replace(signed_s=asked.signed_s if error else now_s, rest=rest)
    mac = b""
    if key is not None and error not in {BADKEY, BADSIG}:
        mac = _mac(asked.mac, answer, _variables(signature), signature, key)
    return _with_signature(answer, signature, mac)


class AnswerSigner:
    """Signs the messages of one answer: each covers the previous MAC (RFC 8945 §5.3.1)."""

    def __init__(self, asked: Signature, key: TsigKey) -> None:
        self._last = asked
        self._key = key
        self._is_first = True

    def sign(self, message: bytes, now_s: int) -> bytes:
        signature = self._last._replace(signed_s=now_s, rest=bytes(4))
        covered = _variables(signature) if self._is_first else _times(signature)
        mac = _mac(signature.mac, message, covered, signature, self._key)
        self._last = signature._replace(mac=mac)
        self._is_first = False
        return _with_signature(message, signature, mac)


def sign_request(message: bytes, key: TsigKey, now_s: int) -> bytes:
    """Append a TSIG record to a request that this node sends, such as a NOTIFY."""
    algorithm = encode_name(key.algorithm + ".")
    signature = Signature(
        0, encode_name(key.name + ".").lower(), algorithm, now_s, FUDGE_MAX_S, b"", message[:2]
    )
    return _with_signature(
        message, signature, _mac(b"", message, _variables(signature), signature, key)
    )


def _with_signature(message: bytes, signature: Signature, mac: bytes) -> bytes:
    data = (
        signature.algorithm
        + _times(signature)
        + len(mac).to_bytes(2, "big")
        + mac
        + signature.original_id
        + signature.rest
    )
    record = signature.key + bytes((0, TSIG)) + _CLASS_AND_TTL + len(data).to_bytes(2, "big") + data
    records = int.from_bytes(message[10:12], "big") + 1
    return message[:10] + records.to_bytes(2, "big") + message[12:] + record


def _times(signature: Signature) -> bytes:
    return signature.signed_s.to_bytes(6, "big") + signature.fudge_s.to_bytes(2, "big")


def _variables(signature: Signature) -> bytes:
    return signature.key + _CLASS_AND_TTL + signature.algorithm + _times(signature) + signature.rest


def _mac(
    prior_mac: bytes, message: bytes, variables: bytes, signature: Signature, key: TsigKey
) -> bytes:
    """Compute the MAC of a message without its TSIG record (RFC 8945 §4.3).

    `prior_mac` is that of the request or of the previous message; it is empty for a request.
    """
    prefix = len(prior_mac).to_bytes(2, "big") + prior_mac if prior_mac else b""
    signed = prefix + signature.original_id + message[2:] + variables
    return hmac.digest(key.secret, signed, key.algorithm.removeprefix("hmac-"))

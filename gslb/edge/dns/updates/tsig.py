"""Parses, verifies and creates TSIG signatures (RFC 8945), in linear time.

A worker verifies the signature before it parses anything else. That takes some microseconds, and a
few milliseconds for the worst message of 64 KiB.
"""

import hmac
import struct
from typing import NamedTuple

from gslb.edge.dns.wire import FORMERR, HEADER_BYTES, TSIG, encode_name, read_name, skip_name
from gslb.errors import WireError
from gslb.model import TsigKey

BADSIG = 16
BADKEY = 17
BADTIME = 18
ERRORS = {BADSIG: "BADSIG", BADKEY: "BADKEY", BADTIME: "BADTIME"}
# A client may ask for more, but an older signature could be a replay (RFC 8945 §10).
FUDGE_MAX_S = 300
_CLASS_AND_TTL = b"\0\xff\0\0\0\0"  # every TSIG record has the class ANY and the TTL 0


class Signature(NamedTuple):
    """The TSIG record of a message (RFC 8945 §4.2). Names are in wire form and lower case.

    Attributes:
        start: The offset of the record in its message.
        key: The name of the key.
        signed_s: The Unix time at which the message was signed.
        fudge_s: By how much the clocks of the signer and the verifier may differ.
        original_id: The ID that the message had when it was signed.
        error_and_other_data: The fields Error, Other Len and Other Data, in wire form.
    """

    start: int
    key: bytes
    algorithm: bytes
    signed_s: int
    fudge_s: int
    mac: bytes
    original_id: bytes
    error_and_other_data: bytes = bytes(4)


def update_signature(wire: bytes) -> Signature | None:
    """Return the signature of an update, or None if it is unsigned. Raises WireError."""
    zones, prerequisites, changes, additionals = struct.unpack_from("!4H", wire, 4)
    if zones != 1:
        raise WireError("not exactly one zone", FORMERR)
    if not additionals:
        return None
    offset = skip_name(wire, HEADER_BYTES) + 4
    try:
        # Skip all records but the last. Each has at least 11 bytes, so even with wrong counts the
        # loop stops at the end of the message.
        for _ in range(prerequisites + changes + additionals - 1):
            offset = offset + 12 if wire[offset] >= 0xC0 else skip_name(wire, offset) + 10
            offset += wire[offset - 2] << 8 | wire[offset - 1]
    except IndexError:
        raise WireError("truncated record", FORMERR) from None
    return read_signature(wire, offset)


def read_signature(wire: bytes, start: int) -> Signature | None:
    """Parse the last record, at `start`. Return None unless it is TSIG. Raises WireError."""
    offset = skip_name(wire, start)
    rdata_start = offset + 10
    if len(wire) != rdata_start + int.from_bytes(wire[offset + 8 : rdata_start], "big"):
        raise WireError("the last record does not end with the message", FORMERR)
    if wire[offset : offset + 2] != bytes((0, TSIG)):
        return None
    offset = skip_name(wire, rdata_start)
    mac_size = int.from_bytes(wire[offset + 8 : offset + 10], "big")
    mac = wire[offset + 10 : offset + 10 + mac_size]
    trailer = wire[offset + 10 + mac_size :]
    is_complete = len(trailer) >= 6 and len(trailer) == 6 + int.from_bytes(trailer[4:6], "big")
    if not is_complete or wire[rdata_start - 8 : rdata_start - 2] != _CLASS_AND_TTL:
        raise WireError("malformed TSIG record", FORMERR)
    return Signature(
        start=start,
        key=read_name(wire, start),
        algorithm=read_name(wire, rdata_start),
        signed_s=int.from_bytes(wire[offset : offset + 6], "big"),
        fudge_s=int.from_bytes(wire[offset + 6 : offset + 8], "big"),
        mac=mac,
        original_id=trailer[:2],
        error_and_other_data=trailer[2:],
    )


def verify(wire: bytes, signature: Signature, key: TsigKey, now_s: int) -> int:
    """Return 0 if the message is signed with `key`, otherwise the TSIG error."""
    if signature.algorithm != bytes((len(key.algorithm),)) + key.algorithm.encode() + b"\0":
        return BADKEY
    records = int.from_bytes(wire[10:12], "big") - 1
    message = wire[:10] + records.to_bytes(2, "big") + wire[HEADER_BYTES : signature.start]
    expected = _compute_mac(b"", message, _encode_variables(signature), signature, key)
    if not hmac.compare_digest(signature.mac, expected):
        return BADSIG
    return BADTIME if abs(signature.signed_s - now_s) > min(signature.fudge_s, FUDGE_MAX_S) else 0


def sign(
    answer: bytes, request_signature: Signature, key: TsigKey | None, now_s: int, error: int = 0
) -> bytes:
    """Append a TSIG record to the answer to a signed request.

    BADKEY and BADSIG get an empty MAC, and BADTIME includes the server's time (RFC 8945 §5.3.2).
    """
    other = now_s.to_bytes(6, "big") if error == BADTIME else b""
    error_and_other_data = error.to_bytes(2, "big") + len(other).to_bytes(2, "big") + other
    signature = request_signature._replace(
        signed_s=request_signature.signed_s if error else now_s,
        error_and_other_data=error_and_other_data,
    )
    mac = b""
    if key is not None and error not in {BADKEY, BADSIG}:
        mac = _compute_mac(
            request_signature.mac, answer, _encode_variables(signature), signature, key
        )
    return _with_signature(answer, signature, mac)


class AnswerSigner:
    """Signs the messages of one answer: each covers the previous MAC (RFC 8945 §5.3.1)."""

    def __init__(self, request_signature: Signature, key: TsigKey) -> None:
        self._previous = request_signature
        self._key = key
        self._is_first = True

    def sign(self, message: bytes, now_s: int) -> bytes:
        signature = self._previous._replace(signed_s=now_s, error_and_other_data=bytes(4))
        covered = _encode_variables(signature) if self._is_first else _encode_timers(signature)
        mac = _compute_mac(signature.mac, message, covered, signature, self._key)
        self._previous = signature._replace(mac=mac)
        self._is_first = False
        return _with_signature(message, signature, mac)


def sign_request(message: bytes, key: TsigKey, now_s: int) -> bytes:
    """Append a TSIG record to a request that this node sends, such as a NOTIFY."""
    algorithm = encode_name(key.algorithm + ".")
    signature = Signature(
        0, encode_name(key.name + ".").lower(), algorithm, now_s, FUDGE_MAX_S, b"", message[:2]
    )
    return _with_signature(
        message, signature, _compute_mac(b"", message, _encode_variables(signature), signature, key)
    )


def _with_signature(message: bytes, signature: Signature, mac: bytes) -> bytes:
    data = (
        signature.algorithm
        + _encode_timers(signature)
        + len(mac).to_bytes(2, "big")
        + mac
        + signature.original_id
        + signature.error_and_other_data
    )
    record = signature.key + bytes((0, TSIG)) + _CLASS_AND_TTL + len(data).to_bytes(2, "big") + data
    records = int.from_bytes(message[10:12], "big") + 1
    return message[:10] + records.to_bytes(2, "big") + message[12:] + record


def _encode_timers(signature: Signature) -> bytes:
    return signature.signed_s.to_bytes(6, "big") + signature.fudge_s.to_bytes(2, "big")


def _encode_variables(signature: Signature) -> bytes:
    """Encode the fields of a TSIG record that the MAC covers (RFC 8945 §4.3.3)."""
    return (
        signature.key
        + _CLASS_AND_TTL
        + signature.algorithm
        + _encode_timers(signature)
        + signature.error_and_other_data
    )


def _compute_mac(
    prior_mac: bytes, message: bytes, variables: bytes, signature: Signature, key: TsigKey
) -> bytes:
    """Compute the MAC of a message without its TSIG record (RFC 8945 §4.3).

    `prior_mac` is that of the request or of the previous message; it is empty for a request.
    """
    prefix = len(prior_mac).to_bytes(2, "big") + prior_mac if prior_mac else b""
    signed = prefix + signature.original_id + message[2:] + variables
    return hmac.digest(key.secret, signed, key.algorithm.removeprefix("hmac-"))

"""Builds NOTIFY messages (RFC 1996) and reads their responses."""

import dnslib

from gslb.edge.dns.updates.tsig import sign_request
from gslb.model import TsigKey


def notice(origin: str, message_id: int, key: TsigKey | None, now_s: int) -> bytes:
    """Build a NOTIFY message. It has no SOA record: the secondary queries that itself.

    Args:
        origin: The name of the zone.
        message_id: The message ID.
        key: The key to sign the message with, if any.
        now_s: Unix time, for the signature.
    """
    header = dnslib.DNSHeader(id=message_id, opcode=dnslib.OPCODE.NOTIFY, aa=1, rd=0)
    question = dnslib.DNSQuestion(origin, dnslib.QTYPE.SOA)
    message = bytes(dnslib.DNSRecord(header, q=question).pack())
    return message if key is None else sign_request(message, key, now_s)


def result(answer: bytes, message: bytes) -> int | None:
    """Return the RCODE of `answer`, or None if it is not a response to `message`."""
    try:
        header = dnslib.DNSHeader.parse(dnslib.DNSBuffer(answer))
    except dnslib.DNSError:
        return None
    return header.rcode if header.qr and answer[:2] == message[:2] else None

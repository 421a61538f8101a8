"""Parses untrusted DNS messages with dnslib, in time that is linear in their size.

Don't call `DNSRecord.parse` instead. It follows a chain of compression pointers again for each name
that uses it, so one crafted message takes many seconds. It also accepts names of any length, and
data that doesn't fill its record, and it refuses the empty records of dynamic updates.
"""

import contextlib
from collections.abc import Iterator
from ipaddress import IPv6Address

import dnslib
from dnslib import QTYPE, RD, RR, DNSHeader, DNSLabel, DNSQuestion, DNSRecord

from gslb.model.zones import LABEL_BYTES_MAX, NAME_BYTES_MAX

NAME_CHARACTERS_MAX = NAME_BYTES_MAX - 2
POINTERS_MAX = 127  # compression pointers in one name; a name can't have more labels
# A message without pointers takes at most two reads for a byte, if it is full of empty strings.
READS_PER_BYTE_MAX = 2
EXTRA_READS_MAX = 2048  # for a small message with several pointers into a long name
# The types whose data gslb needs from a reply. An error in any other doesn't matter.
REPLY_TYPES = frozenset({"A", "AAAA", "CNAME", "NS", "RRSIG", "SOA", "SRV", "TXT"})


class MalformedMessage(ValueError):
    """A DNS message can't be parsed."""


class MessageBuffer(dnslib.DNSBuffer):  # type: ignore[misc]  # dnslib has no types
    """The buffer from which dnslib reads a message, with limits. Use it through `reading`."""

    offset: int

    def __init__(self, wire: bytes) -> None:
        super().__init__(wire)
        self.wire = wire
        self._reads_left = READS_PER_BYTE_MAX * len(wire) + EXTRA_READS_MAX
        self._name_starts: list[int] = []  # of the current name, and of its pointers' targets
        self._decoded: dict[int, tuple[DNSLabel, int]] = {}  # each name and its end, by its start

    def get(self, length: int) -> bytes:
        """Read bytes. Every read of dnslib passes through here."""
        if not 0 <= length <= len(self.data) - self.offset:
            raise MalformedMessage("a field is incomplete")
        if self._name_starts and self.offset - self._name_starts[-1] > NAME_BYTES_MAX:
            raise MalformedMessage("a name is too long")
        self._reads_left -= 1
        if self._reads_left < 0:
            raise MalformedMessage("its compression pointers lead to too many labels")
        data: bytes = super().get(length)
        return data

    def decode_name(self, last: int = -1) -> DNSLabel:
        """Read a name. dnslib calls this again for the target of each compression pointer."""
        start = self.offset
        if start not in self._decoded:
            if len(self._name_starts) > POINTERS_MAX:
                raise MalformedMessage("a name has too many compression pointers")
            self._name_starts.append(start)
            name = super().decode_name(last)
            self._name_starts.pop()

            if len(name) > NAME_CHARACTERS_MAX:
                raise MalformedMessage("a name is too long")
            if max(map(len, name.label), default=0) > LABEL_BYTES_MAX:
                raise MalformedMessage("a label is too long")
            self._decoded[start] = name, self.offset
        name, self.offset = self._decoded[start]
        return name

    def read_data(self, kind: str, size: int) -> RD:
        """Read the data of a record of the type `kind`, such as "SRV"."""
        end = self.offset + size
        data = dnslib.RDMAP[kind].parse(self, size)
        if not size or self.offset != end:
            raise MalformedMessage(f"the data of a record of type {kind} has the wrong length")
        return data


@contextlib.contextmanager
def reading(wire: bytes) -> Iterator[MessageBuffer]:
    """Provide a buffer for `wire`, and convert the errors of dnslib to `MalformedMessage`."""
    try:
        yield MessageBuffer(wire)
    except (dnslib.DNSError, dnslib.BufferError) as error:
        # The text of the error may quote the message, so it isn't safe to show.
        raise MalformedMessage("a name or a record is invalid") from error


def parse_message(wire: bytes) -> DNSRecord:
    """Parse a reply, or raise `MalformedMessage`. Only the data of REPLY_TYPES is decoded."""
    with reading(wire) as buffer:
        header = DNSHeader.parse(buffer)
        questions = [DNSQuestion.parse(buffer) for _ in range(header.q)]
        try:
            answer = [_read_record(buffer) for _ in range(header.a)]
            authority = [_read_record(buffer) for _ in range(header.auth)]
            additional = [_read_record(buffer) for _ in range(header.ar)]
        except MalformedMessage:
            # Some servers cut a truncated reply in the middle of a record.
            if header.tc:
                return DNSRecord(header, questions)
            raise
    return DNSRecord(header, questions, answer, auth=authority, ar=additional)


def _read_record(buffer: MessageBuffer) -> RR:
    start = buffer.offset
    owner = buffer.decode_name()
    number, cls, ttl_s, size = buffer.unpack("!HHIH")
    kind = QTYPE.get(number)
    if kind == "OPT":
        buffer.offset = start
        return RR.parse(buffer)
    data = buffer.read_data(kind, size) if kind in REPLY_TYPES else RD.parse(buffer, size)
    return RR(owner, number, cls, ttl_s, data)


def edns_option(message: DNSRecord, code: int) -> bytes:
    """Return the data of an EDNS option, or b"" if the message doesn't have it."""
    options = (option for rr in message.ar if rr.rtype == QTYPE.OPT for option in rr.rdata)
    return next((option.data for option in options if option.code == code), b"")


def data_text(record: RR) -> str:
    """Format the data of a record. IPv6 addresses get the form of RFC 5952, unlike in dnslib."""
    if record.rtype == QTYPE.AAAA:
        return str(IPv6Address(bytes(record.rdata.data)))
    return str(record.rdata)

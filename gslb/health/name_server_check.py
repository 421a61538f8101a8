"""Checks that one of our name servers answers for its zone, over UDP or TCP."""

import re
from dataclasses import dataclass
from typing import ClassVar

import dnslib

from gslb.common.resolver.dns_message import MalformedMessage, edns_option, parse_message
from gslb.health.check import Exchange, ProbeReply, Result

NSID = 3  # the EDNS option in which a server reports its name (RFC 5001)
_NAME = re.compile(rb"[\w.-]{1,64}", re.ASCII)


@dataclass(frozen=True, slots=True)
class NameServerCheck:
    """Queries the SOA record of `zone`, as a resolver would.

    The excerpt of the result is the name of the node that answered, if it reports one.
    """

    name: ClassVar[str] = "name_server"
    zone: str = ""
    tcp: bool = False

    def request(self) -> Exchange:
        query = dnslib.DNSRecord.question(self.zone, "SOA")
        query.header.id = 0  # it is the only query on its socket
        query.header.rd = 0
        query.add_ar(dnslib.EDNS0(udp_len=1232, opts=[dnslib.EDNSOption(NSID, b"")]))
        wire = bytes(query.pack())
        if self.tcp:
            return Exchange(len(wire).to_bytes(2, "big") + wire)
        return Exchange(wire, udp=True)

    def is_complete(self, data: bytes) -> bool:
        """Whether an answer over TCP is complete: its first two bytes are its length."""
        return len(data) >= 2 and len(data) >= 2 + int.from_bytes(data[:2], "big")

    def evaluate(self, reply: ProbeReply) -> Result:
        try:
            message = parse_message(reply.body[2:] if self.tcp else reply.body)
        except MalformedMessage:
            message = None
        if message is None or not message.header.qr:
            return Result(False, "its reply is not a DNS response")
        if rcode := message.header.rcode:
            return Result(False, f"it answers {dnslib.RCODE.get(rcode, rcode)} for {self.zone}")
        if not message.header.aa:
            return Result(
                False, f"another program answers there: it isn't authoritative for {self.zone}"
            )
        node_name = _NAME.fullmatch(edns_option(message, NSID))
        return Result(True, "it answers", node_name[0] if node_name else b"")

"""Dynamic updates (RFC 2136) in a simulated cluster, with dnspython's messages."""

import socket

import dns.message
import dns.tsig
import dns.update

from tests.simulation.cluster import Cluster, address
from tests.simulation.network import DNS_PORT

ZONE = "example.com"
CHALLENGE = f"_acme-challenge.{ZONE}."
SECRET = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
KEY = dns.tsig.Key("certbot", SECRET, "hmac-sha256")
TIMEOUT_S = 20.0


def allow_updates(cluster: Cluster) -> None:
    """Add the key `certbot` to the zone."""
    cluster.file("certbot.key").path.write_text(SECRET)
    updates = [{"key": "certbot", "secret": {"file": "certbot.key"}}]
    cluster.file("gslb.yaml").update(f"zones/{ZONE}", updates=updates)


def new_update() -> dns.update.UpdateMessage:
    return dns.update.UpdateMessage(ZONE, keyring={KEY.name: KEY})


def exchange(edge: str, wire: bytes) -> dns.message.Message:
    """Send a message to an edge over TCP, and return the response. Its TSIG isn't verified."""
    with (
        socket.create_connection((address(edge), DNS_PORT), TIMEOUT_S) as sock,
        sock.makefile("rb") as stream,
    ):
        sock.sendall(len(wire).to_bytes(2) + wire)
        return dns.message.from_wire(stream.read(int.from_bytes(stream.read(2))), keyring=False)


def txt_records(edge: str, name: str = CHALLENGE) -> list[str]:
    response = exchange(edge, dns.message.make_query(name, "TXT").to_wire())
    records = [record for rrset in response.answer for record in rrset]
    return sorted(b"".join(record.strings).decode() for record in records)

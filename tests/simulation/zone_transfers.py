"""What a secondary name server gets from an edge."""

import socket

import dns.message

from tests.simulation.cluster import address
from tests.simulation.network import DNS_PORT
from tests.support.dns.signed_zones import texts

ZONE = "example.com"


def transfer(cluster):
    """Return the serial, and the region of each name that has one address; None after an error."""
    rrsets = []
    with socket.socket() as sock:
        sock.settimeout(5)
        sock.connect((address("edge-1"), DNS_PORT))
        sock.sendall(dns.message.make_query(ZONE, "AXFR").to_wire(prepend_length=True))
        while len(texts(rrsets, "SOA")) < 2:
            size = int.from_bytes(sock.recv(2))
            response = dns.message.from_wire(sock.recv(size), one_rr_per_rrset=True)
            if response.rcode():
                return None
            rrsets += response.answer
    regions = {
        rrset.name.to_text(omit_final_dot=True): cluster.region_at(text)
        for rrset in rrsets
        for text in texts([rrset], "A")
    }
    return rrsets[0][0].serial, regions

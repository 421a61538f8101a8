"""The client of the edge's DNS server."""

import dns.edns
import dns.message
import dns.query
import dns.rdatatype
import dns.tsig
import dns.zone

from tests.lab.combinations.client import PATIENCE_S
from tests.lab.combinations.site import ADDRESSES, EDGE, TSIG_SECRET, Site

ZONE = "example.com"
TSIG_KEY = dns.tsig.Key("tests", TSIG_SECRET)


class Resolver:
    """Asks for signatures, and keeps the `responses` to all its queries."""

    def __init__(self, site: Site) -> None:
        self.responses: list[dns.message.Message] = []
        self._server = {"where": ADDRESSES[EDGE], "port": site.ports["dns"], "timeout": PATIENCE_S}

    def query(self, name: str, kind: str, subnet: str = "192.0.2.0") -> dns.message.Message:
        options = [dns.edns.ECSOption(subnet, 24)]
        query = dns.message.make_query(name, kind, want_dnssec=True, options=options)
        response, _ = dns.query.udp_with_fallback(query, **self._server)
        self.responses.append(response)
        return response

    def addresses(self, name: str, subnet: str = "192.0.2.0") -> set[str]:
        sets = self.query(name, "A", subnet).answer
        return {one.address for found in sets if found.rdtype == dns.rdatatype.A for one in found}

    def exchange(self, message: dns.message.Message) -> dns.message.Message:
        return dns.query.tcp(message, **self._server)

    def transfer(self) -> dns.zone.Zone:
        return dns.zone.from_xfr(dns.query.xfr(zone=ZONE, keyring=TSIG_KEY, **self._server))

"""The servers of com, which delegate example.com with referrals and glue."""

from collections.abc import Mapping
from typing import Any

import dns.message
import dns.rdatatype
import dns.rrset

from tests.simulation.cluster import Cluster, address
from tests.simulation.signed_zone import DAY_S, ORIGIN, PARENTS, StaticServer


def _rrset(owner: object, kind: str, *data: str) -> dns.rrset.RRset:
    return dns.rrset.from_text(str(owner), DAY_S, "IN", kind, *data)


class ParentServer(StaticServer):
    """`glue` has the address of each delegated name server, by its first label."""

    glue: Mapping[str, str] = {}

    def datagram_received(self, data: bytes, source: Any) -> None:
        reply = dns.message.make_response(dns.message.from_wire(data))
        [question] = reply.question
        if not self.glue or (question.name, question.rdtype) != (ORIGIN, dns.rdatatype.NS):
            super().datagram_received(data, source)
            return
        hosts = {f"{label}.{ORIGIN}": glue for label, glue in self.glue.items()}
        reply.authority.append(_rrset(ORIGIN, "NS", *hosts))
        reply.additional.extend(_rrset(host, "A", glue) for host, glue in hosts.items())
        self._transport.sendto(reply.to_wire(), source)


def add_parent_zone(cluster: Cluster) -> None:
    """Delegate the zone to all edges. The parent's first server is also their resolver."""
    for server in [cluster.add(name, ParentServer) for name in PARENTS]:
        server.rrsets = [
            _rrset("com.", "NS", *(f"{name}.com." for name in PARENTS)),
            *(_rrset(f"{name}.com.", "A", address(name)) for name in PARENTS),
        ]
    cluster.file("gslb.yaml").update("probe", resolvers=[address(PARENTS[0])])
    delegate(cluster, {edge: edge for edge in cluster.topology.edges})


def delegate(cluster: Cluster, hosts: Mapping[str, str], at: tuple[str, ...] = PARENTS) -> None:
    """Replace the delegation. `hosts` has the host to which the glue of each name server leads."""
    for name in at:
        cluster.programs[name].glue = {label: address(host) for label, host in hosts.items()}

"""Decides from a domain's DNS records whether it leads to its service.

Services may share their addresses, so a CNAME decides if there is one. The texts are for customers:
they have only the customer's own records, and the target that the customer is to use.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from gslb.common.resolver.dns_query import CHAIN_MAX
from gslb.common.text import quoted
from gslb.model import Plan, Service, Status
from gslb.model.regions import family_of


@dataclass(frozen=True, slots=True)
class DomainVerdict:
    """The result of a check.

    Attributes:
        obstacle: What the customer must change; "" if a certificate can be ordered.
        by_http: Whether the name leads here. Otherwise it only delegates its DNS challenge.
        at_front_door: Whether its own address records lead to a front door.
        is_slow: Whether its name servers have failed, which takes seconds to find out.
    """

    obstacle: str = ""
    by_http: bool = True
    at_front_door: bool = False
    is_slow: bool = False


def service_reached(aliases: Sequence[str], plan: Plan) -> str:
    """Return the service to which a chain of CNAMEs leads; "" for none.

    Its last name of ours decides, since the wildcard of one service may cover a CNAME to another.
    """
    return next(filter(None, map(plan.service_of, reversed(aliases))), "")


def answered_addresses(service: Service, status: Status) -> set[str]:
    """Return the addresses of a service's regions that its DNS answers can have."""
    addresses: set[str] = set()
    for configured in service.regions:
        for region in (configured, status.with_addresses(configured)):
            for view in (region, region.for_internal_clients()):
                addresses.update(view.ipv4, view.ipv6 if service.has(6) else ())
    return addresses


def address_obstacle(
    aliases: Sequence[str], addresses: Sequence[str], own: Collection[str], target: str
) -> str:
    """Return why a name without a CNAME to us doesn't lead to its service; "" if it does.

    Args:
        aliases: The targets of its CNAMEs.
        addresses: Those of both families to which it leads. The CA may use any of them.
        own: The addresses of the service.
        target: The name to which its CNAME should point.
    """
    strays = sorted(address for address in addresses if address not in own)
    if addresses and not strays:
        return ""
    if len(aliases) >= CHAIN_MAX and not addresses:
        return f"its CNAME records form a loop, or too long a chain: point it to {target}"
    if len(strays) < len(addresses):
        kind = "A" if family_of(strays[0]) == 4 else "AAAA"
        return f"its {kind} record {strays[0]} doesn't lead to the service: remove that record"
    if aliases:
        return f"its CNAME points to {quoted(aliases[0] or '.')}: change it to {target}"
    if strays:
        return f"it points to {strays[0]}: replace its addresses with a CNAME or ALIAS to {target}"
    return f"add a CNAME to {target}"

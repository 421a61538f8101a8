"""Adds signatures to steered answers.

A worker can't sign, and never waits for the signer. If the addresses that steering has chosen have
no signature yet, the client gets the best subset that has one. Each region's addresses are signed
in advance, together and one by one, so a failover always finds a signature.
"""

from collections.abc import Iterator, Mapping, Sequence

from gslb.edge.dns.answers import Response, SignedOwner
from gslb.edge.dns.dnssec.signatures import RRSIG_BYTES
from gslb.edge.dns.dnssec.signed_zone import MissingSignature
from gslb.edge.dns.wire import AAAA, SERVFAIL, A, address_set
from gslb.model import Decision, Region, RegionAddresses
from gslb.model.zones import NAME_BYTES_MAX
from gslb.steering.engine import shared_addresses

_FIXED_RECORD_BYTES = 10  # type, class, TTL and length


def with_signatures(
    steered: Response, unsigned: Response, regions: Sequence[Region], decision: Decision
) -> Response:
    """Return the complete, signed answer for a steered name, or SERVFAIL if it has no signature.

    Args:
        steered: The result of `resolve`, with a `signed_owner`.
        unsigned: The answer without DNSSEC: a negative one, one that ends with a CNAME to a region,
            or else `steered` itself, which lacks the addresses.
        regions: The regions of the answer, the best one first.
        decision: The decision that has chosen them.
    """
    assert steered.steered is not None
    assert steered.signed_owner is not None
    _, family, owner = steered.steered
    zone, source = steered.signed_owner
    signed = zone.signed
    assert signed is not None  # otherwise `resolve` has failed

    if unsigned.authority:
        try:
            denial = signed.denial(source, A if family == 4 else AAAA)
            return Response(answer=steered.answer, authority=[signed.signed(zone.negative), denial])
        except MissingSignature:
            return Response(SERVFAIL)

    if unsigned is steered:
        choices = _address_choices(regions, family, decision, signed.dynamic.content.addresses)
        rrsets = (address_set(source, family, decision.ttl_s, choice) for choice in choices)
    else:
        rrsets = (cname.with_owner(source) for cname in unsigned.answer[-1:])
    for rrset in map(signed.find_signed, rrsets):
        if rrset is not None:
            return Response(answer=[*steered.answer, rrset.with_owner(owner)])
    return Response(SERVFAIL)


def _address_choices(
    regions: Sequence[Region],
    family: int,
    decision: Decision,
    signed_addresses: Mapping[str, RegionAddresses],
) -> Iterator[Sequence[str]]:
    """Yield the addresses that a client should get, and then ever worse substitutes."""
    if decision.addresses:
        yield decision.addresses
        return

    for count in range(len(regions), 0, -1):
        yield shared_addresses(regions[:count], family, decision.address_limit)
    for region in regions:
        for address in region.addresses(family):
            yield (address,)

    # All addresses of a host name have just changed. The previous ones stay in use until the new
    # ones are signed, as they would in a resolver's cache.
    for region in regions:
        if region.name in signed_addresses:
            previous = signed_addresses[region.name]
            yield previous.of(family)[:1]


def dnssec_bytes_max(owner: SignedOwner) -> int:
    """Return by how much DNSSEC can enlarge a steered answer: an NSEC record and two signatures."""
    assert owner.zone.signed is not None
    # A dynamic update can put a name of any length into the NSEC record.
    nsec_bytes = len(owner.zone.signed.nsec(owner.name).rdata) + NAME_BYTES_MAX
    rrsig_bytes = RRSIG_BYTES + len(owner.zone.origin)
    return 3 * (len(owner.name) + _FIXED_RECORD_BYTES) + nsec_bytes + 2 * rrsig_bytes

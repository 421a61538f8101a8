"""Compares a parent zone's referral with the configured name servers (RFC 1034 §4.2, RFC 9471)."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Literal, NamedTuple

from gslb.common.text import quoted


class ReferralMismatch(NamedTuple):
    """A record that the parent zone lacks, or that isn't configured. Glue has an `address`."""

    kind: Literal["missing", "unknown"]
    host: str
    address: str | None = None

    def __str__(self) -> str:
        host = quoted(self.host)
        if self.address is None:
            if self.kind == "missing":
                return f"the parent zone doesn't list {host}"
            return f"the parent zone lists {host}, which isn't configured"
        if self.kind == "missing":
            return f"the parent zone has no glue {self.address} for {host}"
        return f"the parent zone's glue for {host} has {self.address}, which isn't configured"


def referral_mismatches(
    configured: Mapping[str, Sequence[str]],
    listed: AbstractSet[str],
    glue: Mapping[str, Collection[str]] | None,
) -> Iterator[ReferralMismatch]:
    """Yield the differences, those of the NS records first.

    Args:
        configured: The name servers, with the addresses of those inside the zone.
        listed: The name servers in the referral.
        glue: Their addresses in the referral; None if the reply says nothing about them.
    """
    for host in sorted(configured.keys() - listed):
        yield ReferralMismatch("missing", host)
    for host in sorted(listed - configured.keys()):
        yield ReferralMismatch("unknown", host)

    for host, addresses in configured.items():
        # A name server without configured addresses is outside the zone, and needs no glue.
        if glue is None or host not in listed or not addresses:
            continue
        found = set(glue.get(host, ()))
        for address in addresses:
            if address not in found:
                yield ReferralMismatch("missing", host, address)
        for address in sorted(found.difference(addresses)):
            yield ReferralMismatch("unknown", host, address)

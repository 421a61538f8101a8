"""Limits the signatures that dynamic records below a wildcard cause.

Each label of such a name needs two copies of the wildcard (`CompiledZone.hidden_wildcard_names`).
Without a limit, one update key could make the signer take minutes for every later change.
"""

from collections.abc import Iterable
from functools import cache, cached_property, lru_cache

from gslb.control.dns.dnssec.rrsets import ZoneSource, configured_addresses
from gslb.edge.dns.updates.records import RECORDS_MAX
from gslb.edge.dns.wire import WILDCARD, suffixes
from gslb.edge.dns.zones import CompiledZone
from gslb.steering.engine import ADDRESSES_MAX

# For one zone. They take 3 MB, and about 2 s to sign, which an update can wait for.
COPY_SIGNATURES_MAX = 25_000
_NSEC_VARIANTS = 3  # with all types, without A, and without AAAA


class CopyCosts:
    """Estimates the signatures for the copies of a zone's configured wildcards."""

    def __init__(self, source: ZoneSource) -> None:
        self._source = source
        self._zone = CompiledZone(source.zone, source.services)
        self._of_name = lru_cache(maxsize=2 * RECORDS_MAX)(self._count_for_name)
        self._of_copy = cache(self._count_for_copy)

    def allows(self, names: Iterable[bytes]) -> bool:
        """Whether all these names may have dynamic records at the same time."""
        return sum(map(self._of_name, names)) <= COPY_SIGNATURES_MAX

    @cached_property
    def per_claimed_name(self) -> int:
        """The signatures for a name that a cluster claims, and for the wildcard below that."""
        owners = (owner for owner, each in self._source.services.items() if each.takes_claims)
        return 2 * max(map(self._of_copy, owners), default=1)

    def _count_for_name(self, name: bytes) -> int:
        for new_labels, ancestor in enumerate(suffixes(name)):
            if self._zone.get(ancestor) is not None:
                # The name itself has its own records instead of a copy.
                copies = max(0, 2 * new_labels - 1)
                return copies * self._of_copy(WILDCARD + ancestor)
        return 0

    def _count_for_copy(self, wildcard: bytes) -> int:
        node = self._zone.get(wildcard)
        if node is None:
            return 0
        count = _NSEC_VARIANTS + len(node.rrsets)
        if service := self._source.service_at(node):
            count += len(set(configured_addresses(wildcard, service)))
            count += sum(ADDRESSES_MAX for region in service.regions if region.names)
        return count

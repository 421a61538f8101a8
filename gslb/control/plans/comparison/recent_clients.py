"""Recent client subnets by service, so that comparisons reflect where the clients are.

A subnet is stored as a client unit (see steering/hashing.py), so no client's address is kept.
"""

from collections.abc import Iterable, Mapping

from gslb.common.json_documents import JsonObject, from_json
from gslb.control.plans.comparison.answers import CLIENTS_MAX

# A service with fewer recent subnets than this is compared with the even sample instead.
ENOUGH = 100
KEPT_MAX = 5_000  # subnets of all services; this also limits the time of a comparison
KEPT_MS = 86_400_000  # a subnet is kept for a day after it was last seen


class RecentClients:
    """A limited sample of the subnets that workers have reported within the last day."""

    def __init__(self) -> None:
        # By service and unit: when it was last seen, in ms. The oldest comes first.
        self._last_seen_ms: dict[tuple[str, int], int] = {}

    def add(self, networks: Mapping[str, Iterable[int]], now_ms: int) -> None:
        """Record subnets that were just seen, given as units by service."""
        for service, units in networks.items():
            for unit in units:
                self._last_seen_ms.pop((service, unit), None)
                self._last_seen_ms[service, unit] = now_ms
        self._evict(now_ms)

    def _evict(self, now_ms: int) -> None:
        """Drop the oldest subnets until none has expired, and at most KEPT_MAX are left."""
        surplus = len(self._last_seen_ms) - KEPT_MAX
        for index, (key, seen_ms) in enumerate(list(self._last_seen_ms.items())):
            if index >= surplus and seen_ms > now_ms - KEPT_MS:
                break
            del self._last_seen_ms[key]

    def sample(self, now_ms: int) -> dict[str, tuple[int, ...]]:
        """Return up to CLIENTS_MAX units for each service that has enough of them."""
        samples = {}
        for service, units in self.networks(now_ms).items():
            if len(units) >= ENOUGH:
                step = -(-len(units) // CLIENTS_MAX)  # rounded up
                samples[service] = tuple(units[::step])
        return samples

    def networks(self, now_ms: int) -> dict[str, list[int]]:
        """Return all recent units, by service."""
        self._evict(now_ms)
        by_service: dict[str, list[int]] = {}
        for service, unit in self._last_seen_ms:
            by_service.setdefault(service, []).append(unit)
        return by_service

    def to_json(self) -> JsonObject:
        return {
            "seen": [
                [service, unit, seen_ms] for (service, unit), seen_ms in self._last_seen_ms.items()
            ]
        }

    def restore(self, document: JsonObject) -> None:
        """Load the result of `to_json`. Raises ValueError if it is invalid."""
        rows = from_json(list[tuple[str, int, int]], document.get("seen", ()))
        self._last_seen_ms = {(service, unit): seen_ms for service, unit, seen_ms in rows}

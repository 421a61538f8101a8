"""Reads from the overrides what record.py needs: which one stops a region, and when that ends."""

from collections.abc import Collection, Iterable
from enum import Enum, auto
from typing import NamedTuple

from gslb.common.lww_map import Stamp
from gslb.control.overrides.holds import Epochs, HoldIndex
from gslb.health.overrides.kinds import Hold, Override, TakeOut, Weight, stops_clients
from gslb.model import Service

# An edge sets the hold this long before an override expires. Otherwise the region's nodes, which
# notice the expiry by themselves, would serve some requests before the hold has reached them.
EXPIRY_LEAD_MS = 3000
NO_EPOCH: Stamp = (0, 0, "")


class Stop(Enum):
    """The kind of override that keeps all clients of a service from a region."""

    NONE = auto()
    HOLD = auto()
    LEASE = auto()  # that of a drill
    LASTING = auto()  # a drain, `force down` or the weight 0
    EXPIRING = auto()  # the same, in its last moments


class Orders(NamedTuple):
    """What the overrides say about a service in a region: whether it may have clients.

    Attributes:
        epoch: The stamp of the newest entry for it, including tombstones. An expiry doesn't change it.
        is_regional: Whether the override that stops it, or has expired, is for the whole region.
        has_expired: Whether the newest entry is an operator's override that stopped it, and is over.
    """

    stop: Stop = Stop.NONE
    epoch: Stamp = NO_EPOCH
    is_regional: bool = False
    has_expired: bool = False


def read_orders(
    services: Iterable[Service], entries: Collection[Override], now_ms: int
) -> dict[str, dict[str, Orders]]:
    """Return the orders by service and region, given all entries of the map of overrides."""
    epochs = Epochs(entries)
    present = HoldIndex([one for one in epochs.entries if one.is_active(now_ms)])
    soon = HoldIndex([one for one in epochs.entries if one.is_active(now_ms + EXPIRY_LEAD_MS)])
    ever = HoldIndex(epochs.entries)

    def stop(service: str, region: str) -> Stop:
        override = present.of(service, region)
        if override is None:
            return Stop.NONE
        if isinstance(override, Hold):
            return Stop.HOLD
        if override.lease_id:
            return Stop.LEASE
        return Stop.LASTING if soon.of(service, region) else Stop.EXPIRING

    def orders(service: str, region: str) -> Orders:
        last = epochs.of(service, region)
        if last is None:
            return Orders()
        cause = present.of(service, region) or ever.of(service, region) or last
        is_lasting = (
            isinstance(last, TakeOut | Weight) and stops_clients(last) and not last.lease_id
        )
        has_expired = is_lasting and not last.is_active(now_ms)
        is_regional = not cause.parsed_target.service
        return Orders(stop(service, region), last.stamp, is_regional, has_expired)

    return {
        service.name: {region.name: orders(service.name, region.name) for region in service.regions}
        for service in services
    }

"""Chooses the services that stand for all in a preview, and how much each counts."""

from collections import defaultdict
from collections.abc import Collection, Hashable, Mapping

from gslb.control.plans.comparison.answers import steered_by
from gslb.control.status.client_map import KINDS_MAX
from gslb.control.traffic.models import TrafficReport
from gslb.model import Service, Status
from gslb.steering.traffic_weight import traffic_weight_of

# The share of a service without recent requests. Its clients move, too, so it must not vanish.
IDLE_SHARE = 0.001


def traffic_by_service(
    services: Collection[Service], reports: Collection[TrafficReport], proxied: Collection[str]
) -> dict[str, float] | None:
    """Return the requests a second of each service, or None if they are unknown.

    Args:
        services: All services.
        reports: Those of the region nodes.
        proxied: The regions with our own proxy. Only they count requests.
    """
    rates = dict.fromkeys((service.name for service in services), 0.0)
    unlisted_per_s = sum(report.received_per_s or 0.0 for report in reports)
    for row in (row for report in reports for row in report.services or ()):
        unlisted_per_s -= row.requests_per_s
        if row.service in rates:
            rates[row.service] += row.requests_per_s
    total = sum(rates.values())
    if not total or any(service.region_names.isdisjoint(proxied) for service in services):
        return None
    # A node lists only its busiest services. The others share the rest of its requests.
    quiet = [name for name, rate in rates.items() if not rate]
    rest_per_s = max(unlisted_per_s, IDLE_SHARE * total)
    return rates | {name: rest_per_s / len(quiet) for name in quiet}


def representatives(
    services: Collection[Service], rates: Mapping[str, float] | None, before: Status, after: Status
) -> dict[str, float]:
    """Return a few services by name, with weights whose sum is 1.

    Each stands for the services that are steered alike in both Statuses. Steering the clients of
    hundreds would take too long, so the largest kinds also stand for the others. Those that the
    change affects are chosen separately, or the drain of a small service would seem to move nobody.
    """
    first: dict[Hashable, str] = {}
    by_effect = defaultdict[bool, dict[str, float]](dict)
    for service in services:
        old, new = _conditions(service, before), _conditions(service, after)
        name = first.setdefault((steered_by(service), old, new), service.name)
        kinds = by_effect[old != new]
        kinds[name] = kinds.get(name, 0.0) + (rates[service.name] if rates else 1.0)

    total = sum(sum(kinds.values()) for kinds in by_effect.values())
    weights: dict[str, float] = {}
    for kinds in by_effect.values():
        largest = sorted(kinds, key=kinds.__getitem__, reverse=True)[:KINDS_MAX]
        scale = sum(kinds.values()) / sum(kinds[name] for name in largest) / total
        weights |= {name: kinds[name] * scale for name in largest}
    return weights


def _conditions(service: Service, status: Status) -> Hashable:
    """Return what a Status says about the regions of a service."""
    healths = ((region.name, status.of(service.name, region.name)) for region in service.regions)
    return status.held.get(service.name), tuple(
        (health and health.state, traffic_weight_of(service, name, status).in_dns)
        for name, health in healths
    )

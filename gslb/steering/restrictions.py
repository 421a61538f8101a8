"""The regions that a client may get at all, regardless of health and overrides.

Two policies restrict the regions: `fence` by the client's location, and `leader` to one region for
all clients.

Only `restriction` decides this, and everything that chooses a region for a client calls it:

- `engine.decide`, before it considers health. This covers DNS, region names, the front door and its
  retries, region failover, `when_all_down`, overflow, overrides and `by_location`.
- `DecisionCache.permitted`, for the choices that the engine doesn't make: the region of a sticky
  session, and the retries of a request that one region forwards to another.

`without_held` narrows the result further, for new clients of a service with a manual failback.
"""

from collections.abc import Collection, Hashable, Iterable
from dataclasses import dataclass
from typing import cast

from gslb.model import ClientNetwork, Leadership, Policy, Service, Status
from gslb.steering.policies.fence import UNKNOWN, Fence
from gslb.steering.policies.leader import Leader


@dataclass(frozen=True, slots=True)
class Restriction:
    """The regions that a client may get.

    Attributes:
        regions: The names of the permitted regions.
        policy: The policy that excludes all other regions.
        reason: The reason, for the trace.
        may_change: Other regions may be permitted soon, so answers get the shortest TTL.
    """

    regions: frozenset[str]
    policy: str
    reason: str
    may_change: bool = False


def is_restricted(chain: Iterable[Policy]) -> bool:
    """Whether a service with this chain may have a restriction for some client."""
    return any(isinstance(policy, (Fence, Leader)) for policy in chain)


def follows_leader(chain: Iterable[Policy]) -> bool:
    """Whether this is the chain of a service with the policy `leader`."""
    return any(isinstance(policy, Leader) for policy in chain)


def has_manual_failback(service: Service) -> bool:
    """Whether a region of this service may be held. A `leader` needs no failback."""
    return service.is_active_passive and not follows_leader(service.chain)


def fences(chain: Iterable[Policy]) -> list[Fence]:
    """Return the fences in a chain. Only a shared host has several: see `with_fences_of`."""
    return [policy for policy in chain if isinstance(policy, Fence)]


def fence_views(service: Service, network: ClientNetwork) -> tuple[Hashable, ...]:
    """Return the first elements of `engine.views`: the client's location for each fence."""
    return tuple(fence.classify(network, service.regions) for fence in fences(service.chain))


def restriction(
    service: Service, views: tuple[Hashable, ...], status: Status, *, for_dns: bool = False
) -> Restriction | None:
    """Return the restriction for a client with these `engine.views`, or None if it has none."""
    if follows_leader(service.chain):  # such a chain has no other policy
        leadership = status.leaders.get(service.name) or Leadership()
        # A resolver can ask another edge, but a client of the front door can't.
        leader = None if for_dns and leadership.is_cut_off else leadership.region
        return Restriction(
            frozenset([leader] if leader else []),
            Leader.name,
            leadership.reason,
            may_change=not leadership.is_settled,
        )
    locations = cast("tuple[str, ...]", views)
    rules = [
        _permitted_by_fence(fence, location, status)
        for fence, location in zip(fences(service.chain), locations, strict=False)
    ]
    binding = [(location, regions) for location, regions in rules if regions is not None]
    if not binding:
        return None
    permitted = frozenset.intersection(*(frozenset(regions) for _, regions in binding))
    # The name of a region doesn't show which service the client wants. The region itself is
    # permitted if any service may send the client there.
    if service.home and any(regions is None or service.home in regions for _, regions in rules):
        permitted |= {service.home}
    names = ", ".join(dict.fromkeys(location for location, _ in binding))
    return Restriction(permitted, Fence.name, f"outside the fence for {names}")


def without_held(
    service: Service, restricted: Restriction | None, status: Status
) -> Restriction | None:
    """Return `restricted` without the regions that are held for manual failback; None if none are.

    If all regions that could serve the client are held, the one that served last remains. No region
    remains while this node may have missed a hold. A resolver then asks another edge.
    """
    if service.name in status.may_be_held:
        reason = "this node was away, and doesn't know yet which regions are held"
        return Restriction(frozenset(), "failback", reason, may_change=True)
    held = status.held.get(service.name)
    if not held:
        return None
    regions = {region.name for region in service.regions}
    if restricted is not None:
        regions &= restricted.regions
    regions = regions & {claim.region for claim in service.claims} or regions
    if regions.isdisjoint(held):
        return None
    remaining = regions.difference(held) or [name for name in held if name in regions][-1:]
    return Restriction(frozenset(remaining), "failback", "it is held for manual failback")


def needs_hold(service: Service, region: str, status: Status) -> bool:
    """Whether the requests that fail in a region must not go elsewhere before it is held.

    Nobody would learn that the standby has taken writes, and the clients would return to a primary
    that lacks them. An operator's drain counts as a hold: see `Status.held`.
    """
    if not service.has_manual_failback_in(region) or follows_leader(service.chain):
        return False
    if region in status.standbys.get(service.name, ()):
        return False  # it passes its late clients on to the primary
    is_held = region in status.held.get(service.name, ())
    return not is_held and service.name not in status.forwards_without_hold


def _permitted_by_fence(
    fence: Fence, location: str, status: Status
) -> tuple[str, Collection[str] | None]:
    """Return a client's location, and the regions that the fence permits there (None: all)."""
    if status.geo_missing and location in {"", UNKNOWN}:
        rules = fence.rules()
        if rules:
            permitted_everywhere = frozenset.intersection(*map(frozenset, rules.values()))
            return "any location: the GeoIP database is missing", permitted_everywhere
    return location, fence.regions_for(location)


def with_fences_of(chain: tuple[Policy, ...], services: Iterable[Service]) -> tuple[Policy, ...]:
    """Extend the chain of a host that several services share by the fences of all of them.

    A service without a fence adds one without rules, so that `restriction` knows that its clients
    may go anywhere.
    """
    distinct = {
        repr(fence): fence for service in services for fence in fences(service.chain) or [Fence()]
    }
    if not any(fence.rules() for fence in distinct.values()):
        return chain
    return *(fence for fence in distinct.values() if fence not in chain), *chain


def fenced_groups(service: Service) -> dict[frozenset[str], list[str]]:
    """Map each set of regions to which a fence confines clients to these clients' locations."""
    groups: dict[frozenset[str], list[str]] = {}
    for fence in fences(service.chain):
        for location, regions in fence.rules().items():
            groups.setdefault(frozenset(regions), []).append(location)
    return groups


def groups_by_key(services: Iterable[Service]) -> dict[str, dict[str, frozenset[str]]]:
    """Return the `fenced_groups` of each service that has a fence, by their `group_key`."""
    by_service = {}
    for service in services:
        groups = fenced_groups(service)
        if groups:
            by_service[service.name] = {group_key(service.name, group): group for group in groups}
    return by_service


def group_key(service: str, regions: Iterable[str]) -> str:
    """Return the key in `Status.last_resort` for clients that are confined to these regions."""
    return f"{service} in {','.join(sorted(regions))}"

"""Finds the clients that a change of Status moves between regions, by country.

The clients are the subnets of recent DNS queries (see control/plans/comparison/recent_clients.py).
Each is steered with the old and with the new Status. If eu-west goes down, and 80 of its 100 subnets
now get us-east and 20 ap-south, that is one move: "clients of eu-west moved: 80% to us-east (GB, FR),
20% to ap-south (TR)". A subnet may be one person or a large resolver, and gslb doesn't see whether its
clients really have moved, so the text says that it is an estimate, and from how many subnets.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from gslb.common.text import counted, some_names
from gslb.control.plans.comparison.answers import Regions, locate, regions_of
from gslb.control.plans.comparison.comparison import moved_parts
from gslb.model import Plan, Status
from gslb.steering.geo.locate import Locator

WORK_MAX = 20_000  # clients × regions that are evaluated: about half a second
SHARE_MIN = 0.01  # a move of a smaller share of all clients isn't reported
COUNTRIES_MAX = 3  # named for each region
REGIONS_MAX = 4  # named in one move

_NO_ANSWER = (None,)
_Pair = tuple[str | None, str | None]  # the old and the new region
_Clients = Counter[str | None]  # by region or by country; None has those without one


class ClientMove(NamedTuple):
    """The clients that left a region, or that joined it.

    Attributes:
        region: The region, or None for clients without an answer.
        left: Whether the clients left the region, rather than joined it.
        share: Their share of the clients of `services` that the region had, or now has.
        others: The regions at the other end, each with its share of the moved clients and their
            countries.
        networks: The subnets that `share` refers to, of the service that has the most.
        services: The services whose clients moved.
    """

    region: str | None
    left: bool
    share: float
    others: tuple[tuple[str | None, float, tuple[str, ...]], ...]
    networks: int
    services: frozenset[str] = frozenset()

    @property
    def text(self) -> str:
        """A text such as `clients of eu-west moved to us-east (GB, FR); estimated from 80 networks`.

        If it begins with a percentage, the percentages of the other regions add up to that one.
        """
        region = self.region or "no region"
        if self.left:
            subject = f"clients of {region} moved"
            direction = "to"
        else:
            subject = f"clients moved to {region}"
            direction = "from"
        total_share = 1.0
        if self.left and self.share <= 0.99:
            total_share = self.share
            subject = f"{self.share:.0%} of the {subject}"

        has_several = len(self.others) > 1
        parts = []
        for name, share, countries in self.others[:REGIONS_MAX]:
            part = f"{direction} {name or 'no region'}"
            if has_several:
                part = f"{total_share * share:.0%} {part}"
            if countries:
                part += f" ({', '.join(countries)})"
            parts.append(part)
        details = ", ".join(parts)
        if len(self.others) > REGIONS_MAX:
            details += " …"
        details += f"; estimated from {counted(self.networks, 'network')}"
        if self.services:
            details += f"; for {some_names(self.services)}"
        return f"{subject}: {details}" if has_several else f"{subject} {details}"


def client_moves(
    plan: Plan, locator: Locator, before: Status, after: Status, recent: Mapping[str, Sequence[int]]
) -> list[ClientMove]:
    """Return the moves that a change of Status causes, largest first.

    Args:
        plan: The current Plan.
        locator: Locates the clients.
        before: The old Status.
        after: The new Status.
        recent: The units of the recent clients, by service.
    """
    queried = [
        (service, recent[service.name])
        for service in plan.services.values()
        if not service.home and recent.get(service.name)
    ]
    work = sum(len(units) * len(service.regions) for service, units in queried)
    step = max(1, -(-work // WORK_MAX))
    # By old and new region: the moved clients by country, and their services.
    moved: dict[_Pair, _Clients] = {}
    services: dict[_Pair, set[str]] = {}
    # By service: the clients of each region.
    clients_before: dict[str, _Clients] = {}
    clients_after: dict[str, _Clients] = {}
    for service, all_units in queried:
        units = all_units[::step]
        clients_before[service.name] = Counter()
        clients_after[service.name] = Counter()
        networks = locate(locator, units)
        old_answers = regions_of(service, units, networks, before)
        new_answers = regions_of(service, units, networks, after)
        for network, old, new in zip(networks, old_answers, new_answers, strict=True):
            clients_before[service.name].update(_shares(old))
            clients_after[service.name].update(_shares(new))
            if old != new:
                country = network.location.country if network.location else None
                for pair, part in moved_parts(old or _NO_ANSWER, new or _NO_ANSWER).items():
                    countries = moved.setdefault(pair, Counter())
                    countries[country] += part  # type: ignore[assignment]  # fractions of clients
                    services.setdefault(pair, set()).add(service.name)
    return _summarize(moved, services, clients_before, clients_after)


def _shares(regions: Regions) -> Mapping[str | None, float]:
    """Return the share of a client's answers that has each region."""
    answers = regions or _NO_ANSWER
    return {name: count / len(answers) for name, count in Counter(answers).items()}


def _summarize(
    moved: dict[_Pair, _Clients],
    services: Mapping[_Pair, set[str]],
    clients_before: Mapping[str, _Clients],
    clients_after: Mapping[str, _Clients],
) -> list[ClientMove]:
    """Group the pairs of regions into as few moves as possible, removing them from `moved`.

    Each step takes the region that the most remaining clients left or joined.
    """
    moves = []
    all_clients = sum(clients.total() for clients in clients_before.values())
    while moved:
        sizes = Counter[tuple[str | None, bool]]()
        for (old, new), countries in moved.items():
            sizes[old, True] += countries.total()
            sizes[new, False] += countries.total()
        (region, left), size = sizes.most_common(1)[0]
        if size < SHARE_MIN * all_clients:
            break
        group = {pair: moved.pop(pair) for pair in list(moved) if pair[0 if left else 1] == region}
        others = [
            (
                new if left else old,
                countries.total() / size,
                tuple(name for name, _ in countries.most_common(COUNTRIES_MAX) if name),
            )
            for (old, new), countries in group.items()
        ]
        others.sort(key=lambda other: -other[1])
        names = frozenset(name for pair in group for name in services[pair])
        by_service = clients_before if left else clients_after
        region_clients = sum(by_service[name][region] for name in names)
        networks = max(1, round(max(by_service[name][region] for name in names)))
        moves.append(
            ClientMove(region, left, size / region_clients, tuple(others), networks, names)
        )
    return moves

"""Decides whether every node that a CA may reach answers an HTTP challenge.

A CA asks from several continents, and DNS sends each of its clients to another region. So each
region that is in any answer needs a node that reports, and all its nodes that report must confirm.
A region that is down doesn't count, unless it is answered for lack of a better one.

A silent node of such a region may be dead, or it may still serve without Redis. Waiting for it would
stop all orders after a crash, so the region is only *in doubt*: the edge requests the challenge from
its addresses, as the CA will.

DNS never answers a service's name with a front door. So a silent edge counts only for a domain
whose own address records lead there.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Annotated, NamedTuple

from pydantic import Field, Strict

from gslb.common.report_fields import Entries, Name, ReportField, Row, declare_field
from gslb.config.compile.plan import edge_settings
from gslb.config.schema.config import Config
from gslb.control.certificates.acme.models import TOKEN_PATTERN, Digest
from gslb.control.cluster.members import Members
from gslb.model import Region, Service, State, Status
from gslb.model.identifiers import region_of_node
from gslb.steering.restrictions import fenced_groups, group_key

CHALLENGES_MAX = 64  # of one edge at once
ANSWERED_MAX = 1024  # of all edges together


class HttpChallenge(NamedTuple):
    """A challenge that an edge wants answered.

    Attributes:
        id: Is new for each attempt. A CA may repeat a token, whose old confirmation mustn't count.
        response: The token, a dot, and the thumbprint of the account's key (RFC 8555 §8.1).
    """

    id: Digest
    name: Name
    service: Name
    response: Annotated[str, Strict(), Field(pattern=rf"^{TOKEN_PATTERN}\.[A-Za-z0-9_-]{{43}}$")]

    @property
    def token(self) -> str:
        return self.response.partition(".")[0]


CHALLENGES: ReportField[tuple[HttpChallenge, ...]] = declare_field(
    "http_challenges",
    Annotated[tuple[Row[HttpChallenge], ...], Entries(CHALLENGES_MAX)],
    default=(),
    from_any_region=False,
)
# The IDs of the challenges that all HTTP workers of a node have. None if it takes no challenges.
ANSWERED: ReportField[tuple[str, ...] | None] = declare_field(
    "answered_challenges",
    Annotated[tuple[Digest, ...], Entries(ANSWERED_MAX)],
    default=None,
    from_any_region=True,
    readers="edges",
)


def answered_regions(service: Service, status: Status) -> list[Region]:
    """Return the regions that DNS may give to some client of a service."""
    regions = [region for region in service.regions if not region.is_redirect_only]
    names = {region.name for region in regions}
    states = {name: one.state for name in names if (one := status.of(service.name, name))}
    usable = {name for name in names if states.get(name) is not State.DOWN}

    answered = set(usable)
    groups = {service.name: frozenset(names)}
    groups |= {group_key(service.name, group): group for group in fenced_groups(service)}
    for key, group in groups.items():
        answered.update(status.last_resort.get(key) or (() if usable & group else group))
    if (leadership := status.leaders.get(service.name)) and leadership.region:
        answered.add(leadership.region)
    return [status.with_addresses(region) for region in regions if region.name in answered]


@dataclass(slots=True)
class ChallengeReadiness:
    """What keeps an edge from telling the CA.

    Attributes:
        obstacles: The reasons to wait.
        in_doubt: The regions that have a silent node beside those that answer.
    """

    obstacles: list[str] = field(default_factory=list)
    in_doubt: list[Region] = field(default_factory=list)


class ChallengeNodes:
    """The other nodes, as one configuration expects them."""

    def __init__(self, config: Config, members: Members) -> None:
        self._config = config
        self._members = members

    @cached_property
    def _front_doors(self) -> set[str]:
        return {edge for edge in self._config.edges if edge_settings(self._config, edge).listeners}

    def _has_front_door(self, node: str) -> bool:
        if self._config.edges:
            return node in self._front_doors
        return not region_of_node(node) and bool(self._config.edge.frontdoor.listen)

    def readiness(
        self,
        regions: Iterable[Region],
        challenge_id: str | None,
        now: float,
        *,
        at_front_door: bool = False,
    ) -> ChallengeReadiness:
        """Return who doesn't answer a challenge.

        Args:
            regions: The result of `answered_regions`.
            challenge_id: What the nodes must have confirmed; None to ask only whether they could.
            now: The time on the monotonic clock.
            at_front_door: Whether the domain's own address records lead to front doors.
        """
        members = self._members
        if not members.knows_enough(now):
            return ChallengeReadiness([f"{members.node} has no steady connection to Redis"])

        # A node that has announced its stop may have ended, so it can't be waited for.
        running = [one for one in members.alive(now) if one.is_signed and not one.has_left]
        heard = {members.node, *(member.node for member in running)}
        present = {
            one.node for one in members.known.values() if one.is_alive(now) or not one.has_left
        }
        silent = (present | members.rejected) - heard

        result = ChallengeReadiness()
        required = [member for member in running if self._has_front_door(member.node)]
        if at_front_door:
            missing = filter(self._has_front_door, sorted((silent | self._front_doors) - heard))
            result.obstacles += [f"the front door of {edge} doesn't report" for edge in missing]

        with_silent = set(map(region_of_node, silent))
        for region in regions:
            name = region.name
            nodes = [member for member in running if member.region == name]
            required += nodes
            balancer = self._config.regions[name].balancer
            if balancer is None:
                result.obstacles.append(f"the region {name} has no nodes of gslb")
            elif not nodes:
                result.obstacles.append(f"DNS may lead to {name}, but none of its nodes reports")
            elif name in with_silent or len(nodes) < (balancer.nodes or 1):
                result.in_doubt.append(region)

        for member in sorted(required, key=lambda member: member.node):
            answered = member.get(ANSWERED)
            if answered is None:
                text = f"{member.node} is starting, or has an older version or configuration"
                result.obstacles.append(text)
            elif challenge_id is not None and challenge_id not in answered:
                result.obstacles.append(f"{member.node} hasn't confirmed the challenge")
        return result

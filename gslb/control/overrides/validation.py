"""Checks that an override names something that exists, and that it can have an effect."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from gslb.control.overrides.effects import server_keys
from gslb.control.overrides.models import OverrideRequest
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import Override, action_of
from gslb.health.overrides.targets import matches, parse_target
from gslb.model import OverrideTarget, Plan, service_key
from gslb.model.identifiers import region_of_node
from gslb.model.steering import Claims

NAMES_SHOWN_MAX = 10  # valid targets that an error lists


@dataclass(frozen=True, slots=True)
class OverrideValidator:
    """Validates changes of overrides at one node.

    Attributes:
        node: The name of this node.
        region: Its region; "" at an edge.
        plan: The current Plan.
        has_node_keys: Each node signs with its own key, so a region node can only set overrides
            for its own region.
        active: The active overrides.
        remote_servers: The servers of other regions, as `region/pool/server`; None if an override
            from this node wouldn't reach them.
        claims: The claims, by name.
        nodes: The known nodes of regions.
    """

    node: str
    region: str
    plan: Plan
    has_node_keys: bool
    active: Sequence[Override]
    remote_servers: Sequence[str] | None
    claims: Mapping[str, Claims] = field(default_factory=dict)
    nodes: Collection[str] = ()

    def validate(self, change: OverrideRequest) -> OverrideTarget:
        """Return the target in its normal form, with an alias replaced by its service.

        Raises:
            ChangeRefused: With status 400 if the change is invalid, or 404 if this node doesn't
                know its target.
        """
        try:
            target = parse_target(change.target, self._service_of)
        except ValueError as error:
            raise ChangeRefused(str(error), 400, "target") from None
        if self.has_node_keys and self.region not in {"", target.region}:
            message = f"this node accepts overrides for {self.region} only: set this one at an edge"
            # 404, because the commands try all nodes on a host, and an edge may accept it.
            raise ChangeRefused(message, 404, "target")

        _check_lease(change)
        if change.action == "forward":
            self._check_forward(change)
        if change.undo and (change.action != "auto" or change.lease):
            raise ChangeRefused("`undo` needs the action `auto`, and no lease", 400, "undo")
        if change.is_removal and not change.lease:
            self._check_removal(target)
        elif str(target) in self.nodes:
            self._check_node(target, change)
        else:
            self._check_exists(target)
            _check_weight(target, change)
        _check_sessions_until(target, change)
        return target

    def _service_of(self, name: str) -> str:
        """Like `Plan.service_of`, but one team's name never stands for those of all teams."""
        service = self.plan.services.get(self.plan.service_of(name))
        if service is None or (service.takes_claims and service.is_wildcard):
            return name
        return service.name

    def _check_forward(self, change: OverrideRequest) -> None:
        if (
            not change.lease
            or change.target not in self.plan.regions
            or (change.percent or 0) > 100
        ):
            message = "`forward` needs a lease, one region, and a percentage of at most 100"
            raise ChangeRefused(message, 400, "action")

    def _check_node(self, target: OverrideTarget, change: OverrideRequest) -> None:
        pools = {(server.region, server.pool) for server in self._servers(target.region)}
        if (target.region, target.pool) in pools:
            message = (
                f"{target} is both a node and a pool: write {target}/* for the pool, or give the "
                "node another --node-id"
            )
            raise ChangeRefused(message, 400, "target")
        if change.action not in {"drain", "up"}:
            raise ChangeRefused(f"{target} is a node: drain it, or force it up", 400, "action")

    def _check_exists(self, target: OverrideTarget) -> None:
        """Raise ChangeRefused unless the target matches a known region, service, pool or server."""
        pools: set[str] = set()
        nodes: list[str] = []  # only for the message, because no pattern matches them
        if target.service:
            names = [
                service_key(name, region.name)
                for name, service in self.plan.services.items()
                if not service.home
                for region in service.regions
            ]
            names += (
                service_key(name, claim.region)
                for name, claims in self.claims.items()
                for claim in claims
            )
        elif target.pool:
            servers = self._servers(target.region)
            names = [str(server) for server in servers]
            pools = {str(OverrideTarget(server.region, server.pool)) for server in servers}
            if not target.server:
                nodes = [node for node in self.nodes if region_of_node(node) == target.region]
        else:
            names = sorted(self.plan.regions)
        pattern = str(target)
        if any(matches(pattern, name) for name in (*names, *pools)):
            return

        names = [*nodes, *names]
        shown = ", ".join(names[:NAMES_SHOWN_MAX])
        if len(names) > NAMES_SHOWN_MAX:
            shown += " …"
        raise ChangeRefused(f"unknown target {pattern!r}; known: {shown}", 404, "target")

    def _servers(self, region: str) -> list[OverrideTarget]:
        """Return the servers of `region`. If it has none or is a pattern, return all servers."""
        is_own = self.region and matches(region, self.region)
        if self.remote_servers is None and not is_own:
            message = (
                f"no Redis connects {self.node} with other nodes: "
                f"set this override on the hosts of {region}"
            )
            raise ChangeRefused(message, 404, "target")
        servers = [OverrideTarget(self.region, *key) for key in server_keys(self.plan)]
        servers += map(OverrideTarget.parse, self.remote_servers or ())
        return [server for server in servers if server.region == region] or servers

    def _check_removal(self, target: OverrideTarget) -> None:
        """Raise ChangeRefused if a removal names an unknown target, or overlaps with an override.

        An override can only be removed with exactly the target with which it was set.
        """
        text = str(target)
        if text in self.nodes or any(override.target == text for override in self.active):
            return
        overlapping = [
            f"{action_of(override)} {override.target}"
            for override in self.active
            if matches(override.target, text) or matches(text, override.target)
        ]
        if overlapping:
            others = ", ".join(overlapping)
            message = f"there is no override of {text!r}, but {others}: use the exact target"
            raise ChangeRefused(message, 404, "target")
        self._check_exists(target)


def _check_lease(change: OverrideRequest) -> None:
    if not change.lease:
        return
    if change.action != "auto" and not change.duration:
        raise ChangeRefused("a lease must expire", 400, "for")
    if change.action == "weight" or change.break_glass or change.sessions_until is not None:
        message = "a lease can't have a weight, `break_glass` or `sessions_until`"
        raise ChangeRefused(message, 400, "lease")


def _check_weight(target: OverrideTarget, change: OverrideRequest) -> None:
    if change.action == "weight" and not target.pool and (change.percent or 0) > 100:
        raise ChangeRefused("a region can have no more than 100% of its clients", 400, "action")


def _check_sessions_until(target: OverrideTarget, change: OverrideRequest) -> None:
    if change.sessions_until is None:
        return
    if change.action != "drain" or target.pool or target.service:
        message = (
            "only the drain of a whole region sends its sessions elsewhere; "
            "a server that drains keeps them"
        )
        raise ChangeRefused(message, 400, "sessions_until")
    if change.duration and change.sessions_until >= change.duration:
        message = "the drain would expire before its session deadline"
        raise ChangeRefused(message, 400, "sessions_until")

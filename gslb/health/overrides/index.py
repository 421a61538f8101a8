"""Finds the override that applies to a name.

If several targets match a name, the newest override wins, and not the most specific one. For
example:

    time    override                eu-west     eu-north
    12:00   drain eu-* for 1 h      draining    draining
    12:10   force eu-west up        up          draining
    12:20   remove the second one   draining    draining
    13:00   the drain expires       by health   by health
"""

from collections.abc import Iterable
from functools import cache

from gslb.health.overrides.kinds import Override, is_automatic
from gslb.health.overrides.targets import matches
from gslb.model import OverrideTarget, Service, service_key


class OverrideIndex[Kind: Override]:
    """Finds the overrides of thousands of names, without comparing each with every override.

    An operator's `*.apps.example.com@eu-west` is a pattern. If gslb has set the override, the same
    target means only the service with exactly this name.

    Args:
        active: The overrides, oldest first.
    """

    def __init__(self, active: Iterable[Kind]) -> None:
        self._active = list(active)
        self._positions = {override.target: index for index, override in enumerate(self._active)}
        self._patterns = {
            target: index
            for target, index in self._positions.items()
            if ("*" in target or "?" in target) and not is_automatic(self._active[index])
        }

    def latest(self, name: str) -> Kind | None:
        """Return the last override that matches a region, a pool, a server or `service@region`."""
        latest = self._positions.get(name, -1)
        for pattern, index in self._patterns.items():
            if index > latest and matches(pattern, name):
                latest = index
        return self._active[latest] if latest >= 0 else None

    def of_pairs(self, services: Iterable[Service]) -> dict[str, Kind]:
        """Return the last override of each `service@region` of these services that has one of its own."""
        targets = [one for override in self._active if (one := override.parsed_target).service]
        if not targets:
            return {}
        patterns = {target.region for target in targets}
        is_named = cache(lambda region: any(matches(pattern, region) for pattern in patterns))
        # Most overrides name one region, so most pairs are ruled out before their key is built.
        keys = (
            service_key(service.name, region.name)
            for service in services
            for region in service.regions
            if is_named(region.name)
        )
        return {key: override for key in keys if (override := self.latest(key))}

    def of_service(self, service: str | None, region: str) -> Kind | None:
        """Return the last override of a service in a region, or else of the region."""
        own = self.latest(service_key(service, region)) if service else None
        return own or self.latest(region)

    def of_server(self, region: str, pool: str, server: str) -> Kind | None:
        """Return the last override of a server, or else of its pool."""
        of_server = self.latest(str(OverrideTarget(region, pool, server)))
        return of_server or self.latest(str(OverrideTarget(region, pool)))

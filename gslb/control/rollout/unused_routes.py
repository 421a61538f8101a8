"""Finds new routes in a region's file that look as if they were for its services, but aren't.

A service with `http` gets only its own routes. A maintenance page or an `allow` that is written into
the region's file instead is valid, and would be applied without any effect on that service.
"""

from collections.abc import Iterator

from gslb.config.schema.config import Config
from gslb.model.findings import ConfigFinding


def unused_routes(old: Config, new: Config) -> Iterator[ConfigFinding]:
    """Find the regions that gain a route without a host, while all their services have `http`."""
    for region in sorted(_without_shared_routes(old) & _without_shared_routes(new)):
        known = iter(old.balancers[region].routes)  # one pass, so a changed order counts, too
        if any(one.matches_any_host and one not in known for one in new.balancers[region].routes):
            text = (
                f"{region}: the new routes in its file get no requests of its services, which all "
                "have `http`; write them in `http.routes` in gslb.yaml"
            )
            yield ConfigFinding.of("unused-routes", region, text=text)


def _without_shared_routes(config: Config) -> set[str]:
    services = [one for one in config.services.values() if one.uses_http]
    with_own = {region for one in services if one.http for region in one.regions}
    others = {region for one in services if not one.http for region in one.regions}
    return (with_own - others) & config.balancers.keys()

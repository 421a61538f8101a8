"""Finds risky changes of the regions' routes. Health checks pass them, because they use no route.

It compares configurations instead of Plans, so that an edge finds them in the preview.
"""

from __future__ import annotations

from collections.abc import Iterator

from gslb.balancer.routing.router import Router
from gslb.config.compile.plan import compile_plan
from gslb.config.schema.config import Config
from gslb.model import Route
from gslb.model.findings import ConfigFinding


def lost_routes(old: Config, new: Config) -> Iterator[ConfigFinding]:
    """Find the names whose `/` loses its route in a region, as with a first route for `/api/*`."""
    for region in sorted(old.balancers.keys() & new.balancers.keys()):
        if old.balancers[region].routes == new.balancers[region].routes:
            continue
        before = _router(old, region)
        after = _router(new, region)
        for host in sorted(_hosts(old, region) & _hosts(new, region)):
            if before.find(host, "/") and not after.find(host, "/"):
                text = f"{host}: / loses its route in {region}, and gets 404 there"
                yield ConfigFinding.of("no-route", host, region, text=text)


def _hosts(config: Config, region: str) -> set[str]:
    return {
        host
        for name, service in config.services.items()
        if region in service.regions
        for host in (name, *service.aliases)
    }


def _router(config: Config, region: str) -> Router[Route]:
    """Return the routes that can match a plain GET."""
    balancer = compile_plan(config, generation=0, region=region, geo=None).balancer
    assert balancer is not None
    routes = [
        route
        for route in balancer.routes
        if "GET" in (route.methods or ["GET"])
        and all(one.source == "listener" or one.kind == "absent" for one in route.conditions)
    ]
    return Router(routes, routes)

"""Says what a maintenance will do, and which servers it doesn't cover."""

import shlex
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import replace

from gslb.balancer.maintenance_scope import users_of_pools
from gslb.common.text import some_names
from gslb.config.compile.balancer import compile_balancer
from gslb.config.compile.plan import balancer_services, compile_plan
from gslb.config.schema.config import Config
from gslb.control.overrides.maintenance.models import MaintenancePreview, MaintenanceRequest
from gslb.control.overrides.models import Effect
from gslb.model import Service, State, Status
from gslb.model.units import format_duration
from gslb.steering.restrictions import follows_leader

SHARED_MAX = 5  # warnings about shared pools

PoolUsers = Mapping[tuple[str, str], AbstractSet[str]]  # by region and pool


def users_in_all_regions(config: Config) -> PoolUsers:
    """Return `users_of_pools` for each region. This compiles their routes, so call it in a thread."""
    plan = compile_plan(config)  # that of each region would take longer, and stay in memory
    services = balancer_services(config, plan.regions, plan.services)
    users: dict[tuple[str, str], AbstractSet[str]] = {}
    for region, section in config.balancers.items():
        balancer = compile_balancer(section, plan.regions[region], services)
        own = users_of_pools(replace(plan, balancer=balancer, listeners=section.listen))
        users |= {(region, pool): names for pool, names in own.items()}
    return users


def preview_start(
    request: MaintenanceRequest,
    services: Sequence[Service],
    config: Config,
    status: Status,
    users: PoolUsers,
) -> MaintenancePreview:
    """Describe the start of a maintenance, beside those that `status` already has."""
    names = [service.name for service in services]
    duration = format_duration(request.duration or 0)
    summary = f"For {duration}, the clients of {some_names(names)} get the 503 page"
    if request.excepted:
        summary += f", except those in {some_names(request.excepted)}"
    effects = [
        *_region_effects(services, config, status),
        *_pool_effects(set(names), status.maintenance.keys(), users),
        Effect("note", "Running requests, streams and WebSockets stay until their servers stop."),
    ]
    if running := status.maintenance.keys() & names:
        text = f"This replaces the end and the excepted networks of {some_names(running)}."
        effects.insert(0, Effect("warning", text))
    words = ["--for", duration, *(word for one in request.excepted for word in ("--except", one))]
    if request.reason:
        words += ["--reason", request.reason]
    return _preview(names, f"{summary}.", effects, words)


def preview_end(
    request: MaintenanceRequest, names: Sequence[str], status: Status, still_down: Sequence[str]
) -> MaintenancePreview:
    """Describe the end of a maintenance. `still_down` has the outages that `break_glass` ignores."""
    running = status.maintenance.keys() & names
    summary = f"The clients of {some_names(running)} reach the servers again."
    if not running:
        summary = f"There is no maintenance of {some_names(names)}."
    effects = []
    if still_down:
        text = f"Clients will fail or move, and a primary may be held: {some_names(still_down)}."
        effects.append(Effect("danger", text))
    return _preview(names, summary, effects, ["--end", *["--break-glass"] * request.break_glass])


def _preview(
    names: Sequence[str], summary: str, effects: Sequence[Effect], options: Sequence[str]
) -> MaintenancePreview:
    command = shlex.join(["gslb", "maintenance", *names, *options])
    return MaintenancePreview(services=names, summary=summary, effects=effects, command=command)


def _region_effects(
    services: Sequence[Service], config: Config, status: Status
) -> Iterator[Effect]:
    regions = {name for service in services for name in service.region_names}
    if others := regions - config.balancers.keys():
        text = (
            f"gslb's balancer doesn't run in {some_names(others)}. Clients there get no page, and "
            "stopped servers there move clients and page as usual."
        )
        yield Effect("danger", text)
    failing = {
        region
        for service in services
        if not follows_leader(service.chain)
        for region in service.region_names & config.balancers.keys()
        if (health := status.of(service.name, region))
        if health.state is State.DOWN and not health.forced
    }
    if failing:
        text = (
            f"Already down: {some_names(failing)}. If servers are missing there, the maintenance "
            "doesn't end until they are back, or you drain the region."
        )
        yield Effect("warning", text)


def _every(pools: Iterable[str]) -> str:
    """List all of them: the operator stops servers by this list."""
    return ", ".join(sorted(pools))


def _pool_effects(
    names: AbstractSet[str], running: AbstractSet[str], users: PoolUsers
) -> Iterator[Effect]:
    covered = set[str]()
    shared = defaultdict[str, list[str]](list)  # the pools, by their other users
    closed = {*names, *running}
    for (region, pool), own in users.items():
        if own <= closed and not own.isdisjoint(names):
            covered.add(f"{region}/{pool}")
        elif not own.isdisjoint(names):
            shared[some_names(own - closed)].append(f"{region}/{pool}")
    for others, pools in sorted(shared.items())[: SHARED_MAX - 1]:
        yield Effect("danger", f"Keep {_every(pools)} running: also used by {others}.")
    if rest := [pool for _, pools in sorted(shared.items())[SHARED_MAX - 1 :] for pool in pools]:
        yield Effect("danger", f"Keep {_every(rest)} running: also used by other services.")
    if covered:
        text = f"You may stop the servers of {_every(covered)}: nobody is moved or paged."
        yield Effect("ok", text)
        yield Effect(
            "note", "If they are still down at the end, the page stays, and you are paged."
        )

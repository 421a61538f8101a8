"""Plays one disturbance, and returns what was observed."""

import asyncio
import contextlib
import copy
import itertools
import math
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from tests.simulation import huge_pages
from tests.simulation.clients import Resolver
from tests.simulation.cluster import Cluster
from tests.simulation.config_edits import use_node_keys
from tests.simulation.crowds import PATIENCE_S, Crowd, locate_crowds, start_crowds
from tests.simulation.disturbances import (
    LATE_STARTS,
    OF_NODES,
    OFF_S,
    PEAK_S,
    PRIMARY,
    REMOTE_EDGE,
    STANDBY,
    THIRD_SITE,
    Check,
    Disturbance,
    Event,
    Fault,
)
from tests.simulation.helpers import share_cookie_key
from tests.simulation.invariant_verdict import watch_verdicts
from tests.simulation.load import record_command
from tests.simulation.network import network
from tests.simulation.processes import clock
from tests.simulation.programs import HTTP_PORT, POLL_PATH
from tests.simulation.topology import Topology
from tests.simulation.trace import NEAREST, Trace
from tests.simulation.website import (
    EVENTS_PATH,
    HEAVY_QUERY,
    QUICK_S,
    SEARCH_PATH,
    STATIC_PATH,
    Behaviour,
    Website,
)
from tests.support.config.config_file import ConfigFile

USERS_S = 10.0  # when they begin, so that gslb has seen the application work before it fails
STEP_S = 5.0  # between two commands of an operator
DROPPED_POLL_S = 15.0  # when users drop a long poll that is never answered
LEFT_POLLS_S = 1.5, 4.0  # before and after `timeouts.slow`
KEYSTROKE_S = 0.25  # when a search box cancels a request for the next one


def simulate(scenario: Disturbance, folder: Path) -> Trace:
    """Run a scenario in an empty directory."""
    return play(scenario, Cluster(scenario.topology, folder, scenario.seed))


def play(scenario: Disturbance, cluster: Cluster) -> Trace:
    """Configure a cluster that hasn't started, and play the scenario on it."""
    huge_pages.copy_heap()
    _configure(scenario, cluster)
    tasks = start_crowds(cluster, *_crowds(scenario))
    resolver = Resolver(cluster, [(NEAREST, "berlin")], cluster.trace.answers)
    resolving = asyncio.create_task(resolver.run())
    watching = asyncio.create_task(watch_verdicts(cluster))
    cluster.start()
    for at_s, action in sorted(_actions(scenario, cluster), key=lambda pair: pair[0]):
        if at_s < math.inf:
            cluster.wait(max(0.0, at_s - clock.elapsed_s))
            action()
    cluster.wait(scenario.end_s + PATIENCE_S + 1 - clock.elapsed_s)
    cluster.raise_crashes()
    assert not watching.done(), watching.exception()
    assert not resolving.done(), resolving.exception()
    for task in tasks:
        task.result()
    return cluster.trace


def _actions(
    scenario: Disturbance, cluster: Cluster
) -> Iterator[tuple[float, Callable[[], object]]]:
    """Yield what happens, and when. Of two actions at the same time, the first comes first."""
    spells = scenario.spells
    for spell in spells:
        undo = contextlib.ExitStack()
        hit = scenario.hit if spell is spells[-1] else 0
        yield spell.from_s, partial(_inject, replace(scenario, hit=hit), spell.fault, cluster, undo)
        yield spell.until_s, undo.close
    if scenario.fault in LATE_STARTS:
        is_new = scenario.fault not in {Fault.REBOOT, Fault.REPLACE}
        off = contextlib.ExitStack()
        power_off = partial(off.enter_context, cluster.power_off(_late_site(scenario.fault)))
        yield 0.0 if is_new else scenario.fault_s - OFF_S, power_off
        yield scenario.fault_s, off.close
    if scenario.blip_s:
        yield scenario.fault_s - scenario.blip_s, partial(_fail_one_check, cluster)
    if scenario.event:
        yield scenario.fault_s + scenario.event_s, partial(_operate, scenario.event, cluster)


def _crowds(scenario: Disturbance) -> Iterator[Crowd]:
    users = Crowd(
        PRIMARY,
        scenario.pages,
        min(USERS_S, scenario.fault_s),
        scenario.end_s,
        networks=scenario.networks,
        has_logins=True,
        front_door=REMOTE_EDGE if scenario.proxy else "",
        patience_s=scenario.patience_s,
        leaves_s=scenario.end_s + PATIENCE_S,
        body="item=1",
        pause_s=(scenario.fault_s - scenario.quiet_s, scenario.fault_s),
    )
    # gslb would take digits for an id, and so all of these for one page.
    names = map("".join, itertools.product("abcdefghij", repeat=3))
    paths = tuple(f"/page-{name}" for name in itertools.islice(names, scenario.paths))
    if scenario.pages:
        yield replace(users, paths=paths, write_share=scenario.writes, repeats=scenario.repeats)
    if scenario.peak:
        peak = replace(users, from_s=scenario.fault_s, until_s=scenario.fault_s + PEAK_S)
        yield replace(peak, requests_per_s=scenario.peak, paths=paths)
    others = replace(users, requests_per_s=1, is_measured=False)
    if scenario.static:
        files = replace(others, requests_per_s=scenario.static, paths=(STATIC_PATH,))
        yield replace(files, patience_s=30) if scenario.downloads else files
    if scenario.polls:
        open_s = DROPPED_POLL_S if scenario.poll_s == math.inf else scenario.poll_s
        polls = replace(others, requests_per_s=scenario.networks / open_s, paths=(POLL_PATH,))
        yield replace(polls, patience_s=open_s if scenario.poll_s == math.inf else 2 * open_s)
    for wait_s in LEFT_POLLS_S if scenario.leavers else ():
        yield replace(
            others, requests_per_s=scenario.leavers, paths=(POLL_PATH,), patience_s=wait_s
        )
    if scenario.cancels:
        yield replace(others, requests_per_s=scenario.cancels, paths=paths, patience_s=KEYSTROKE_S)
    if scenario.events:
        streams = replace(others, paths=(EVENTS_PATH,), accept="text/event-stream")
        yield replace(streams, requests_per_s=scenario.networks / 10, patience_s=60)
    if scenario.searches:
        yield replace(others, paths=(SEARCH_PATH,), patience_s=PATIENCE_S)
    if scenario.uploads:
        yield replace(others, networks=1, has_logins=False, write_share=1, hangs_up=True)
    outsider = replace(others, networks=1, first_network=scenario.networks, has_logins=False)
    if scenario.monitor:
        yield replace(outsider, requests_per_s=0.2, paths=(STATIC_PATH,), is_periodic=True)
    if scenario.stranger:
        yield replace(outsider, paths=(scenario.stranger + HEAVY_QUERY,), patience_s=3)


def _configure(scenario: Disturbance, cluster: Cluster) -> None:
    file = cluster.file("gslb.yaml")
    service = {"regions": cluster.topology.regions, "steering": ["failover"]}
    service["failback"] = "manual" if scenario.manual else "immediate"
    if not scenario.manual:
        service["spillover"] = "off" if scenario.control else scenario.spillover
    if scenario.service_check:
        service["check"] = {"type": "http", "path": "/health"}
    if scenario.proxy:
        service["frontdoor"] = {"mode": "proxy"}
        file.set("edge/frontdoor", {"listen": [f"0.0.0.0:{HTTP_PORT}"]})
    file.set("services", {NEAREST: service})
    for region in cluster.topology.regions:
        _configure_region(scenario, cluster.file(f"{region}.yaml"))
    usual = Behaviour(scenario.usual_s, scenario.usual_check_s, share=scenario.usual_share)
    for name in cluster.topology.servers:
        website = cluster.add(name, partial(Website, behaviour=usual))
        website.streams = scenario.streams or scenario.fault is Fault.STALL
        website.flows_s = scenario.flows_s
        website.downloads = scenario.downloads
        website.part_s = scenario.part_s
        website.poll_s = scenario.poll_s
        cluster.servers[name] = website
    share_cookie_key(cluster)
    locate_crowds(cluster)
    if cluster.topology.shares_hosts:
        use_node_keys(cluster)


def _configure_region(scenario: Disturbance, file: ConfigFile) -> None:
    settings = file.get()
    balancer = settings["balancer"]
    pool, [route] = balancer["pools"]["web"], balancer["routes"]
    if scenario.control:
        pool["health"] = "none"
    elif scenario.check is Check.TCP:
        pool["health"] = {"type": "tcp"}
    if scenario.sticky:
        pool["sticky"] = {"by": "cookie"}
    for server in pool["servers"] if scenario.max_connections else ():
        server["max_connections"] = scenario.max_connections
    for server in pool["servers"][scenario.servers - scenario.backups :]:
        server["priority"] = 1
    if scenario.concurrency:
        balancer["limits"] = {"work": {"concurrency": scenario.concurrency}}
        route["limits"] = ["work"]
    if scenario.canary:
        balancer["pools"]["canary"] = copy.deepcopy(pool) | {"servers": [pool["servers"].pop(0)]}
        weights = {"web": 100 - scenario.canary_weight, "canary": scenario.canary_weight}
        balancer["routes"] = [{"match": {}, "pools": weights}]
    file.write(settings)


def _behaviour(scenario: Disturbance, fault: Fault) -> Behaviour:
    """Return how the servers respond during a fault of the application."""
    usual = Behaviour(scenario.usual_s, file_s=scenario.file_s, workers=scenario.workers)
    changes = {
        Fault.CLOSE: {"relay": "close"},
        Fault.BAD_GATEWAY: {"relay": "502"},
        Fault.DATABASE: {"page_s": math.inf},
        Fault.ERRORS: {"status": 500, "page_s": QUICK_S},
        Fault.LATE_ERRORS: {"status": 500, "page_s": scenario.page_s},
        Fault.SLOW: {"page_s": scenario.page_s},
        Fault.STALL: {"stalls": True},
    }
    now = replace(
        usual,
        share=scenario.share,
        queue_max=scenario.queue_max,
        queue_s=scenario.queue_s,
        apologises=scenario.apologises,
        search_s=math.inf,
        page_errors=scenario.page_errors,
        check_errors=scenario.check_errors,
        **changes[fault],
    )
    if scenario.check_s is not None:
        return replace(
            now, check_s=scenario.check_s, check_status=scenario.check_status or now.status
        )
    if scenario.check is Check.DEEP:
        return replace(now, check_s=now.page_s, check_status=now.status)
    return now


def _late_site(fault: Fault) -> str:
    return THIRD_SITE if fault is Fault.NEW_EDGE else STANDBY


def _hosts_at(site: str, topology: Topology) -> list[str]:
    return [name for name in topology.hosts if topology.site_of(name) == site]


def _cut_off_late_site(
    fault: Fault, out_of_reach: list[str], cluster: Cluster, undo: contextlib.ExitStack
) -> None:
    for name in _hosts_at(_late_site(fault), cluster.topology):
        undo.enter_context(cluster.partition(name, *out_of_reach))
        if fault is Fault.REPLACE and name in cluster.nodes:
            shutil.rmtree(cluster.nodes[name].state_directory)


def _inject(
    scenario: Disturbance, fault: Fault, cluster: Cluster, undo: contextlib.ExitStack
) -> None:
    topology = cluster.topology
    servers, nodes = (
        topology.servers_of(PRIMARY)[: scenario.hit or None],
        topology.nodes_of(PRIMARY),
    )
    names = nodes if fault in OF_NODES else servers
    site = _hosts_at(PRIMARY, topology)
    cluster.log(f"begins: {fault}")
    undo.callback(cluster.log, f"ends: {fault}")
    match fault:
        case Fault.NONE:
            pass
        case Fault.RESTART | Fault.CRASH:
            for name in names:
                if cluster.programs[name].is_started:
                    cluster.kill(name)
                    undo.callback(cluster.start, name)
        case Fault.MAINTENANCE:
            duration = f"{scenario.for_s + STEP_S:g}s"  # the servers need a moment to return
            record_command(cluster, "maintenance", NEAREST, "--for", duration, on=REMOTE_EDGE)
            cluster.kill(*servers)
            undo.callback(cluster.start, *servers)
        case Fault.HANG | Fault.FREEZE:
            cluster.freeze(*names)
            undo.callback(cluster.thaw, *names)
        case Fault.SILENT:
            for name in servers:
                undo.enter_context(cluster.partition(name, *nodes))
        case Fault.UPLINK | Fault.LINK:
            is_link = fault is Fault.LINK
            others = _hosts_at(STANDBY, topology) if is_link else network.hosts.keys() - site
            for name in site:
                undo.enter_context(cluster.partition(name, *sorted(others)))
        case _ if fault in LATE_STARTS:
            _cut_off_late_site(fault, nodes if fault is Fault.FIREWALL else site, cluster, undo)
        case _:
            for website in map(cluster.servers.get, servers):
                undo.callback(website.change, website.behaviour)
                website.change(_behaviour(scenario, fault))


def _fail_one_check(cluster: Cluster) -> None:
    for name in cluster.topology.servers_of(PRIMARY):
        cluster.servers[name].failing_checks = 1


def _operate(event: Event, cluster: Cluster) -> None:
    nodes = cluster.topology.nodes_of(PRIMARY)
    run = partial(record_command, cluster, on=REMOTE_EDGE)
    match event:
        case Event.RESTART:
            for name in nodes:
                cluster.kill(name)  # as in `gslb restart`, it announces no shutdown
                cluster.start(name)
        case Event.DRAIN:
            run("drain", PRIMARY)
        case Event.FORCE_DOWN:
            run("override", "force", "down", PRIMARY)
        case Event.DRAIN_SERVERS:
            run("drain", PRIMARY)
            cluster.wait(STEP_S)
            run("drain", f"{PRIMARY}/web", on=nodes[0])
        case Event.WEIGHT:
            run("drain", PRIMARY)
            cluster.wait(3 * STEP_S)  # until all users are at the standby
            run("override", "weight", STANDBY, "0")
        case Event.ROLLBACK:
            routes = [{"match": {}, "pools": {"web": 100, "canary": 0}}]
            cluster.file(f"{PRIMARY}.yaml").set("balancer/routes", routes)
            cluster.deploy(*nodes)
            for name in nodes:
                cluster.nodes[name].hang_up()

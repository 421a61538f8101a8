"""`gslb demo`: starts the cluster, then shows it live, or rehearses the loss of a region."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click
from rich.console import Group
from rich.live import Live
from rich.text import Text

from gslb.admin import client, render
from gslb.admin.client import admin_urls
from gslb.admin.operators import fingerprint
from gslb.admin.terminal import new_console
from gslb.cli.keys import new_token
from gslb.cli.options import config_option, exit_on_signals, json_option
from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.demo.clients import LOCATIONS
from gslb.demo.cluster import Cluster
from gslb.demo.redis_server import redis_server
from gslb.demo.rehearsal import READY_S, Rehearsal, Step
from gslb.errors import GslbError, NodeError
from gslb.model import Region, host_of

REFRESH_S = 0.5
EDGES = 2


@click.command()
@click.option("--once", is_flag=True, help="Run a scripted test and print a report; exit 0 only if every step passed.")
@click.option("--redis", metavar="URL",
              help="Share state through this Redis [default: one of its own, if it is installed].")  # fmt: skip
@config_option
@json_option
@exit_on_signals()
def demo(once: bool, redis: str | None, directory: Path, as_json: bool) -> int:
    """Run two edges, all regions, sample servers and visitors on this host.

    Prints the address of a page where you can lose a region and watch its clients move, and commands to try. Ctrl-C
    stops everything.
    """
    config = load(directory, environment=dict(os.environ))
    plan = compile_plan(config, generation=1, region=None, geo=None)
    if not plan.services or not plan.regions:
        raise NodeError(f"{directory} names no service or no region: there is nothing to show")
    service = next(iter(plan.services))
    edges = list(config.edges)[: 1 if once else EDGES] or ["edge-1"]
    regions, service = {region.name: region for region in plan.services[service].regions}, host_of(service)
    with tempfile.TemporaryDirectory(prefix="gslb-demo-") as folder, contextlib.ExitStack() as running:
        if redis is None and not once and shutil.which("redis-server"):
            redis, _ = running.enter_context(redis_server(Path(folder)))
        cluster = Cluster(config, directory, Path(folder), [redis] if redis else [], edges)
        token, name = new_token(), client.operator()
        cluster.operator = f"{name} {fingerprint(token)}"
        if not once:
            cluster.add_visitors()
        running.enter_context(cluster.running())
        if once:
            return _once(cluster, regions, service, as_json=as_json)
        url = f"http://{edge_settings(config, edges[0]).admin}"
        _wait_for_edge(cluster, url)
        click.echo(f"Open this page, lose a region by a click, and watch its clients move:\n\n  {url}/#token={token}\n")
        return _live(cluster, config, regions, service)


# ---------------------------------------------------------------- once
def _once(cluster: Cluster, regions: dict[str, Region], service: str, *, as_json: bool) -> int:
    console = new_console(stderr=as_json)

    def say(step: Step) -> None:
        mark = "[green]passed[/]" if step.ok else "[red]FAILED[/]"
        console.print(f"{mark} {step.seconds:6.2f} s  [bold]{step.name}[/]\n                 {step.detail}")

    console.print(f"Rehearsing the loss of a region of {service}; the cluster starts …")
    report = Rehearsal(cluster, regions, service, say).run()
    if as_json:
        click.echo(json.dumps(asdict(report), indent=2))
    elif report.ok:
        console.print(f"[green]Every step passed[/]: {report.region} was lost and came back.")
    else:
        console.print(f"[red]Failed[/] at: {report.steps[-1].name}")
    return 0 if report.ok else 1


# ---------------------------------------------------------------- live
def _wait_for_edge(cluster: Cluster, url: str) -> None:
    """Waits until the page can be opened. Raises NodeError, with the edge's log, if the edge ends."""
    click.echo("The cluster starts …\n")
    edge, deadline = cluster.members[cluster.edges[0]], time.monotonic() + READY_S
    while edge.running and time.monotonic() < deadline:
        with contextlib.suppress(GslbError):
            client.ask(url, "/status")
            return
        time.sleep(REFRESH_S)
    if not edge.running:
        raise NodeError(f"{edge.name} doesn't start:\n{cluster.log_tail(edge.name)}")


def _things_to_try(cluster: Cluster, config: Config, regions: dict[str, Region], service: str) -> str:
    """Commands for the user to try, and what should happen."""
    edge = edge_settings(config, cluster.edges[0])
    host, _, port = edge.dns_listen[0].rpartition(":")
    first = next(iter(regions.values()))
    lines = ["Or try, in another terminal:", ""]
    for place in LOCATIONS[:3]:
        lines.append(f"  # a client in {place.country}")
        lines.append(f"  dig @{host.strip('[]')} -p {port} {service} A +subnet={place.subnet}")
    pid = f"$(cat {cluster.folder / f'{first.name}-backends.pid'})"
    region_pid = f"$(cat {cluster.folder / f'{first.name}.pid'})"
    lines += [
        "  # through the front door, to a region, on to a backend",
        f"  curl -sL -H 'Host: {service}' http://{edge.listen[0]}/hello",
        "  # why",
        f"  {_gslb()} explain {service} --client {LOCATIONS[0].subnet} --node http://{edge.admin}",
        "",
        f"Lose {first.name} (any one of these), then dig and curl again:",
        f"  kill -9 -{pid}   # its backends die",
        f"  kill -STOP -{region_pid}   # its balancer freezes; -CONT thaws it",
        f"  kill -9 -{region_pid}   # its balancer dies",
        f"Within 8 seconds no new answer and no redirect names {first.name} ({', '.join(first.ipv4)}).",
        *_scaling(config, service),
        f"Bring back whatever is dead: kill -USR1 {os.getpid()}",
        "",
        "Ctrl-C stops all.",
    ]
    return "\n".join(lines)


def _scaling(config: Config, service: str) -> list[str]:
    """How to see autoscaling in the first region that has it."""
    for balancer in config.balancers.values():
        if any(pool.scaling is not None for pool in balancer.pools.values()) and balancer.listen:
            url = f"http://{balancer.listen[0].address}/"
            return [
                "Overload its servers: others start within half a minute, and stop some time after the load ends:",
                f"  yes {url} | head -400000 | xargs -P 8 -n 2000 curl -s -H 'Host: {service}' > /dev/null",
                f"  {_gslb()} scaling --node http://{balancer.admin}",
            ]
    return []


def _gslb() -> str:
    """The command that started this program."""
    called = Path(sys.argv[0])
    return str(called.absolute()) if called.name == "gslb" else f"{sys.executable} -m gslb"


def _live(cluster: Cluster, config: Config, regions: dict[str, Region], service: str) -> int:
    """Shows the cluster until INT or TERM; USR1 restarts the processes that have ended."""
    stop = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stop.set())
    signal.signal(signal.SIGUSR1, lambda *_: cluster.start())
    console = new_console()
    click.echo(_things_to_try(cluster, config, regions, service))
    click.echo(f"\nLogs are in {cluster.folder}\n")
    urls = admin_urls(config)
    if not console.is_terminal:
        stop.wait()
        return 0
    with Live(console=console, refresh_per_second=4, transient=True) as live:
        while not stop.wait(REFRESH_S):
            live.update(_picture(cluster, urls))
    click.echo("stopping …")
    return 0


def _picture(cluster: Cluster, urls: dict[str, str]) -> Group:
    """A table of all regions: their state on the edge, and which processes are running."""
    edge = cluster.edges[0]
    rows = render.table("region", "state for new clients", "balancer", "backends", "why")
    known: dict[str, Any] = {}
    try:
        known = client.ask(urls[edge], "/status").get("regions", {})
        head = Text(f"{edge}: answering")
    except GslbError as error:
        head = Text(f"{edge}: {error}")
    for name in cluster.config.regions:
        state = known.get(name, {"state": "unknown", "why": ""})
        living = [_alive(cluster, names) for names in (name, f"{name}-backends")]
        rows.add_row(name, render.state(state["state"]), *living, state["why"])
    return Group(head, rows)


def _alive(cluster: Cluster, name: str) -> str:
    return "[green]running[/]" if cluster.members[name].running else "[red]dead[/]"

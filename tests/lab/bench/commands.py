"""The CPU time of commands and of monitoring, in a small and a large configuration."""

import json
import os
import resource
import subprocess
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.lab.bench.cluster import SERVICE, fetch, start_edge
from tests.lab.bench.comparison import Options, Row, Run, by_turns
from tests.lab.bench.machine import (
    LOAD_CORE,
    NotMeasuredError,
    Processes,
    cpu_seconds,
    tree,
    wait_for,
)
from tests.lab.bench.proxy.scenarios import Scenario
from tests.lab.bench.proxy.servers import Site, create_site, start_nginx, start_region
from tests.support.clusters.sandbox import free_port
from tests.support.hosts.private_network import Addresses

SERVERS_IN_A_POOL = 2
IDLE_S = 4.0  # two checks of each server
START_S = 10.0  # the first checks, and the work that follows them


def rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    for measure in (_asking_rows, _check_rows):
        with processes.group(measure.__name__) as group:
            yield from measure(group, options)
    for servers in (200, 2000):
        with processes.group(f"servers-{servers}") as group:
            site = create_site(group, Scenario("monitoring"), addresses.host(1))
            yield from _monitoring_rows(site, servers, options)


def _command_ms(*command: str | Path) -> float:
    def children_s() -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime

    environment = {key: value for key, value in os.environ.items() if not key.startswith("PYTHON")}
    before_s = children_s()
    done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    # `gslb status` exits with 1 if it shows a problem.
    if done.returncode != 0 and (done.stderr or not done.stdout):
        raise NotMeasuredError(f"{command[1]} failed: {(done.stderr or done.stdout)[-300:]}")
    return (children_s() - before_s) * 1000


def _asking_rows(processes: Processes, options: Options) -> Iterator[Row]:
    """Only the command's own process counts."""
    for name, program in options.builds.items():
        start_edge(processes, name, program)
    runs = {
        f"`gslb {words[0]}`": {
            name: partial(_command_ms, program, *words, "--config", processes.folder / name)
            for name, program in options.builds.items()
        }
        for words in (["status"], ["explain", SERVICE, "--client", "81.2.69.142"], ["history"])
    }
    yield from by_turns(runs, options.rounds, "ms")


def _check_rows(processes: Processes, options: Options) -> Iterator[Row]:
    runs: dict[str, dict[str, Run]] = {}
    for count in (30, 3000):
        folder = processes.folder / str(count)
        _write_services(folder, [f"site{number}.example.com" for number in range(count)])
        runs[f"`gslb check`, {count:,} services and routes"] = {
            name: partial(_command_ms, program, "check", "--config", folder)
            for name, program in options.builds.items()
        } | {"HAProxy": partial(_command_ms, "haproxy", "-c", "-f", folder / "haproxy.cfg")}
    yield from by_turns(runs, options.rounds, "ms")


def _write_services(folder: Path, hosts: list[str]) -> None:
    cluster = {
        "cluster": "bench",
        "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "services": {host: {"regions": ["eu"]} for host in hosts},
    }
    region = {
        "region": "eu",
        "location": {"latitude": 53.3, "longitude": -6.3},
        "addresses": ["192.0.2.1"],
        "url": "http://192.0.2.1",
        "balancer": {
            "listen": ["0.0.0.0:80"],
            "pools": {"web": {"servers": ["127.0.0.1:9001"]}},
            "routes": [{"match": {"host": host}, "pool": "web"} for host in hosts],
        },
    }
    folder.mkdir()
    (folder / "gslb.yaml").write_text(json.dumps(cluster, indent=1))  # JSON is YAML 1.2
    (folder / "eu.yaml").write_text(json.dumps(region, indent=1))
    routes = [f"use_backend web if {{ hdr(host) {host} }}" for host in hosts]
    lines = ["frontend site", "bind :80", *routes, "backend web", "server a 127.0.0.1:9001"]
    (folder / "haproxy.cfg").write_text(_haproxy_text(lines))


def _haproxy_text(lines: list[str]) -> str:
    timeouts = [f"timeout {kind} 60s" for kind in ("connect", "client", "server")]
    return "\n".join(["global", "nbthread 1", "defaults", "mode http", *timeouts, *lines, ""])


def _monitoring_rows(site: Site, count: int, options: Options) -> Iterator[Row]:
    """Each server has an HTTP check every 2 s."""
    start_nginx(
        site, "servers", f"server {{ listen {site.beta} backlog=4096; return 200; }}", LOAD_CORE
    )
    servers = [f"127.1.{n // 250}.{n % 250 + 1}:{site.beta}" for n in range(count)]
    pools = {
        f"pool{first}": servers[first : first + SERVERS_IN_A_POOL]
        for first in range(0, count, SERVERS_IN_A_POOL)
    }
    started = {name: _start_gslb(site, name, each, pools) for name, each in options.builds.items()}
    started["HAProxy"] = _start_haproxy(site, pools)
    for _, url in started.values():
        wait_for("the metrics", lambda url=url: fetch(url, timeout_s=30)[0], 120)
    time.sleep(START_S)

    idle = {name: partial(_idle_percent, pid) for name, (pid, _) in started.items()}
    yield from by_turns({f"an idle region, {count:,} servers": idle}, options.rounds, "% of a core")
    scrapes = {name: partial(_scrape_ms, pid, url) for name, (pid, url) in started.items()}
    yield from by_turns({f"`/metrics`, {count:,} servers": scrapes}, options.rounds, "ms")


def _start_gslb(
    site: Site, name: str, program: str, pools: dict[str, list[str]]
) -> tuple[int, str]:
    """Returns the process id and the URL of the metrics."""
    listen, admin = f"{site.address}:{free_port()}", f"127.0.0.1:{free_port()}"
    health = {"type": "http", "path": "/", "interval": "2s"}
    balancer = {
        "listen": [listen],
        "admin": admin,
        "pools": {pool: {"servers": servers, "health": health} for pool, servers in pools.items()},
        "routes": [{"match": {"path": f"/{pool}/*"}, "pool": pool} for pool in pools]
        + [{"match": {}, "pool": "pool0"}],
    }
    return start_region(
        site, name, [program], balancer, f"http://{listen}"
    ), f"http://{admin}/metrics"


def _start_haproxy(site: Site, pools: dict[str, list[str]]) -> tuple[int, str]:
    admin = f"127.0.0.1:{free_port()}"
    lines = ["frontend metrics", f"bind {admin}", "http-request use-service prometheus-exporter"]
    for pool, servers in pools.items():
        lines += [f"backend {pool}", "option httpchk GET /"]
        lines += [f"server s{n} {server} check inter 2s" for n, server in enumerate(servers)]
    config = site.write("haproxy.cfg", _haproxy_text(lines))
    return site.start(
        "HAProxy", "haproxy", "-db", "-n", "2000", "-f", config
    ), f"http://{admin}/metrics"


def _idle_percent(pid: int) -> float:
    pids = tree(pid)
    before_s = cpu_seconds(pids)
    time.sleep(IDLE_S)
    return (cpu_seconds(pids) - before_s) / IDLE_S * 100


def _scrape_ms(pid: int, url: str) -> float:
    """Only the process that responds counts, with whatever else it does meanwhile."""
    pids = [each for each in tree(pid) if "control" in Path(f"/proc/{each}/comm").read_text()] or [
        pid
    ]
    before_s = cpu_seconds(pids)
    status, body, _ = fetch(url, timeout_s=30)
    if status != 200 or b"pool0" not in body:
        raise NotMeasuredError(f"wrong metrics: status {status}")
    return (cpu_seconds(pids) - before_s) * 1000

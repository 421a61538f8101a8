"""Measures each kind of work on gslb and on the peers that can do it, one setup after the other."""

import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from tests.lab.bench.breadth import name_servers
from tests.lab.bench.breadth.backends import Backends, start_backends
from tests.lab.bench.breadth.proxies import start_proxies
from tests.lab.bench.breadth.setups import setups
from tests.lab.bench.breadth.site_setups import site_setups
from tests.lab.bench.breadth.target import Load, Target
from tests.lab.bench.breadth.work import WORK
from tests.lab.bench.comparison import Options, Row, by_turns, say
from tests.lab.bench.machine import (
    NotMeasuredError,
    Processes,
    accepts,
    cpu_seconds,
    settle,
    tree,
    wait_for,
)
from tests.lab.bench.proxy.measure import get
from tests.support.hosts.private_network import Addresses

IDLE_S = 2.0
REDIS_DELAY_S = 1.1  # gslb writes to Redis up to a second later, which must be counted


def rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    backends = start_backends(processes, addresses.host(1))
    for setup, work in WORK.items():
        chosen = {
            title: load
            for title, load in work.items()
            if not options.work or any(word in title for word in options.work)
        }
        if chosen:
            say(setup)
            with processes.group(setup) as group:
                targets = _start(setup, backends, addresses, group, options)
                yield from _measure(chosen, targets, group, options.rounds)


def _start(
    name: str, backends: Backends, addresses: Addresses, processes: Processes, options: Options
) -> list[Target]:
    target = partial(Target, addresses=addresses, folder=processes.folder)
    if name in name_servers.SETUPS:
        started = name_servers.start_name_servers(
            processes, options, signs=name_servers.SETUPS[name]
        )
        return [target(*each, address="127.0.0.1") for each in started]

    setup = (setups(backends) | site_setups(backends))[name]
    site = replace(backends.site, processes=processes)
    site.write("openssl.conf", (backends.site.processes.folder / "openssl.conf").read_text())
    targets = [
        target(*each, address=site.address, ca=site.certificate if setup.tls else None)
        for each in start_proxies(site, setup, options)
    ]
    for each in targets:
        with _naming(each, processes):
            wait_for("its port", partial(accepts, each.port, each.address), 60)
            if setup.redis and each.name in options.builds:
                each.late_s = REDIS_DELAY_S
                wait_for("a connection that stays open", partial(_keeps_connections, each), 60)
    return targets


def _keeps_connections(target: Target) -> bool:
    """A node with Redis doesn't, until it has had time to hear of the others."""
    with target.connect() as sock:
        response, _ = get(sock, "/")
    return not response.will_close


def _measure(
    work: Mapping[str, Load], targets: Sequence[Target], processes: Processes, rounds: int
) -> Iterator[Row]:
    def run(title: str, target: Target) -> float:
        with _naming(target, processes, title):
            work[title](target)
        return target.each_us

    _measure_idle_shares(targets)
    runs = {title: {each.name: partial(run, title, each) for each in targets} for title in work}
    for by_name in runs.values():
        for warm_up in by_name.values():
            warm_up()
    yield from by_turns(runs, rounds)


def _measure_idle_shares(targets: Sequence[Target]) -> None:
    for target in targets:
        settle(target.pid)
    before_s = [cpu_seconds(tree(target.pid)) for target in targets]
    time.sleep(IDLE_S)
    for target, spent_s in zip(targets, before_s, strict=True):
        target.idle_share = (cpu_seconds(tree(target.pid)) - spent_s) / IDLE_S


@contextlib.contextmanager
def _naming(target: Target, processes: Processes, what: str = "the start") -> Iterator[None]:
    try:
        yield
    except (NotMeasuredError, OSError) as error:
        log = processes.log_tail(target.name)
        raise NotMeasuredError(
            f"{target.name}, {what}: {error}; its log ends with: {log}"
        ) from error

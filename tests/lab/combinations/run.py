"""Runs one row: starts nodes with the defaults, changes them to the row, and checks invariants and promises."""

import asyncio
import contextlib
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from gslb.cli.options import exit_on_signals
from gslb.tools.demo import clients
from tests.lab.combinations import invariants
from tests.lab.combinations.client import PATIENCE_S, Request
from tests.lab.combinations.kinds import WEBSOCKET, requests_at
from tests.lab.combinations.setting import UNSET, Claims, Row
from tests.lab.combinations.settings import DEFAULTS, SETTINGS, draft_of
from tests.lab.combinations.site import EDGE, Site
from tests.lab.combinations.trial import Trial

CLIENTS = 6  # that send the kinds of request at once
DRAINS = {"region": "eu", "server": "eu/web/c"}


@dataclass(frozen=True)
class Failure:
    """`check` is the name of an invariant, of a promise or of a step, and `details` has a line for each case."""

    check: str
    details: list[str]


def judge(check: str, claims: Callable[[], Claims]) -> list[Failure]:
    """Return the failure of a check, if it has a false claim, has none at all, or can't be completed."""
    details = []
    count = 0
    try:
        for subject, seen, expected in claims():
            count += 1
            if seen != expected:
                details.append(f"{subject}: {seen!r:.500} instead of {expected!r:.200}")
    except Exception as error:  # noqa: BLE001 - whatever gslb has sent, the other checks go on
        details.append(f"{type(error).__name__}: {error}")
    if not count and not details:
        details.append("nothing has exercised it")
    return [Failure(check, details)] if details else []


@cache
def _site(folder: str) -> Site:
    """Each process has its own ports and files."""
    clients.TIMEOUT_S = PATIENCE_S  # for the admin API
    return Site(Path(folder, str(os.getpid())))


def run(folder: str, row: Row) -> list[Failure]:
    """Run a row, with its files below `folder`. Several processes may do this at once."""
    site = _site(folder)
    site.servers.clear()
    draft = draft_of(site, row)
    draft.files()  # names its servers
    at_start = DEFAULTS | {name: row[name] for name in row if SETTINGS[name].is_fixed}

    with exit_on_signals(), _event_loop() as loop:
        trial = Trial(row, draft, loop)
        for server in site.servers:
            if server.name not in {"dead", "late"}:
                trial.start_server(server)
        with trial.nodes.running(draft_of(site, at_start)):
            failures = judge("the start and the change", partial(_change, trial))
            failures = failures or list(_check(trial))
            return failures + _judge_invariant(invariants.no_error_is_logged, trial)


def _change(trial: Trial) -> Claims:
    nodes = trial.nodes
    nodes.wait_until_ready()
    requests = [
        Request("across the change", fields=fields, node=node)
        for node in ("eu", EDGE)
        for fields in ({}, WEBSOCKET)
    ]
    with contextlib.ExitStack() as stack:
        held = [stack.enter_context(trial.holding(request)) for request in requests]
        nodes.write(trial.draft)
        nodes.gslb("reload", "--skip-canary", "--accept", "no-servers,trust/tsig/tests")
        if trial.row["change"] == "restart" and trial.draft.workers:
            nodes.gslb("restart", "--node", nodes.admin("eu"))
    trial.across_the_change = [one.visit.result() for one in held]
    trial.visits.clear()
    nodes.wait_until_ready()

    if target := DRAINS.get(trial.row["drain"]):
        nodes.gslb("drain", target, "--break-glass")
        nodes.wait_until_ready(drained=target)
    yield "the requests across it", len(trial.across_the_change), len(requests)


def _check(trial: Trial) -> Iterator[Failure]:
    # One node after the other, because the front door's requests are counted at eu, too.
    for node in ("eu", EDGE):
        yield from judge("counters_add_up", partial(_send_all_kinds, trial, node))
    yield from _judge_invariant(invariants.each_kind_gets_its_status, trial)
    # Some promises read the access log, which this waits for.
    yield from _judge_invariant(invariants.each_request_has_one_line, trial)

    for name, value in trial.row.items():
        for promise in SETTINGS[name].promises if value != UNSET else ():
            yield from judge(f"{name}: {promise.__name__}", partial(promise, trial, value))

    for invariant in (
        invariants.forwarding_never_changes_the_route,
        invariants.bodies_are_intact,
        invariants.gauges_return_to_zero,
        invariants.each_request_has_one_line,
        invariants.operators_get_answers,
    ):
        yield from _judge_invariant(invariant, trial)


def _judge_invariant(invariant: Callable[[Trial], Claims], trial: Trial) -> list[Failure]:
    return judge(invariant.__name__, partial(invariant, trial))


def _send_all_kinds(trial: Trial, node: str) -> Claims:
    trial.nodes.wait_until_idle()
    before = trial.nodes.counted(node)
    sent = len(trial.visits)
    with ThreadPoolExecutor(CLIENTS) as clients:
        list(clients.map(trial.send, requests_at(node, trial.draft)))
    trial.nodes.wait_until_idle()
    return invariants.counters_add_up(trial, node, before, trial.visits[sent:])


@contextlib.contextmanager
def _event_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """Run an event loop in another thread. Its tasks are cancelled after the block."""
    runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
    loop = runner.get_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield loop
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        runner.close()

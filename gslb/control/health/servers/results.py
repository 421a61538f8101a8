"""Takes the result of a check from the evidence, through its verdict, to the server's Tracker."""

import math
from typing import NamedTuple

from gslb.balancer.server_stats import NOTHING, ServerStats
from gslb.control.health.servers.evidence import WatchedPool, WatchedServer
from gslb.control.health.servers.extra_checks import ExtraChecks, take_extra_checks
from gslb.control.health.servers.states import checked_state
from gslb.health.check import ProbeResult
from gslb.health.server_verdict import CheckTimes, CheckVerdict, FailureEvidence, judge_failure
from gslb.model import State


class Circumstances(NamedTuple):
    """What the rest of the node knows when a server's check ends.

    Attributes:
        stats: The counters of its requests.
        is_published_up: It is up in the Status that the workers have.
        has_patient_check: One of its patient checks is running.
        is_paused: Its pool may lack a database, because of `gslb pause`.
        serves_most_clients: See `FailureEvidence`.
        has_hanging_pages: See `pages_hang` in health/passive/busy_pool.py.
    """

    stats: ServerStats = NOTHING
    is_published_up: bool = True
    has_patient_check: bool = False
    is_paused: bool = False
    serves_most_clients: bool = False
    has_hanging_pages: bool = False


def record_result(
    server: WatchedServer, pool: WatchedPool, probe: ProbeResult, known: Circumstances, now: float
) -> tuple[CheckVerdict, ExtraChecks]:
    """Record a check that has ended `now`. Return whether it counts, and which checks must follow."""
    server.record_check(probe, now, has_requests=known.stats.active > 0)
    pool.record_load(server, probe, known.stats, now, has_hanging_pages=known.has_hanging_pages)
    name, began = server.key.server, now - probe.took_s

    verdict, extra_checks = CheckVerdict.COUNTS, ExtraChecks()
    if not probe.ok:
        history = pool.history.record_failure(name, began, has_timed_out=server.has_timed_out)
        verdict = judge_failure(_failure_evidence(server, pool, probe, history, known, now))
        extra_checks = take_extra_checks(
            server, pool, probe, history, now, has_patient_check=known.has_patient_check
        )
    server.was_refused = verdict is CheckVerdict.BUSY and probe.has_replied

    if verdict is CheckVerdict.COUNTS:
        _count(server, probe, now)
        if server.has_timed_out and (error := pool.busy.late_error(name)):
            server.reason = f"{error}, which takes longer than the check's timeout"
    else:
        _ignore(server, probe, verdict, now)
    if probe.ok:
        is_in_use = name in pool.weighted and known.is_published_up
        is_stable = not server.tracker.changing
        pool.history.record_pass(name, began, is_in_use=is_in_use, is_stable=is_stable)
        pool.may_check_down_servers |= is_in_use
    return verdict, extra_checks


def _failure_evidence(
    server: WatchedServer,
    pool: WatchedPool,
    probe: ProbeResult,
    history: CheckTimes,
    known: Circumstances,
    now: float,
) -> FailureEvidence:
    name = server.key.server
    worked_at = max(history.passed_at, pool.busy.worked_at(name))
    extra_checks_at = pool.long_check_passed_at, pool.busy.patient_check_passed_at(name)
    return FailureEvidence(
        probe,
        is_strict=server.is_strict,
        is_paused=known.is_paused and checked_state(server) is State.UP,
        is_working_off=server.shedder.is_overloaded and server.is_working(probe, now),
        is_busy=pool.busy.excuses(name),
        is_decisive=server.tracker.is_about_to_fall,
        is_last=pool.history.is_last(name),
        restarting_s=math.inf if server.has_timed_out else history.restarting_s(now),
        restart_timeout_s=pool.restart_timeout_s,
        silent_s=now - max(worked_at, *extra_checks_at),
        unpassed_s=now - history.passed_at,
        has_spillover=pool.has_spillover,
        serves_most_clients=known.serves_most_clients,
    )


def _count(server: WatchedServer, probe: ProbeResult, now: float) -> None:
    server.tracker.observe(probe.ok, now)
    server.reason = probe.reason
    server.has_restarted &= server.tracker.changing
    if server.role is not None:
        server.role.observe(probe, now)
        if server.role.is_standby:
            server.passed_at = now - probe.took_s


def _ignore(server: WatchedServer, probe: ProbeResult, verdict: CheckVerdict, now: float) -> None:
    server.reason = f"{probe.reason}; ignored, because {verdict.value}"
    server.has_restarted |= verdict is CheckVerdict.RESTARTING
    if verdict in {CheckVerdict.SLOW, CheckVerdict.RESTARTING}:
        server.tracker.defer_failure(now, math.inf)  # it still ends a series of passes

"""Guards: one or two lines of code for each rule of gslb/RULES.md.

`make -C tests/lab guards` removes each guard from a copy of the code: a test must fail. A guard is some text of one
file, its replacement, and the tests that must then fail. If the text isn't in the file any more, find the code that now
does the same, and name it here.
"""

import compileall
import py_compile
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
RULES = {
    int(number)
    for number in re.findall(
        r"^### Rule (\d+)$", (ROOT / "gslb/RULES.md").read_text(), re.MULTILINE
    )
}
FENCE_PROPERTY = "tests/integration/steering/test_fence_property.py"
SIMULATED_TESTS = "tests/simulated/rules/test_rules.py"
LAST_CAPACITY_TESTS = "tests/simulated/servers/test_last_capacity.py"
LATE_START_TESTS = "tests/simulated/primaries/test_late_starts.py"
OTHER_HOSTS_TESTS = "tests/integration/balancer/proxy/test_proxy_other_hosts.py"
PRIMARY_TESTS = "tests/integration/balancer/proxy/test_proxy_primary.py"
SPOOLING_TESTS = "tests/integration/balancer/proxy/test_proxy_spooling.py"
LEADER_TESTS = "tests/unit/control/health/test_leader_monitor.py"


@dataclass(frozen=True)
class Guard:
    rule: int
    file: str
    text: str
    replacement: str
    tests: str
    # The beginning of the name of a test in SIMULATED_TESTS that must fail, too.
    simulated: str = ""

    def __str__(self) -> str:
        return f"{self.rule} {Path(self.file).stem} {' '.join(self.text.split())[:40]}"


GUARDS = [
    Guard(
        1,
        "gslb/steering/engine.py",
        "up_first(kept or ranking)",
        "kept",
        "tests/unit/steering/test_engine.py",
    ),
    Guard(
        1,
        "gslb/steering/engine.py",
        "in leaving.items() if destinations}",
        "in leaving.items()}",
        "tests/unit/steering/test_engine.py",
        simulated="test_1_a_client_for_which",
    ),
    Guard(
        1,
        "gslb/steering/engine.py",
        '(family == 6 and outcome != "all_down")',
        'outcome != "all_down"',
        "tests/unit/steering/test_families.py",
    ),
    Guard(
        2,
        "gslb/health/regions/quorum.py",
        "if state is not State.DOWN or not isolated:",
        "if True:",
        "tests/unit/health/regions/test_quorum.py",
        simulated="test_2_an_edge_without_a_network",
    ),
    Guard(
        3,
        "gslb/health/regions/region_view.py",
        "if now - peer.heard_at <= FRESH_S",
        "if True",
        "tests/unit/health/regions/test_region_view.py",
        simulated="test_3_old_reports",
    ),
    Guard(
        4,
        "gslb/store/replay.py",
        "if sender is None or order > sender.order:",
        "if True:",
        "tests/unit/control/cluster/sync/test_inbox.py",
    ),
    Guard(
        4,
        "gslb/node/worker/worker.py",
        "message.generation <= state.plan.generation",
        "False",
        "tests/integration/node/worker/test_worker.py",
    ),
    Guard(
        5,
        "gslb/health/regions/quorum.py",
        "if 2 * len(down) > len(views):",
        "if down:",
        "tests/unit/health/regions/test_quorum.py",
        simulated="test_5_an_edge_that_alone",
    ),
    Guard(
        5,
        "gslb/health/regions/quorum.py",
        "        or _by_other_hosts(views, on_its_host)\n",
        "",
        "tests/unit/health/regions/test_quorum.py",
        simulated="test_5_clients_leave_a_region_that_only",
    ),
    Guard(
        5,
        "gslb/health/regions/region_view.py",
        " and vantage not in self.shared_hosts.get(name, ())",
        "",
        "tests/unit/health/regions/test_region_view.py",
    ),
    Guard(
        5,
        "gslb/health/regions/quorum.py",
        'return State.DOWN, "self-report: no servers left"',
        "return None",
        "tests/unit/health/regions/test_quorum.py",
        simulated="test_5_a_region_without_servers",
    ),
    Guard(
        6,
        "gslb/steering/engine.py",
        '[:1]\n    return "all_down", pool',
        '[:1]\n    return "all_down", ()',
        "tests/unit/steering/test_engine.py",
        simulated="test_6_clients_get_answers",
    ),
    Guard(
        6,
        "gslb/steering/engine.py",
        "candidates = _permitted(candidates, not_held, notes)",
        "pass",
        "tests/unit/steering/test_engine.py",
    ),
    Guard(
        6,
        "gslb/health/precedence.py",
        "{Drain, DelayedFailback}, {DOWN},",
        "(), {DOWN},",
        "tests/simulated/rules/test_scenarios.py -k drained_and_off",
    ),
    Guard(
        6,
        "gslb/control/failback/record.py",
        "elif one.stage is Stage.UNPROVEN and one.doubt is None:",
        "elif False:",
        "tests/unit/control/failback/test_record.py",
    ),
    Guard(
        7,
        "gslb/health/probing/runner.py",
        "started + interval_s - self._clock())",
        "started + interval_s * (1 if group.last_result.ok else 0.5) - self._clock())",
        "tests/integration/health/probing/test_runner.py -k at_the_same_rate",
        simulated="test_7_a_server_that_fails",
    ),
    Guard(
        8,
        "gslb/control/overrides/component.py",
        'self._context.directory.save(\n            "overrides", ',
        "dict(",
        "tests/unit/control/overrides/test_component.py",
        simulated="test_8_an_override_needs",
    ),
    Guard(
        9,
        "gslb/health/regions/region_view.py",
        "for name, state in states.items() if name in self.names",
        "for name, state in ()",
        "tests/unit/health/regions/test_region_view.py",
        simulated="test_9_an_edge_that_starts",
    ),
    Guard(
        10,
        "gslb/edge/dns/server.py",
        "if len(self) >= self._capacity:",
        "if False:",
        "tests/integration/edge/dns/test_server.py -k loses_its_own",
    ),
    Guard(
        10,
        "gslb/common/request_logs/request_log.py",
        "if self.writer.pending_bytes > PENDING_BYTES_MAX:",
        "if False:",
        "tests/integration/common/request_logs/test_request_log.py -k nobody_reads",
    ),
    Guard(
        10,
        "gslb/common/standard_error.py",
        "if writer.pending_bytes > PENDING_BYTES_MAX and not is_report:",
        "if False:",
        "tests/integration/common/test_standard_error.py -k counted_and_reported",
    ),
    Guard(
        10,
        "gslb/health/probing/runner.py",
        "if watch is None or watch.group is not group:",
        "if watch is None:",
        "tests/integration/health/probing/test_runner.py -k overtakes",
    ),
    Guard(
        11,
        "gslb/steering/geo/locate.py",
        "table.views[class_id]), max(length, scope)",
        "table.views[class_id]), length",
        "tests/unit/steering/geo/test_locate.py -k covers_no",
    ),
    Guard(
        11,
        "gslb/steering/geo/prefixes.py",
        "intervals if family == 4 else _mark_embedded_ranges(intervals)",
        "intervals",
        "tests/unit/steering/geo/test_locate.py -k scopes_of_the_table",
    ),
    Guard(
        12,
        "gslb/edge/dns/responder.py",
        "query = parse_query(wire)\n        except WireError as error:",
        "query = parse_query(wire)\n        except KeyError as error:",
        "tests/unit/edge/dns/test_responder.py",
    ),
    Guard(
        13,
        "gslb/store/encoding.py",
        "if signer.required and not is_signed:",
        "if False:",
        "tests/integration/store/test_redis.py -k forged_moved_and_replayed",
        simulated="test_13_a_report_with_another_key",
    ),
    Guard(
        13,
        "gslb/config/files/bundle.py",
        "if not _is_signed(signed, keys):",
        "if False:",
        "tests/unit/config/files/test_bundle.py -k forged_manifest",
    ),
    Guard(
        14,
        "gslb/common/fair_share.py",
        "return held >= HELD_PER_FREE * free",
        "return free <= 0",
        "tests/unit/http/listeners/test_client_connections.py",
    ),
    Guard(
        15,
        "gslb/balancer/proxy/connection.py",
        "runtime.scheduler.probes if is_probe else ",
        "",
        "tests/integration/balancer/proxy/test_proxy_overload.py -k probe_overtakes",
    ),
    Guard(
        16,
        "gslb/steering/engine.py",
        "candidates = _permitted(candidates, restricted, notes)",
        "pass",
        FENCE_PROPERTY,
        simulated="test_16_a_fenced_client",
    ),
    Guard(
        16,
        "gslb/balancer/proxy/regions/destinations.py",
        " if permitted is None or name in permitted",
        "",
        FENCE_PROPERTY,
        simulated="test_16_a_session_outside",
    ),
    Guard(
        17,
        "gslb/health/services/leadership.py",
        "len(passing) == 1 and not unknown",
        "passing",
        LEADER_TESTS,
        simulated="test_17_a_second_primary_gets",
    ),
    Guard(
        18,
        "gslb/edge/dns/zones.py",
        "updates = {**updates, **signed_updates}",
        "pass",
        "tests/unit/edge/dns/dnssec/test_signed_zone.py -k only_with_its_signature",
    ),
    Guard(
        19,
        "gslb/balancer/availability.py",
        "fails_open=bool(servers)",
        "fails_open=False",
        f"{LAST_CAPACITY_TESTS} -k fail_alone",
    ),
    Guard(
        19,
        "gslb/balancer/proxy/regions/region_failover.py",
        "came_unserved or ",
        "",
        f"{LAST_CAPACITY_TESTS} -k first_region_has_no_servers",
    ),
    Guard(
        19,
        "gslb/control/health/servers/view.py",
        "else self._fail_open()",
        "else set()",
        f"{LAST_CAPACITY_TESTS} -k follow_when_all_down",
    ),
    Guard(
        19,
        "gslb/health/passive/load_shedding.py",
        "score.failed_networks < NETWORKS_MIN",
        "False",
        "tests/unit/health/passive/test_load_shedding.py",
    ),
    Guard(
        19,
        "gslb/health/passive/load_shedding.py",
        "self._working_until = math.inf",
        "pass",
        "tests/simulated/servers/test_load_shedding.py -k stay_up",
    ),
    Guard(
        19,
        "gslb/health/server_verdict.py",
        "evidence.is_decisive and evidence.is_last",
        "False",
        "tests/simulated/servers/test_application_restart.py -k short_stall",
    ),
    Guard(
        19,
        "gslb/health/passive/busy_pool.py",
        "return 2 * alike > len(self._busy) + len(self._not_busy)",
        "return False",
        f"{LAST_CAPACITY_TESTS} -k busy_servers_stay_up",
    ),
    Guard(
        19,
        "gslb/balancer/availability.py",
        "return int(pool.breaker.max_open * healthy) - opened",
        "return healthy",
        "tests/unit/balancer/breakers/test_pool_breakers.py",
    ),
    Guard(
        19,
        "gslb/balancer/availability.py",
        "excluded if available else unhealthy",
        "excluded",
        "tests/unit/balancer/test_availability.py",
    ),
    Guard(
        20,
        "gslb/health/passive/spillover_trial.py",
        "is_better = exceeds(before, moved, sigmas) and not fails_more(moved, before)",
        "is_better = True",
        "tests/unit/health/passive/test_spillover_controller.py",
    ),
    Guard(
        20,
        "gslb/steering/traffic_weight.py",
        "if service.is_active_passive and traffic_weight.weight.value > 0.0:",
        "if False:",
        "tests/unit/steering/test_engine.py",
    ),
    Guard(
        21,
        "gslb/control/status/impact.py",
        "if has_requests:",
        "if True:",
        "tests/unit/control/status/test_impact.py",
    ),
    Guard(
        22,
        "gslb/control/rollout/component.py",
        "if not revisions.is_outdated:",
        "if True:",
        "tests/simulated/security/test_credentials.py -k outdated_edge",
    ),
    Guard(
        22,
        "gslb/control/rollout/component.py",
        "if self._is_joining and not revisions.is_outdated:",
        "if False:",
        "tests/simulated/security/test_lost_state.py -k replaced_redis",
    ),
    Guard(
        22,
        "gslb/config/files/credentials.py",
        "findings = trust_findings(added_credentials(old, new))",
        "findings = []",
        "tests/unit/config/files/test_credentials.py",
    ),
    Guard(
        23,
        "gslb/control/rollout/commit.py",
        "if not set(commit.step.nodes) - ignored <= passed:",
        "if False:",
        "tests/unit/control/rollout/test_commit.py -k no_interleaving",
    ),
    Guard(
        23,
        "gslb/health/passive/client_errors.py",
        "return is_large and self.worse_networks >= NETWORKS_MIN",
        "return is_large",
        "tests/unit/health/passive/test_client_errors.py",
    ),
    Guard(
        24,
        "gslb/health/passive/spillover_controller.py",
        "if evidence.needs_outage and not self.is_outage:",
        "if False:",
        "tests/unit/health/passive/test_spillover_controller.py",
    ),
    Guard(
        25,
        "gslb/balancer/proxy/regions/sites.py",
        "of_route = exchange.route.service",
        'of_route = next(iter(rule.services), "")',
        OTHER_HOSTS_TESTS,
    ),
    Guard(
        25,
        "gslb/balancer/proxy/regions/sites.py",
        "return self._router.choose(exchange, host) is self._router.choose(exchange)",
        "return True",
        OTHER_HOSTS_TESTS,
    ),
    Guard(
        25,
        "gslb/balancer/proxy/connection.py",
        '"route_differs" if self.handler.is_misdirected() else None',
        "None",
        OTHER_HOSTS_TESTS,
    ),
    Guard(
        39,
        "gslb/balancer/proxy/regions/boundary.py",
        "find(host, path) if self[host] is None else foreign",
        "find(host, path)",
        "tests/integration/balancer/proxy/test_proxy_boundary.py",
    ),
    Guard(
        40,
        "gslb/config/requests/changes.py",
        "is_weaker = self._is_weaker(difference)",
        "is_weaker = False",
        "tests/unit/config/requests/test_mutations.py",
    ),
    Guard(
        26,
        "gslb/cli/process.py",
        "standard_error.install()",
        "pass",
        "tests/e2e/test_blocked_log.py -k wrong_configuration",
    ),
    Guard(
        26,
        "gslb/common/log_writer.py",
        "while self.pending_bytes and time.monotonic() < deadline:",
        "while self.pending_bytes:",
        "tests/integration/common/test_standard_error.py -k exits_although",
    ),
    Guard(
        26,
        "gslb/store/directory.py",
        "self._queue.put(name, data)",
        "self._end_write(name, data, self._replace_if_changed(name, data))",
        "tests/unit/store/test_write_queue.py -k delays_neither",
    ),
    Guard(
        27,
        "gslb/balancer/proxy/proxy.py",
        " or self.primary_gate.needs_steps",
        "",
        f"{PRIMARY_TESTS} -k standby_forwards",
    ),
    Guard(
        27,
        "gslb/balancer/proxy/long_connections.py",
        "connection.handler.end_stream(is_grpc_call=is_call)",
        "pass",
        "tests/integration/balancer/proxy/test_proxy_long_connections.py -k forwarded_to_a_former",
    ),
    Guard(
        27,
        "gslb/balancer/proxy/handler.py",
        "request.last_try_began()",
        "pass",
        f"{PRIMARY_TESTS} -k new_leader",
    ),
    Guard(
        28,
        "gslb/balancer/proxy/regions/primary.py",
        " or not exchange.is_unsent",
        "",
        f"{PRIMARY_TESTS} -k has_read",
    ),
    Guard(
        29,
        "gslb/balancer/proxy/bodies/downloads.py",
        "        spool.spill()\n",
        "",
        f"{SPOOLING_TESTS} -k does_not_read",
    ),
    Guard(
        29,
        "gslb/balancer/proxy/bodies/uploads.py",
        "return spool.is_writing",
        "return False",
        f"{SPOOLING_TESTS} -k when_it_is_complete",
    ),
    Guard(
        29,
        "gslb/balancer/proxy/servers/stream_share.py",
        " + others",
        "",
        "tests/integration/balancer/proxy/test_proxy_streams.py -k last_quarter",
    ),
    Guard(
        29,
        "gslb/balancer/proxy/servers/request_queue.py",
        "client = request.client_key()",
        'client = b""',
        "tests/integration/balancer/proxy/test_proxy_queue_order.py -k greedy",
    ),
    Guard(
        30,
        "gslb/http/sweeper.py",
        "self._step(function, STEP_ITEMS)",
        "self._step(function, 10**9)",
        "tests/integration/balancer/proxy/test_proxy_sweeps.py -k idle_clients",
    ),
    Guard(
        31,
        "gslb/health/primaries.py",
        "server.is_replaced = True",
        "pass",
        "tests/simulated/primaries/test_pool_role.py -k until_it_has_been",
    ),
    Guard(
        31,
        "gslb/health/primaries.py",
        " and self.failed_at >= since",
        "",
        "tests/simulated/primaries/test_pool_role.py -k first_to_pass",
    ),
    Guard(
        32,
        "gslb/tools/drill/steps.py",
        "list(self._doubts(now))",
        "[]",
        "tests/simulated/drills/test_drill_steps.py -k quiet_site",
    ),
    Guard(
        32,
        "gslb/balancer/proxy/regions/spillover.py",
        "keeps_session=True",
        "keeps_session=False",
        "tests/simulated/drills/test_drill_steps.py -k session_that_began",
    ),
    Guard(
        32,
        "gslb/balancer/sessions/session.py",
        "is_due = session.home != drilled",
        "is_due = False",
        "tests/simulated/drills/test_drill_steps.py -k session_that_began",
    ),
    Guard(
        33,
        "gslb/control/health/region_monitor.py",
        "if len(nodes) < 2:",
        "if True:",
        "tests/simulated/regions/test_several_nodes.py -k gets_ten_seconds",
    ),
    Guard(
        33,
        "gslb/control/health/service_monitor.py",
        "HEARTBEAT_DELAY_S if has_reached_server else SERVER_CHECK_DELAY_S",
        "0.0",
        "tests/simulated/regions/test_several_nodes.py -k fails_first",
    ),
    Guard(
        34,
        "gslb/balancer/proxy/regions/destinations.py",
        "if regions.needs_hold(service) and",
        "if False and",
        "tests/simulated/primaries/test_failover_delay.py -k region_is_up",
    ),
    Guard(
        34,
        "gslb/edge/frontdoor/forwarding.py",
        "if service is None or not needs_hold(service, region, world.status):",
        "if True:",
        "tests/simulated/primaries/test_failover_delay.py -k returns_in_time",
    ),
    Guard(
        34,
        "gslb/control/failback/region_failback.py",
        "if is_probed and not has_servers(",
        "if not has_servers(",
        "tests/simulated/primaries/test_failover_delay.py -k redis_and_edges",
    ),
    Guard(
        34,
        "gslb/control/overrides/holds.py",
        "if not (isinstance(hold, Drain) and hold.sessions_until_ms > hold.since_ms)",
        "if False",
        "tests/simulated/primaries/test_manual_failback.py -k websockets_move",
    ),
    Guard(
        34,
        "gslb/control/failback/proof.py",
        "if loss.is_disputed:",
        "if False:",
        "tests/simulated/primaries/test_proof.py -k broken_link",
    ),
    Guard(
        34,
        "gslb/control/failback/record.py",
        "and orders.stop is Stop.EXPIRING:",
        "and False:",
        "tests/simulated/primaries/test_expiry.py -k says_so",
    ),
    Guard(
        35,
        "gslb/balancer/proxy/servers/upstream_request.py",
        "elif self._downstream.wants_write():",
        "elif True:",
        "tests/integration/balancer/proxy/test_proxy_abandoned_writes.py -k unread_body",
    ),
    Guard(
        35,
        "gslb/balancer/proxy/connection.py",
        "self._is_forwarded() or request.has_stuck_write",
        "request.has_stuck_write",
        "tests/integration/balancer/proxy/test_proxy_abandoned_writes.py -k gives_up",
    ),
    Guard(
        35,
        "gslb/balancer/proxy/servers/upstream_request.py",
        "if self.has_stuck_write:",
        "if False:",
        "tests/integration/balancer/proxy/test_proxy_abandoned_writes.py -k silent_host",
    ),
    Guard(
        36,
        "gslb/control/failback/record.py",
        "if loss is not None and not was_seen_lost:",
        "if False:",
        f"{LATE_START_TESTS} -k never_reached",
    ),
    Guard(
        36,
        "gslb/health/regions/uptimes.py",
        "self.names |= down & self.seen_up",
        "self.names |= down",
        f"{LATE_START_TESTS} -k reaches_late",
    ),
    Guard(
        36,
        "gslb/control/health/leader_monitor.py",
        "if is_recent or self._checks",
        "if self._checks",
        f"{LATE_START_TESTS} -k vote_it_out",
    ),
    Guard(
        37,
        "gslb/control/overrides/safety.py",
        "or self._check_failing_regions(services, target)",
        "",
        "tests/simulated/overrides/test_failing_regions.py -k not_taken_out",
    ),
    Guard(
        38,
        "gslb/balancer/proxy/regions/after_failure.py",
        "exchange.route.has_login_step and not exchange.has_passed_login",
        "False",
        "tests/integration/balancer/proxy/auth/test_logins_between_regions.py",
    ),
]


@pytest.fixture(scope="session")
def copy(tmp_path_factory):
    """A copy of the code and the tests."""
    folder = tmp_path_factory.mktemp("guards")
    for name in ("gslb", "docs", "tests", "regions", "data"):
        shutil.copytree(
            ROOT / name, folder / name, ignore=shutil.ignore_patterns("__pycache__", "*.mmdb")
        )
    for name in ("pyproject.toml", "data/gslb-geo.mmdb"):
        (folder / name).symlink_to(ROOT / name)
    # Byte code that is checked by a hash, not by the time: a file may change twice within a second.
    mode = py_compile.PycInvalidationMode.CHECKED_HASH
    compileall.compile_dir(folder / "gslb", quiet=1, invalidation_mode=mode)
    return folder


@pytest.mark.needs("redis-server")
@pytest.mark.guards
@pytest.mark.parametrize("guard", GUARDS, ids=str)
@pytest.mark.timeout(120)
def test_a_test_fails_without_it(copy, guard):
    assert_a_test_fails(copy, guard, guard.tests.split())


@pytest.mark.guards
@pytest.mark.parametrize("guard", [guard for guard in GUARDS if guard.simulated], ids=str)
@pytest.mark.timeout(120)
def test_a_simulated_cluster_fails_without_it(copy, guard):
    assert_a_test_fails(copy, guard, [SIMULATED_TESTS, "-k", guard.simulated])


def assert_a_test_fails(copy, guard, tests):
    file = copy / guard.file
    original = file.read_text()
    try:
        file.write_text(original.replace(guard.text, guard.replacement))
        command = [
            sys.executable,
            "-B",
            "-m",
            "pytest",
            "-q",
            "-x",
            "-p",
            "no:cacheprovider",
            "--hypothesis-profile",
            "guards",
            "--randomly-seed",
            "1",
        ]
        done = subprocess.run(
            [*command, *tests], cwd=copy, capture_output=True, text=True, check=False
        )
    finally:
        file.write_text(original)
    assert done.returncode == 1, done.stdout[-2000:] + done.stderr[-2000:]
    assert "1 failed" in done.stdout, done.stdout[-2000:]


@pytest.mark.parametrize("guard", GUARDS, ids=str)
def test_the_code_has_each_guard_once(guard):
    count = (ROOT / guard.file).read_text().count(guard.text)
    assert count == 1, f"{guard.file} has it {count} times: {guard.text}"
    assert all((ROOT / word).is_file() for word in guard.tests.split() if word.startswith("tests/"))
    assert f"def {guard.simulated}" in (ROOT / SIMULATED_TESTS).read_text()


def test_every_rule_has_a_guard():
    assert {guard.rule for guard in GUARDS} == RULES


def test_make_check_has_a_scenario_for_every_rule():
    numbers = []
    for path in (ROOT / "tests").rglob("test_*.py"):
        for arguments in re.findall(
            r"^@pytest\.mark\.rule\((.*)\)$", path.read_text(), re.MULTILINE
        ):
            numbers += arguments.split(",")
    assert set(map(int, numbers)) == RULES

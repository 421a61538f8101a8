"""Guards: the lines of code that guarantee "what must never happen" (gslb/ARCHITECTURE.md).

`make guards` removes each guard from a copy of the code: a test must fail. A guard is some text of one file, its
replacement, and the tests that must then fail. If the text isn't in the file any more, find the code that now does the
same, and name it here.
"""

import compileall
import py_compile
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
RULES = range(1, 19)  # the numbers of that list
FENCE_PROPERTY = "tests/io/steering/test_fence_property.py"
SIMULATED_TESTS = "tests/simulation/test_rules.py"
LEADER_TESTS = "tests/unit/control/monitors/test_leader_monitor.py"


@dataclass(frozen=True)
class Guard:
    rule: int
    file: str
    text: str
    replacement: str
    tests: str
    simulated: str = (
        ""  # the beginning of the name of a test in SIMULATED_TESTS that must fail, too
    )

    def __str__(self) -> str:
        return f"{self.rule} {Path(self.file).stem} {' '.join(self.text.split())[:40]}"


GUARDS = [
    # 1. Health never turns a configured name into an NXDOMAIN, a NODATA or an empty answer.
    Guard(
        1,
        "gslb/steering/engine.py",
        "_up_first(kept or ranking)",
        "kept",
        "tests/unit/steering/test_engine.py",
    ),
    Guard(
        1,
        "gslb/model/steering.py",
        "any(region.addresses(family) or region.names for region in self.regions)",
        "bool(self.regions[0].addresses(family))",
        "tests/unit/edge/dns/test_responder.py -k without_the_family",
    ),
    Guard(
        1,
        "gslb/steering/engine.py",
        "return remaining or pool,",
        "return remaining,",
        "tests/unit/steering/test_engine.py",
        simulated="test_1_a_client_for_which",
    ),
    Guard(
        1,
        "gslb/health/targets.py",
        "left = alive or addresses",
        "left = alive",
        "tests/unit/health/test_targets.py",
        simulated="test_1_a_region_whose_addresses",
    ),
    # 2. "I see nothing" is evidence about the observer.
    Guard(
        2,
        "gslb/control/monitors/region_monitor.py",
        "usable if len(static_only) == len(plan.regions) else usable | static_only",
        "usable | static_only",
        "tests/unit/control/monitors/test_target_names.py",
    ),
    Guard(
        2,
        "gslb/health/quorum.py",
        "if state is not State.DOWN or not isolated:",
        "if True:",
        "tests/unit/health/test_quorum.py",
        simulated="test_2_an_edge_without_a_network",
    ),
    Guard(
        2,
        "gslb/health/region_view.py",
        "if self._update_isolation(isolated, now):",
        "if self._update_isolation(False, now):",
        "tests/unit/health/test_region_view.py",
        simulated="test_2_an_edge_without_a_network",
    ),
    Guard(
        2,
        "gslb/health/region_view.py",
        "self.isolated or is_outdated",
        "self.isolated",
        f"{SIMULATED_TESTS} -k test_2_the_region_that_responds_last",
    ),
    Guard(
        2,
        "gslb/health/region_view.py",
        "return tuple(blind)",
        "return ()",
        "tests/unit/health/test_region_view.py",
        simulated="test_2_an_edge_that_reaches_no_region",
    ),
    Guard(
        2,
        "gslb/health/region_view.py",
        "if most_are_blind else",
        "if False else",
        "tests/unit/health/test_region_view.py",
    ),
    Guard(
        2,
        "gslb/health/mass_failure.py",
        "any(probes[other].answered_since(since) for other in others)",
        "True",
        "tests/unit/health/test_mass_failure.py",
        simulated="test_2_no_region_is_left",
    ),
    Guard(
        2,
        "gslb/health/services/service_view.py",
        "own = (self.vantage or self.node) not in suspects",
        "own = True",
        "tests/unit/health/services/test_service_view.py",
    ),
    # 3. A stale report doesn't mean down. A report is fresh if its number is new, by this node's clock.
    Guard(
        3,
        "gslb/health/region_view.py",
        "if now - view.at <= FRESH_S",
        "if True",
        "tests/unit/health/test_region_view.py",
        simulated="test_3_old_reports",
    ),
    Guard(
        3,
        "gslb/health/region_view.py",
        "if now - report.at <= fresh_s and not",
        "if not",
        "tests/unit/health/test_region_view.py",
        simulated="test_3_old_reports",
    ),
    Guard(
        3,
        "gslb/control/sync/store_sync.py",
        "report.order <= last_order:",
        "report.order < last_order:",
        "tests/unit/control/sync/test_store_sync.py",
        simulated="test_3_a_report_that_stays",
    ),
    # 4. An older state never replaces a newer one, an empty or half-read state never a good one.
    Guard(
        4,
        "gslb/node/watcher.py",
        "if problem:",
        "if False:",
        "tests/unit/node/test_watcher.py",
    ),
    Guard(
        4,
        "gslb/control/sync/store_sync.py",
        "if last_order is not None and report.order <= last_order:",
        "if False:",
        "tests/unit/control/sync/test_store_sync.py",
        simulated="test_3_a_report_that_stays",
    ),
    Guard(
        4,
        "gslb/node/worker/worker.py",
        "message.plan.generation <= state.plan.generation",
        "False",
        "tests/io/node/worker/test_worker.py",
    ),
    Guard(
        4,
        "gslb/node/worker/worker.py",
        "state.status is None or message.number != state.number + 1",
        "state.status is None",
        "tests/io/node/worker/test_worker.py",
    ),
    Guard(
        4,
        "gslb/store/redis.py",
        "old.incarnation > incarnation or",
        "false or",
        "tests/io/store/test_redis.py",
        simulated="test_4_a_node_that_has_lost",
    ),
    Guard(
        4,
        "gslb/store/directory.py",
        "if hashlib.sha256(body).hexdigest().encode() != header[2]:",
        "if False:",
        "tests/unit/store/test_directory.py",
        simulated="test_4_a_damaged_state_file",
    ),
    Guard(
        4,
        "gslb/control/plans/component.py",
        "self._publisher.keep(CONFIG, config)",
        "pass",
        "tests/e2e/test_reload.py -k new_control",
    ),
    Guard(
        4,
        "gslb/control/rollout/component.py",
        "self._next = None  # from here",
        "pass  # from here",
        "tests/e2e/test_slow_reload.py -k last_reload_wins",
    ),
    # 5. One observer never takes a region down that others see up. The self-report counts at once.
    Guard(
        5,
        "gslb/health/quorum.py",
        "if 2 * len(down) > len(views):",
        "if down:",
        "tests/unit/health/test_quorum.py",
        simulated="test_5_an_edge_that_alone",
    ),
    Guard(
        5,
        "gslb/health/quorum.py",
        'return State.DOWN, "self-report: no servers left"',
        "return None",
        "tests/unit/health/test_quorum.py",
        simulated="test_5_a_region_without_servers",
    ),
    Guard(
        5,
        "gslb/health/region_view.py",
        "merged[name] = min(merged.get(name, state), state, key=_BEST_FIRST)",
        "merged[name] = state",
        "tests/unit/health/test_region_view.py",
        simulated="test_5_the_nodes_of_a_region",
    ),
    # 6. If all regions are down, clients still get answers.
    Guard(
        6,
        "gslb/steering/engine.py",
        '[:1]\n    return "all_down", pool',
        '[:1]\n    return "all_down", ()',
        "tests/unit/steering/test_engine.py",
        simulated="test_6_clients_get_answers",
    ),
    # 7. Health checks cause the same traffic whether nothing fails or everything.
    Guard(
        7,
        "gslb/health/probing/runner.py",
        "started + interval_s - self._clock())",
        "started + interval_s * (0.5 if group.last_duration_s is None else 1) - self._clock())",
        "tests/io/health/probing/test_runner.py -k test_7",
        simulated="test_7_a_server_that_fails",
    ),
    # 8. An override works without the store and without other nodes, and survives a restart.
    Guard(
        8,
        "gslb/control/overrides/component.py",
        'self._context.directory.save(\n            "overrides", ',
        "dict(",
        "tests/unit/control/overrides/test_component.py",
        simulated="test_8_an_override_needs",
    ),
    Guard(
        8,
        "gslb/control/overrides/component.py",
        "self._evaluate()  # the operator's override",
        "pass  # the operator's override",
        "tests/unit/control/overrides/test_component.py",
        simulated="test_8_an_override_needs",
    ),
    Guard(
        8,
        "gslb/common/lww_map.py",
        "if now_ms > last_ms:",
        "if True:",
        "tests/unit/common/test_lww_map.py",
        simulated="test_8_an_edge_whose_clock",
    ),
    # 9. A node that starts without the store answers from the last good state.
    Guard(
        9,
        "gslb/health/region_view.py",
        "for name, state in states.items() if name in self.observations",
        "for name, state in ()",
        "tests/unit/health/test_region_view.py",
        simulated="test_9_an_edge_that_starts",
    ),
    Guard(
        9,
        "gslb/health/quorum.py",
        'return last_good, "no fresh evidence; last known good"',
        'return State.UNKNOWN, ""',
        "tests/unit/health/test_quorum.py",
        simulated="test_9_a_region_that_was_down",
    ),
    # 10. Every queue, cache, buffer, table and retry has a bound.
    Guard(
        10,
        "gslb/common/lww_map.py",
        "in (*active[self._capacity :], *tombstones[tombstones_max:])",
        "in ()",
        "tests/unit/common/test_lww_map.py",
    ),
    Guard(
        10,
        "gslb/control/alerts/rules.py",
        "if len(self._alerts) < limit and (not site or counts[site] < site_limit):",
        "if True:",
        "tests/unit/control/alerts/test_rules.py",
    ),
    Guard(
        10,
        "gslb/control/alerts/deduplication.py",
        "if len(self._sent) > SENT_MAX * len(self._receivers()):",
        "if False:",
        "tests/unit/control/alerts/test_deduplication.py",
    ),
    Guard(
        10,
        "gslb/edge/dns/server.py",
        "if len(self) >= self._capacity:",
        "if False:",
        "tests/io/edge/dns/test_server.py -k loses_its_own",
    ),
    Guard(
        10,
        "gslb/edge/dns/server.py",
        "if len(self._buffering) > BUFFERING_MAX:",
        "if False:",
        "tests/io/edge/dns/test_server.py -k do_not_read_are_limited",
    ),
    # No client takes the turns of others.
    Guard(
        10,
        "gslb/edge/dns/server.py",
        "queries < QUERIES_PER_TURN_MAX\n            and",
        "",
        "tests/io/edge/dns/test_server.py -k their_turns",
    ),
    Guard(
        10,
        "gslb/edge/dns/server.py",
        "received == BATCH_MAX and self._is_flood(now)",
        "False",
        "tests/io/edge/dns/test_server.py -k in_a_flood",
    ),
    Guard(
        10,
        "gslb/http/listeners/http_server.py",
        "self.runtime.loop.call_soon(self._next_request)",
        "self._next_request()",
        "tests/io/edge/frontdoor/test_frontdoor.py -k their_turns",
    ),
    Guard(
        10,
        "gslb/health/probing/runner.py",
        "if len(targets) > TARGETS_MAX:",
        "if False:",
        "tests/io/health/probing/test_runner.py -k too_many",
    ),
    Guard(
        10,
        "gslb/node/worker/update_relay.py",
        "if wait_s:\n            self._refuse(",
        "if False:\n            self._refuse(",
        "tests/io/node/worker/test_update_relay.py",
    ),
    Guard(
        10,
        "gslb/edge/dns/updates/message.py",
        "if room < 0:",
        "if False:",
        "tests/io/node/worker/test_update_relay.py",
    ),
    # A small message never waits for large ones, nothing is sent twice, and no request overtakes a waiting one.
    Guard(
        10,
        "gslb/runtime/link.py",
        "if not in_file and not buffers and len(content) <= PACKET_MAX_BYTES:",
        "if True:",
        "tests/io/runtime/test_link.py",
    ),
    Guard(
        10,
        "gslb/runtime/link.py",
        "if self._unread_files >= UNREAD_FILES_MAX:",
        "if False:",
        "tests/io/runtime/test_link.py",
    ),
    Guard(
        10,
        "gslb/runtime/stall_timer.py",
        "        if wants_cpu:\n",
        "        if False:\n",
        "tests/unit/runtime/test_stall_timer.py",
    ),
    Guard(
        10,
        "gslb/runtime/publisher.py",
        "if newest is None or peer.bulk.get(kind) is newest:",
        "if newest is None:",
        "tests/io/runtime/test_link.py",
    ),
    Guard(
        10,
        "gslb/balancer/limits/uploads.py",
        " or self._memory.is_scarce",
        "",
        "tests/unit/balancer/limits/test_uploads.py",
    ),
    # No client occupies what others need, and overload takes no healthy region down.
    Guard(
        14,
        "gslb/common/fair_share.py",
        "return held >= HELD_PER_FREE * free",
        "return free <= 0",
        "tests/unit/http/listeners/test_client_connections.py",
    ),
    Guard(
        14,
        "gslb/balancer/proxy/resources.py",
        "self._held[key]) and _are_slots_scarce(pool)",
        "self._held[key]) and False",
        "tests/io/balancer/proxy/test_proxy_resources.py -k last_slots",
    ),
    Guard(
        14,
        "gslb/balancer/proxy/resources.py",
        "self._held[key]) and _are_slots_scarce(pool)",
        "self._held[key])",
        "tests/io/balancer/proxy/test_proxy_resources.py -k last_slots",
    ),
    Guard(
        15,
        "gslb/http/scheduler.py",
        "for _ in range(count):",
        "for _ in range(len(tasks)):",
        "tests/io/http/test_scheduler.py",
    ),
    Guard(
        15,
        "gslb/balancer/proxy/connection.py",
        "runtime.scheduler.probes if is_probe else ",
        "",
        "tests/io/balancer/proxy/test_proxy_overload.py -k probe_overtakes",
    ),
    Guard(
        10,
        "gslb/http/chunked.py",
        "while steps > 0 and offset < end",
        "while offset < end",
        "tests/unit/http/test_chunked.py -k little_work",
    ),
    Guard(
        10,
        "gslb/balancer/proxy/pool.py",
        "self.pick = queue.pick",
        "self.pick = pick",
        "tests/io/balancer/proxy/test_proxy_queue.py -k overtake",
    ),
    Guard(
        10,
        "gslb/balancer/proxy/region_failover.py",
        "if (hop is not None and not hop.from_edge) or session is None",
        "if session is None",
        "tests/io/balancer/proxy/test_proxy_session_regions.py -k no_loop",
    ),
    Guard(
        10,
        "gslb/balancer/proxy/reports/sessions.py",
        "if self._late < LATE_MAX and self._waiting",
        "if self._waiting",
        "tests/io/balancer/proxy/test_session_lookups.py -k after_late_answers",
    ),
    Guard(
        10,
        "gslb/common/request_logs/request_log.py",
        "if self._queued - self._done > PENDING_BYTES_MAX:",
        "if False:",
        "tests/io/common/request_logs/test_request_log.py -k nobody_reads",
    ),
    Guard(
        10,
        "gslb/health/probing/runner.py",
        "self._next_turn = turn + self._spacing_s",
        "self._next_turn = turn",
        "tests/io/health/probing/test_runner.py",
    ),
    # 11. An answer that depends on the client has a safe scope; a negative answer never depends on the client.
    Guard(
        11,
        "gslb/steering/geo/locate.py",
        "return value, max(length, scope_outside(address))",
        "return value, length",
        "tests/unit/steering/geo/test_locate.py",
    ),
    Guard(
        11,
        "gslb/steering/geo/locate.py",
        "table.views[class_id]), max(length, scope)",
        "table.views[class_id]), length",
        "tests/unit/steering/geo/test_named_networks.py",
    ),
    Guard(
        11,
        "gslb/steering/geo/prefixes.py",
        "129 - nearer.bit_length()",
        "128 - nearer.bit_length()",
        "tests/unit/steering/geo/test_prefixes.py",
    ),
    Guard(
        11,
        "gslb/edge/dns/steered_answers.py",
        "max(scope, UNIT_BITS[family]) if answer.hashed else scope",
        "scope",
        "tests/unit/edge/dns/test_steered_answers.py tests/unit/edge/dns/test_responder.py",
    ),
    # 12. Bad input gets a clear error, and never stops a server.
    Guard(
        12,
        "gslb/edge/dns/responder.py",
        "query = parse_query(wire)\n        except WireError as error:",
        "query = parse_query(wire)\n        except KeyError as error:",
        "tests/unit/edge/dns/test_responder.py",
    ),
    Guard(
        12,
        "gslb/control/plans/geo_database_copy.py",
        "database = self._kind(path)",
        "database = self._kind(path, mapped=True)",
        "tests/unit/control/plans/test_geo_database_copy.py",
    ),
    Guard(
        12,
        "gslb/store/directory.py",
        "except (LookupError, TypeError, ValueError, ArithmeticError, AttributeError)",
        "except LookupError",
        "tests/unit/store/test_directory.py",
    ),
    Guard(
        12,
        "gslb/store/store.py",
        'except (ValueError, RecursionError):\n        return "json"',
        'except KeyError:\n        return "json"',
        "tests/unit/store/test_store.py",
    ),
    Guard(
        12,
        "gslb/store/redis_client.py",
        "except Exception as error:",
        "except OSError as error:",
        "tests/io/store/test_redis.py -k odd",
    ),
    Guard(
        12,
        "gslb/common/tasks.py",
        "if not isinstance(error, Exception):",
        "if error is not None:",
        "tests/unit/common/test_tasks.py",
    ),
    Guard(
        12,
        "gslb/health/overrides.py",
        "wildcard_matcher(part)",
        "str(part)",
        "tests/unit/health/test_overrides.py -k wildcards",
    ),
    Guard(
        12,
        "gslb/node/worker/update_relay.py",
        "if not request.result:\n                self._relay(",
        "if request.key:\n                self._relay(",
        "tests/io/node/worker/test_update_relay.py",
    ),
    Guard(
        12,
        "gslb/node/worker/update_relay.py",
        "for update_id, update in self._known.items()",
        "for update_id, update in ()",
        "tests/io/node/worker/test_update_relay.py",
    ),
    Guard(
        12,
        "gslb/edge/dns/server.py",
        "and offset < turn_end",
        "",
        "tests/io/node/worker/test_update_relay.py",
    ),
    # 13. Who can write to Redis can at most take Redis away.
    Guard(
        13,
        "gslb/store/store.py",
        "if signer.required and not signed:",
        "if False:",
        "tests/io/store/test_redis.py -k who_can_write",
        simulated="test_13_a_report_with_another_key",
    ),
    # Nor can Redis, a token or a compromised node introduce a configuration: see docs/apply.md.
    Guard(
        13,
        "gslb/config/files/bundle.py",
        "if not _is_signed(signed, keys, _CONTEXTS[preview]):",
        "if False:",
        "tests/unit/config/files/test_bundle.py -k forged_manifest",
    ),
    Guard(
        13,
        "gslb/config/files/bundle.py",
        "if digest_of(packed) != manifest.digest:",
        "if False:",
        "tests/unit/config/files/test_bundle.py -k other_texts",
    ),
    Guard(
        13,
        "gslb/control/rollout/source.py",
        "if bundle.version > self.highest:",
        "if True:",
        "tests/unit/control/rollout/test_source.py -k only_rises",
    ),
    Guard(
        13,
        "gslb/control/zones/component.py",
        "if not report.signed:",
        "if False:",
        "tests/unit/control/zones/test_component.py",
    ),
    Guard(
        13,
        "gslb/control/sessions/records.py",
        "signer.required and not signer.is_signed(",
        "False and signer.is_signed(",
        "tests/io/store/test_redis.py -k only_valid_session",
    ),
    Guard(
        13,
        "gslb/store/replay.py",
        "if is_recent and self._challenge in freshness.answers:",
        "if True:",
        "tests/unit/store/test_replay.py",
        simulated="test_13_an_old_report",
    ),
    Guard(
        13,
        "gslb/store/replay.py",
        "if report.order <= sender.order:",
        "if False:",
        "tests/unit/store/test_replay.py",
    ),
    Guard(
        13,
        "gslb/balancer/limits/rate.py",
        "(nodes - 1) * usage.requests",
        "total",
        "tests/unit/balancer/limits/test_rate.py",
    ),
    Guard(
        13,
        "gslb/balancer/limits/rate.py",
        "if others > 0:",
        "if True:",
        "tests/unit/balancer/limits/test_rate.py",
    ),
    # … and who has taken over one host can't speak for another one.
    Guard(
        13,
        "gslb/store/store.py",
        " and signer.is_signed_by_sender(name, data)",
        "",
        "tests/unit/store/test_store.py",
    ),
    Guard(
        13,
        "gslb/store/store.py",
        "if not signer.senders.lists(kind, node) and",
        "if False and",
        "tests/unit/store/test_store.py",
    ),
    Guard(
        13,
        "gslb/store/senders.py",
        'and region_of(row.get("target")) in own_names',
        "",
        "tests/unit/store/test_senders.py",
    ),
    Guard(
        13,
        "gslb/store/senders.py",
        "if region == self.home or _is_accepted_from_any_region(name)",
        "",
        "tests/unit/store/test_senders.py",
    ),
    Guard(
        13,
        "gslb/control/zones/component.py",
        "permitted(records, self._keys, then_ms, self._context.unix_s())",
        "records",
        "tests/unit/control/zones/test_component.py",
    ),
    # 16. A client inside a fence is never sent outside.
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
        "gslb/steering/engine.py",
        "and restricted is None\n    ):",
        "):",
        "tests/unit/steering/test_restrictions.py",
    ),
    Guard(
        16,
        "gslb/config/compile/region_names.py",
        "with_fences_of(first.chain, users)",
        "first.chain",
        FENCE_PROPERTY,
    ),
    Guard(
        16,
        "gslb/edge/frontdoor/redirects.py",
        " and (permitted is None or region.name in permitted)",
        "",
        FENCE_PROPERTY,
    ),
    Guard(
        16,
        "gslb/balancer/proxy/region_failover.py",
        " if permitted is None or name in permitted",
        "",
        FENCE_PROPERTY,
        simulated="test_16_a_session_outside",
    ),
    Guard(
        16,
        "gslb/balancer/proxy/region_failover.py",
        "if permitted is None:",
        "if True:",
        FENCE_PROPERTY,
    ),
    Guard(
        16,
        "gslb/balancer/proxy/region_failover.py",
        "if named or not self._rule.shared:",
        "if True:",
        FENCE_PROPERTY,
    ),
    # 17. A service with `leader` is answered only with a region that was seen as its single leader.
    Guard(
        17,
        "gslb/steering/restrictions.py",
        "if follows_leader(service.chain):",
        "if False:",
        LEADER_TESTS,
        simulated="test_17_a_second_primary_gets",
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
        17,
        "gslb/health/services/service_view.py",
        "return were_both_silent and not",
        "return False and not",
        f"{SIMULATED_TESTS} -k test_17_a_second_primary_does_not_win",
    ),
    Guard(
        17,
        "gslb/control/monitors/leader_monitor.py",
        "if leaders != self._saved:",
        "if False:",
        LEADER_TESTS,
        simulated="test_17_a_second_primary_gets",
    ),
    # 18. A signed zone never gives an answer that fails validation.
    Guard(
        18,
        "gslb/edge/dns/zones.py",
        "updates = {**updates, **signed_updates}",
        "pass",
        "tests/unit/edge/dns/dnssec/test_signed_zone.py -k only_with_its_signature",
    ),
    Guard(
        18,
        "gslb/edge/dns/dnssec/signed_zone.py",
        " and signatures.dnskey in keys.dnskeys",
        "",
        "tests/unit/edge/dns/dnssec/test_signed_zone.py -k withdrawn",
    ),
    Guard(
        18,
        "gslb/edge/dns/steered_signatures.py",
        "yield (address,)",
        "pass",
        "tests/unit/edge/dns/test_steered_signatures.py -k leaves_at_once",
    ),
]


@pytest.fixture(scope="session")
def copy(tmp_path_factory):
    """A copy of the code and the tests."""
    folder = tmp_path_factory.mktemp("guards")
    for name in ("gslb", "tests", "regions", "data"):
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
    assert {guard.rule for guard in GUARDS} == set(RULES)

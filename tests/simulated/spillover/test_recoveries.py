"""Clients stay in another region only while that serves them. recoveries.py has the incidents."""

from dataclasses import asdict, replace

import pytest

from gslb.balancer import primary_wait
from tests.simulation.helpers import share_cookie_key
from tests.simulation.load import play_load
from tests.simulation.outcomes import between, moved_share
from tests.simulation.recoveries import KNOWN_FAILURES, compare, generate_recovery
from tests.simulation.search import run


def shortened(scenario, recovery_s):
    fault, repaired = scenario.phases
    return replace(scenario, phases=(fault, replace(repaired, until_s=fault.until_s + recovery_s)))


def play(new_cluster, scenario):
    cluster = new_cluster(scenario.seed, **asdict(scenario.topology))
    play_load(scenario, cluster)
    return cluster


@pytest.mark.long
def test_a_slow_start_does_not_keep_clients_in_a_full_region(new_cluster, monkeypatch):
    # The backlog of that wait would overload the standby before the slow start: see the next test.
    monkeypatch.setattr(primary_wait, "RESTART_TIMEOUT_S", 0.0)
    off, default = (shortened(each, 30) for each in generate_recovery(13))
    without = run(off)  # in a child process, because a process has only one cluster
    cluster = play(new_cluster, default)
    failures = compare({"off": without, "outage": cluster.trace})
    assert [each for each in failures if not each.is_within_aim] == []
    assert cluster.logged("edge-1", "region dublin gets a shorter slow start")


@pytest.mark.long
def test_the_wait_for_a_restart_harms_a_small_standby_no_more_than_is_known(new_cluster):
    """A known limit: the backlog of `restart_timeout` overloads it without `max_connections`."""
    off, default = (shortened(each, 30) for each in generate_recovery(13))
    requests, _ = compare({"off": run(off), "outage": play(new_cluster, default).trace})
    assert requests.default <= KNOWN_FAILURES[13]
    assert not requests.is_within_aim, "it is cured: remove its seed from KNOWN_FAILURES"


@pytest.mark.long
def test_a_read_only_standby_fails_more_writes_but_far_fewer_requests(new_cluster):
    """docs/concepts/outcomes.md promises this where the mode is chosen."""
    off, default = generate_recovery(2)
    assert default.read_only
    requests, writes = compare({"off": run(off), "outage": play(new_cluster, default).trace})
    assert requests.default < 2 / 3 * requests.off
    assert writes.off < writes.default < 2 * writes.off


@pytest.mark.long
def test_clients_soon_leave_a_read_only_standby(new_cluster):
    _, default = generate_recovery(23)
    cluster = play(new_cluster, shortened(default, 50))
    assert cluster.logged("dublin-a", "pool web: its clients return quickly")
    assert moved_share(between(cluster.trace.requests, default.phases[0].until_s + 40)) == 0


@pytest.mark.long
def test_a_pool_with_max_connections_is_full_once_spillover_overloads_it(new_cluster):
    _, default = generate_recovery(36)  # a surge in dublin
    cluster = new_cluster(default.seed, **asdict(default.topology))
    share_cookie_key(cluster)  # without it, all forwarded requests are one client of the queue
    play_load(shortened(default, 1), cluster)
    assert cluster.logged("virginia-a", "pool web: full")

"""The controller against a pool whose failures the test chooses. The simulator has real proxies."""

import random
from collections import defaultdict

import pytest

from gslb.health.outcomes import OutcomeWindow, RequestGroup, VoteTally
from gslb.health.share_controller import (
    DNS_LAG_S,
    PAUSE_MAX_S,
    Phase,
    PoolEvidence,
    ShareController,
)
from gslb.model import ShareCause

NETWORKS = 60
HERE = ""


class Pool:
    """Each network sends a request every other second. `errors` has the error rate by region."""

    def __init__(self, errors, reported=None, **evidence):
        self.errors = errors
        self.reported = reported or dict.fromkeys(errors.keys() - {HERE}, 0.0)
        self.evidence = evidence
        self.controller = ShareController()
        self.windows = defaultdict(OutcomeWindow)
        self.chance = random.Random(1)
        self.now = 0
        self.phases = []
        self.attackers = ()  # their requests fail everywhere

    def run(self, seconds):
        controller = self.controller
        for _ in range(seconds):
            self.now += 1
            tallies = defaultdict(VoteTally)
            for network in self.chance.sample(range(NETWORKS), NETWORKS // 2):
                region = self._region_of(network)
                if self.chance.random() < self.errors[region] or network in self.attackers:
                    tallies[region].add_bad(network, b"/", is_slow=False)
                    tallies[region].add_failure(network)
                else:
                    tallies[region].add_good(network, b"/")
            for region, tally in tallies.items():
                self.windows[region].add(tally.sample(RequestGroup("www", "web")), self.now)
                self.windows[region].expire(self.now)
            moved = {region: window for region, window in self.windows.items() if region}
            evidence = PoolEvidence(self.windows[HERE], moved, self.reported, **self.evidence)
            if not controller.rest(evidence.here, evidence.load, self.now):
                controller.update(evidence, self.now)
            self.phases.append(controller.phase)
        return controller

    def _region_of(self, network):
        if network / NETWORKS < self.controller.share or self.chance.random() < 0.02:
            return HERE
        destinations = sorted(self.controller.destinations.items())
        return next((name for name, share in destinations if network % 10 / 10 < share), HERE)


@pytest.mark.parametrize(("errors", "within_s"), [(1.0, 10), (0.3, 30)])
def test_clients_leave_after_a_trial_and_return_gradually(errors, within_s):
    pool = Pool({HERE: errors, "b": 0.0})
    controller = pool.run(within_s)
    assert controller.share < 0.2
    assert pool.phases.index(Phase.TRYING) < pool.phases.index(Phase.MOVING)
    assert controller.cause is ShareCause.ERRORS
    assert controller.reason.endswith("failed, against 0% in b")

    pool.errors[HERE] = 0.0
    assert pool.run(50).share < 0.7
    assert pool.run(100).phase is Phase.KEEPING


def test_dns_follows_after_a_minute_and_keeps_a_quarter():
    pool = Pool({HERE: 1.0, "b": 0.0})
    assert pool.run(int(DNS_LAG_S)).dns_share == 1.0
    assert pool.run(20).dns_share == 0.25


def test_dns_does_not_follow_a_fault_that_has_ended():
    pool = Pool({HERE: 1.0, "b": 0.0})
    pool.run(35)
    pool.errors[HERE] = 0.0
    assert {pool.run(1).dns_share for _ in range(130)} == {1.0}
    assert pool.controller.phase is Phase.KEEPING


@pytest.mark.parametrize("errors", [0.05, 0.3, 1.0])
def test_errors_that_another_region_reports_too_start_nothing(errors):
    pool = Pool({HERE: errors, "b": errors}, reported={"b": errors})
    pool.run(300)
    assert set(pool.phases) == {Phase.KEEPING}


def test_trials_of_a_region_that_is_no_better_become_rare_but_never_end():
    pool = Pool({HERE: 0.8, "b": 0.8})
    pool.run(3600)
    assert Phase.MOVING not in pool.phases
    assert 0 < pool.phases[-2 * int(PAUSE_MAX_S) :].count(Phase.TRYING) < 12


def test_a_failed_trial_does_not_hide_a_worse_fault():
    pool = Pool({HERE: 0.3, "b": 0.3})
    assert pool.run(40).reason == "they fare no better elsewhere"
    pool.errors[HERE] = 1.0
    assert pool.run(15).share < 0.2


def test_four_networks_that_fail_everywhere_do_not_prevent_a_move():
    pool = Pool({HERE: 0.3, "b": 0.0})
    pool.attackers = range(NETWORKS - 4, NETWORKS)
    assert pool.run(60).share < 0.5


def test_a_third_of_the_networks_that_fail_everywhere_move_nobody():
    pool = Pool({HERE: 0.0, "b": 0.0})
    pool.attackers = range(0, NETWORKS, 3)
    pool.run(200)
    assert Phase.MOVING not in pool.phases


def test_a_trial_that_succeeds_refutes_one_that_has_failed():
    pool = Pool({HERE: 0.5, "b": 0.5}, reported={"b": 0.0})
    pool.run(30)
    pool.errors = {HERE: 1.0, "b": 0.0}
    assert "against 0% in b" in pool.run(25).reason


def test_a_destination_that_starts_to_fail_loses_its_clients_to_the_next():
    pool = Pool({HERE: 1.0, "b": 0.0, "c": 0.0})
    pool.run(20)
    pool.errors["b"] = 1.0
    destinations = pool.run(10).destinations
    assert destinations["b"] < 0.2
    assert destinations["c"] == 1.0


def test_all_clients_are_kept_when_no_other_region_is_left():
    pool = Pool({HERE: 1.0, "b": 0.0})
    pool.run(20)
    pool.reported = {}
    controller = pool.run(1)
    assert (controller.share, controller.dns_share, controller.destinations) == (1.0, 1.0, {})


@pytest.mark.parametrize("share_min", [0.6, 1.0])
def test_the_operator_limits_the_share(share_min):
    assert Pool({HERE: 1.0, "b": 0.0}, share_min=share_min).run(30).share == share_min


def test_a_moment_above_the_capacity_moves_nobody():
    pool = Pool({HERE: 0.0, "b": 0.0}, load=0.9)
    pool.run(5)
    pool.evidence["load"] = 1.25
    assert pool.run(2).share == 1.0
    assert (pool.run(1).share, pool.controller.cause) == (0.8, ShareCause.CAPACITY)


@pytest.mark.parametrize(("errors", "dns_share"), [(0.15, 1.0), (1.0, 0.1)])
def test_without_forwarding_only_many_failures_move_clients(errors, dns_share):
    pool = Pool({HERE: errors, "b": 0.0}, dns_ttl_s=10.0)
    assert pool.run(60).dns_share == dns_share
    assert Phase.TRYING not in pool.phases

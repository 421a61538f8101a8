"""The controller against a pool whose failures the test chooses. The simulator has real proxies."""

import random
from collections import defaultdict
from dataclasses import replace
from itertools import pairwise

import pytest

from gslb.health.passive.dns_weight import DNS_LAG_S
from gslb.health.passive.other_region import PAUSE_MAX_S
from gslb.health.passive.outage import RELAPSE_S
from gslb.health.passive.outcome_history import OutcomeHistory
from gslb.health.passive.pool_evidence import PoolEvidence
from gslb.health.passive.sample_window import SampleWindow
from gslb.health.passive.samples import RequestCounts, RequestGroup, RequestSample, Vote
from gslb.health.passive.score import Score
from gslb.health.passive.spillover_controller import RETURN_S, SILENT_S, Phase, SpilloverController
from gslb.health.passive.spillover_trial import SETTLE_S, TRIAL_MAX_S, TRIAL_S, WIDEN_S
from gslb.health.passive.stay import Stay, StayReason
from gslb.health.passive.tally import VoteTally
from gslb.model import OutageRule, SpilloverCause
from tests.support.clusters.sandbox import ROOT
from tests.unit.health.passive.failing_pool import FailingPool, Fault, table_row

NETWORKS = 60
HERE = ""


def scores(reported):
    """A number stands for that share of failures."""
    return {
        name: one if isinstance(one, Score) else Score(bad=one, failed=one)
        for name, one in reported.items()
    }


class Pool:
    """Each network sends a request every other second. `errors` has the error rate by region."""

    def __init__(self, errors, reported=None, **evidence):
        self.errors = errors
        self.reported = reported or dict.fromkeys(errors.keys() - {HERE}, 0.0)
        self.evidence = evidence
        self.controller = SpilloverController()
        self.windows = defaultdict(SampleWindow)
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
                    tallies[region].add_failure(network, b"/")
                else:
                    tallies[region].add_good(network, b"/")
            for region, tally in tallies.items():
                self.windows[region].add(tally.sample(RequestGroup("www", "web")), self.now)
                self.windows[region].expire(self.now)
            moved = {region: window for region, window in self.windows.items() if region}
            evidence = PoolEvidence(
                self.windows[HERE], moved, scores(self.reported), **self.evidence
            )
            if not controller.rest(evidence.here, evidence.load, self.now):
                controller.update(evidence, self.now)
            self.phases.append(controller.phase)
        return controller

    def _region_of(self, network):
        if network / NETWORKS < self.controller.weight or self.chance.random() < 0.02:
            return HERE
        destinations = sorted(self.controller.destinations.items())
        return next((name for name, weight in destinations if network % 10 / 10 < weight), HERE)


@pytest.mark.parametrize(("errors", "within_s"), [(1.0, 10), (0.3, 30)])
def test_clients_leave_after_a_trial_and_return_gradually(errors, within_s):
    pool = Pool({HERE: errors, "b": 0.0})
    controller = pool.run(within_s)
    assert controller.weight < 0.2
    assert pool.phases.index(Phase.TRYING) < pool.phases.index(Phase.MOVING)
    assert controller.cause is SpilloverCause.ERRORS
    assert controller.reason == "more requests fail at its servers than elsewhere"

    pool.errors[HERE] = 0.0
    assert pool.run(50).weight < 0.7
    assert pool.run(100).phase is Phase.KEEPING


def test_dns_follows_after_a_minute_and_keeps_a_quarter():
    pool = Pool({HERE: 1.0, "b": 0.0})
    assert pool.run(int(DNS_LAG_S)).dns_weight == 1.0
    assert pool.run(20).dns_weight == 0.25


def test_dns_does_not_follow_a_fault_that_has_ended():
    pool = Pool({HERE: 1.0, "b": 0.0})
    pool.run(35)
    pool.errors[HERE] = 0.0
    assert {pool.run(1).dns_weight for _ in range(130)} == {1.0}
    assert pool.controller.phase is Phase.KEEPING


@pytest.mark.slow
@pytest.mark.parametrize("errors", [0.05, 0.3, 1.0])
def test_errors_that_another_region_reports_too_start_nothing(errors):
    pool = Pool({HERE: errors, "b": errors}, reported={"b": errors})
    pool.run(300)
    assert set(pool.phases) == {Phase.KEEPING}


@pytest.mark.slow
def test_trials_of_a_region_that_is_no_better_become_rare_but_never_end():
    pool = Pool({HERE: 0.8, "b": 0.8})
    pool.run(3600)
    assert Phase.MOVING not in pool.phases
    assert 0 < pool.phases[-2 * int(PAUSE_MAX_S) :].count(Phase.TRYING) < 12


def test_a_failed_trial_does_not_hide_a_worse_fault():
    pool = Pool({HERE: 0.3, "b": 0.3})
    assert pool.run(40).reason == "the forwarded requests were no more successful"
    pool.errors[HERE] = 1.0
    assert pool.run(15).weight < 0.2


def test_four_networks_that_fail_everywhere_do_not_prevent_a_move():
    pool = Pool({HERE: 0.3, "b": 0.0})
    pool.attackers = range(NETWORKS - 4, NETWORKS)
    assert pool.run(60).weight < 0.5


def test_a_third_of_the_networks_that_fail_everywhere_move_nobody():
    pool = Pool({HERE: 0.0, "b": 0.0})
    pool.attackers = range(0, NETWORKS, 3)
    pool.run(200)
    assert Phase.MOVING not in pool.phases


def test_a_trial_that_succeeds_refutes_one_that_has_failed():
    pool = Pool({HERE: 0.5, "b": 0.5}, reported={"b": 0.0})
    pool.run(30)
    pool.errors = {HERE: 1.0, "b": 0.0}
    assert pool.run(15).phase is Phase.MOVING
    pool.errors[HERE] = 0.5
    assert pool.run(15).weight < 0.02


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
    assert (controller.weight, controller.dns_weight, controller.destinations) == (1.0, 1.0, {})


@pytest.mark.slow
@pytest.mark.parametrize(("errors", "moves"), [(0.1, False), (0.15, False), (0.25, True)])
def test_by_default_only_an_outage_starts_a_trial(errors, moves):
    pool = Pool({HERE: errors, "b": 0.0}, needs_outage=True)
    pool.run(600)
    assert (set(pool.phases) != {Phase.KEEPING}) is moves
    assert pool.phases[:10] == [Phase.KEEPING] * 10


def test_a_lower_error_rate_moves_clients_if_the_service_allows_it():
    controller = Pool({HERE: 0.1, "b": 0.0}).run(120)
    assert (controller.weight < 0.7, controller.is_outage) == (True, False)


@pytest.mark.parametrize("fault_s", range(3, 12))
def test_no_cut_comes_more_than_a_second_after_the_end_of_a_fault(fault_s):
    pool = Pool({HERE: 1.0, "b": 0.0})
    pool.run(fault_s)
    pool.errors[HERE] = 0.0
    weights = [pool.run(1).weight for _ in range(10)]
    assert weights == sorted(weights)


def test_a_moment_above_the_capacity_moves_nobody():
    pool = Pool({HERE: 0.0, "b": 0.0}, load=0.9)
    pool.run(5)
    pool.evidence["load"] = 1.25
    assert pool.run(2).weight == 1.0
    assert (pool.run(1).weight, pool.controller.cause) == (0.8, SpilloverCause.CAPACITY)


@pytest.mark.parametrize(("errors", "dns_weight"), [(0.15, 1.0), (1.0, 0.1)])
def test_without_forwarding_only_many_failures_move_clients(errors, dns_weight):
    pool = Pool({HERE: errors, "b": 0.0}, dns_ttl_s=10.0)
    assert pool.run(60).dns_weight == dns_weight
    assert Phase.TRYING not in pool.phases


# With the real hash, and several cluster keys

KEYS = range(8)


@pytest.mark.parametrize(
    ("networks", "scanners"), [(1, 0), (1, 2), (4, 0), (5, 0), (6, 3), (100, 0)]
)
@pytest.mark.rule(24)
@pytest.mark.slow
def test_a_total_outage_moves_its_clients_with_any_key(networks, scanners):
    fault = Fault(1.0, 2, networks, scanners=scanners)
    assert max(FailingPool(fault, key).time_to_move(0.9, within_s=60) for key in KEYS) <= 60


@pytest.mark.parametrize(
    "fault",
    [
        Fault(1.0, 2, networks=1, for_s=5),
        Fault(1.0, 2, networks=60, for_s=7, scanners=2),
        Fault(1.0, 50, networks=1, for_s=5),
        Fault(1.0, 2, networks=3, for_s=5, scanners=1),
        Fault(1.0, 2, networks=1, for_s=5, rule=OutageRule(min_networks=1)),
        Fault(0.1, 2, networks=1),
        Fault(0.0, 2, networks=1, scanners=4),
    ],
)
@pytest.mark.rule(24)
@pytest.mark.slow
def test_the_everyday_errors_of_a_small_service_start_no_trial(fault):
    assert all(FailingPool(fault, key).run(60).phases == {Phase.KEEPING} for key in KEYS)


@pytest.mark.parametrize("networks", [1, 6])
@pytest.mark.rule(20)
@pytest.mark.slow
def test_a_small_service_that_fails_everywhere_gets_only_a_trial(networks):
    fault = Fault(0.3, 5, networks, is_shared=True)
    phases = set.union(*(FailingPool(fault, key).run(80).phases for key in KEYS))
    assert phases == {Phase.KEEPING, Phase.TRYING}


@pytest.mark.rule(24)
@pytest.mark.slow
def test_redirects_to_the_login_page_leave_no_network_behind():
    fault = Fault(1.0, 30, networks=20, has_logins=True)
    for key in KEYS:
        pool = FailingPool(fault, key).run(60)
        assert all(map(pool.forwards, range(fault.networks))), key


@pytest.mark.parametrize(
    "fault",
    [
        Fault(1.0, 30, networks=20),
        Fault(1.0, 30, networks=20, scanners=4),
        Fault(1.0, 200, networks=100, usual_error_rate=0.02),
    ],
    ids=["alone", "beside scanners", "with everyday errors"],
)
@pytest.mark.slow
def test_clients_return_although_a_repaired_pool_redirects_them_all(fault):
    pool = FailingPool(replace(fault, for_s=30, has_logins=True), seed=1).run(250)
    assert (pool.phases, pool.controller.phase) == (set(Phase), Phase.KEEPING)


@pytest.mark.parametrize(("error_rate", "keeps_cutting"), [(1.0, True), (0.5, False)])
def test_only_a_total_outage_is_cut_without_new_requests(error_rate, keeps_cutting):
    pool = FailingPool(Fault(error_rate, 30, networks=60), seed=1)
    pool.time_to_move(0.5, within_s=60)
    pool.fault = replace(pool.fault, requests_per_s=1e-9)
    weight = pool.run(pool.now + 3).controller.weight
    assert (pool.run(pool.now + SILENT_S).controller.weight < weight) is keeps_cutting


def test_a_small_outage_moves_no_other_network_and_ends_after_the_repair():
    pool = FailingPool(Fault(1.0, 5, networks=2, for_s=100), seed=1).run(100)
    assert [network for network in range(100) if pool.forwards(network)] == [0, 1]
    assert (pool.controller.dns_weight, pool.controller.reported_score) == (1.0, Score())
    assert pool.run(320).controller.phase is Phase.KEEPING


@pytest.mark.slow
@pytest.mark.parametrize("error_rate", [1.0, 0.5])
def test_the_documented_times_to_act_are_current(error_rate):
    assert table_row(error_rate) in (ROOT / "docs/concepts/measurements.md").read_text()


# Second by second, without chance


def votes(bad, of=40, *, is_slow=False):
    """One request from each of the networks."""
    return tuple(
        Vote(network, 1, 1, int(is_slow), int(not is_slow))
        if network < bad
        else Vote(network, 1, 0, 0, 0, good_path=b"/")
        for network in range(of)
    )


GOOD = votes(0)
FAILED = votes(40)
SLOW = votes(40, is_slow=True)


class Script:
    """The test says which votes arrive in each second, whatever the controller has decided."""

    def __init__(self, **others):
        self.others = others or {"b": 0.0}
        self.controller = SpilloverController()
        self.now = 0
        self.stay = None

    def run(self, seconds, here, moved=None, **evidence):
        for _ in range(seconds):
            self.now += 1
            windows = {region: self._window(own) for region, own in (moved or {}).items()}
            known = PoolEvidence(self._window(here), windows, scores(self.others), **evidence)
            if not self.controller.rest(known.here, known.load, self.now):
                self.stay = self.controller.update(known, self.now)
        return self.controller

    def move(self, here):
        """Run a trial that succeeds."""
        self.run(3, here)
        assert self.run(1, here, {"b": GOOD}).phase is Phase.MOVING
        return self

    def _window(self, own):
        window = SampleWindow()
        counts = RequestCounts.sum(RequestCounts(one.requests, one.slow, one.failed) for one in own)
        window.add(RequestSample(RequestGroup("www", "web"), counts, 0, own), self.now)
        return window


@pytest.mark.parametrize("between", [GOOD, votes(1)], ids=["none", "one"])
def test_a_trial_begins_after_three_bad_seconds_in_a_row(between):
    script = Script()
    script.run(2, FAILED)
    script.run(1, between)
    assert script.run(2, FAILED).destinations == {}
    assert script.run(1, FAILED).destinations == {"b": 1.0}


@pytest.mark.parametrize(
    ("here", "others", "tried"),
    [
        (votes(5, of=5), {"b": 0.0}, ["b"]),
        (votes(4, of=4), {"b": 0.0}, []),
        (votes(16), {"b": 0.0}, ["b"]),
        (votes(5), {"b": 0.0}, []),  # it may be chance
        (votes(16), {"b": 0.1}, []),  # and so may the score of the other region
        (FAILED, {"b": Score(bad=1.0)}, ["b"]),  # it is slow, but nothing fails there
        (SLOW, {"b": 0.1}, []),
        (FAILED, {"b": 0.7, "c": 1.0}, ["b"]),
        (FAILED, {"b": 0.92}, []),
    ],
)
def test_only_regions_that_are_clearly_better_are_tried(here, others, tried):
    assert list(Script(**others).run(5, here).destinations) == tried


@pytest.mark.parametrize(("networks", "weight"), [(10, 0.5), (40, 0.7), (400, 0.97)])
def test_a_trial_moves_a_dozen_networks_but_at_most_half_of_all(networks, weight):
    assert Script().run(3, votes(networks, of=networks)).weight == pytest.approx(weight)


def test_no_further_network_joins_a_trial_that_has_a_dozen():
    script = Script()
    script.run(3, FAILED)
    assert not script.run(1, FAILED, {"b": votes(11, of=11, is_slow=True)}).only_networks
    controller = script.run(1, FAILED, {"b": votes(12, of=12, is_slow=True)})
    assert controller.only_networks == set(range(12))
    assert not script.run(1, FAILED, {"b": GOOD}).only_networks


def test_a_trial_is_open_to_other_networks_once_their_region_has_lost_it():
    script = Script(b=0.0, c=0.0)
    script.run(3, FAILED)
    assert script.run(1, FAILED, {"b": SLOW}).only_networks
    controller = script.run(1, FAILED, {"b": FAILED})
    assert (controller.destinations, controller.only_networks) == ({"c": 1.0}, set())


def test_a_trial_that_rules_have_kept_empty_gets_its_time_when_an_outage_begins():
    script = Script()
    script.run(50, SLOW)
    controller = script.run(20, FAILED)
    assert (controller.phase, controller.is_outage) == (Phase.TRYING, True)


def test_by_default_slowness_starts_nothing_and_adds_nothing_to_a_move_for_capacity():
    script = Script()
    assert script.run(60, SLOW, needs_outage=True).phase is Phase.KEEPING
    weight = script.run(3, SLOW, needs_outage=True, load=2.0).weight
    assert script.run(10, SLOW, needs_outage=True).weight > weight == 0.5


def test_a_slow_region_gets_failing_clients_once_its_responses_have_proved_to_arrive():
    script = Script()
    assert script.run(int(SETTLE_S), FAILED, {"b": SLOW}).phase is Phase.TRYING
    controller = script.run(30, FAILED, {"b": SLOW})
    assert (controller.weight < 0.05, controller.destinations) == (True, {"b": 1.0})


def test_slow_successes_are_not_traded_for_failures():
    script = Script()
    assert {script.run(1, SLOW, {"b": votes(4)}).phase for _ in range(60)} == {
        Phase.KEEPING,
        Phase.TRYING,
    }


def test_slow_clients_are_taken_back_from_a_region_that_begins_to_fail_some():
    script = Script().move(SLOW)
    weight = script.controller.weight
    controller = script.run(20, SLOW, {"b": votes(5)})
    assert controller.destinations["b"] < 0.2
    assert controller.weight > weight


@pytest.mark.parametrize(("left", "is_cut"), [(votes(3, of=3), True), (votes(1, of=1), False)])
def test_the_last_few_networks_leave_too(left, is_cut):
    script = Script().move(FAILED)
    before = script.controller.weight
    assert (script.run(2, left, {"b": GOOD}).weight < before) is is_cut


@pytest.mark.parametrize(("bad", "reported"), [(4, 0.0), (5, 0.5)])
def test_a_few_networks_cannot_make_a_region_report_a_bad_score(bad, reported):
    assert Script().run(1, votes(bad, of=10)).reported_score == Score(reported, reported)


def test_the_pause_after_a_failed_trial_doubles_and_starts_anew_with_the_next_fault():
    script = Script()
    failed = votes(5, of=5)

    def pauses(seconds):
        trials = [s for s in range(seconds) if script.run(1, failed, {"b": failed}).destinations]
        return [(later - earlier) // 60 for earlier, later in pairwise(trials)]

    assert pauses(200) == [1, 2]
    script.now += 2 * PAUSE_MAX_S
    assert pauses(100) == [1]


@pytest.mark.parametrize(
    ("here", "moved", "early", "late"),
    [
        (FAILED, votes(0, of=3), Phase.MOVING, Phase.MOVING),
        (FAILED, votes(0, of=2), Phase.TRYING, Phase.TRYING),
        (SLOW, (), Phase.TRYING, Phase.TRYING),
        (FAILED, votes(4, of=4), Phase.TRYING, Phase.KEEPING),
        (votes(20), votes(16), Phase.KEEPING, Phase.KEEPING),
        (votes(20), votes(14), Phase.TRYING, Phase.KEEPING),
        (votes(20), votes(10), Phase.TRYING, Phase.MOVING),
    ],
)
def test_a_trial_ends_early_only_if_its_result_is_clear(here, moved, early, late):
    script = Script()
    assert script.run(5, here, {"b": moved}).phase is early
    assert script.run(int(TRIAL_S), here, {"b": moved}).phase is late
    assert not script.controller.cannot_forward


def test_a_trial_in_which_nothing_can_be_forwarded_leaves_the_fault_to_dns_until_it_ends():
    script = Script()
    assert not script.run(int(TRIAL_S), FAILED).cannot_forward
    controller = script.run(int(OutageRule().for_s) + 1, FAILED)
    assert (controller.cannot_forward, controller.weight) == (True, 1.0)
    assert not script.run(1, GOOD).cannot_forward


def test_forwarding_is_tried_again_although_the_usual_errors_go_on():
    script = Script()
    assert script.run(41, FAILED).cannot_forward
    assert not script.run(1, votes(2)).cannot_forward


@pytest.mark.parametrize(
    ("here", "evidence"),
    [(FAILED, {"full": {"b"}}), (votes(25, of=100), {}), (SLOW, {})],
    ids=["the destination is full", "too few errors for DNS", "no outage"],
)
def test_a_trial_without_requests_ends(here, evidence):
    script = Script()
    assert script.run(14, here).phase is Phase.TRYING
    assert script.run(int(TRIAL_MAX_S), here, **evidence).phase is Phase.KEEPING


@pytest.mark.parametrize(
    ("here", "moved", "evidence", "weight"),
    [
        pytest.param(FAILED, votes(0, of=2), {}, 0.4, id="too few networks"),
        pytest.param(FAILED, votes(4, of=4, is_slow=True), {}, 0.7, id="enough"),
        pytest.param(FAILED, (), {"full": {"b"}}, 0.7, id="no room"),
        pytest.param(SLOW, (), {}, 0.7, id="no outage"),
    ],
)
def test_in_an_outage_a_trial_grows_until_it_can_be_judged(here, moved, evidence, weight):
    script = Script()
    script.run(3, here)
    controller = script.run(int(WIDEN_S), here, {"b": moved}, **evidence)
    assert controller.weight == pytest.approx(weight)


@pytest.mark.parametrize(("requests", "phase"), [(1, Phase.TRYING), (10, Phase.MOVING)])
def test_a_few_good_requests_do_not_win_a_trial_against_occasional_errors(requests, phase):
    here = tuple(Vote(network, 10, 3, 0, 3) for network in range(6))
    moved = tuple(Vote(network, requests, 0, 0, 0) for network in range(3))
    assert Script().run(5, here, {"b": moved}).phase is phase


def test_the_last_network_leaves_an_outage_in_which_nobody_is_served():
    script = Script().move(FAILED)
    before = script.run(10, FAILED, {"b": GOOD}).weight
    assert script.run(2, votes(1, of=1), {"b": GOOD}).weight < before


def test_a_trial_ends_with_its_fault():
    script = Script()
    assert script.run(3, FAILED).phase is Phase.TRYING
    controller = script.run(1, GOOD, {"b": GOOD})
    assert (controller.phase, controller.weight) == (Phase.KEEPING, 1.0)


@pytest.mark.parametrize(
    ("here", "other", "cause", "cuts"),
    [
        (FAILED, 0.0, SpilloverCause.ERRORS, [0.0, 0.75, 0.0, 0.75]),
        (FAILED, 0.5, SpilloverCause.ERRORS, [0.0, 0.5, 0.0, 0.5]),
        (SLOW, 0.0, SpilloverCause.SLOW, [0.0, 0.1, 0.0, 0.13]),
    ],
)
def test_cuts_come_every_other_second_and_are_small_for_slow_responses(here, other, cause, cuts):
    script = Script(b=other, c=1.0)
    weights = [script.run(3, here).weight]
    weights += [script.run(1, here, {"b": GOOD}).weight for _ in cuts]
    assert [1 - after / before for before, after in pairwise(weights)] == pytest.approx(cuts)
    assert script.controller.cause is cause


def test_cuts_for_slow_responses_start_small_again_after_the_share_has_risen():
    script = Script().move(SLOW)
    script.run(10, SLOW)
    before = script.run(2, GOOD).weight
    assert script.run(1, SLOW).weight == pytest.approx(0.9 * before)


def test_dns_takes_no_more_clients_away_while_they_return():
    script = Script().move(FAILED)
    script.run(int(DNS_LAG_S) - 5, FAILED)
    assert {script.run(1, GOOD).dns_weight for _ in range(20)} == {1.0}


def test_without_forwarding_a_cut_waits_until_dns_has_carried_out_the_last_one():
    script = Script()
    weights = [script.run(seconds, FAILED, dns_ttl_s=10.0).weight for seconds in (3, 11, 1)]
    assert weights == [0.25, 0.25, 0.1]


def test_clients_return_by_a_point_a_second():
    script = Script().move(FAILED)
    before = script.controller.weight
    assert script.run(1, GOOD).weight == pytest.approx(before + 0.01)


def rise(script, here, there, **evidence):
    """Return by how many points the weight rises in the next second."""
    before = script.controller.weight
    return round(100 * (script.run(1, here, {"b": there}, **evidence).weight - before))


WRITES_FAIL = votes(20, of=200)
REFUSED = tuple(vote._replace(refused=1) for vote in GOOD)


@pytest.mark.parametrize(
    ("here", "there", "is_fast"),
    [
        pytest.param(GOOD, WRITES_FAIL, True, id="read-only standby"),
        pytest.param(GOOD, SLOW, False, id="only slow there"),
        pytest.param(GOOD, votes(4, of=4), False, id="only a stranger there"),
        pytest.param(GOOD, votes(8), False, id="scanners there"),
        pytest.param(votes(0, of=4) * 5, WRITES_FAIL, False, id="only a stranger here"),
        pytest.param(votes(6), WRITES_FAIL, False, id="still worse here"),
        pytest.param(SLOW, WRITES_FAIL, False, id="may still hang here"),
        pytest.param(REFUSED, WRITES_FAIL, False, id="only asked to log in here"),
    ],
)
def test_clients_return_fast_if_they_fail_there_but_not_here(here, there, is_fast):
    script = Script().move(FAILED)
    assert (rise(script, here, there, needs_outage=True) == 10) is is_fast


def test_a_fast_return_goes_on_when_few_clients_are_left_to_fail_there():
    script = Script().move(FAILED)
    assert [rise(script, GOOD, there) for there in (WRITES_FAIL, votes(1))] == [10, 10]


def test_the_reason_of_a_fast_return_does_not_claim_that_requests_still_fail():
    script = Script().move(FAILED)
    assert [rise(script, GOOD, there) for there in (WRITES_FAIL, votes(1))] == [10, 10]
    assert script.controller.reason == "it has recovered, and forwarded requests had failed"


def test_a_destination_gets_no_further_clients_while_they_return():
    script = Script().move(FAILED)
    script.run(10, FAILED, full={"b"})
    before = script.run(int(RETURN_S), GOOD).destinations["b"]
    assert script.run(3, GOOD).destinations["b"] == before < 1.0


def test_no_client_returns_fast_to_a_region_at_its_capacity():
    assert rise(Script().move(FAILED), GOOD, WRITES_FAIL, load=0.97) == 0


@pytest.mark.parametrize(("healthy_s", "points"), [(10, 1), (int(RELAPSE_S) + 10, 10)])
def test_the_return_after_a_relapse_is_slow(healthy_s, points):
    script = Script().move(FAILED)
    assert script.run(healthy_s, GOOD, {"b": WRITES_FAIL}).phase is Phase.KEEPING
    script.move(FAILED).run(int(RELAPSE_S), FAILED, {"b": GOOD})
    assert rise(script, GOOD, WRITES_FAIL) == points


@pytest.mark.parametrize("had_trial", [False, True])
def test_the_return_from_an_overload_does_not_depend_on_an_earlier_fault(had_trial):
    script = Script()
    if had_trial:
        script.move(FAILED)
    assert script.run(100, GOOD).phase is Phase.KEEPING
    script.run(4, GOOD, load=2.0)
    assert script.run(2, FAILED).cause is SpilloverCause.ERRORS
    assert rise(script, GOOD, WRITES_FAIL) == 1


def test_a_full_region_is_not_tried():
    assert list(Script(b=0.0, c=0.0).run(5, FAILED, full={"b"}).destinations) == ["c"]


def test_a_destination_that_was_full_gets_fewer_clients_afterwards():
    script = Script().move(FAILED)
    before = script.controller.weight
    controller = script.run(3, FAILED, {"b": GOOD}, full={"b"})
    assert controller.weight >= before
    assert controller.destinations["b"] == pytest.approx(0.64)


def test_clients_are_shown_as_returning_once_the_share_has_risen_for_a_while():
    script = Script().move(FAILED)
    script.run(20, FAILED)
    assert script.run(int(RETURN_S) - 1, GOOD).cause is SpilloverCause.ERRORS
    assert script.run(1, GOOD).cause is SpilloverCause.RETURNING


def test_a_region_above_its_capacity_sheds_in_steps_and_takes_clients_back_well_below_it():
    script = Script()
    weights = [script.run(1, GOOD, load=2.0).weight for _ in range(6)]
    assert weights == [1.0, 1.0, 1.0, 0.5, 0.5, 0.25]
    assert script.run(5, GOOD, load=0.97).weight == 0.25
    controller = script.run(20, GOOD, load=0.9)
    assert (controller.weight, controller.cause) == (pytest.approx(0.45), SpilloverCause.CAPACITY)


def test_a_destination_that_fails_loses_clients_in_steps_and_regains_them_slowly():
    script = Script().move(FAILED)
    weights = [script.run(1, FAILED, {"b": FAILED}).destinations["b"] for _ in range(3)]
    assert weights == pytest.approx([0.8, 0.8, 0.64])
    assert script.run(10, FAILED, {"b": GOOD}).destinations["b"] == pytest.approx(0.74)


@pytest.mark.parametrize(
    ("here", "moved", "keeps"),
    [
        (FAILED, votes(24), True),
        (FAILED, votes(32), False),
        (GOOD, votes(8, is_slow=True), True),
        (GOOD, votes(12, is_slow=True), False),
        (GOOD, votes(8), False),
        (GOOD, votes(4, of=4), True),
    ],
)
def test_a_destination_loses_clients_if_it_is_much_worse_or_as_overloaded(here, moved, keeps):
    script = Script().move(FAILED)
    assert (script.run(1, here, {"b": moved}).destinations["b"] == 1.0) is keeps


def test_dns_takes_no_clients_to_a_region_that_has_no_room_for_them():
    script = Script().move(FAILED)
    assert script.run(int(DNS_LAG_S) + 20, FAILED, {"b": FAILED}).dns_weight == 1.0


# A pool that has had one client

ONE_FAILS = (Vote(0, 10, 10, 0, 10, failed_path=b"/"),)
ONE_IS_SERVED = (Vote(0, 10, 0, 0, 0, good_path=b"/"),)


def sample_of(votes):
    return RequestSample(RequestGroup("www", "web"), RequestCounts(), 0, votes)


@pytest.fixture
def small():
    history = OutcomeHistory()
    history.add(sample_of(ONE_IS_SERVED), 0.0)
    return {"history": history, "needs_outage": True}


def test_a_client_that_arrives_in_a_small_outage_is_forwarded_once_it_has_failed(small):
    here = (*ONE_FAILS, Vote(1, 1, 1, 0, 1), Vote(2, 1, 0, 0, 0))
    assert Script().run(15, here, {"b": ONE_IS_SERVED}, **small).only_networks == {0, 1}


def test_the_move_of_a_stranger_ends_when_real_clients_are_served(small):
    script = Script()
    assert script.run(15, ONE_FAILS, {"b": ONE_IS_SERVED}, **small).phase is Phase.MOVING
    small["history"].add(sample_of(GOOD), script.now)
    assert script.run(1, ONE_FAILS + GOOD, **small).phase is Phase.KEEPING


@pytest.mark.parametrize("there", [ONE_FAILS, ONE_IS_SERVED, ()], ids=["lost", "won", "open"])
def test_the_trial_of_a_stranger_does_not_delay_a_large_outage(small, there):
    script = Script()
    script.run(15, ONE_FAILS, {"b": there}, **small)
    small["history"].add(sample_of(GOOD), script.now)
    controller = script.run(15, FAILED, {"b": GOOD[1:]}, **small)
    assert (controller.phase, controller.only_networks) == (Phase.MOVING, set())


def test_a_client_that_returns_too_early_leaves_again(small):
    other = Vote(1, 1, 0, 0, 0, good_path=b"/")
    small["history"].add(sample_of([other]), 0.0)
    script = Script()
    script.run(15, (*ONE_FAILS, ONE_FAILS[0]._replace(network=1)), {"b": ONE_IS_SERVED}, **small)
    risen = script.run(30, (other,), **small).weight
    assert script.run(3, (*ONE_FAILS, other), **small).weight < risen / 2


def test_a_later_client_keeps_the_move_going_when_the_first_has_left(small):
    script = Script()
    script.run(15, ONE_FAILS, {"b": ONE_IS_SERVED}, **small)
    small["history"].add(sample_of([ONE_IS_SERVED[0]._replace(network=1)]), script.now)
    assert script.run(20, (ONE_FAILS[0]._replace(network=1),), **small).weight == 0


@pytest.mark.parametrize("load", [0.97, 2.0])
def test_a_move_for_capacity_does_not_hide_a_small_outage(small, load):
    script = Script()
    assert script.run(4, ONE_IS_SERVED, load=1.1, **small).cause is SpilloverCause.CAPACITY
    controller = script.run(20, ONE_FAILS, {"b": ONE_IS_SERVED}, load=load, **small)
    assert (controller.cause, controller.weight) == (SpilloverCause.ERRORS, 0)


def test_a_client_that_fails_everywhere_neither_keeps_another_here_nor_away(small):
    fails, is_served = (one[0]._replace(network=1) for one in (ONE_FAILS, ONE_IS_SERVED))
    small["history"].add(sample_of([is_served]), 0.0)
    script = Script()
    controller = script.run(15, (*ONE_FAILS, fails), {"b": (*ONE_FAILS, is_served)}, **small)
    assert (controller.phase, controller.only_networks) == (Phase.MOVING, {0, 1})
    assert script.run(1, (*ONE_FAILS, is_served), **small).only_networks == {0}


def test_a_lower_min_networks_moves_a_client_although_a_monitor_is_served(small):
    here = (*ONE_FAILS, Vote(1, 1, 0, 0, 0))
    rule = OutageRule(min_networks=1)
    controller = Script().run(15, here, {"b": ONE_IS_SERVED}, rule=rule, **small)
    assert (controller.phase, controller.only_networks) == (Phase.MOVING, {0})
    assert Script().run(15, ONE_FAILS, rule=rule, dns_ttl_s=10.0, **small).dns_weight < 1


def test_a_small_outage_never_moves_clients_by_dns(small):
    assert Script().run(60, ONE_FAILS, dns_ttl_s=10.0, **small).dns_weight == 1.0


# Why clients stay


@pytest.mark.parametrize(
    ("seconds", "here", "evidence", "stay"),
    [
        (5, FAILED, {}, Stay(StayReason.TOO_SHORT)),
        (5, ONE_FAILS, {}, Stay(StayReason.TOO_SHORT)),
        (20, votes(6), {}, Stay(StayReason.FEW_ERRORS)),
        (20, (ONE_FAILS[0]._replace(network=7), *ONE_IS_SERVED), {}, Stay(StayReason.FEW_NETWORKS)),
        (20, (ONE_FAILS[0]._replace(failed_path=b"/x"),), {}, Stay(StayReason.BROKEN_URL)),
        (20, ONE_FAILS, {"dns_ttl_s": 10}, Stay(StayReason.FEW_NETWORKS)),
        (20, votes(5, of=20), {}, Stay(StayReason.UNCLEAR)),
        (20, votes(25, of=100), {"dns_ttl_s": 10}, Stay(StayReason.DNS_ONLY)),
        (20, FAILED, {"full": {"b"}}, Stay(StayReason.FULL, "b")),
        (20, FAILED, {}, Stay(StayReason.TRIAL_RUNNING)),
        (20, FAILED, {"moved": {"b": FAILED}}, Stay(StayReason.NO_BETTER, "b", 1.0, 72)),
        (
            50,
            votes(16),
            {"moved": {"b": votes(1, of=5)}},
            Stay(StayReason.TRIAL_LOST, "b", 0.2, 101),
        ),
        (80, ONE_FAILS, {}, Stay(StayReason.NOT_FORWARDED, "b", next_trial_at=131)),
        (20, FAILED, {"moved": {"b": GOOD}}, None),
    ],
)
def test_the_controller_says_why_it_moves_nobody(small, seconds, here, evidence, stay):
    script = Script()
    script.run(seconds, here, **evidence, **small)
    assert script.stay == stay


def test_no_trial_is_announced_while_the_other_region_reports_the_same_errors():
    script = Script(b=0.31, c=0.5)
    script.run(20, votes(12))
    assert script.stay == Stay(StayReason.NO_BETTER, "b", 0.31)

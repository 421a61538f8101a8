"""An outage is a fifth of the requests failing for ten seconds, in at least five networks."""

import random

import pytest

from gslb.health.passive.outage import TOTAL_S, LargeOutage, OutageDetector, SmallOutage
from gslb.health.passive.outcome_history import CLIENT_S, CLIENTS_MAX, OutcomeHistory
from gslb.health.passive.path_history import PathHistory
from gslb.health.passive.sample_window import SampleWindow
from gslb.health.passive.samples import RequestGroup, Vote
from gslb.health.passive.stay import StayReason
from gslb.health.passive.tally import VoteTally
from gslb.model.steering import DEFAULT_OUTAGE_RULE, OutageRule

OUTAGE_S = DEFAULT_OUTAGE_RULE.for_s


def first_outage_s(
    errors, *, requests_per_s=30, networks=60, scanners=0, is_slow=False, rule=DEFAULT_OUTAGE_RULE
):
    """Return the first second with an outage, or None. `errors` has the error rate of each second."""
    chance = random.Random(1)
    window = SampleWindow()
    detector = OutageDetector()
    for now, error_rate in enumerate(errors):
        tally = VoteTally()
        add_bad = tally.add_slow if is_slow else tally.add_failure
        for network in chance.choices(range(networks), k=requests_per_s):
            (add_bad if chance.random() < error_rate else tally.add_good)(network, b"/")
        for network in range(networks, networks + scanners):
            tally.add_failure(network, b"/")
        window.add(tally.sample(RequestGroup("www", "web")), now)
        window.expire(now)
        if not isinstance(detector.update(window, rule, OutcomeHistory(), 1.0, now), StayReason):
            return now
    return None


CALM = [0.0] * 30


@pytest.mark.parametrize(
    ("error_rate", "traffic", "within_s"),
    [
        (1.0, {}, OUTAGE_S),
        (0.25, {}, 60),
        (1.0, {"requests_per_s": 1}, 30),
        (1.0, {"networks": 5}, OUTAGE_S),
        (1.0, {"requests_per_s": 5, "scanners": 4}, 15),
    ],
)
def test_lasting_failures_are_an_outage(error_rate, traffic, within_s):
    began_s = first_outage_s(CALM + [error_rate] * 120, **traffic) - len(CALM)
    assert OUTAGE_S - 1 <= began_s <= within_s


def test_one_good_second_takes_back_only_one_bad_second():
    # A score covers two seconds, so only the second of those without errors counts as good.
    errors = [1.0] * 7 + [0.0] * 2 + [1.0] * 7
    assert first_outage_s(CALM + errors, requests_per_s=300, networks=600) == len(CALM) + 11


@pytest.mark.parametrize(
    ("errors", "traffic"),
    [
        ([0.15] * 600, {}),
        ([1.0] * 60, {"is_slow": True}),
        ([1.0] * 60, {"networks": 4}),
        (([1.0] * 7 + CALM) * 3, {}),
        (([1.0] * 3 + [0.0] * 7) * 10, {}),
        ([1.0] * 7 + CALM, {"requests_per_s": 1}),
        ([1.0] * 6 + CALM, {"requests_per_s": 5, "scanners": 4}),
    ],
    ids=[
        "below the threshold",
        "slow",
        "four strangers",
        "deployments",
        "a rolling deployment",
        "a deployment at night",
        "a deployment beside scanners",
    ],
)
def test_everyday_errors_are_none(errors, traffic):
    assert first_outage_s(CALM + errors, **traffic) is None


@pytest.mark.parametrize(
    ("rule", "error_rate", "networks", "began_s"),
    [
        (OutageRule(for_s=30), 1.0, 60, 29),
        (OutageRule(error_rate=0.6), 0.4, 60, None),
        (OutageRule(min_networks=2), 1.0, 2, 9),
        (OutageRule(min_networks=8), 1.0, 7, None),
    ],
)
def test_a_service_sets_its_own_limits(rule, error_rate, networks, began_s):
    assert first_outage_s([error_rate] * 60, networks=networks, rule=rule) == began_s


# Fewer than five networks


class Offices:
    """Networks that have been served, and then send one request a second each."""

    def __init__(self, *networks):
        self.window = SampleWindow()
        self.known = OutcomeHistory()
        self.detector = OutageDetector()
        self.now = 0
        self.run(1, served=networks)

    def run(self, seconds, *, served=(), failing=(), path=b"/"):
        """Return the networks of the outage in the last second, or None."""
        for _ in range(int(seconds)):
            self.now += 1
            tally = VoteTally()
            for network in served:
                tally.add_good(network, b"/")
            for network in failing:
                tally.add_failure(network, path)
            sample = tally.sample(RequestGroup("www", "web"))
            self.window.add(sample, self.now)
            self.window.expire(self.now)
            self.known.add(sample, self.now)
            self.finding = self.detector.update(
                self.window, OutageRule(), self.known, 1.0, self.now
            )
        return self.finding.clients if isinstance(self.finding, SmallOutage) else None


def test_the_failure_of_all_clients_is_an_outage_in_which_scanners_have_no_part():
    assert Offices(1, 2, 3).run(OUTAGE_S, failing=(1, 2, 3, 98, 99)) == {1, 2, 3}


def test_failures_are_no_outage_while_another_client_is_served():
    assert Offices(1, 2, 3).run(100, failing=(1, 2), served=(3,)) is None


@pytest.mark.parametrize("visitors", [1, CLIENTS_MAX - 1])
def test_silent_clients_only_delay_an_outage_in_which_nobody_is_served(visitors):
    offices = Offices(*range(1 + visitors))
    assert offices.run(TOTAL_S, failing=(0,)) is None
    assert offices.run(10, failing=(0,)) == {0}


def test_a_client_that_returns_in_the_morning_is_known_and_the_others_do_not_count():
    offices = Offices(1, 2)
    offices.now += 50 * CLIENT_S
    assert offices.run(OUTAGE_S, failing=(1,)) == {1}


def test_a_client_with_a_new_address_counts_once_nobody_has_been_served_for_a_while():
    offices = Offices(1)
    assert offices.run(TOTAL_S, failing=(2,)) is None
    assert offices.run(15, failing=(2,)) == {2}


@pytest.mark.parametrize(
    ("served", "failing", "reason"),
    [
        ((1, 2) * 7, (1, 2) * 2, StayReason.UNCLEAR),
        ((2,) * 9, (1, 2), StayReason.FEW_NETWORKS),
        ((1, 2) * 9, (1, 2), StayReason.FEW_ERRORS),
    ],
)
def test_lasting_errors_that_are_no_outage_get_the_true_reason(served, failing, reason):
    offices = Offices(1, 2)
    offices.run(30, served=served, failing=failing)
    assert offices.finding is reason


def test_a_page_that_has_never_worked_is_no_outage():
    assert Offices(1).run(100, failing=(1,), path=b"/report") is None


def test_a_page_that_has_never_worked_does_not_turn_a_deployment_into_an_outage():
    offices = Offices(1)
    offices.run(100, failing=(1,), path=b"/report")
    assert offices.run(7, failing=(1,)) is None


def test_one_client_cannot_turn_the_deployment_of_the_others_into_an_outage():
    offices = Offices(1, 2, 9)
    offices.run(8, served=(1, 2), failing=(9,))
    assert offices.run(5, failing=(1, 2, 9)) is None
    assert not any(offices.run(1, served=(1, 2), failing=(9,)) for _ in range(20))


def test_the_only_known_client_does_not_hide_the_outage_of_many_new_ones():
    offices = Offices(1)
    offices.run(15, failing=range(1, 7))
    assert isinstance(offices.finding, LargeOutage)


def test_failures_before_a_pause_are_no_outage():
    offices = Offices(1)
    offices.run(7, failing=(1,))
    assert offices.run(5) is None


def test_only_immediate_errors_count_for_a_path_that_has_always_been_slow():
    known = PathHistory()
    known.add([Vote(1, 1, 1, 1, 0, slow_path=b"/poll")])
    abandoned = Vote(1, 0, 0, 0, 1, failed_path=b"/poll")
    refused = Vote(1, 1, 1, 0, 1, failed_path=b"/poll")
    assert [vote.failed for vote in known.without_broken_paths([abandoned, refused])] == [0, 1]

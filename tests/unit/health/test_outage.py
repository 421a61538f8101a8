"""An outage is a fifth of the requests failing for ten seconds, in at least five networks."""

import random

import pytest

from gslb.health.outage import OUTAGE_S, OutageDetector
from gslb.health.passive_checks import RequestGroup, SampleWindow, VoteTally


def first_outage_s(errors, *, requests_per_s=30, networks=60, scanners=0, is_slow=False):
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
        if detector.update(window, 1.0, now):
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
        "four networks",
        "deployments",
        "a rolling deployment",
        "a deployment at night",
        "a deployment beside scanners",
    ],
)
def test_everyday_errors_are_none(errors, traffic):
    assert first_outage_s(CALM + errors, **traffic) is None

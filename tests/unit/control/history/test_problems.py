"""Traffic is compared with an hour and a week ago. A whole calm week is silent; what is wrong is found at once."""

import math
import random

import pytest

from gslb.control.history.models import Unusual
from gslb.control.history.problems import (
    RegionTraffic,
    ServiceTraffic,
    find_unusual,
    unusual_traffic_problems,
)

MINUTE, HOUR, DAY = 60, 3600, 86_400
NODES = frozenset({"eu-west/a", "eu-west/b", "edge-1"})
# requests a second at noon, the usual p95, the share of clients
SERVICES = {
    "www": (400, 0.05, 0.5),
    "api": (60, 0.02, 0.3),
    "search": (8, 0.4, 0.8),
    "intranet": (2, 0.1, 0.6),
}
MAIL_AT = 9 * DAY + 10 * HOUR  # on the second Wednesday


def load(name, at_s):
    """Of a service at a time, 1 at noon: nights are quiet, and so are weekends; the intranet's clients work."""
    hour, day = at_s % DAY / HOUR, at_s // DAY % 7
    sun = 0.55 - 0.45 * math.cos((hour - 3) / 24 * 2 * math.pi)
    if name == "intranet":
        return sun if day < 5 and 7 <= hour < 19 else 0.02
    return sun * (0.6 if day >= 5 else 1.0)


def traffic(at_s, span_s, chance):
    """What a minute or an hour brings."""
    found = {}
    for name, usual in SERVICES.items():
        per_s, p95_s, share = usual
        rate, failed = per_s * load(name, at_s), 0.002
        answers = rate / 5
        since_mail = at_s - MAIL_AT
        # to the customers of one country
        if 0 <= since_mail < 5 * HOUR and name in {"www", "search"}:
            more = 9 * math.exp(-since_mail / HOUR)
            share = (share + more) / (1 + more)
            rate, answers, p95_s = rate * (1 + more), answers * (1 + more), p95_s * (1 + more / 6)
        deploy_s = (at_s - 11 * HOUR) % DAY
        if deploy_s < 4 * MINUTE and span_s == MINUTE:  # caches are cold, and some requests fail
            failed, p95_s = 0.08, p95_s * 6
        count = max(0, round(random_of(chance, rate * span_s)))
        bad = sum(chance.random() < failed for _ in range(min(count, 100))) / max(
            1, min(count, 100)
        )
        swing = 0.08 * math.cos(at_s / DAY * 2 * math.pi)  # other countries wake up
        found[name] = ServiceTraffic(
            count / span_s,
            bad,
            p95_s * chance.uniform(0.7, 1.4),
            share + swing,
            random_of(chance, answers * 60) / 60,
        )
    return RegionTraffic(NODES, found)


def random_of(chance, mean):
    return max(0.0, chance.gauss(mean, math.sqrt(mean) + 0.05 * mean))


def window(at_s, chance):
    """As the node asks: ten minutes now and an hour ago, and three hours a week ago (in the first week, a day ago)."""
    minutes = [
        [traffic(start - one * MINUTE, MINUTE, chance) for one in range(10)]
        for start in (at_s, at_s - HOUR)
    ]
    before = at_s - (7 * DAY if at_s >= 7 * DAY else DAY)
    hours = [
        traffic(before // HOUR * HOUR + (one + 0.5) * HOUR, HOUR, chance) for one in (-1, 0, 1)
    ]
    return *minutes, hours if at_s >= DAY else []


def test_nothing_is_unusual_in_two_calm_weeks_with_deploys_and_a_mail_to_all_customers():
    chance = random.Random(22)
    deploys = [
        day * DAY + 11 * HOUR + minutes * MINUTE
        for day in (0, 5, 8)
        for minutes in (1, 4, 9, 12, 64)
    ]
    times = [
        *range(2 * HOUR, 14 * DAY, 101 * MINUTE),
        *deploys,
        *range(MAIL_AT, MAIL_AT + 3 * HOUR, 9 * MINUTE),
    ]
    assert [
        (at_s / HOUR, found) for at_s in times if (found := find_unusual(*window(at_s, chance)))
    ] == []


CALM = ServiceTraffic(100.0, 0.002, 0.05, 0.6, 20.0)


@pytest.mark.parametrize(
    ("now", "what"),
    [
        (ServiceTraffic(100.0, 0.04, 0.05, 0.6, 20.0), "failed_share"),
        (ServiceTraffic(100.0, 0.002, 0.4, 0.6, 20.0), "p95_s"),
        (ServiceTraffic(5.0, 0.002, 0.05, 0.6, 20.0), "requests_per_s"),
        (ServiceTraffic(100.0, 0.002, 0.05, 0.2, 20.0), "client_share"),
        (ServiceTraffic(), "requests_per_s"),
        (ServiceTraffic(1000.0, 0.002, 0.05, 0.6, 200.0), ""),
        (ServiceTraffic(1000.0, 0.002, 0.05, 0.1, 200.0), ""),
        (CALM, ""),
    ],
)
def test_what_differs_clearly_is_found(now, what):
    def region(one):
        return RegionTraffic(NODES, {"www": one})

    minutes, calm = [region(now)] * 10, [region(CALM)] * 10
    found = find_unusual(minutes, calm, calm[:3])
    assert [one.metric for one in found] == ([what] if what else [])
    assert find_unusual(minutes, minutes, calm[:3]) == []  # for an hour already
    assert find_unusual(minutes, calm, minutes[:1] + calm[:2]) == []  # as each week
    assert len(find_unusual(minutes, calm, calm[:3], {"www"})) == (what == "failed_share")
    early = find_unusual(minutes, calm, [])  # nothing older is known
    assert len(early) == (what in {"failed_share", "p95_s"})


def test_a_node_that_is_not_heard_may_still_have_clients():
    calm = [RegionTraffic(NODES, {"www": CALM})] * 10
    left = [
        RegionTraffic(frozenset({"eu-west/a"}), {"www": ServiceTraffic(10.0, 0.002, 0.05)})
    ] * 10
    assert find_unusual(left, calm, calm[:1]) == []


def test_a_region_has_one_problem():
    found = [Unusual(f"s{number}", "failed_share", 0.08, 0.001, 0.002) for number in range(5)]
    found[1] = Unusual("www", "requests_per_s", 12.0, 240.0, None)
    (problem,) = unusual_traffic_problems("eu-west", found)
    assert problem.text.startswith(
        "8.0% of the requests to s0 in eu-west fail, an hour ago 0.1%, a week ago 0.2%; "
        "www in eu-west gets 12 requests/s, an hour ago 240; "
    )
    assert problem.text.endswith("; and 2 more")

"""Which series of DNS answers count as rotating."""

import random

import pytest

from gslb.control.balancing.servers.rotation import Rotation

POOL = frozenset(map(str, range(12)))


def verdicts(answers, interval_s):
    rotation = Rotation()
    for number, answer in enumerate(answers):
        rotation.observe(frozenset(answer), number * interval_s)
        yield rotation.since is not None


@pytest.mark.parametrize("interval_s", [1, 60, 300])
@pytest.mark.parametrize("count", [9, 30, 200])
def test_eight_random_records_rotate_until_the_answers_are_complete(count, interval_s):
    pool = list(map(str, range(count)))
    choose = random.Random(1).sample
    found = list(verdicts([*(choose(pool, 8) for _ in range(200)), *[pool] * 62], interval_s))
    assert all(found[60:200])
    assert not found[-1]


IN_PLACE = [POOL - {server} for server in sorted(POOL)]  # one returns as the next one leaves
ORDINARY = {
    "a deployment, its rollback and the fix": [POOL, *IN_PLACE * 3, POOL],
    "many deployments with pauses": [*[POOL] * 70, *IN_PLACE] * 10,
    "new addresses": [set(map(str, range(first, first + 12))) for first in range(300)],
    "a crash loop": [POOL, POOL - {"0"}] * 100,
    "blue and green": [*[{"blue"}] * 70, *[{"green"}] * 70] * 10,
}


@pytest.mark.parametrize("interval_s", [1, 30])
@pytest.mark.parametrize("case", ORDINARY)
def test_ordinary_changes_do_not_rotate(case, interval_s):
    assert not any(verdicts(ORDINARY[case], interval_s))

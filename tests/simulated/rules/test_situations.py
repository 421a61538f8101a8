"""Each row of situations.txt ends as it should, and as its page in the documents says."""

from dataclasses import asdict

import pytest

from tests.simulation import disturbances
from tests.simulation.disturbance_player import play
from tests.simulation.disturbances import LATE_STARTS, Fault
from tests.simulation.invariants import check, no_exceptions
from tests.simulation.promises import ABOUT_WRITES
from tests.simulation.situations import (
    SITUATIONS,
    answered_share,
    control_of,
    generate,
    is_expected,
    mistakes,
    result_of,
)
from tests.simulation.situations_page import PAGE, agree, cells_of, published, render

# `make check` plays these: one row in each direction for each rule.
RULES = {"db": 19, "stream": 19, "install": 36}


def played(new_cluster, scenario):
    return play(scenario, new_cluster(scenario.seed, **asdict(scenario.topology)))


def with_marks(name):
    marks = [pytest.mark.rule(RULES[name])] if name in RULES else []
    return pytest.param(name, marks=marks)


@pytest.mark.parametrize("name", [*map(with_marks, SITUATIONS)])
def test_a_situation_ends_as_it_should(new_cluster, name):
    row = SITUATIONS[name]
    trace = played(new_cluster, row.scenario)
    if row.known:
        assert mistakes(row, trace), "it is cured: remove its reason"
        assert (
            check((no_exceptions, *ABOUT_WRITES), disturbances.terms_of(row.scenario), trace) == []
        )
    else:
        assert mistakes(row, trace) == []
    cells = cells_of(row.scenario, result_of(row.scenario, trace))
    assert agree(published()[name], cells), f"run `make situations ROWS={name}`"


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, row in SITUATIONS.items() if control_of(row)])
def test_a_verdict_follows_from_what_users_get_if_gslb_does_nothing(new_cluster, name):
    row = SITUATIONS[name]
    control = control_of(row)
    assert is_expected(row, answered_share(control, played(new_cluster, control)))


def test_each_marked_row_exists():
    assert RULES.keys() <= SITUATIONS.keys()


def test_the_page_has_all_rows_and_their_sentences():
    results = published()
    assert list(results) == list(SITUATIONS), "run `make situations`"
    assert render(results) == PAGE.read_text(), "run `make situations`"


def test_the_page_marks_each_row_that_goes_wrong_as_a_known_limit():
    limits = [line for line in PAGE.read_text().splitlines() if "**Known limit:**" in line]
    named = {name for name in SITUATIONS for line in limits if line.startswith(f"| `{name}` |")}
    assert named == {name for name, row in SITUATIONS.items() if row.known}


@pytest.mark.parametrize(
    ("new", "is_the_same"),
    [
        (["after 15 s", "70"], True),
        (["after 20 s", "60"], False),
        (["after 14 s", "80"], False),
        (["no", "60"], False),
        (["one, after 14 s", "60"], False),
    ],
)
def test_chance_alone_does_not_change_the_page(new, is_the_same):
    assert agree(["after 14 s", "60"], new) is is_the_same


def test_a_search_draws_all_rows_but_the_known_ones_in_other_clusters():
    rows = [row for row in SITUATIONS.values() if not row.known]
    scenarios = [*map(generate, range(len(rows)))]
    for row, scenario in zip(rows, scenarios, strict=True):
        assert disturbances.parse(str(scenario)) == scenario
        assert (scenario.fault, scenario.is_served) == (row.scenario.fault, row.scenario.is_served)
    served = [one for one in scenarios if disturbances.terms_of(one).served]
    assert {one.fault for one in served} == {Fault.SLOW, Fault.LINK, *LATE_STARTS} - {
        Fault.FIREWALL
    }
    assert {one.nodes for one in served} == {1, 2}
    assert {one.manual for one in served} == {False, True}

"""The words for why clients stay, from the rows that another node reports."""

import pytest

from gslb.control.problems.stays import StayRow, stay_notes
from gslb.health.passive.stay import StayReason
from tests.support.config.config_files import loaded

NOW = 1000
ROW = StayRow("www.example.com", "web", StayReason.NO_BETTER, "west", 0.31, NOW + 40)


@pytest.fixture(scope="module")
def config(tmp_path_factory):
    return loaded(tmp_path_factory.mktemp("config"))


def texts(config, row, now=NOW):
    return [note.text for note in stay_notes({"east/a": [row]}, config, now)]


def test_the_time_until_the_next_trial_counts_down(config):
    reason = "Clients stay in east: west fails, too (31 % at the servers when last measured)."
    remedy = "`gslb drain east` moves the clients of all services"
    assert texts(config, ROW) == [f"{reason} The next trial is in 40 s. {remedy}"]
    assert texts(config, ROW, NOW + 41) == [f"{reason} {remedy}"]


def test_the_node_is_named_if_its_region_has_several(config):
    [note] = stay_notes({"east/a": [], "east/b": [ROW]}, config, NOW)
    assert note.text.startswith("Clients stay at east/b: ")


@pytest.mark.parametrize("reason", StayReason)
def test_each_reason_has_words_and_a_command_if_there_is_another_region(config, reason):
    [text] = texts(config, ROW._replace(reason=reason))
    assert ("gslb drain" in text) is (reason is not StayReason.NO_REGION)


@pytest.mark.parametrize("field", ["service", "pool", "other"])
def test_a_row_with_an_unknown_name_is_not_shown(config, field):
    assert texts(config, ROW._replace(**{field: "`rm -r /`"})) == []


@pytest.mark.parametrize(
    ("reason", "command"),
    [
        (StayReason.SPILLOVER_OFF, "gslb drain east"),
        (StayReason.NO_BETTER, None),
        (StayReason.FULL, None),
        (StayReason.NO_REGION, None),
    ],
)
def test_a_move_is_the_remedy_only_if_it_would_help(config, reason, command):
    [note] = stay_notes({"east/a": [ROW._replace(reason=reason)]}, config, NOW)
    assert (note.remedy and note.remedy.command) == command

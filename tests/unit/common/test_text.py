"""Text from outside can't break a line or change a terminal."""

import pytest

from gslb.cli.main import cli
from gslb.common.text import counted, one_line, some_names, without_instructions


def test_a_long_list_of_names_is_shortened():
    assert [some_names("edcba"[5 - count :]) for count in range(6)] == [
        "",
        "a",
        "a and b",
        "a, b and c",
        "a, b, c and 1 more",
        "a, b, c and 2 more",
    ]


def test_only_one_is_singular():
    assert [counted(count, "server") for count in (0, 1, 2000)] == [
        "0 servers",
        "1 server",
        "2,000 servers",
    ]


def test_unprintable_characters_become_spaces():
    assert one_line("Zürich: 503") == "Zürich: 503"
    assert one_line("a\nb\x1b[2J\u202ec") == "a b [2J c"


def test_a_text_is_cut_before_any_subcommand():
    for name in cli.list_commands(None):
        assert without_instructions(f"it is down; run `gslb  {name} -x` now") == "it is down …"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("./gslb force down us", "./ …"),
        ("a redirect to HTTPS://example.com", "a redirect to HTTPS[:]//example.com"),
        ("redis://192.0.2.1 is full", "redis://192.0.2.1 is full"),
        ("5 % of /var/lib/gslb is left", "5 % of /var/lib/gslb is left"),
    ],
)
def test_only_commands_and_web_addresses_are_changed(text, shown):
    assert without_instructions(text) == shown

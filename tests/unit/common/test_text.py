"""Text from outside can't break a line or change a terminal."""

import pytest

from gslb.common.text import Untrusted, counted, one_line, percent, quoted, some_names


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


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("", ""),
        ("*.example.com@eu-west", "*.example.com@eu-west"),
        ("web/[2001:db8::1]:80", "web/[2001:db8::1]:80"),
        ("gslb --node x status", '"gslb --node x status"'),
        ("gslb\u2800status", '"gslb\u2800status"'),
        ("https://example.com", '"https://example.com"'),
        ("$(reboot)", '"$(reboot)"'),
        ('"down". Next: "a”\n', "\"'down'. Next: 'a' \""),
    ],
)
def test_everything_but_a_name_is_quoted_once(text, shown):
    assert quoted(text) == quoted(shown) == shown


@pytest.mark.parametrize("template", ["{}", "{!s}", "{!r}"])
def test_untrusted_text_is_always_formatted_in_quotation_marks(template):
    assert template.format(Untrusted("/a")) == '"/a"'
    assert template.format(Untrusted('/a"\n”b')) == "\"/a' 'b\""


def test_untrusted_text_cannot_be_added_to_a_message():
    with pytest.raises(TypeError):
        _ = "for " + Untrusted("/a")
    with pytest.raises(TypeError):
        ", ".join([Untrusted("/a")])


def test_a_small_share_is_not_shown_as_zero():
    assert [percent(share) for share in (0.04, 0.0003, 1e-7)] == [
        "4 %",
        "0.03 %",
        "less than 0.001 %",
    ]

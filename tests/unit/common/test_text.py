"""Text from outside can't break a line or change a terminal."""

from gslb.common.text import one_line


def test_unprintable_characters_become_spaces():
    assert one_line("Zürich: 503") == "Zürich: 503"
    assert one_line("a\nb\x1b[2J\u202ec") == "a b [2J c"

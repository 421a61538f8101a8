"""Examples of patterns, with RE2 as the reference."""

import itertools
import random

import pytest

from gslb.common.pattern_examples import example, group_spans
from gslb.common.patterns import compile_pattern


def matches(pattern, text):
    return compile_pattern(pattern).fullmatch(text.encode()) is not None


@pytest.mark.parametrize(
    "pattern",
    [
        r"^/v[0-9]+/(admin|root)$",
        r"/[0-9a-f]{8}-\d{2,}(?:x{0,3})?",
        r"/(?P<id>[[:alpha:]]+?)\.\x41[^/]*",
        r"/\Qa.b(\E%2A\%41[%]",
        r"(?i)/ADMIN(?-i:Z)",
        r"/a{,2}",
        r".*a.{20}",
    ],
)
def test_an_example_matches_its_pattern(pattern):
    assert matches(pattern, example((pattern,)))


@pytest.mark.parametrize(
    ("matching", "avoiding", "expected"),
    [
        (("/admin/.+", r".*[a-z]\.php"), (), "/admin/x.php"),
        (("/a/[^/]+/c", "/a/b/.*"), (), "/a/b/c"),
        (("/a.*", "/b.*"), (), None),
        (("/[a-c]",), ("/a", "/b"), "/c"),
        (("/(a|b)+",), ("/[ab]*",), None),
        (("(?i)/a",), ("/a",), "/A"),
    ],
)
def test_the_shortest_text_in_some_patterns_and_not_in_others(matching, avoiding, expected):
    assert example(matching, avoiding) == expected


def random_pattern(generator, depth=2):
    atoms = ["a", "b", "[ab]", "[^a]"]
    if depth:
        atoms.append(f"({random_pattern(generator, depth - 1)}|{random_pattern(generator, 0)})")
    repeats = "", "", "*", "+", "?", "{2}", "{0,2}"
    parts = range(generator.randint(1, 2))
    return "".join(generator.choice(atoms) + generator.choice(repeats) for _ in parts)


def test_an_example_is_found_whenever_a_short_one_exists():
    generator = random.Random(1)
    texts = ["".join(one) for size in range(4) for one in itertools.product("abx", repeat=size)]
    for _ in range(200):
        first, second, other = (random_pattern(generator) for _ in range(3))
        found = example((first, second), (other,))
        fitting = [
            text
            for text in (*texts, *[found] * (found is not None))
            if matches(first, text) and matches(second, text) and not matches(other, text)
        ]
        assert (found in fitting) if fitting else found is None, (first, second, other)


def test_a_search_that_would_take_too_long_ends():
    assert example((".*a.{30}",), (".*a.{30}",)) is None


def test_the_spans_of_numbered_groups():
    pattern = r"/(?:v1)/(a(b)?)[(]\((?P<rest>.*)"
    assert [pattern[start:end] for start, end in group_spans(pattern)] == ["a(b)?", "b", ".*"]

import re
from fnmatch import fnmatchcase

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.common.patterns import (
    GLOBS_MAX,
    PATTERN_CHARACTERS_MAX,
    PatternSet,
    compile_pattern,
    covering_globs,
    glob_pattern,
    is_glob,
)


@pytest.mark.parametrize(
    ("glob", "path", "fits"),
    [
        ("/v*/photo", "/v1/photo", True),
        ("/v*/photo", "/v/photo", True),
        ("/v*/photo", "/v1/x/photo", False),
        ("/**/photo", "/a/b/photo", True),
        ("/**.png", "/a/b.png", True),
        ("/a.c*/x", "/abc/x", False),
        ("/*.png", "/a.png", True),
        ("/*.png", "/a/b.png", False),
        ("/users/*/admin/*", "/users/a/admin/b/c", True),
        ("/users/*/admin/*", "/users/a/b/admin/c", False),
        ("/[a]*x", "/[a]yx", True),
    ],
)
def test_globs(glob, path, fits):
    assert bool(compile_pattern(glob_pattern(glob)).fullmatch(path.encode())) is fits
    assert bool(PatternSet([glob_pattern(glob)]).matching(path.encode())) is fits


@pytest.mark.parametrize(
    ("path", "glob"), [("/a*", False), ("*", False), ("/a", False), ("/a*b", True), ("/**", True)]
)
def test_what_is_a_glob(path, glob):
    assert is_glob(path) is glob


GLOBS = st.text("ab/*.", min_size=1, max_size=8).map(
    lambda text: "/" + re.sub(r"\*{3,}", "**", text)
)


@given(GLOBS, st.text("ab/.", max_size=8).map("/".__add__))
def test_globs_as_a_slow_matcher_reads_them(glob, path):
    def fits(pattern: str, rest: str) -> bool:
        if not pattern:
            return not rest
        if pattern == "/*":  # at the end, it matches everything below
            return rest.startswith("/")
        if pattern.startswith("**"):
            return any(fits(pattern[2:], rest[at:]) for at in range(len(rest) + 1))
        if pattern[0] == "*":
            end = rest.find("/") if "/" in rest else len(rest)
            return any(fits(pattern[1:], rest[at:]) for at in range(end + 1))
        return rest[:1] == pattern[0] and fits(pattern[1:], rest[1:])

    assert bool(compile_pattern(glob_pattern(glob)).fullmatch(path.encode())) is fits(glob, path)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("(a", "missing )"),
        (r"(a)\1", "invalid escape"),
        ("(?=a)", "invalid perl operator"),
        ("x" * (PATTERN_CHARACTERS_MAX + 1), "longer than"),
        ("caf\xe9", "printable ASCII"),
        ("a\nb", "printable ASCII"),
        ("(((a{1,50}){1,50}){1,50})", "RE2 rejects"),
    ],
)
def test_invalid_or_unsupported_regex_is_rejected(text, message):
    with pytest.raises(ValueError, match=re.escape(message)):
        compile_pattern(text)
    with pytest.raises(ValueError, match=re.escape(message)):
        PatternSet([text])


def test_a_pattern_that_would_hold_a_backtracking_engine():
    pattern = compile_pattern("(a+)+b")
    assert pattern.fullmatch(b"a" * 8_000) is None


def test_a_set_matches_all_that_fit():
    patterns = PatternSet(["/a.*", "/.*b", "/c"])
    assert sorted(patterns.matching(b"/a/b")) == [0, 1]
    assert list(patterns.matching(b"/c")) == [2]
    assert list(patterns.matching(b"/d")) == []


@pytest.mark.slow
def test_a_set_is_bounded():
    with pytest.raises(ValueError, match="need more than 16 MiB"):
        PatternSet([f"/{number}(a{{1,400}}b?){{1,2}}" for number in range(200)])


@pytest.mark.parametrize(
    ("pattern", "globs"),
    [
        ("^/v[0-9]+/.*$", {"/v*/*"}),
        ("/ab?|/c", {"/a", "/ab", "/c"}),
        (r"(?i).*\.(?:php|(?P<name>cgi))", {"*.php", "*.cgi"}),
        (r"/[]|[:alpha:]\]]a\x41b\p{L}c\101d%20e{2,}", {"/*a*b*c*d**"}),
        (r"\Q(\E", {"*"}),
    ],
)
def test_the_globs_of_a_pattern_keep_its_literal_text(pattern, globs):
    compile_pattern(pattern)
    assert covering_globs(pattern) == globs


def test_combinations_of_alternatives_are_bounded():
    assert len(covering_globs("(a|b)" * 100)) == GLOBS_MAX


PATTERNS = st.recursive(
    st.sampled_from(["a", "b/", ".", r"\.", r"\|", r"\d", "[a|)]", r"\x41"]),
    lambda inner: st.builds(
        str.format,
        st.sampled_from(["{}{}", "{}|{}", "({})?{}", "(?:{})+?{}", "{}c{{0,2}}{}", "{}({})"]),
        inner,
        inner,
    ),
    max_leaves=6,
)


@given(PATTERNS, st.data())
def test_the_globs_of_a_pattern_cover_its_matches(pattern, data):
    text = data.draw(st.from_regex(re.compile(pattern, re.ASCII), fullmatch=True))
    assert any(fnmatchcase(text, glob) for glob in covering_globs(pattern))

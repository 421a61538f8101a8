"""Parsing YAML into values with line numbers.

The reference implementation is ruamel's safe loader.
"""

import gc
import io
import tracemalloc

import pytest
import yaml as pyyaml
from hypothesis import assume, given
from hypothesis import strategies as st
from ruamel.yaml import YAML
from ruamel.yaml.error import YAMLError
from ruamel.yaml.parser import Parser

from gslb.config.files.yaml_reader import (
    DEPTH_MAX,
    Document,
    compiled_events,
    dotted,
    new_pure_parser,
    read,
)
from gslb.config.yaml_tree import YamlMapping, YamlSequence
from tests.support.measuring.cpu_time import cpu_s


def parsed(text):
    document = read("f", text.encode())
    assert document.problems == []
    return document.tree


def print_errors(text):
    return [(problem.line, problem.message) for problem in read("f", text.encode()).problems]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        # truths of YAML 1.1 only
        ("NO", "NO"),
        ("no", "no"),
        ("on", "on"),
        ("y", "y"),
        ("yes", "yes"),
        ("true", True),
        ("True", True),
        ("FALSE", False),
        ("tRue", "tRue"),
        ("", None),
        ("~", None),
        ("null", None),
        ("NULL", None),
        ("nUll", "nUll"),
        ("1", 1),
        ("-1", -1),
        ("+1", 1),
        ("010", 10),
        ("0o10", 8),
        ("0x1F", 31),
        ("1_000", "1_000"),
        ("0b1", "0b1"),
        ("1.5", 1.5),
        ("-.5", -0.5),
        ("1e3", 1000.0),
        ("1.e+3", 1000.0),
        (".inf", ".inf"),
        (".nan", ".nan"),
        ("1e999", "1e999"),
        ("1:30", "1:30"),
        ("190:20:30", "190:20:30"),
        ("2024-01-01", "2024-01-01"),
        ("'1'", "1"),
        ('"true"', "true"),
        ("'it''s'", "it's"),
        ('"\\u00e9\\n"', "é\n"),
        ("a b  c", "a b  c"),
        ("|\n  x\n  y\n", "x\ny\n"),
        (">-\n  x\n  y", "x y"),
        ("[1, [a]]", [1, ["a"]]),
        ("{a: {b: 1}}", {"a": {"b": 1}}),
        ("! 1", 1),
        ("=", "="),
        ("1s", "1s"),
        ("20%", "20%"),
        ("http://x:1/", "http://x:1/"),
    ],
)
def test_scalars_follow_the_core_schema(text, value):
    actual = parsed(f"k: {text}")["k"]
    assert actual == value
    assert type(actual) in {type(value), YamlMapping, YamlSequence}


def test_keys_are_text_as_written():
    assert list(parsed("1: a\ntrue: b\nNO: c\n~: d\n0x1: e")) == ["1", "true", "NO", "~", "0x1"]


KEYS = st.text("abcdefghijklmnopqrstuvwxyz", min_size=1, max_size=8)
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(10**18), 10**18)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"])),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(KEYS, inner, max_size=4),
    max_leaves=20,
)
LAUGHS = "a: &a [x,x,x,x,x,x,x,x,x]\n" + "".join(
    f"{b}: &{b} [{','.join([f'*{a}'] * 9)}]\n" for a, b in zip("abcdefg", "bcdefgh", strict=True)
)


@given(st.dictionaries(KEYS, VALUES, min_size=1, max_size=4), st.booleans())
@pytest.mark.slow
def test_what_ruamel_writes_is_read_as_it_reads_it(tree, flow):
    yaml = YAML(typ="safe", pure=True)
    yaml.default_flow_style = flow
    text = io.StringIO()
    yaml.dump(tree, text)
    document = read("f", text.getvalue().encode())
    if not document.problems:  # deeper than anything here needs to be
        assert document.tree == yaml.load(text.getvalue())


TEXT = """\
a: 1
b:
  c: [x,
      y]
  d:
  - e: 2
    f: 3
  - g
"h": |
  text
i: &i {j: 4}
k: *i
"""


@pytest.mark.parametrize(
    ("path", "line"),
    [
        ((), 1),
        (("a",), 1),
        (("b",), 2),
        (("b", "c"), 3),
        (("b", "c", 0), 3),
        (("b", "c", 1), 4),
        (("b", "d"), 5),
        (("b", "d", 0), 6),
        (("b", "d", 0, "f"), 7),
        (("b", "d", 1), 8),
        (("h",), 9),
        (("i", "j"), 11),
        (("k",), 12),
        (("k", "j"), 11),
        (("b", "nowhere", "c"), 2),
        (("b", "d", 7), 5),
        (("b", "d", "e"), 5),
        (("nowhere",), 1),
        (("a", 0), 1),
    ],
)
def test_everything_knows_its_line(path, line):
    assert read("f", TEXT.encode()).line(*path) == line


def test_a_word_is_found_as_key_and_as_value():
    document = read("f", TEXT.encode())
    assert [document.line_of(key, "b") for key in ("y", "f", "g", "d", "nowhere")] == [
        4,
        7,
        8,
        5,
        2,
    ]


def test_what_is_taken_out_moves_the_lines_too():
    document = read("f", TEXT.encode())
    document.at("b", "d").remove_at(0)
    document.at("b").remove_at("c")
    assert document.tree["b"] == {"d": ["g"]}
    assert document.line("b", "d", 0) == 8
    assert document.holder("b", "c") == (document.tree, "b")


def test_a_mistake_that_follows_from_a_wrong_value_is_not_reported():
    document = Document("f", YamlMapping(1), invalid_paths=[("a", "b")])
    for path in (("a",), ("a", "b"), ("a", "b", 0)):
        document.add_at(path, "follows")
    document.add_at(("a", "c"), "does not")
    assert [problem.message for problem in document.problems] == ["does not"]


def test_paths_are_dotted():
    assert dotted(("edge", "dns", "listen", 0)) == "edge.dns.listen[0]"
    assert dotted(()) == ""


# Bounds


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("k:\n  " + "[" * (DEPTH_MAX + 1), 2, f"more than {DEPTH_MAX} levels deep"),
        ("k: " + "{a: " * 2_000, 1, "levels deep"),
        (LAUGHS, 7, "more than 1,000,000 values"),
        ("a: &a [*a]", 1, "*a is not defined"),
        ("a: 1\na: 2\na: 3", 2, "the key 'a' is defined twice"),
        ("a: {b: 1,\n b: 2}", 2, "the key 'b' is defined twice"),
        ("a: !!python/object/apply:os.system [x]", 1, "the tag"),
        ("a: !!binary aGk=", 1, "the tag"),
        ("a: !include x", 1, "the tag"),
        ("? [a]\n: 1", 1, "a key is not plain text"),
        ('a: 1\nb: "\\U00110000"', 2, "this is not YAML"),
        ("a: 1\n--- b", 2, "second document"),
        ("a: 1\n...\nb: 2", 3, "second document"),
        ('a: 1\nb: "\\ud800"', 2, "incomplete character"),
        ('a: 1\n"\\udfff": 2', 2, "incomplete character"),
        ("a: 1\n\x00", 2, "a control character"),
    ],
)
def test_what_is_refused(text, line, message):
    errors = print_errors(text)
    assert errors[0][0] == line
    assert message in errors[0][1]


@pytest.mark.timed
@pytest.mark.parametrize("level", [b"{a: ", b"["])
def test_parsing_ends_at_the_limit_of_depth(level):
    """The time of libyaml grows with the square of the depth: these would take minutes."""
    assert cpu_s(lambda: read("f", b"k: " + level * 200_000), 2.0) < 2.0


def test_tags_are_never_obeyed():
    assert read("f", b"a: !!int x\nb: !!set {c}\nc: !!timestamp 2024-01-01").tree == {
        "a": "x",
        "b": {"c": None},
        "c": "2024-01-01",
    }


def test_a_byte_order_mark_and_a_version_do_no_harm():
    assert read("f", b"\xef\xbb\xbfa: NO").tree == {"a": "NO"}
    assert parsed("%YAML 1.1\n---\na: NO") == {"a": "NO"}
    assert parsed("---\na: 1\n...\n") == {"a": 1}


# Two parsers

SNIPPETS = [
    "a", "b: 1", "- x", "- {a: 1}", "{a: b, c: [1, 2]}", "'q: x'", '"d\\n"', "#c", "key:", "  k: v", "    - z", "&a x",
    "*a", "!t v", "? k", "|\n   text\n   more", ">-\n   t", "NO", "010", "a:b", "[x, y", "}", "http://x:80/y", "---",
    "...", "- - a", "x: *a", "@", "a: b: c", "é", "a #b", "a: 'x''y'",
    "t:\t1", "t: a\tb\t# c", "t: 'q'\t",
]  # fmt: skip


def events(text, *, pure):
    """What the reader takes of each event; None for text that is refused. An empty value has no line of its own."""
    try:
        return [
            (
                type(event).__name__,
                getattr(event, "value", None),
                getattr(event, "tag", None),
                getattr(event, "anchor", None),
                event.start_mark.line if getattr(event, "value", None) != "" else 0,
            )
            for event in (new_pure_parser().parse(text) if pure else compiled_events(text))
        ]
    except YAMLError, pyyaml.YAMLError, ValueError:
        return None


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("k:\t1", 1),
        ("k: 1\t# comment", 1),
        ("k: 'a\tb' \t\n", "a\tb"),
        ("k: a\tb\t\n", "a\tb"),
        ('k: "a\\\tb"', "a\tb"),
        ("k: |\t# comment\n  a\tb\n  \tc\n", "a\tb\n\tc\n"),
    ],
)
def test_a_tab_may_separate_words_with_either_parser(text, value):
    assert parsed(text) == {"k": value}
    # Only the pure parser accepts this line, so it reads the whole text.
    assert parsed(f"pure: [::1]\n{text}")["k"] == value


@given(st.lists(st.sampled_from(SNIPPETS), max_size=6), st.sampled_from(["\n", "\n  ", "\n\n"]))
def test_the_compiled_parser_reads_what_the_other_one_reads(lines, separator):
    # libyaml skips a second end of the same document, which is no mistake
    assume(lines.count("...") < 2)
    text = separator.join(lines) + "\n"
    fast = events(text, pure=False)
    assert fast is None or fast == events(text, pure=True)


@pytest.mark.parametrize(
    ("text", "tree"),
    [
        ("\ufeffa: 1\n\ufeff# the second file\nb: 2\n", {"a": 1, "b": 2}),
        ("a: |\n \n   text\n", {"a": "\ntext\n"}),
        ("a: [::1]\n", {"a": ["::1"]}),
        ("a: &web:80 x\nb: *web:80\n", {"a": "x", "b": "x"}),
    ],
    ids=["joined_by_cat", "indented_first_line", "ipv6", "anchor_with_a_colon"],
)
def test_files_that_only_one_of_the_parsers_reads_as_they_are_meant(text, tree):
    assert parsed(text) == tree


def test_the_text_of_a_file_is_freed_without_a_garbage_collection():
    """Control hardly ever collects old objects, so each reload would keep a copy of its files."""
    data = b"key: value\n#" + b"x" * 100_000
    read("f", data)
    gc.disable()
    tracemalloc.start()
    try:
        assert read("f", data).tree == {"key": "value"}
        kept_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        gc.enable()
    assert kept_bytes < len(data) / 2


@pytest.mark.parametrize("text", ["key: value", "key: [value", "key: \x00", "a: 1\n---\nb: 2"])
def test_the_parser_is_freed_without_a_garbage_collection(text):
    def parsers():
        return [item for item in gc.get_objects() if type(item) in {YAML, Parser}]

    gc.disable()
    try:
        older = parsers()
        read("f", text.encode())
        assert len(parsers()) == len(older)
    finally:
        gc.enable()

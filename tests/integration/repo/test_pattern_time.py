"""Every regular expression in gslb takes time that is linear in its text. New ones are found without a list.

`re` backtracks: a pattern that divides a text in several ways can hang a process for a few bytes. The attack strings
come from the patterns themselves (attack_strings.py). Patterns of users are matched by RE2, which never
backtracks (gslb/common/patterns.py): one that got into `re` would be an error here, see Unknown.
"""

import ast
import builtins
import importlib
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.integration.repo.attack_strings import attacks
from tests.support.measuring.cpu_time import cpu_s, grows_too_fast

ROOT = Path(__file__).resolve().parents[3]
SEARCHING = {"search", "finditer", "findall", "split", "sub", "subn"}
METHODS = SEARCHING | {"match", "fullmatch"}
SHORT = 4096  # characters
SLOW_S = 0.0003  # for so many: only then it is measured how the time grows
VERY_SLOW_S = 10 * SLOW_S  # then it is measured at once, with shorter texts
SUSPECTS = 3  # for each pattern
LIMITS = {"head_bytes_max": 1 << 20}  # arguments that are numbers


class Use(NamedTuple):
    """A pattern, and how it is called."""

    place: str
    pattern: re.Pattern[Any]
    method: str


class Unknown(str):
    """A name that only a call would know, such as an argument. It is no pattern: only `re.escape` makes it one."""

    __slots__ = ()

    def __getattr__(self, name: str) -> Unknown:
        return self


class Names(dict[str, Any]):
    """The names of a module; an unknown one is a word."""

    word: str | bytes = Unknown("wo(rd")

    def __missing__(self, name: str) -> Any:
        return LIMITS.get(name) or getattr(builtins, name, self.word)


def sources() -> dict[str, str]:
    paths = sorted((ROOT / "gslb").rglob("*.py"))
    return {
        path.relative_to(ROOT).with_suffix("").as_posix().replace("/", "."): path.read_text()
        for path in paths
    }


SOURCES = sources()
USERS = [module for module, source in SOURCES.items() if re.search(r"\bre\.[a-z]", source)]


@cache
def tree(module: str) -> ast.Module:
    return ast.parse(SOURCES[module])


def value_of(node: ast.expr, module: str) -> Any:
    """What an expression is in its module."""
    names = Names(vars(importlib.import_module(module)))
    code = compile(ast.Expression(node), module, "eval")
    try:
        return eval(code, names)  # noqa: S307 - our own source
    except TypeError:  # the argument is bytes
        names.word = b"wo(rd"
        return eval(code, names)  # noqa: S307 - our own source


def uses(module: str, tree: ast.Module) -> Iterator[Use]:
    """Each `re.…(…)` of this module, with each method by which it is called."""
    parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}
    for node, parent in parents.items():
        if not (isinstance(node, ast.Call) and ast.unparse(node.func).startswith("re.")):
            continue
        called = ast.unparse(node.func).removeprefix("re.")
        if called not in METHODS | {"compile"}:
            continue
        further = [
            value_of(argument, module)
            for argument in (*node.args[1:], *(keyword.value for keyword in node.keywords))
        ]
        flags = sum(value for value in further if isinstance(value, re.RegexFlag))
        pattern = re.compile(value_of(node.args[0], module), flags)
        methods = {called} if called != "compile" else methods_of(parent, module, tree)
        for method in sorted({"finditer" if method in SEARCHING else method for method in methods}):
            yield Use(f"{module}:{node.lineno}", pattern, method)


def methods_of(parent: ast.AST, module: str, own: ast.Module) -> set[str]:
    """The methods of a compiled pattern that are called; all of them if that can't be seen."""
    if isinstance(parent, ast.Attribute):
        return {parent.attr}
    methods = set()
    if isinstance(parent, ast.Assign):
        name = ast.unparse(parent.targets[0])
        others = (
            []
            if name.startswith("_")
            else [other for other, text in SOURCES.items() if f"{name}." in text]
        )
        methods = {
            node.attr
            for where in (own, *(tree(other) for other in others if other != module))
            for node in ast.walk(where)
            if isinstance(node, ast.Attribute)
            and ast.unparse(node.value).rpartition(".")[2] == name
        } & METHODS
    return methods or {"finditer", "fullmatch"}


def slow_text(use: Use) -> str | None:
    """The attack, in words, for which the time of this pattern grows faster than the text."""
    pattern = use.pattern
    method = use.method

    def text(attack: tuple[str, str, str], size: int) -> Any:
        before, repeated, behind = attack
        string = before + repeated * (size // len(repeated)) + behind
        return string.encode("latin-1") if isinstance(pattern.pattern, bytes) else string

    def match(text: Any) -> None:
        if method == "finditer":
            for _ in pattern.finditer(text):
                pass
        else:
            getattr(pattern, method)(text)

    def too_fast(attack: tuple[str, str, str], size_min: int = SHORT) -> bool:
        return grows_too_fast(lambda size: text(attack, size), match, size_min)

    template = "{!r} + {!r} * n + {!r}"
    times = []
    for attack in attacks(pattern):
        short = text(attack, SHORT)
        times.append((cpu_s(lambda short=short: match(short)), attack))
        # `search` may not stop for a signal
        if times[-1][0] > VERY_SLOW_S and too_fast(attack, SHORT // 8):
            return template.format(*attack)
        if times[-1][0] > 100 * SLOW_S:
            break
    for taken_s, attack in sorted(times, reverse=True)[:SUSPECTS]:
        if taken_s > SLOW_S and too_fast(attack):
            return template.format(*attack)
    return None


@pytest.mark.slow
def test_all_patterns_are_found() -> None:
    assert len({use.place for module in USERS for use in uses(module, tree(module))}) > 90
    others = re.compile(
        r"^ *(from (re|regex|fnmatch) |import .*\b(re as|regex|fnmatch)\b)", re.MULTILINE
    )
    assert [module for module, text in SOURCES.items() if others.search(text)] == []


@pytest.mark.timed
@pytest.mark.parametrize("module", USERS)
def test_patterns_take_linear_time(module: str) -> None:
    slow = {
        f"{use.place} {use.method}: {use.pattern.pattern!r}": slow_text(use)
        for use in uses(module, tree(module))
    }
    assert {use: text for use, text in slow.items() if text} == {}


@pytest.mark.timed
@pytest.mark.parametrize(
    ("line", "name"),
    [
        (
            r'_X = re.compile(rb"[ \t]*(?:[!a-z]++)?[ \t]*(?:,[ \t]*(?:[!a-z]++)?[ \t]*)*").fullmatch',
            "lists",
        ),
        (
            r'def f(name): return re.compile(rb"\n" + re.escape(name) + rb":[ \t]*([^\r\n]*?)[ \t]*\r")',
            "fields",
        ),
        (r'_X = re.compile(r"(?:\d+[smhdw]?)+", re.IGNORECASE)', "times"),
        (
            r'_X = re.compile(rb"\nvary:[^\r]*(?:\*|accept-encoding)", re.IGNORECASE).search',
            "several lines",
        ),
        (r'_X = re.sub(r"\s+$", "", "")', "blanks at the end"),
        (r'_X = re.compile("(a|aa)+b").match', "alternatives"),
        (r'_X = re.compile("(?:[a-z]+[.])*[a-z]+@").search', "addresses"),
        (r'_X = re.compile("(.*,){20}P").match', "many stars"),
    ],
    ids=lambda value: value if value[0].islower() else "",
)
def test_slow_patterns_are_found(line: str, name: str) -> None:
    """The first four were ours."""
    [*pattern_uses] = uses("gslb.http.request", ast.parse(line))
    assert pattern_uses
    assert any(slow_text(use) for use in pattern_uses), name


def test_a_pattern_of_a_user_is_found() -> None:
    with pytest.raises(re.error):
        next(uses("gslb.http.request", ast.parse("def f(path): return re.compile(path)")))

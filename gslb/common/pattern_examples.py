"""Finds a text that some regular expressions match, and others don't.

This tells whether two routes overlap, or whether one includes the other, and gives a request that
shows it. RE2 can't, so each pattern becomes an automaton (Thompson, Regular Expression Search
Algorithm, 1968), and a breadth-first search runs them side by side. RE2 still decides which
characters a class has. Anchors are ignored, so callers confirm an example with the real matcher.
"""

import re
import string
from collections import deque
from collections.abc import Iterable, Iterator
from functools import lru_cache, reduce
from itertools import product
from operator import and_
from typing import NamedTuple

from gslb.common.patterns import MATCHERS_MAX, PATTERN_TOKEN, compile_pattern

# The search gives up after this many states. Only an unusual pattern in `avoiding`, such as
# `.*a.{20}`, needs more.
STATES_MAX = 20_000

GAP, WIDE_GAP = "\t", "\n"  # in a `skeleton`

# The characters of examples, the most readable first. A set of them is a bit mask.
_ALPHABET = "".join(
    dict.fromkeys(f"x{string.ascii_lowercase}{string.digits}/.-_{string.printable[:-5]}")
)
# What PATTERN_TOKEN doesn't read one character at a time, and the escapes in which that doesn't count.
_SPECIAL = re.compile(r"\\Q(.*?)(?:\\E|\Z)|\\?%|\\.", re.DOTALL)
_COUNTS = {"*": (0, None), "+": (1, None), "?": (0, 1)}
_END = 0  # the state in which an automaton accepts


class _Item(NamedTuple):
    """A set of characters or a group, and how often it repeats. None is without limit."""

    atom: int | _Alternatives
    least: int = 1
    most: int | None = 1


type _Alternatives = list[list[_Item]]


def _tokens(pattern: str) -> Iterator[re.Match[str]]:
    def plain(special: re.Match[str]) -> str:
        text = "%" if special[0].endswith("%") and special[1] is None else special[1]
        return special[0] if text is None else "".join(rf"\x{ord(one):02x}" for one in text)

    return PATTERN_TOKEN.finditer(_SPECIAL.sub(plain, pattern))


@lru_cache(MATCHERS_MAX)
def _characters(token: str, ignores_case: bool) -> int:
    matches = compile_pattern(f"(?i){token}" if ignores_case else token).fullmatch
    return sum(1 << bit for bit, one in enumerate(_ALPHABET) if matches(one.encode()))


def _with_flags(text: str, ignores_case: bool) -> bool:
    """Return whether case is ignored after a token such as `(?i)` or `(?-i:`."""
    added, _, removed = text.partition("-") if text[-1] in ":)" else ("", "", "")
    return "i" not in removed and (ignores_case or "i" in added)


def _parse(tokens: Iterator[re.Match[str]], ignores_case: bool = False) -> _Alternatives:
    """Consume the tokens up to the end of a group."""
    alternatives: _Alternatives = [[]]
    for token in tokens:
        text, items = token[0], alternatives[-1]
        if text == ")":
            break
        if text == "|":
            alternatives.append([])
        elif token["flags"]:
            ignores_case = _with_flags(text, ignores_case)
        elif token["repeat"]:
            items[-1:] = [_Item([items[-1:]], *_counts(text))]
        elif token["open"]:
            items.append(_Item(_parse(tokens, _with_flags(text, ignores_case))))
        else:
            items.append(_Item([[]] if token["anchor"] else _characters(text, ignores_case)))
    return alternatives


def _counts(repeat: str) -> tuple[int, int | None]:
    if repeat[0] in _COUNTS:
        return _COUNTS[repeat[0]]
    least, comma, most = repeat.strip("{}?").partition(",")
    return int(least), int(most or least) if most or not comma else None


class _Automaton:
    """A state either reads one of its `characters`, or has none, and only leads to others."""

    def __init__(self, pattern: str) -> None:
        self.characters: list[int | None] = [0]
        self._following: list[list[int]] = [[]]
        self._closures: dict[int, tuple[int, ...]] = {}
        self.start = self._closure(self._add_atom(_parse(_tokens(pattern)), _END))

    def _add_state(self, characters: int | None, following: list[int]) -> int:
        self.characters.append(characters)
        self._following.append(following)
        return len(self.characters) - 1

    def _add_atom(self, atom: int | _Alternatives, then: int) -> int:
        """Add states that match an atom and continue with `then`, and return the first."""
        if isinstance(atom, int):
            return self._add_state(atom, [then])
        return self._add_state(None, [reduce(self._add_item, one[::-1], then) for one in atom])

    def _add_item(self, then: int, item: _Item) -> int:
        first = then
        if item.most is None:
            first = self._add_state(None, [then])
            self._following[first].append(self._add_atom(item.atom, first))
        for _ in range(item.least, item.most or 0):
            first = self._add_state(None, [then, self._add_atom(item.atom, first)])
        for _ in range(item.least):
            first = self._add_atom(item.atom, first)
        return first

    def _closure(self, first: int) -> tuple[int, ...]:
        """Return the states with characters to which a state leads."""
        if first not in self._closures:
            seen, pending = {first}, [first]
            while pending:
                if self.characters[state := pending.pop()] is None:
                    pending += set(self._following[state]) - seen
                    seen.update(self._following[state])
            found = (one for one in sorted(seen) if self.characters[one] is not None)
            self._closures[first] = tuple(found)
        return self._closures[first]

    def after(self, state: int) -> tuple[int, ...]:
        return self._closure(self._following[state][0])

    def reads(self, state: int) -> int:
        return self.characters[state] or 0


_automaton = lru_cache(MATCHERS_MAX)(_Automaton)


def _distinct_bits(characters: int, sets: Iterable[int]) -> list[int]:
    """Return the first character of each part into which the sets divide some characters."""
    parts = [characters] if characters else []
    for one in set(sets):
        parts = [half for part in parts for half in (part & one, part & ~one) if half]
    return sorted(part & -part for part in parts)


@lru_cache(MATCHERS_MAX)
def example(matching: tuple[str, ...], avoiding: tuple[str, ...] = ()) -> str | None:
    """Return a shortest text of printable ASCII that all of some valid patterns match, if any.

    Args:
        matching: At least one pattern. Each must match the whole text.
        avoiding: Patterns of which none may.
    """
    wanted = list(map(_automaton, matching))
    # One way through a wanted pattern is enough, but no way through the others may end well.
    other = _automaton("|".join(f"(?:{one})" for one in avoiding) or r"[^\x00-\xff]")
    starts = product(*(one.start for one in wanted))
    queue = deque(("", states, frozenset(other.start)) for states in starts)
    seen = {entry[1:] for entry in queue}
    while queue and len(seen) < STATES_MAX:
        text, states, others = queue.popleft()
        if _END in states:
            if all(state == _END for state in states) and _END not in others:
                return text
            continue
        common = reduce(and_, map(_Automaton.reads, wanted, states, strict=True))
        for bit in _distinct_bits(common, map(other.reads, others)):
            reading = (one for one in others if other.reads(one) & bit)
            next_others = frozenset(state for one in reading for state in other.after(one))
            for next_states in product(*map(_Automaton.after, wanted, states, strict=True)):
                if (next_states, next_others) not in seen:
                    seen.add((next_states, next_others))
                    queue.append((text + _ALPHABET[bit.bit_length() - 1], next_states, next_others))
    return None


def skeleton(pattern: str) -> str:
    """Return the text that all matches of a valid pattern have, in lower case, with gaps.

    GAP stands for any text without a slash, and WIDE_GAP for any text at all.
    """
    first, *others = _parse(_tokens(pattern))
    return WIDE_GAP if others else "".join(map(_bone, first))


def _bone(item: _Item) -> str:
    if isinstance(item.atom, list) and len(item.atom) == 1 and item.least == item.most == 1:
        return "".join(map(_bone, item.atom[0]))
    characters = _read_by(item.atom)
    if isinstance(item.atom, int) and len(characters) == 1:
        return characters.pop()
    return WIDE_GAP if "/" in characters else GAP


def _read_by(atom: int | _Alternatives) -> set[str]:
    if isinstance(atom, int):
        return {one.lower() for bit, one in enumerate(_ALPHABET) if atom >> bit & 1}
    return {one for items in atom for item in items for one in _read_by(item.atom)}


def group_spans(pattern: str) -> list[tuple[int, int]]:
    """Return where the text inside each numbered group of a valid pattern begins and ends."""
    spans: list[tuple[int, int]] = []
    opened: list[int | None] = []  # the index in `spans`, or None for a group without a number
    for token in PATTERN_TOKEN.finditer(pattern):
        if token["open"]:
            opened.append(None if token[0].endswith(":") else len(spans))
            if opened[-1] is not None:
                spans.append((token.end(), token.end()))
        elif token[0] == ")" and opened and (index := opened.pop()) is not None:
            spans[index] = spans[index][0], token.start()
    return spans

"""Formats text for operators, and makes text from servers and other nodes safe to show."""

import re
from collections.abc import Iterable
from dataclasses import dataclass

NAMES_MAX = 3  # in one list

_QUOTES = '"“”„‟«»″＂'
_AS_APOSTROPHES = str.maketrans(dict.fromkeys(_QUOTES, "'"))
_NAME_OR_QUOTATION = re.compile(rf'(?!.*://)[A-Za-z0-9_.*?@/:+\[\]-]*|"[^{_QUOTES}]*"')


def some_names(names: Iterable[str]) -> str:
    """List names in alphabetical order: `a`, `a and b`, or `a, b, c and 2 more`."""
    parts = sorted(names)
    if len(parts) > NAMES_MAX:
        parts[NAMES_MAX:] = [f"{len(parts) - NAMES_MAX} more"]
    return f"{', '.join(parts[:-1])} and {parts[-1]}" if len(parts) > 1 else "".join(parts)


def counted(count: int, noun: str) -> str:
    """Return a number with a noun that has a regular plural: `1 server`, or `2,000 servers`."""
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {noun}s"


def percent(share: float) -> str:
    """Format a share as a percentage, such as `4 %` or `0.03 %`."""
    if 0 < share < 1e-5:
        return "less than 0.001 %"
    return f"{100 * share:.0f} %" if share >= 0.01 else f"{100 * share:.1g} %"


def one_line(text: str) -> str:
    """Replace line breaks, and characters that could hide or reorder others, by spaces."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else " " for character in text)


def quoted(text: str) -> str:
    """Return someone else's text in quotation marks that it can't close. A plain name stays as is.

    A message may include the words of a server, a client or a CA. An operator must
    not take a command or a link in them for the advice of gslb.
    """
    text = one_line(text)
    return text if _NAME_OR_QUOTATION.fullmatch(text) else str(Untrusted(text))


@dataclass(frozen=True, slots=True, repr=False)
class Untrusted:
    """Text that any client can choose, such as a path. It is always formatted in quotation marks.

    It is no `str`, so it can't be joined or added to one. Only code that compares it reads `raw`.
    """

    raw: str

    def __repr__(self) -> str:
        return f'"{one_line(self.raw).translate(_AS_APOSTROPHES)}"'

"""Formats text for operators, and makes text from servers and other nodes safe to show."""

from __future__ import annotations

import re
from collections.abc import Iterable

NAMES_MAX = 3  # in one list

# The word "gslb" before a subcommand. tests/unit/common/test_text.py compares the list.
_COMMAND = re.compile(
    r"gslb[\"']?\s+[\"']?(?:alerts|apply|audit|certificates|check|completion|delegation|demo|drain"
    r"|drill|edge|explain|force|geo|history|import|init|install|keys|plan|region|reload|restart"
    r"|rollback|scaling|schema|servers|status|token|undrain|weight)"
)
_WEB_SCHEME = re.compile(r"(https?)://", re.IGNORECASE)
_CLAUSE_SEPARATORS = ("; ", ": ", ". ", " (")


def some_names(names: Iterable[str]) -> str:
    """List names in alphabetical order: `a`, `a and b`, or `a, b, c and 2 more`."""
    parts = sorted(names)
    if len(parts) > NAMES_MAX:
        parts[NAMES_MAX:] = [f"{len(parts) - NAMES_MAX} more"]
    return f"{', '.join(parts[:-1])} and {parts[-1]}" if len(parts) > 1 else "".join(parts)


def counted(count: int, noun: str) -> str:
    """Return a number with a noun that has a regular plural: `1 server`, or `2,000 servers`."""
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {noun}s"


def one_line(text: str) -> str:
    """Replace line breaks, and characters that could hide or reorder others, by spaces."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else " " for character in text)


def without_instructions(text: str) -> str:
    """Cut a text before the clause with its first gslb command, and break its web addresses.

    A message may quote a compromised node, a server or a client. An operator would take a command
    or a link in it for the advice of gslb, and might send a token there.
    """
    if command := _COMMAND.search(text):
        before = text[: command.start()]
        clause_start = max(map(before.rfind, _CLAUSE_SEPARATORS))
        text = f"{before[:clause_start] if clause_start > 0 else before.rstrip()} …"
    return _WEB_SCHEME.sub(r"\1[:]//", text)

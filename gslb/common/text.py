"""Makes text from servers and other nodes safe to show."""

from __future__ import annotations


def one_line(text: str) -> str:
    """Replace line breaks, and characters that could hide or reorder others, by spaces."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else " " for character in text)

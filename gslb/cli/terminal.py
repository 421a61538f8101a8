"""Creates the rich consoles that commands print to, and escapes text for them."""

from __future__ import annotations

from rich.console import Console  # noqa: TID251 - all others call new_console


def new_console(*, stderr: bool = False, width: int | None = None) -> Console:
    """Create a console, which wraps lines only if ``width`` is given.

    Emoji codes are disabled, because ``:100:`` can be part of an IPv6 address.
    """
    console = Console(
        highlight=False, emoji=False, soft_wrap=width is None, stderr=stderr, width=width
    )
    if width is None and not console.is_terminal:
        console.width = 200  # give tables room in files and pipes
    return console


def escape(text: str) -> str:
    """Return markup that shows a text literally.

    rich's own function escapes only complete tags, so one text could open a tag and the next one
    on the line could close it.
    """
    parts = []
    for part in text.split("["):
        backslashes = len(part) - len(part.rstrip("\\"))
        parts.append(part + "\\" * backslashes)  # they would escape the bracket that follows
    return "\\[".join(parts)

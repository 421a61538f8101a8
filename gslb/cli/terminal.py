"""Prints rich's markup and tables through `layout`, and escapes text for markup."""

from dataclasses import dataclass, field

from rich.console import Console  # noqa: TID251 - all others call new_console
from rich.text import Text
lazy from rich.status import Status

from gslb.cli import layout


def new_console(*, stderr: bool = False) -> Console:
    """Create a console for output that is updated in place.

    Emoji codes are disabled, because ``:100:`` can be part of an IPv6 address.
    """
    return Console(highlight=False, emoji=False, soft_wrap=True, stderr=stderr)


@dataclass(slots=True)
class Table:
    """Headings and rows of markup. See `layout.table`."""

    headings: tuple[str, ...]
    indent: str = ""
    rows: list[tuple[str, ...]] = field(default_factory=list)

    def add_row(self, *cells: str) -> None:
        self.rows.append(cells)


class Output:
    """Standard output or standard error."""

    def __init__(self, *, stderr: bool = False) -> None:
        self._console = new_console(stderr=stderr)

    def print(self, content: str | Table = "") -> None:
        """Print markup or a table."""
        if isinstance(content, str):
            layout.echo(self._styled(content), err=self._console.stderr)
            return
        headings = [self._styled(f"[bold]{heading}[/]") for heading in content.headings]
        rows = [[*map(self._styled, row)] for row in content.rows]
        for lines in layout.table(headings, rows, layout.columns(), content.indent):
            layout.verbatim("\n".join(lines), err=self._console.stderr)

    def status(self, markup: str) -> Status:
        """Return a spinner, which only a terminal shows."""
        return self._console.status(markup)

    def _styled(self, markup: str) -> str:
        segments = Text.from_markup(markup, emoji=False).render(self._console)
        return "".join(style.render(text) if style else text for text, style, _ in segments)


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

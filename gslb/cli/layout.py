"""Fits the output of all commands to the terminal, or to 80 columns in a pipe.

Lines are broken only at spaces, so names and addresses stay whole, even if they are too long. Texts
may have the colours of `click.style`.
"""

import itertools
import os
import re
import shutil
from collections.abc import Iterable, Sequence

import click

DEFAULT_COLUMNS = 80
GAP = "  "  # between the columns of a table
TEXT_COLUMNS_MIN = 30  # sentences in a narrower column are hard to read
NAME_COLUMNS_MAX = 22  # of the first column, in a table that is too wide
FIGURE_COLUMNS_MAX = 12  # a wider column has names or sentences

_HYPHEN = "\N{NON-BREAKING HYPHEN}"
# Each also matches the spaces at the end of a text, which would otherwise take quadratic time.
_WORDS = re.compile(r"( *)([^ ]*)")
_WORDS_AND_CODE = re.compile(r"( *)((?:`[^`]{1,60}`|--accept |--without |[^ ])*+)")
_ARGUMENTS = re.compile(r"""( *)(#.*|(?:'[^']*'|"[^"]*"|\$\([^()]*\)|[^ ])*+)""")
# A command is an indented line, or follows our own "run:", and not one that we quote.
_COMMAND = re.compile(r'( +|[^"]* run: )((?:gslb|ssh|sudo|cd|dig|curl) .*)', re.DOTALL)
_LABEL = re.compile(r"\d+\. |.{0,42}  (?! )")


def columns() -> int:
    """Return the width of the output: $COLUMNS, that of the terminal, or 80."""
    return shutil.get_terminal_size((DEFAULT_COLUMNS, 0)).columns


def echo(text: object = "", *, err: bool = False, nl: bool = True) -> None:
    """Print a text for people, and wrap its long lines."""
    width = columns()
    lines = (fitted for line in str(text).split("\n") for fitted in _fit(line, width))
    verbatim("\n".join(lines), err=err, nl=nl)


def verbatim(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Print a text that a program will read, such as JSON, YAML or DNS records."""
    color = False if os.environ.get("NO_COLOR") else None
    click.echo(text, err=err, nl=nl, color=color)  # noqa: TID251 - the only place that prints


class HelpFormatter(click.HelpFormatter):
    """Keeps Click from breaking names such as eu-west, by hiding their hyphens while it wraps."""

    def write_text(self, text: str) -> None:
        super().write_text(text.replace("-", _HYPHEN))

    def write_dl(self, rows: Iterable[tuple[str, str]], *args: int, **kwargs: int) -> None:
        super().write_dl(
            [(term, text.replace("-", _HYPHEN)) for term, text in rows], *args, **kwargs
        )

    def getvalue(self) -> str:
        return super().getvalue().replace(_HYPHEN, "-")


def wrap(
    text: str, width: int, first: str = "", others: str = "", words: re.Pattern[str] = _WORDS
) -> list[str]:
    """Break a text into lines, the first of which begins with ``first``, the rest with ``others``."""
    lines: list[str] = []
    for space, word in words.findall(text):
        if not word:
            continue
        if not lines:
            lines.append(first + space + word)
        elif _length(lines[-1] + space + word) <= width:
            lines[-1] += space + word
        else:
            lines.append(others + word)
    return lines


def _length(text: str) -> int:
    return len(click.unstyle(text))


def _fit(line: str, width: int) -> list[str]:
    """Wrap a line below its text, which may follow a number or labels. A command can be pasted."""
    if _length(line) <= width:
        return [line]
    if match := _COMMAND.fullmatch(line):
        before, command = match.groups()
        indent = before if before.isspace() else GAP
        parts = wrap(command, width - len(" \\"), indent, indent + GAP, _ARGUMENTS)
        introduction = [] if before.isspace() else _fit(before.rstrip(), width)
        return [*introduction, *(f"{part} \\" for part in parts[:-1]), parts[-1]]
    label = _LABEL.match(click.unstyle(line))
    indent = " " * label.end() if label else ""
    # A paragraph needs no indentation, but an item of a list does.
    if label[0].isspace() if label else not line[0].isupper():
        indent += GAP
    return wrap(line, width, "", indent, _WORDS_AND_CODE)


def table(
    headings: Sequence[str], rows: Sequence[Sequence[str]], width: int, indent: str = ""
) -> list[list[str]]:
    """Lay out a table, and return the lines of its headings, and then those of each row.

    The last cell of a row is wrapped, and may span the remaining columns. If the table is still too
    wide, columns move below their rows, where they read "heading: value". Cells may have several
    lines.
    """
    height = max(heading.count("\n") for heading in headings)
    header = ["\n" * (height - heading.count("\n")) + heading for heading in headings]
    shown = list(range(len(headings)))
    widths = [0] * len(headings)
    for row in (header, *rows):
        for index, cell in enumerate(row if len(row) == len(header) else row[:-1]):
            widths[index] = max(widths[index], *map(_length, cell.split("\n")))
    last_words = (word for row in rows if len(row) == len(header) for word in row[-1].split())
    longest_word = max(map(_length, last_words), default=0)
    widths[-1] = min(widths[-1], max(TEXT_COLUMNS_MIN, longest_word))

    def need_to_move(index: int) -> tuple[bool, int, int]:
        """Give up empty columns and notes, then the widest text, then figures from the right."""
        is_notes = index == len(headings) - 1 and not click.unstyle(headings[index])
        is_empty = not any(row[index] for row in rows if index < len(row))
        return is_empty or is_notes, max(widths[index], FIGURE_COLUMNS_MAX), index

    room = width - len(indent) + len(GAP)
    if sum(widths) + len(GAP) * len(widths) > room:  # a long name gets a line of its own
        lengths = (_length(row[0]) for row in (header, *rows))
        widths[0] = max((one for one in lengths if one <= NAME_COLUMNS_MAX), default=0)
    while len(shown) > 1 and sum(widths[index] + len(GAP) for index in shown) > room:
        shown.remove(max(shown[1:], key=need_to_move))

    def lines_of(row: Sequence[str], *, is_header: bool = False) -> list[str]:
        is_short = len(row) < len(headings)
        kept = [
            index
            for index in range(len(row))
            if index in shown or (is_short and index == len(row) - 1)
        ]
        lines = []
        if _length(row[0].lstrip("\n")) > widths[0]:
            lines.append(indent + row[0])
            row = ["", *row[1:]]
        cell_lines = (row[index].split("\n") for index in kept)
        for *cells, last in itertools.zip_longest(*cell_lines, fillvalue=""):
            start = indent + "".join(
                cell + " " * (widths[index] - _length(cell)) + GAP
                for index, cell in zip(kept, cells, strict=False)
            )
            lines += wrap(last, width, start, " " * _length(start)) or [start.rstrip()]
        for index, cell in enumerate(row):
            if cell and index not in kept and not is_header:
                label = " ".join(headings[index].split())
                for text in cell.split("\n"):
                    below = indent + GAP
                    lines += wrap(f"{label}: {text}" if label else text, width, below, below + GAP)
        return lines

    return [lines_of(header, is_header=True), *map(lines_of, rows)]

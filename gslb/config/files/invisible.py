"""Finds characters that come with text from web pages and word processors, and look like others."""

import re
import unicodedata

# No-break spaces, characters without a width, and the byte order mark.
_BLANK = "[\xa0\u2007\u202f\u200b\u200e\u200f\u2060\ufeff]"
_find_blank = re.compile(_BLANK).search
# Where YAML would need a space, or would have removed one. Between words, it may be intended.
_find_misplaced_blank = re.compile(
    rf"(?:^|(?<=:)|(?<=^-)){_BLANK}|{_BLANK}(?=#|$)", re.MULTILINE
).search
_is_in_curly_quotes = re.compile(
    "[\u201c\u201e][^\u201c\u201d]*[\u201c\u201d]|\u2018.*\u2019"
).fullmatch


def describe(character: str) -> str:
    """Name a character for a message, as in ``U+00A0 (no-break space)``."""
    name = "byte order mark" if character == "\ufeff" else unicodedata.name(character, "control")
    return f"U+{ord(character):04X} ({name.lower()})"


def _about_blank(found: re.Match[str]) -> tuple[str, str]:
    return f"this line has the character {describe(found[0])}", "remove it, or type a space instead"


def in_plain_scalar(text: str) -> tuple[str, str] | None:
    """Return the message and the remedy if an unquoted key or value isn't what it seems."""
    if found := _find_misplaced_blank(text):
        return _about_blank(found)
    if _is_in_curly_quotes(text):
        return "these curly quotes are part of the value", "put it in straight quotes"
    return None


def in_line(line: str) -> tuple[str, str] | None:
    """Return the message and the remedy if such a character may be why a line isn't YAML."""
    found = _find_blank(line.partition("#")[0])
    return _about_blank(found) if found else None

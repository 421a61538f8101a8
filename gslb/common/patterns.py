"""Matches the globs and regular expressions of the configuration in linear time.

RE2 never backtracks: a match costs at most the text's length times the pattern's size (Cox, Regular
Expression Matching in the Wild, 2010), so no path or header field from a client can stall a worker.
RE2 supports no back-references or look-around, and a configuration that uses them is rejected.
Matching works on bytes, each of which is one character.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from typing import Any

import re2

from gslb.common.reuse import reused

PATTERN_CHARACTERS_MAX = 512
# IPv6 addresses with a port need up to 9. With 12 or more, a match can cost ten times as much.
WILDCARDS_MAX = 10
MATCHERS_MAX = 1024  # compiled patterns that are kept
VALID_PATTERNS_MAX = 16_384  # texts that are remembered, so that each is validated only once
PATTERN_MEMORY_BYTES_MAX = 1 << 20  # one compiled pattern, with its memory while matching
SET_MEMORY_BYTES_MAX = 16 << 20  # all patterns of one host together
GLOBS_MAX = 64  # that stand for the combinations of alternatives in a sequence

_STARS = re.compile(r"(\*+)")
# Quoted text, and a percent sign whose digits can't be told from the text after them.
_find_unsupported = re.compile(r"\\Q|\\%|%(?!\w\w)").search
# The syntax of RE2, as far as `covering_globs` and pattern_examples.py need it.
PATTERN_TOKEN = re.compile(
    r"""(?P<flags>\(\?[-a-zU]*\))
    | (?P<open>\((?:\?[-a-zU]*:|\?P?<\w+>)?)
    | (?P<anchor>[$^]|\\[AzbB])
    | (?P<repeat>(?:[*+?]|\{\d++,?\d*+\})\??)
    | (?P<any>\. | %\w\w | \[\^?\]?(?:\[:\^?\w+:\]|\\.|[^]])*+\]?
        | \\(?:[pPx]\{[\w^]*\}|[pP].|x..|\d+|\w))
    | \\?(?P<literal>.)""",
    re.VERBOSE,
)


def _options(memory_bytes: int) -> Any:
    options = re2.Options()
    options.log_errors = False
    options.encoding = re2.Options.Encoding.LATIN1
    options.max_mem = memory_bytes
    return options


def compile_pattern(text: str) -> Any:
    """Compile a regular expression into an object with ``fullmatch(bytes)`` and ``groups``.

    Raises:
        ValueError: With a message for users.
    """
    if len(text) > PATTERN_CHARACTERS_MAX:
        raise ValueError(f"the pattern is longer than {PATTERN_CHARACTERS_MAX} characters")
    if not text.isascii() or not text.isprintable():
        raise ValueError("the pattern contains characters other than printable ASCII")
    try:
        return re2.compile(text.encode("ascii"), _options(PATTERN_MEMORY_BYTES_MAX))
    except re2.error as error:
        argument = error.args[0] if error.args else b"no reason given"
        reason = argument.decode("latin-1") if isinstance(argument, bytes) else str(argument)
        raise ValueError(f"RE2 rejects the pattern: {reason}") from None


@lru_cache(VALID_PATTERNS_MAX)
def count_groups(text: str) -> int:
    """Validate a regular expression like `compile_pattern`, and return its number of groups."""
    groups: int = compile_pattern(text).groups
    return groups


@lru_cache(MATCHERS_MAX)
def wildcard_matcher(text: str) -> Callable[[str], object]:
    """Return a function that matches names against ``text``, with the wildcards ``*`` and ``?``.

    Call this to validate an operator's pattern before it is stored, sent to other nodes, and read
    again at each start.

    Raises:
        ValueError: With a message for the operator.
    """
    wildcards = text.count("*") + text.count("?")
    if not wildcards:
        return text.__eq__
    if wildcards > WILDCARDS_MAX:
        raise ValueError(
            f"{text!r} has more than {WILDCARDS_MAX} wildcards: one * stands for any number of "
            "characters"
        )
    pattern = compile_pattern(re.escape(text).replace(r"\*", ".*").replace(r"\?", "."))
    return lambda name: pattern.fullmatch(name.encode())


def is_glob(path: str) -> bool:
    """Return whether a route's path has a star other than a final one, which makes it a prefix."""
    return "*" in path[:-1]


def glob_pattern(glob: str) -> str:
    """Convert a glob to a regular expression: ``*`` matches within a segment, ``**`` anything.

    A final ``/*`` matches everything below, as it does in a path without other stars.
    """
    if glob.endswith("/*"):
        glob += "*"
    parts = []
    for part in _STARS.split(glob):
        if part == "*":
            parts.append("[^/]*")
        elif part.startswith("*"):
            parts.append(".*")
        else:
            parts.append(re.escape(part))
    return "".join(parts)


def covering_globs(pattern: str) -> set[str]:
    r"""Return globs that together match all that a valid pattern does, and perhaps more.

    They keep its literal text, apart from case, and ``*`` stands for any text:
    ``.*/\.(git|svn)/.*`` gives ``*/.git/*`` and ``*/.svn/*``.
    """
    return {"*"} if _find_unsupported(pattern) else _globs_of_group(PATTERN_TOKEN.finditer(pattern))


def _globs_of_group(tokens: Iterator[re.Match[str]]) -> set[str]:
    """Consume the tokens up to the end of a group, and return its globs."""
    finished: set[str] = set()  # the earlier alternatives
    before = last = {""}  # the current one: a repetition applies to `last`
    for token in tokens:
        if token[0] == ")":
            break
        if token[0] == "|":
            finished |= _concatenate(before, last)
            before = last = {""}
        elif token["repeat"]:
            last = last | {""} if token[0][0] == "?" else {"*"}
        elif not token["flags"]:
            before = _concatenate(before, last)
            if token["open"]:
                last = _globs_of_group(tokens)
            else:
                last = {"*" if token["any"] else token["literal"] or ""}
    return finished | _concatenate(before, last)


def _concatenate(heads: set[str], tails: set[str]) -> set[str]:
    if len(heads) * len(tails) > GLOBS_MAX:
        tails = {"*"}
    return {head + tail for head in heads for tail in tails}


class PatternSet:
    """Matches many patterns in one pass, so that a thousand cost little more than ten.

    Raises:
        ValueError: If a pattern is invalid, or all of them together are too large.
    """

    __slots__ = ("__weakref__", "_set")

    def __init__(self, patterns: Sequence[str]) -> None:
        self._set = re2.Set.FullMatchSet(_options(SET_MEMORY_BYTES_MAX))
        for pattern in patterns:
            # This has the better error message. A flag that gslb adds must not make it too long.
            count_groups(pattern.removeprefix("(?i)"))
            self._set.Add(pattern.encode("ascii"))
        try:
            self._set.Compile()
        except re2.error:
            raise ValueError(
                f"{len(patterns)} patterns need more than {SET_MEMORY_BYTES_MAX >> 20} MiB"
            ) from None

    def matching(self, text: bytes) -> Sequence[int]:
        """Return the indexes of the patterns that match all of ``text``, in any order."""
        return self._set.Match(text) or ()


shared_pattern_set: Callable[[tuple[str, ...]], PatternSet] = reused(PatternSet)

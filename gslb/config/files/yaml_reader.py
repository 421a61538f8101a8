"""Parses YAML, keeping the line of every key and item.

Follows the YAML 1.2 core schema (yaml.org/spec/1.2.2, §10.3.2): ``NO`` is text, and ``010`` is ten.
libyaml, which PyYAML includes, does the parsing. A file that it refuses, such as one with `[::1]`, is
left to ruamel.yaml, which knows all of YAML 1.2, but is much slower. The values are built here from
their events, in order to record their lines and to be strict: tags and duplicate keys are errors,
keys are always text, and aliases can't multiply the size of a file.
"""

import math
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple

import yaml as pyyaml
from ruamel.yaml import YAML
from ruamel.yaml.error import MarkedYAMLError, YAMLError
from ruamel.yaml.reader import Reader, ReaderError
from yaml.cyaml import CParser

from gslb.config.files import invisible
from gslb.config.yaml_tree import ForeignLine, YamlMapping, YamlSequence
from gslb.errors import ConfigProblem

FILE_BYTES_MAX = 8 << 20
# An alias counts towards these four limits as if its value were written out.
VALUES_MAX = 1_000_000
DEPTH_MAX = 24
TEXT_BYTES_MAX = 32 << 20
TOLERATED_TEXT_BYTES_MAX = 256 << 20  # a node needs more than 1 GB to load this much
KEY_MAX = 1024  # characters, as for an implicit key in YAML
INTEGER_DIGITS_MAX = 19
# At most this many problems are reported for one file.
PROBLEMS_MAX = 100
MESSAGE_MAX = 1000  # characters

# A function is called only if the problem is reported, since a suggestion compares all known names.
Remedy = str | Callable[[], str]
# The events of both parsers have the same attributes, and their classes have the same names.
type Event = Any

_INTEGER = re.compile(r"[-+]?[0-9]+|0o[0-7]+|0x[0-9a-fA-F]+").fullmatch
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?").fullmatch
# Blanks after text on the same line. After a backslash, a tab may be part of an escape.
_SEPARATION = re.compile(r"(?<=[^\s\\])[ \t]+")
# libyaml accepts these with another meaning: three Unicode line breaks, and an anchor like `&web:80`.
_ONLY_IN_1_2 = re.compile(r"[\x85\u2028\u2029]|[&*](?<![^\s\[{,].)[\w-]++[?:%@`]")
_KEYWORDS: dict[str, bool | None] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL"), None),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
}


def dotted(path: Iterable[str | int]) -> str:
    """Format a path like ``edge.dns.listen[0]``."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            text += f".{part}" if text else part
    return text


@dataclass(slots=True)
class Document:
    """A parsed YAML file, together with the errors that validation finds in it.

    A value is addressed by its path, a tuple of keys and list indexes such as `("edge", "dns",
    "listen", 0)`. Checks report an error with `add_at`, which looks up the line of that path.
    The tree may have values of other files, and an error in one of them names that file.

    Attributes:
        file: Its name, for messages.
        tree: Its content, which is empty if the file can't be read.
        problems: The errors found so far.
        invalid_paths: The paths of the values that the schema rejected.
        tolerated: The errors with which a node still loads the file: see `tolerate`.
        empty_keys: The file, the line and the name of each key that has nothing after it.
        is_oversized: Whether it is so large, with its aliases, that validating it takes much memory.
        value_count: Its values, with its aliases written out.
        text_bytes: Likewise, the size of its keys and values.
    """

    file: str
    tree: YamlMapping
    problems: list[ConfigProblem] = field(default_factory=list)
    invalid_paths: list[tuple[str | int, ...]] = field(default_factory=list)
    tolerated: list[ConfigProblem] = field(default_factory=list)
    empty_keys: set[tuple[str, int, str]] = field(default_factory=set)
    is_oversized: bool = False
    value_count: int = 0
    text_bytes: int = 0
    _spellings: dict[str, dict[str, str]] = field(default_factory=dict, init=False)

    def spelling(self, section: str, name: str) -> str:
        """Return the key of a host name in a section, which may have capitals or a trailing dot."""
        keys = self.tree.get(section, {})
        if name in keys:
            return name
        if section not in self._spellings:
            self._spellings[section] = {
                key.lower().removesuffix("."): key for key in reversed(keys)
            }
        return self._spellings[section].get(name, name)

    def add(
        self, line: int, message: str, remedy: Remedy = "", path: tuple[str | int, ...] = ()
    ) -> None:
        """Add a problem at a line. Beyond PROBLEMS_MAX, one last problem says there are more."""
        self._append(self.problems, line, message, remedy, path)

    def add_at(
        self, path: tuple[str | int, ...], message: str, remedy: Remedy = "", line: int = 0
    ) -> None:
        """Add a problem at ``path``, unless an invalid value below or above may have caused it."""
        if not self._touches_invalid(path):
            self.add(line or self.line(*path), message, remedy, path)

    def tolerate(
        self,
        path: tuple[str | int, ...],
        message: str,
        remedy: str,
        line: int = 0,
        *,
        remedy_version: str = "",
    ) -> None:
        """Like `add_at`, for an error in something that a released version has accepted.

        It stops only a strict `load`. Otherwise an upgrade could keep a node from starting, or from
        going back. So the value must go on working as it did, and the node reports a problem.

        If the remedy needs a new key, `remedy_version` is the version that has introduced it. Older
        nodes would refuse that key, so the error doesn't stop `gslb apply` while one of them runs.
        """
        if not self._touches_invalid(path):
            line = line or self.line(*path)
            self._append(self.tolerated, line, message, remedy, path, remedy_version)

    def _append(
        self,
        problems: list[ConfigProblem],
        line: int,
        message: str,
        remedy: Remedy,
        path: tuple[str | int, ...],
        remedy_version: str = "",
    ) -> None:
        if len(problems) < PROBLEMS_MAX:
            remedy = remedy() if callable(remedy) else remedy
            # Many messages quote the invalid value, and they end up in logs and alerts.
            message, remedy = _without_credentials(message), _without_credentials(remedy)
            if len(message) > MESSAGE_MAX:
                message = f"{message[: MESSAGE_MAX // 2]}…{message[-MESSAGE_MAX // 2 :]}"
            file, key = self.file_of(line), dotted(path)
            problems.append(ConfigProblem(file, int(line), key, message, remedy, remedy_version))
        elif len(problems) == PROBLEMS_MAX:
            message = f"there are more than {PROBLEMS_MAX} errors in this file"
            remedy = "correct these first"
            problems.append(ConfigProblem(self.file, 0, "", message, remedy, remedy_version))
        elif not remedy_version:  # the last problem stands for this one, too
            problems[-1] = replace(problems[-1], remedy_version="")

    def _touches_invalid(self, path: tuple[str | int, ...]) -> bool:
        is_below_invalid = any(path[: len(invalid)] == invalid for invalid in self.invalid_paths)
        return is_below_invalid or self.any_invalid_in(path)

    def any_invalid_in(self, path: tuple[str | int, ...]) -> bool:
        """Whether the schema has rejected the value at ``path``, or any value below it."""
        return any(invalid[: len(path)] == path for invalid in self.invalid_paths)

    def holder(self, *path: str | int) -> tuple[YamlMapping | YamlSequence, str | int] | None:
        """Return the container and the key or index of the deepest existing value on ``path``."""
        value: Any = self.tree
        holder: tuple[YamlMapping | YamlSequence, str | int] | None = None
        for part in path:
            if isinstance(value, YamlMapping) and part in value:
                holder = value, part
                value = value[str(part)]
            elif isinstance(value, YamlSequence) and isinstance(part, int) and part < len(value):
                holder = value, part
                value = value[part]
            else:
                break
        return holder

    def at(self, *path: str | int) -> Any:
        """Return the deepest existing value on ``path``."""
        holder = self.holder(*path)
        if holder is None:
            return self.tree
        container, key = holder
        return container[key]  # type: ignore[index]  # the key fits its container

    def line(self, *path: str | int) -> int:
        """Return the line of the deepest existing value on ``path``."""
        holder = self.holder(*path)
        if holder is None:
            return max(self.tree.line, 1)
        container, key = holder
        return container.lines[key]  # type: ignore[index]  # the key fits its container

    def file_of(self, line: int) -> str:
        """Return the file of one of the lines in the tree."""
        return line.file if isinstance(line, ForeignLine) else self.file

    def place(self, *path: str | int) -> str:
        """Return the file and the line of the deepest existing value on ``path``, for a message."""
        line = self.line(*path)
        return f"{self.file_of(line)}:{int(line)}"

    def has_no_value(self, mapping: YamlMapping, key: str) -> bool:
        """Return whether a key in the tree has nothing after it, not even `null`."""
        line = mapping.lines[key]
        return mapping[key] is None and (self.file_of(line), line, key) in self.empty_keys

    def line_of(self, word: str, *path: str | int) -> int:
        """Return the line of the key or value ``word`` below ``path``, else that of ``path``."""
        return _find_line(self.at(*path), word) or self.line(*path)


def _find_line(tree: Any, word: str) -> int:
    """Return the line of ``word`` in a tree, or 0 if it isn't there."""
    if isinstance(tree, YamlMapping):
        pairs: Iterable[tuple[Any, int]] = ((tree[key], tree.lines[key]) for key in tree)
        if word in tree:
            return tree.lines[word]
    elif isinstance(tree, YamlSequence):
        pairs = zip(tree, tree.lines, strict=True)
    else:
        return 0
    for value, line in pairs:
        if value == word:
            return line
        if inner_line := _find_line(value, word):
            return inner_line
    return 0


class _FatalError(Exception):
    """An error after which the rest of the file can't be read."""

    def __init__(self, line: int, message: str, remedy: str = "") -> None:
        super().__init__(message)
        self.line = line
        self.message = message
        self.remedy = remedy


def read(file: str, data: bytes) -> Document:
    """Parse a file. Errors are not raised, but added to the document's ``problems``."""
    document = Document(file, YamlMapping(1))
    try:
        text = _decode(data)
        try:
            tree = _Builder(document, compiled_events(text)).document()
        except pyyaml.YAMLError, ValueError:  # the pure parser also gives better messages
            document = Document(file, YamlMapping(1))
            tree = _Builder(document, _pure_events(text)).document()
    except _FatalError as error:
        document.add(error.line, error.message, error.remedy)
        document.tolerated = [one for one in document.tolerated if one not in document.problems]
        return document

    if isinstance(tree, YamlMapping):
        document.tree = tree
    elif tree is None:
        document.add(1, "the file is empty", "write its keys, or remove the file")
    else:
        document.add(1, "the file contains no keys", "write `key: value` lines")
    return document


def _decode(data: bytes) -> str:
    if len(data) > FILE_BYTES_MAX:
        raise _FatalError(
            0,
            f"the file is longer than {FILE_BYTES_MAX >> 20} MiB",
            "remove everything that isn't configuration",
        )

    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise _FatalError(line, "the file is not UTF-8", "save it as UTF-8") from None


def compiled_events(text: str) -> Iterator[Event]:
    """Yield the events of libyaml. Raises `pyyaml.YAMLError` or ValueError."""
    if _ONLY_IN_1_2.search(text):
        raise ValueError("libyaml would read it as YAML 1.1")
    return iter(CParser(text).get_event, None)


def _kind(event: Event) -> str:
    return type(event).__name__


def _parse(yaml: YAML, text: str) -> Iterator[Event]:
    """Yield the events of a pure Python parser, and then break the reference cycles of its parts."""
    try:
        yield from yaml.parse(text)
    finally:
        vars(yaml.parser).clear()
        vars(yaml).clear()


class _TabsAsSpaces(Reader):
    """Lets the pure Python parser accept a tab between words, as YAML and the compiled parser do.

    Otherwise a line that only this parser reads would make the tabs on all others errors. The scanner finds tokens
    with `peek`, but copies their text with `prefix`, so values keep their tabs.
    """

    @cached_property
    def _with_spaces(self) -> str:
        return _SEPARATION.sub(lambda blanks: " " * len(blanks[0]), self.buffer)

    def peek(self, index: int = 0) -> str:
        position: int = self.pointer + index
        return self._with_spaces[position]


def new_pure_parser() -> YAML:
    """Return a pure Python parser. Use it once, and for a `str`: it caches the whole text."""
    yaml = YAML(typ="safe", pure=True)
    yaml.Reader = _TabsAsSpaces
    return yaml


def _pure_events(text: str) -> Iterator[Event]:
    """Yield the events of the pure Python parser, converting its errors to `_FatalError`."""
    line = 1
    try:
        for event in _parse(new_pure_parser(), text):
            line = event.start_mark.line + 1
            yield event
    except MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        reason = " ".join(str(error.problem or error.context or "not YAML").split())
        last = mark.line + 1 if mark else line
        # The parser notices a missing space only at the next token, so look from the previous one.
        for number, written in enumerate(text.split("\n")[line - 1 : last], line):
            if cause := invisible.in_line(written):
                raise _FatalError(number, *cause) from None
        raise _FatalError(last, f"this is not YAML: {reason}", _remedy_for(reason)) from None
    except ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise _FatalError(line, "this is not YAML: a control character", "remove it") from None
    except (YAMLError, ValueError) as error:
        # An invalid escape such as "\U00110000" raises ValueError.
        raise _FatalError(
            line, f"this is not YAML: {error}", "check the text on this line"
        ) from None


def _remedy_for(reason: str) -> str:
    if "escape" in reason:
        return "put text with a backslash in single quotes"
    if "\\t" in reason or "tab" in reason:
        return "indent with spaces, not tabs"
    if "mapping values are not allowed" in reason:
        return "put text with ': ' in quotes, and indent keys of one mapping equally"
    if "alias" in reason or "anchor" in reason:
        return "quote text that starts with * or &"
    return "check the indentation, quotes and brackets here and just above"


class _Anchor(NamedTuple):
    """A value with an anchor, and what each alias of it adds to the file."""

    value: Any
    values: int
    text_bytes: int
    levels: int


class _Builder:
    """Builds values from parser events, and stops at the limits on their depth, number and size."""

    def __init__(self, document: Document, events: Iterator[Event]) -> None:
        self._document = document
        self._events = events
        self._anchors: dict[str, _Anchor] = {}
        self._value_count = 0
        self._text_bytes = 0
        self._deepest = 0  # the deepest level in the value that is being built

    def document(self) -> Any:
        """Return the value of the file's only YAML document."""
        tree: Any = None
        documents = 0
        for event in self._events:
            if _kind(event) == "DocumentStartEvent":
                documents += 1
                if documents > 1:
                    remedy = "one file is one document: remove the ---"
                    raise _FatalError(event.start_mark.line + 1, "a second document begins", remedy)
            elif _kind(event) not in {"DocumentEndEvent", "StreamEndEvent"} and documents:
                tree = self._build_value(event, 0)
        self._document.value_count = self._value_count
        self._document.text_bytes = self._text_bytes
        return tree

    def _build_value(self, event: Event, depth: int) -> Any:
        line = event.start_mark.line + 1
        kind = _kind(event)
        self._count_values(1, line)

        # An alias counts with all values of its anchor. Otherwise, nested aliases could make a
        # small file expand exponentially.
        if kind == "AliasEvent":
            if event.anchor not in self._anchors:
                remedy = f"quote text that starts with *, or write the &{event.anchor} first"
                raise _FatalError(line, f"*{event.anchor} is not defined", remedy)

            target = self._anchors[event.anchor]
            self._count_values(target.values, line)
            self._count_text(target.text_bytes, line)
            self._reach(depth + target.levels, line)
            return target.value

        values_before, bytes_before, deepest_before = (
            self._value_count,
            self._text_bytes,
            self._deepest,
        )
        self._deepest = depth
        tag = getattr(event, "tag", None)
        if tag not in {None, "!"}:
            self._document.add(
                line,
                f"the tag {tag} is not supported",
                "remove it; quote text that starts with !",
            )

        if kind == "ScalarEvent":
            value = self._build_scalar(event, line)
        else:
            self._reach(depth + 1, line)
            is_mapping = kind == "MappingStartEvent"
            value = self._build_mapping(line, depth) if is_mapping else self._build_sequence(depth)

        anchor = getattr(event, "anchor", None)
        if anchor is not None:
            self._anchors[anchor] = _Anchor(
                value,
                self._value_count - values_before,
                self._text_bytes - bytes_before,
                self._deepest - depth,
            )
        self._deepest = max(self._deepest, deepest_before)
        return value

    def _reach(self, depth: int, line: int) -> None:
        if depth > DEPTH_MAX:
            remedy = "no setting is nested that deeply"
            raise _FatalError(line, f"more than {DEPTH_MAX} levels deep", remedy)
        self._deepest = max(self._deepest, depth)

    def _count_text(self, size: int, line: int) -> None:
        self._text_bytes += size
        if self._text_bytes <= TEXT_BYTES_MAX:
            return
        message = "with its aliases, the file has more than {} MiB"
        remedy = "an alias counts with all its text: use fewer"
        if self._text_bytes > TOLERATED_TEXT_BYTES_MAX:
            raise _FatalError(line, message.format(TOLERATED_TEXT_BYTES_MAX >> 20), remedy)
        if not self._document.is_oversized:
            self._document.is_oversized = True
            self._document.tolerate((), message.format(TEXT_BYTES_MAX >> 20), remedy, line)

    def _count_values(self, values: int, line: int) -> None:
        self._value_count += values
        if self._value_count > VALUES_MAX:
            raise _FatalError(
                line,
                f"more than {VALUES_MAX:,} values",
                "an alias counts with all its values: use fewer",
            )

    def _build_mapping(self, line: int, depth: int) -> YamlMapping:
        mapping = YamlMapping(line)
        for event in self._events:
            kind = _kind(event)
            if kind == "MappingEndEvent":
                break

            key_line = event.start_mark.line + 1
            if kind != "ScalarEvent":
                raise _FatalError(
                    key_line, "a key is not plain text", "quote keys that start with [, { or *"
                )
            if len(event.value) > KEY_MAX:
                raise _FatalError(
                    key_line, f"a key is longer than {KEY_MAX:,} characters", "shorten it"
                )
            key = self._text_of(event, key_line)
            value_event = next(self._events)
            value = self._build_value(value_event, depth + 1)
            if value is None and _kind(value_event) == "ScalarEvent" and not value_event.value:
                self._document.empty_keys.add((self._document.file, key_line, key))

            if key in mapping:
                remedy = f"it is on line {mapping.lines[key]}, too: remove one"
                self._document.add(key_line, f"the key {key!r} is defined twice", remedy)
            elif key == "<<" and not event.style:
                remedy = "write the keys out, or give a whole value by *alias"
                self._document.add(key_line, "merge keys (<<) are not YAML 1.2", remedy)
            else:
                mapping.put(key, value, key_line)
        return mapping

    def _build_sequence(self, depth: int) -> YamlSequence:
        items = YamlSequence()
        for event in self._events:
            if _kind(event) == "SequenceEndEvent":
                break
            items.lines.append(event.start_mark.line + 1)
            items.append(self._build_value(event, depth + 1))
        return items

    def _text_of(self, event: Event, line: int) -> str:
        """Return the text of a key or a value, and count it."""
        text: str = event.value
        if text.isascii():
            self._count_text(len(text), line)
            return text
        text = self._without_surrogates(text, line)
        self._count_text(len(text.encode()), line)
        if not event.style and (cause := invisible.in_plain_scalar(text)):
            self._document.tolerate((), *cause, line)
        return text

    def _without_surrogates(self, text: str, line: int) -> str:
        r"""Return the text without lone surrogates like ``"\ud800"``, which are reported."""
        whole = text.encode(errors="ignore").decode()
        if whole != text:
            self._document.add(
                line,
                "an incomplete character (half of a surrogate pair)",
                "write the character itself",
            )
        return whole

    def _build_scalar(self, event: Event, line: int) -> Any:
        text = self._text_of(event, line)

        # A quoted scalar or a block scalar is always text.
        if event.style:
            return text

        if text in _KEYWORDS:
            return _KEYWORDS[text]
        if _INTEGER(text):
            if len(text) > INTEGER_DIGITS_MAX:
                remedy = f"write at most {INTEGER_DIGITS_MAX} digits, or quote it if it is text"
                self._document.add(line, "this number is too long", remedy)
                return 0
            return int(text, 0) if text[:2] in {"0x", "0o"} else int(text)
        if _FLOAT(text):
            number = float(text)
            return number if math.isfinite(number) else text
        return text


def _without_credentials(text: str) -> str:
    """Hide `user:password` in a URL, even if it has characters that should have been encoded."""
    before, _, rest = text.partition("://")
    credentials, _, after = rest.rpartition("@")
    return f"{before}://…@{after}" if ":" in credentials else text

"""Reads master files (RFC 1035 §5.1), including the common extensions.

Reading continues after an error, so that all errors are reported at once, each with its line.
Irregularities that other servers accept, such as duplicate records, are merged and noted. Most
lines are split at white space; only those with quotes, parentheses, comments or escapes need the
slower tokenizer.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import NamedTuple

from gslb.edge.dns.records import RR, TOKEN, TTL_MAX_S, encode_rdata, read_soa, type_number
from gslb.edge.dns.wire import SOA, encode_name, suffixes
from gslb.edge.dns.zone_builder import RecordConflict

# The limit on the records of one zone.
RECORDS_MAX = 1_000_000
# The total size of a zone's files and generated text. A file that is included twice counts twice.
BYTES_MAX = 64 << 20
# One $GENERATE may produce this many records, enough for the reverse names of a /16.
GENERATED_MAX = 65_536
# The maximum length of one $GENERATE, in characters.
TEMPLATE_MAX = 1024
# The maximum depth of nested $INCLUDE directives.
DEPTH_MAX = 16
# At most this many errors are listed. The others are only counted.
LISTED_MAX = 100
# A note names at most this many lines as examples.
LINES_MAX = 3
# The maximum length of a TTL, a class or a type.
WORD_MAX = 64
_WORDS_CACHED = 4096

_NEEDS_TOKENIZER = re.compile(r"""["();\\$\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\xff]""").search
# An indented line begins with one of these. \xc2 is the first byte of a no-break space.
_INDENTS = frozenset(" \t\xc2")
# A line that continues an entry inside parentheses begins with one of these.
_CONTINUATION_STARTS = ("", " ", "\t", ")", ";", "\r", "\n")
_UNCLOSED_MESSAGE = "unmatched '('"
_BOM = b"\xef\xbb\xbf"
_TTL = re.compile(r"(?:\d++[smhdw]?)+", re.IGNORECASE | re.ASCII)
_UNIT_S = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
_OTHER_CLASSES = frozenset({"CH", "HS", "CS", "CHAOS", "HESIOD", "NONE", "ANY"})
_CLASSES = frozenset({"IN", "CLASS1"})
# An entry without an owner name, after any empty lines and comments.
_ENTRY_WITHOUT_OWNER = re.compile(r"(?:[ \t\r\f\v]*+(?:;[^\n]*+)?\n)*[ \t]++[^\s;]")
# In gdnsd, these last labels stand for the zone's name and for the file's first origin.
_GDNSD_ORIGINS = ("@Z", "@F", "@z", "@f")
_GENERATE_RANGE = re.compile(r"(\d{1,10})-(\d{1,10})(?:/(\d{1,10}))?", re.ASCII).fullmatch
_GENERATE_COUNTER = re.compile(
    r"\\\$|\$\$|\$(?:\{([+-]?\d{1,10})(?:,(\d{1,3})(?:,([doxXnN]))?)?\})?", re.ASCII
)


class MasterFileProblem(NamedTuple):
    """An error in a file. `remedy` is "" if there is no advice beyond the message."""

    file: str
    line: int
    message: str
    remedy: str


@dataclass(slots=True)
class Findings:
    """The errors and notes from reading a zone's files.

    Attributes:
        errors: The first LISTED_MAX errors.
        count: The number of all errors.
        merged: Irregular records that were accepted, as other servers do. For each description of
            what was done with them, their number and the first few locations.
    """

    errors: list[MasterFileProblem] = field(default_factory=list)
    count: int = 0
    merged: dict[str, tuple[int, list[str]]] = field(default_factory=dict)

    def add(self, error: MasterFileProblem) -> None:
        self.count += 1
        if len(self.errors) < LISTED_MAX:
            self.errors.append(error)

    def merge(self, note: str, file: str, line: int) -> None:
        """Record that an irregular record was accepted. `note` says what was done with it."""
        count, lines = self.merged.get(note, (0, []))
        if len(lines) < LINES_MAX:
            lines.append(f"{file}:{line}")
        self.merged[note] = count + 1, lines


@dataclass(slots=True)
class _FileState:
    """The state that the lines of one file inherit from those above them.

    Attributes:
        default_ttl_s: The TTL that was set by $TTL, or by an SOA record without a TTL.
        last_ttl_s: The TTL of the last record that has one.
        owner: The last owner name. It is None if there was none yet, or if it was invalid.
        owner_failed: Whether the last owner name was invalid.
    """

    file: str
    origin: bytes
    default_ttl_s: int | None = None
    last_ttl_s: int | None = None
    owner: bytes | None = None
    owner_failed: bool = False
    line: int = 0


class MasterFileReader:
    """Reads the master file of one zone, and the files that it includes.

    The reader does no I/O and stores no records: it gets included files from one callback, and
    passes each record to another. Create one reader for each zone, and call `read` once.
    """

    def __init__(
        self,
        zone: bytes,
        ttl_s: int,
        add: Callable[[RR], None],
        include: Callable[[str], tuple[str, bytes]],
    ) -> None:
        """Store what all files of the zone have in common.

        Args:
            zone: The zone's name in wire form.
            ttl_s: The TTL of records for which the files specify none.
            add: Receives each record, and may raise ValueError. A RecordConflict with a `note`
                doesn't count as an error.
            include: Returns the name and the content of an included file, or raises ValueError.
        """
        self.findings = Findings()
        self._zone = zone
        self._zone_twice = zone[:-1] + zone
        self._ttl_s = ttl_s
        self._add_record = add
        self._load_include = include
        self._record_count = 0
        self._byte_count = 0
        self._open_files: list[str] = []

    def read(self, file: str, data: bytes) -> Findings:
        """Read the zone's main file, and all files that it includes."""
        self._read(_FileState(file, self._zone), data)
        return self.findings

    def _read(self, context: _FileState, data: bytes) -> None:
        self._open_files.append(context.file)
        text = data.removeprefix(_BOM).decode("latin-1")
        entries = _EntryScanner(text)
        may_be_gdnsd = any(label in text for label in _GDNSD_ORIGINS)

        while entries.offset < entries.size and self._record_count <= RECORDS_MAX:
            context.line = entries.line
            try:
                tokens = entries.next()
                if may_be_gdnsd:
                    _refuse_gdnsd_origins(tokens)
                if tokens:
                    self._read_entry(context, tokens, indented=entries.is_indented)
            except ValueError as error:
                remedy = entries.add_owner_warning(getattr(error, "remedy", ""))
                self.findings.add(MasterFileProblem(context.file, context.line, str(error), remedy))

        # Report the limit only once, from the main file.
        if self._record_count > RECORDS_MAX and len(self._open_files) == 1:
            message = f"the zone has more than {RECORDS_MAX:,} records"
            self.findings.add(
                MasterFileProblem(context.file, context.line, message, "split the zone")
            )
        self._open_files.pop()

    # Entries

    def _read_entry(self, context: _FileState, tokens: list[str], *, indented: bool) -> None:
        """Read a record or a directive. Raises ValueError."""
        if tokens[0][0] == "$":
            self._read_directive(context, tokens)
            return

        # An indented record inherits the owner of the previous one.
        index = 0
        if not indented:
            # Assume failure first, so that this state remains if `encode_name` raises.
            context.owner = None
            context.owner_failed = True
            context.owner = encode_name(tokens[0], context.origin).lower()
            context.owner_failed = False
            if context.owner.endswith(self._zone_twice) and not tokens[0].endswith("."):
                note = "names without a last dot get the zone's name a second time"
                self.findings.merge(note, context.file, context.line)
            index = 1
        elif context.owner is None:
            # The error in the owner's name has already been reported.
            if context.owner_failed:
                return
            raise ValueError("the first record has no name")

        # A TTL and a class may precede the type, in either order.
        ttl_s = None
        while index < len(tokens):
            token = tokens[index]
            index += 1
            if len(token) > WORD_MAX:
                break

            kind, seconds = _classify_token(token)
            if kind:
                escaped = not indented and "\\" in tokens[0]
                self._read_record(context, kind, ttl_s, tokens[index:], escaped=escaped)
                return
            if seconds is not None and ttl_s is None:
                ttl_s = seconds
            elif token.upper() in _OTHER_CLASSES:
                raise ValueError(f"class {token} is not served")
            elif token.upper() not in _CLASSES:
                # The token is neither a TTL nor a class. This call raises a ValueError that
                # explains why it isn't a valid type either.
                type_number(token)
        raise ValueError("a record without a type")

    def _read_record(
        self, context: _FileState, kind: int, ttl_s: int | None, data: list[str], *, escaped: bool
    ) -> None:
        owner = context.owner
        assert owner is not None
        if ttl_s is not None:
            context.last_ttl_s = ttl_s
        rdata = encode_rdata(kind, data, context.origin)

        # A record without a TTL gets the first of these that exists: the default of the file, the
        # last explicit TTL, and the default of the zone.
        if kind == SOA and ttl_s is None and context.default_ttl_s is None:
            context.default_ttl_s = read_soa(rdata).minimum_s
        if ttl_s is None:
            ttl_s = context.default_ttl_s
        if ttl_s is None:
            ttl_s = context.last_ttl_s
        if ttl_s is None:
            ttl_s = self._ttl_s

        self._record_count += 1

        # Comparing bytes is enough, unless an escape could imitate the boundary of a label.
        if not owner.endswith(self._zone) or (escaped and self._zone not in suffixes(owner)):
            self.findings.merge("records outside the zone are left out", context.file, context.line)
            return

        try:
            self._add_record(RR(owner, kind, ttl_s, rdata))
        except RecordConflict as conflict:
            if not conflict.note:
                raise
            self.findings.merge(conflict.note, context.file, context.line)

    # Directives

    def _read_directive(self, context: _FileState, tokens: list[str]) -> None:
        name = tokens[0].upper()
        if name == "$ORIGIN" and len(tokens) == 2:
            context.origin = encode_name(tokens[1], context.origin).lower()
        elif name == "$TTL" and len(tokens) == 2:
            context.default_ttl_s = parse_ttl(tokens[1])
        elif name == "$INCLUDE" and len(tokens) in {2, 3}:
            self._read_included(context, tokens)
        elif name == "$GENERATE" and len(tokens) >= 4:
            self._generate(context, tokens)
        else:
            raise ValueError(
                f"{' '.join(tokens)!r}: $ORIGIN name, $TTL time, $INCLUDE file [origin] and "
                "$GENERATE range name type data are supported"
            )

    def _generate(self, context: _FileState, tokens: list[str]) -> None:
        """Read the records that a $GENERATE expands to. Raises ValueError."""
        if sum(map(len, tokens)) > TEMPLATE_MAX:
            raise ValueError(f"this $GENERATE has more than {TEMPLATE_MAX} characters")
        for entry in _expand_generate(tokens):
            if entry[0].startswith("$"):
                raise ValueError(f"$GENERATE can only generate records, not {entry[0]}")

            self._byte_count += sum(map(len, entry))
            if self._byte_count > BYTES_MAX:
                raise ValueError(
                    f"the zone's generated records and included files have "
                    f"over {BYTES_MAX >> 20} MiB"
                )
            self._read_entry(context, entry, indented=False)
            if self._record_count > RECORDS_MAX:
                break

    def _read_included(self, context: _FileState, tokens: list[str]) -> None:
        """Read an included file.

        The origin and the owner name that it sets apply only within it. Its TTLs also apply to the
        rest of the including file.
        """
        file, data = self._load_include(tokens[1].strip('"'))
        self._byte_count += len(data)
        if file in self._open_files:
            raise ValueError(f"{file} includes itself")
        if len(self._open_files) >= DEPTH_MAX or self._byte_count > BYTES_MAX:
            raise ValueError(
                f"more than {DEPTH_MAX} files include each other, "
                f"or they have over {BYTES_MAX >> 20} MiB"
            )

        origin = context.origin
        if len(tokens) == 3:
            origin = encode_name(tokens[2], context.origin).lower()
        included = _FileState(
            file, origin, context.default_ttl_s, context.last_ttl_s, context.owner
        )

        self._read(included, data)
        context.default_ttl_s = included.default_ttl_s
        context.last_ttl_s = included.last_ttl_s


class _EntryScanner:
    """Splits the text of a master file into entries, and each entry into tokens.

    An entry is a record or a directive. It takes one line, or several if they are in parentheses.
    Once a parenthesis turns out never to be closed, an entry also ends at the next line that begins
    with a name, so that the rest of the file can still be checked.

    Attributes:
        offset: The position of the next entry in the text.
        line: The line number of the next entry.
        size: The length of the text.
        is_indented: Whether the last entry began with white space, and so has no owner name.
    """

    __slots__ = ("_text", "_unclosed", "is_indented", "line", "offset", "size")

    def __init__(self, text: str) -> None:
        self._text = text
        self.size = len(text)
        self.offset = 0
        self.line = 1
        self.is_indented = False
        self._unclosed = False

    def next(self) -> list[str]:
        """Return the tokens of the next entry. Skips a malformed one, and raises ValueError."""
        text = self._text
        start = self.offset
        end = self._line_end()
        self.is_indented = text[start] in _INDENTS

        if _NEEDS_TOKENIZER(text, start, end) is not None:
            return self._tokenize()

        # Most lines are simple enough to be split at white space.
        self.offset = end + 1
        self.line += 1
        return text[start:end].split()

    def _tokenize(self) -> list[str]:
        """Tokenize an entry with quotes, comments, escapes, or parentheses, which join lines."""
        text = self._text
        start_offset = self.offset
        start_line = self.line

        depth = 0
        problem = ""
        tokens: list[str] = []
        while not problem and (match := TOKEN.match(text, self.offset)):
            self.offset = match.end()
            mark = match["mark"]
            if match["text"] is not None:
                tokens.append(match["text"])
            elif mark == "\n":
                self.line += 1
                if not depth:
                    return tokens
                # After a parenthesis that is never closed, a line that starts with a name ends the
                # entry.
                if (
                    self._unclosed
                    and text[self.offset : self.offset + 1] not in _CONTINUATION_STARTS
                ):
                    raise ValueError(_UNCLOSED_MESSAGE)
            elif mark == ";":
                self.offset = self._line_end()
            elif mark == "(" or (mark == ")" and depth):
                depth += 1 if mark == "(" else -1
            else:
                problem = f"unmatched {mark or match['bad']!r}"

        # After an error, skip the rest of the line.
        if problem:
            self.offset = self._line_end() + 1
            self.line += 1
            raise ValueError(problem)

        # The file has ended inside parentheses. Scan the entry again to find where it should have
        # ended. Do that only once in a file, or else it would take quadratic time.
        if depth and not self._unclosed:
            self._unclosed = True
            self.offset = start_offset
            self.line = start_line
            return self._tokenize()

        self.offset = self.size
        if depth:
            raise ValueError(_UNCLOSED_MESSAGE)
        return tokens

    def _line_end(self) -> int:
        end = self._text.find("\n", self.offset)
        return end if end >= 0 else self.size

    def add_owner_warning(self, remedy: str) -> str:
        """Extend the last entry's `remedy` by a warning if the next entry inherits its owner."""
        nameless = None if self.is_indented else _ENTRY_WITHOUT_OWNER.match(self._text, self.offset)
        if nameless is None:
            return remedy
        line = self.line + nameless[0].count("\n")
        warning = f"line {line} has no name: if you remove this record, write its name there"
        return f"{remedy}; {warning}" if remedy else warning


def _refuse_gdnsd_origins(tokens: list[str]) -> None:
    """Raise ValueError for a name such as `static.@Z`, which would be taken literally."""
    for token in tokens:
        label = token.rpartition(".")[2]
        if label in _GDNSD_ORIGINS:
            raise ValueError(
                f"gdnsd's {label} is not supported: write the full name, with its last dot"
            )


@lru_cache(maxsize=_WORDS_CACHED)
def _classify_token(token: str) -> tuple[int, int | None]:
    """Classify a token before the rdata: (type, None), (0, TTL), or (0, None) if it is neither."""
    if _TTL.fullmatch(token):
        return 0, parse_ttl(token)
    try:
        return type_number(token), None
    except ValueError:
        return 0, None


def parse_ttl(text: str) -> int:
    """Convert a TTL such as `3600`, `1h` or `1w2d` to seconds. Raises ValueError."""
    if not _TTL.fullmatch(text):
        raise ValueError(f"{text!r} is not a TTL: write seconds, or 1h30m")
    total = sum(
        int(number) * _UNIT_S[unit] for number, unit in re.findall(r"(\d+)([smhdw]?)", text.lower())
    )
    if total > TTL_MAX_S:
        raise ValueError(f"the TTL {text} is over {TTL_MAX_S} seconds")
    return total


# $GENERATE


def _expand_generate(tokens: list[str]) -> Iterator[list[str]]:
    """Expand a directive like `$GENERATE 1-20/2 host-$ A 10.0.0.$` into entries, as BIND does."""
    first, last, step = _parse_range(tokens[1])
    if (last - first) // step >= GENERATED_MAX:
        raise ValueError(
            f"{tokens[1]} are over {GENERATED_MAX:,} records: use several $GENERATE, or a wildcard"
        )
    for number in range(first, last + 1, step):
        yield [
            _GENERATE_COUNTER.sub(partial(_substitute_counter, number), token)
            for token in tokens[2:]
        ]


def _parse_range(text: str) -> tuple[int, int, int]:
    """Parse `first-last` or `first-last/step`. Raises ValueError."""
    match = _GENERATE_RANGE(text)
    if match is not None:
        first = int(match[1])
        last = int(match[2])
        step = int(match[3] or 1)
        if first <= last and step:
            return first, last, step
    raise ValueError(f"{text!r} is not a range: write 1-254, or 0-254/2")


def _substitute_counter(number: int, match: re.Match[str]) -> str:
    """Return the replacement for one `$` or `${offset,width,base}`."""
    if match[0] in (r"\$", "$$"):
        return "$"
    value = number + int(match[1] or 0)
    width = int(match[2] or 0)
    base = match[3] or "d"

    if value < 0:
        raise ValueError(f"{match[0]} is negative for {number}")
    if base not in "nN":
        return f"{value:0{width}{base}}"

    # The bases n and N give reversed nibbles with dots between them, as in ip6.arpa. The width
    # includes the dots.
    digits = f"{value:{'x' if base == 'n' else 'X'}}".zfill((width + 1) // 2)
    return ".".join(reversed(digits))

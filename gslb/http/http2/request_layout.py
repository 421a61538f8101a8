"""Writes the fields of an HTTP/2 request as the HTTP/1.1 head that servers get.

HTTP/2 has the fields one by one, so nobody has to search the head for them. Requests differ in their
values, but few differ in their names: each sequence of names is examined once, for where the special
fields are. `RequestHead` then judges these as it does over HTTP/1.1.
"""

import re
from functools import lru_cache
from operator import itemgetter

from gslb.errors import HttpError
from gslb.http.http2.messages import Fields
from gslb.http.request_head import (
    FIELDS_MAX,
    PLAIN_HEAD_BYTES_MAX,
    PLAIN_START,
    TOKEN,
    RequestHead,
    SpecialLine,
    is_ordinary_name,
    parse_length,
)

# The size of the cache of layouts, and the total length of the names of one in it.
LAYOUTS_MAX = 1_024
NAMES_BYTES_MAX = 1_024

_CONTROL_BYTES = bytes((*range(0x09), *range(0x0A, 0x20), 0x7F))
_is_name = re.compile(TOKEN).fullmatch
_MISSING = -1  # the index of _EMPTY_VALUE, which follows the values of a request
_EMPTY_VALUE = (b"",)


class _Layout:
    """Where the values of the requests with these names belong.

    Attributes:
        template: The head, with `%b` for each value.
        arrange: Returns the values in the order of the template.
        lines: The number of lines in the template.
        length_index: The index of Content-Length among the values.
        specials: The name of each special field, and how its line begins; the last one first.
        is_valid: Whether the names are valid, and not too many.
    """

    __slots__ = ("arrange", "is_valid", "length_index", "lines", "specials", "template")

    def __init__(self, names: tuple[bytes, ...]) -> None:
        def index_of(name: bytes, default: int = _MISSING) -> int:
            return names.index(name) if name in names else default

        order = [
            index_of(b":method"),
            index_of(b":path"),
            index_of(b":authority", index_of(b"host")),
        ]
        lines = [b"%b %b HTTP/1.1", b"Host: %b"]
        cookies = []
        specials = []
        self.length_index = index_of(b"content-length")
        self.is_valid = len(names) < FIELDS_MAX
        for index, name in enumerate(names):
            if name == b"cookie":
                cookies.append(index)
            elif name[:1] != b":" and name != b"host":
                order.append(index)
                lines.append(name.replace(b"%", b"%%") + b": %b")
                if self.is_valid and index != self.length_index and not is_ordinary_name(name):
                    self.is_valid = _is_name(name) is not None
                    specials.append((name, b"\n%b: " % name))

        # HTTP/2 may split the Cookie field, which HTTP/1.1 needs in one line (RFC 9113 §8.2.3).
        if cookies:
            lines.append(b"cookie: " + b"; ".join([b"%b"] * len(cookies)))

        self.template = b"\r\n".join(lines) + b"\r\n\r\n"
        self.arrange = itemgetter(*order, *cookies)
        self.lines = len(lines) + 1
        self.specials = specials[::-1]

    def read_specials(self, text: bytes, head: RequestHead) -> None:
        """Give `head` the special fields of its `text`. Raises HttpError."""
        lines: list[SpecialLine] = []
        end = len(text) - 2
        for name, beginning in self.specials:
            start = text.rindex(beginning, 0, end) + 1
            line_end = text.index(b"\n", start) + 1
            line = text[start:line_end]
            lines.append((line, name, line[len(name) + 1 : -2].lstrip(), text[line_end:end]))
            end = start
        first_lines = text[text.index(b"\n") + 1 : end]
        head.read_specials(first_lines, lines[::-1], has_length=self.length_index != _MISSING)


_cached_layout = lru_cache(LAYOUTS_MAX)(_Layout)


def write_request(headers: Fields) -> tuple[bytes, bytes, RequestHead | None]:
    """Translate a request. The caller must refuse it if it `is_connection_login`.

    Returns:
        The head, or b"" if a field contains a line feed; the host; and the parsed head. That is None
        if the head may be invalid or too large: only the parser says why a head is refused.
    """
    names, values = zip(*headers, strict=True)
    is_short = len(b":".join(names)) <= NAMES_BYTES_MAX
    layout = _cached_layout(names) if is_short else _Layout(names)
    arranged = layout.arrange(values + _EMPTY_VALUE)
    text = layout.template % arranged
    method, target, host = arranged[:3]

    # The only control bytes must be those that end our lines. nghttp2 checks this, too.
    size = len(text)
    if size - len(text.translate(None, _CONTROL_BYTES)) != 2 * layout.lines:
        return text if text.count(b"\n") == layout.lines else b"", host, None

    if not (layout.is_valid and size <= PLAIN_HEAD_BYTES_MAX and PLAIN_START(text)):
        return text, host, None
    length = None
    if layout.length_index != _MISSING:
        length = values[layout.length_index]
        if parse_length(length) is None:
            return text, host, None

    head = RequestHead(method, target, host, length, size)
    if layout.specials:
        try:
            layout.read_specials(text, head)
        except HttpError:
            return text, host, None
    return text, host, head

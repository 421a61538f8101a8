r"""Tells how much of a path all servers read alike.

Servers get a path as the client sent it, and they disagree about it. Tomcat drops what follows `;`
in a segment, IIS reads `\` as `/`, Express doesn't decode `%2F`, Node's `URL` takes the `x` of
`//x/admin` for a host, and a proxy in front of any of them may decode it once more. A list of such
spellings is never complete, so this module lists what is *plain* instead, and doubts all the rest.

Two things are certain about the readings of any other path. They consist of its words, because
servers decode and drop text, but don't invent any. And they begin with its plain prefix, unless the
path can undo its own beginning: see `may_lose_prefix`.
"""

import re
from codecs import unicode_escape_decode
from collections.abc import Container
from urllib.parse import quote, unquote

from gslb.balancer.routing.normal_path import decoded_path, normal_path

# A CDN, a web server and a framework may each decode a path.
DECODINGS_MAX = 3

# These are the characters to which no server gives a meaning, and the escapes that clients write
# for punctuation and for text that isn't ASCII. Nobody needs to escape a letter or a digit.
_LITERAL = r"[-\w!\"$&'()*+,:<=>@\[\]^`{|}~]++"
_TEXT = rf"(?:{_LITERAL}|%(?i:2[1246-9a-c]|3[ac-e]|[46]0|5[bde]|7[b-e]|[89a-f][0-9a-f]))"
# A slash, a dot or a space is plain only if text follows. Servers merge slashes and resolve dot
# segments, and some trim the spaces around a segment and the dots at its end.
_match_plain = re.compile(rf"(?:(?:/\.*+|(?:\.|%20)*){_TEXT})*/?", re.ASCII).match
# This matches a target whose whole path is plain, and has no escapes.
is_literal_target = re.compile(rf"(?:/?+\.*+{_LITERAL})*/?+(?:\?|\Z)".encode()).match

_find_non_ascii = re.compile("%[89a-f]").search
_ASCII_ESCAPE = re.compile("%(?![89a-f])")
_ESCAPE_MARK = re.compile("%(?=[0-9a-fA-F][0-9a-fA-F])")
_PRINTABLE = bytes(range(0x20, 0x7F))
_CONTROL = re.compile(r"[\x00-\x1f]")
_find_parent = re.compile(r"[/\\]\.\.(?:[/\\;?# ]|\Z)").search
# A server may cut a segment off at `;`, `?` or `#`, but never makes it begin there.
_WORD = re.compile(r"[;?#%]?[-\w*.~]+")
_PARAMETERS = re.compile(";[^/]*")
_SLASHES = re.compile("//+")
# Style sheets, images and fonts. Scripts aren't among them: Rails answers `/admin.js` with the page.
STATIC_SUFFIXES = frozenset(
    {
        "css",
        "map",
        "png",
        "jpg",
        "jpeg",
        "gif",
        "svg",
        "ico",
        "webp",
        "avif",
        "woff",
        "woff2",
        "ttf",
    }
)


def plain_prefix(path: str) -> str:
    """Return the beginning of a valid path that all servers read alike. Usually that is all of it."""
    match = _match_plain(path)
    assert match is not None
    return match[0]


def folded_path(path: str) -> str:
    """Return a path in lower case, including its escaped letters. Express and IIS ignore case."""
    path = path.lower()
    if _find_non_ascii(path) is None:
        return path
    # Convert the whole path at once, since it may have thousands of escapes. Those of ASCII stay.
    text = unquote(_ASCII_ESCAPE.sub("%25", path), errors="surrogateescape")
    return quote(_folded(text), safe=_PRINTABLE, errors="surrogateescape").lower()


def _folded(text: str) -> str:
    # Some letters meet only in upper case, such as `i` and the Turkish one without a dot.
    return text.upper().lower()


def _decoded(path: str) -> str:
    for _ in range(DECODINGS_MAX):
        path = unquote(path)
    return path


def has_parent_segment(path: str) -> bool:
    """Return whether a server may find the segment `..` in a valid path."""
    if ".." not in path and "%" not in path:
        return False
    # `unquote` loops over the escapes in Python. Only ASCII matters here, so they are rewritten
    # as `\xNN`, which a codec decodes at once.
    for _ in range(DECODINGS_MAX):
        escaped = _ESCAPE_MARK.sub(r"\\x", path.replace("\\", "/"))
        path = unicode_escape_decode(escaped.encode("latin-1", "backslashreplace"))[0]
    # Parsers of URLs skip tabs and line breaks.
    return _find_parent(_CONTROL.sub("", path)) is not None


def may_lose_prefix(path: str) -> bool:
    """Return whether a server may drop even the plain prefix of a path, as a host or for a `..`."""
    return path.startswith(("//", "/\\")) or has_parent_segment(path)


def words(path: str) -> str:
    """Return the words of a path or a glob, decoded and in lower case.

    `<` marks where a word begins, and `>` where a server may end it. `/a/B.json;x` gives
    `<a> <b>.json> <;x>`, which contains the words of `/b` and of `/b.json`, but not that of `/json`.
    """
    text = _folded(_decoded(path))
    # A control character may end a word, or be skipped.
    if _CONTROL.search(text):
        text += "/" + _CONTROL.sub("", text)
    return " ".join(f"<{word}>" for word in _WORD.findall(text)).replace(".", ">.")


def common_readings(path: str) -> list[str]:
    r"""Return the forms in which widespread servers read a valid path.

    Java servlets drop what follows `;` in each segment, before they decode it, or after a proxy has
    done so. IIS reads `\` as `/`. Rails only merges slashes before it looks for a route, so it
    takes `/login.json%2fx` for `/login` in the format `json/x`.
    """
    decoded = _PARAMETERS.sub("", decoded_path(path).replace("\\", "/"))
    normal = map(normal_path, (_PARAMETERS.sub("", path), decoded))
    return list(dict.fromkeys((*normal, _SLASHES.sub("/", path))))


def without_suffixes(path: str, static_suffixes: Container[str]) -> list[str]:
    """Return the shorter paths for which a server may take a plain one, the longest first.

    Express and Rails ignore a final slash. Rails reads what follows the last dot as the format of
    the response, and Spring did so with what follows the first dot of the last segment. One of
    `static_suffixes` is dropped only after another suffix, since Apache may run `a.php.jpg`.
    """
    base = path.rstrip("/")
    shorter = [base] if base and base != path else []
    folder, _, name = base.rpartition("/")
    if "." in name:
        stems = dict.fromkeys((name.rpartition(".")[0], name.partition(".")[0]))
        if name[0] != "." and path.rpartition(".")[2] in static_suffixes:
            del stems[name.partition(".")[0]]
        shorter += [f"{folder}/{stem}" if stem else folder or "/" for stem in stems]
    return shorter

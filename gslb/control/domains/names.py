"""Turns what a customer has typed into the name of a domain."""

import re

from gslb.errors import ChangeRefused
from gslb.model.idn import ascii_name
from gslb.model.types import HOST_NAME_MAX

# Special-use names that DNS never resolves (RFC 6761, 6762, 7686, 9476), and those of its own
# infrastructure. `example`, `test` and `internal` can work with a private CA.
RESERVED = frozenset({"alt", "arpa", "invalid", "local", "localhost", "onion"})
LABEL_MAX = 63
SHOWN_MAX = 80  # characters of a refused name

_IPV6 = re.compile(r"\[?[0-9a-f]*+:[0-9a-f]*+:[0-9a-f:.]*+\]?").fullmatch
_LABEL = re.compile(r"(?!-)[a-z0-9-]++(?<!-)").fullmatch
_TOO_LONG = (
    f"is too long: a name has at most {HOST_NAME_MAX} characters, and {LABEL_MAX} between two dots"
)


def domain_name(text: str) -> str:
    """Return a name in lower-case ASCII, without spaces around it or a final dot.

    Raises:
        ChangeRefused: With status 400 and the cause, if no certificate could have this name.
    """
    name = text.strip()
    fault: str | None
    try:
        name = ascii_name(name).lower().removesuffix(".")
    except UnicodeError:
        is_long = any(len(label) > LABEL_MAX for label in name.split(".", HOST_NAME_MAX))
        fault = _TOO_LONG if is_long else "has a character that no domain may have"
    else:
        fault = _fault_of(name)
    if fault:
        shown = text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}…"
        raise ChangeRefused(f"{shown!r} {fault}", 400, "domain")
    return name


def _fault_of(name: str) -> str | None:
    labels = name.split(".")
    example = "such as shop.example.com"
    faults = (
        ("/" in name, f"is a URL: write only its host name, {example}"),
        (len(name) > HOST_NAME_MAX or max(map(len, labels)) > LABEL_MAX, _TOO_LONG),
        ("@" in name, f"is a mail address: write a host name, {example}"),
        (_IPV6(name) or labels[-1].isdigit(), f"is an IP address: write a host name, {example}"),
        (":" in name, "has a port: write only the host name"),
        ("*" in name, "is a wildcard: add each name by itself"),
        (not name, f"is empty: write a host name, {example}"),
        (not all(labels), "has a dot too many"),
        (
            not all(map(_LABEL, labels)),
            "is not a host name: between its dots, write letters and digits, and `-` only between them",
        ),
        (len(labels) == 1, f"is a single label: write the whole name, {example}"),
        (labels[-1] in RESERVED, f"is reserved: no certificate is issued below .{labels[-1]}"),
    )
    return next((fault for applies, fault in faults if applies), None)

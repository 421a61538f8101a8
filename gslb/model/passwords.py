"""The users who may log in with a password, and the format of their htpasswd file."""

import re
from codecs import BOM_UTF8
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

# A hash may take about a second. Above these costs, a few logins would wait for each other until
# they time out. htpasswd's defaults are 5 and 5,000, and Caddy's is 14.
BCRYPT_COST_MAX = 14
SHA_CRYPT_ROUNDS_MAX = 1_000_000

_REHASH = "set the password again with `htpasswd -B`"
# A bcrypt salt has 128 bits, so only four characters can end it.
_BCRYPT = re.compile(rb"\$2[aby]\$(0[4-9]|[1-3]\d)\$[./A-Za-z0-9]{21}[.Oeu][./A-Za-z0-9]{31}")
_SHA_CRYPT = re.compile(
    rb"\$(?:5|(6))\$(?:rounds=([1-9]\d{3,8})\$)?[./A-Za-z0-9]{0,16}\$[./A-Za-z0-9]{43}"
    rb"(?(1)[./A-Za-z0-9]{43})"
)
_FIXED_COST = re.compile(
    rb"\$(?:apr1|1)\$[./A-Za-z0-9]{0,8}\$[./A-Za-z0-9]{22}|\{SHA\}[+/A-Za-z0-9]{27}="
)
_CONTROL = re.compile(rb"[\x00-\x1f\x7f]")
_DES_CRYPT = re.compile(rb"[./A-Za-z0-9]{13}")


@dataclass(frozen=True, slots=True)
class Users:
    """The hash of each user's password, by name. Both are bytes, as in the file."""

    hashes: Mapping[bytes, bytes] = field(default_factory=dict, repr=False)


class BadLine(NamedTuple):
    """A line that admits nobody. It may be a password, so nothing of its content is kept."""

    number: int
    problem: str
    remedy: str


class PasswordFile(NamedTuple):
    """The contents of an htpasswd file."""

    users: Users
    bad_lines: tuple[BadLine, ...]


def parse_users(data: bytes) -> PasswordFile:
    """Parse lines of `name:hash` or `name:hash:comment`. As in nginx, a name's first line counts."""
    hashes: dict[bytes, bytes] = {}
    first_lines: dict[bytes, int] = {}
    bad_lines = []
    for number, text in enumerate(data.splitlines(), 1):
        line = text.removeprefix(BOM_UTF8).strip()  # `cat` leaves such marks within a file
        if not line or line.startswith(b"#"):
            continue
        name, colon, rest = line.partition(b":")
        hashed = rest.partition(b":")[0]
        if not name or not colon or _CONTROL.search(name):
            remedy = "write name:hash in UTF-8, or begin a comment with #"
            bad_lines.append(BadLine(number, "this is not a user with a password", remedy))
        elif (first := first_lines.setdefault(name, number)) != number:
            problem = f"this user is already in line {first}, and only that line counts"
            bad_lines.append(BadLine(number, problem, "remove one of them"))
        elif defect := _defect_of(hashed):
            bad_lines.append(BadLine(number, *defect))
        else:
            hashes[name] = hashed
    return PasswordFile(Users(hashes), tuple(bad_lines))


def _defect_of(hashed: bytes) -> tuple[str, str] | None:
    """Return why a hash is refused, and the remedy."""
    if match := _BCRYPT.fullmatch(hashed):
        if int(match[1]) <= BCRYPT_COST_MAX:
            return None
        problem = f"a bcrypt cost above {BCRYPT_COST_MAX} takes seconds for each login"
        return problem, "set the password again with `htpasswd -B -C 10`"
    if match := _SHA_CRYPT.fullmatch(hashed):
        if int(match[2] or 0) <= SHA_CRYPT_ROUNDS_MAX:
            return None
        return f"more than {SHA_CRYPT_ROUNDS_MAX:,} rounds take seconds for each login", _REHASH
    if _FIXED_COST.fullmatch(hashed):
        return None
    if _DES_CRYPT.fullmatch(hashed):
        return "this is plain text, or DES crypt, which ignores all but 8 characters", _REHASH
    if hashed.startswith((b"$", b"{")) and not hashed.startswith(b"{PLAIN}"):
        return "this hash is damaged, or is not bcrypt, MD5, SHA-1, SHA-256 or SHA-512", _REHASH
    return "this password is not hashed", _REHASH

"""Lines of htpasswd files, and the requests of their users."""

import base64
import hashlib

import bcrypt


def bcrypt_line(name: str, password: str, cost: int = 4) -> bytes:
    return b"%s:%s\n" % (name.encode(), bcrypt.hashpw(password.encode(), bcrypt.gensalt(cost)))


def sha1_line(name: str, password: str) -> bytes:
    """A line as from `htpasswd -s`, which takes no time to make or to verify."""
    digest = hashlib.sha1(password.encode(), usedforsecurity=False).digest()
    return b"%s:{SHA}%s\n" % (name.encode(), base64.b64encode(digest))


def authorization(name: str | bytes, password: str | bytes) -> bytes:
    """The value of the Authorization field."""
    parts = (part.encode() if isinstance(part, str) else part for part in (name, password))
    return b"Basic " + base64.b64encode(b":".join(parts))

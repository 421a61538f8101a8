"""Decides whether CAA records allow a CA to issue a certificate (RFC 8659)."""

from collections.abc import Collection

_CRITICAL = 0x80
# Those of RFC 8659, RFC 9495 and the Baseline Requirements. Only `issue` concerns a plain host name.
_KNOWN_TAGS = frozenset(
    {b"issue", b"issuewild", b"iodef", b"issuemail", b"issuevmc", b"contactemail", b"contactphone"}
)


def allows(records: Collection[bytes], identities: Collection[str]) -> bool:
    """Return whether the closest set of CAA records allows a CA. It judges their parameters itself.

    Args:
        records: Their data: the flags, the length of the tag, the tag and the value (§4.1).
        identities: The names of the CA, in lower case.
    """
    issuers = set()
    for data in records:
        flags, length = data[:2].ljust(2, b"\0")
        tag, value = data[2 : 2 + length].lower(), data[2 + length :]
        if tag == b"issue":
            issuers.add(value.partition(b";")[0].strip(b" \t").lower().decode("latin-1"))
        elif flags & _CRITICAL and tag not in _KNOWN_TAGS:
            return False
    return not issuers or not issuers.isdisjoint(identities)

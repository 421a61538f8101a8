"""Converts an internationalized domain name to the name that browsers ask for."""

lazy import idna

_LABEL_CHARACTERS_MAX = 63  # Punycode takes quadratic time


def ascii_name(name: str) -> str:
    """Return the ASCII form of a name by UTS #46, as the URL Standard applies it.

    Python's own codec follows IDNA 2003, which turns `straße` into `strasse`: another name, which may
    have another owner. `idna.encode` refuses labels that browsers and zones have, such as `_acme`.

    Raises:
        UnicodeError: The name has a character that no name may have, or is far too long.
    """
    if name.isascii():
        return name
    labels = idna.uts46_remap(name, std3_rules=False).split(".")
    if max(map(len, labels)) > _LABEL_CHARACTERS_MAX:
        raise UnicodeError("a label is too long")
    return ".".join(
        label if label.isascii() else "xn--" + label.encode("punycode").decode() for label in labels
    )


def ascii_remedy(name: str) -> str:
    """Return what to tell someone who has written a name that isn't ASCII."""
    try:
        return f"write it in its ASCII form: {ascii_name(name)}"
    except UnicodeError:
        return "write it in its ASCII form, which begins with xn--"

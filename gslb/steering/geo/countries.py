"""The English names of countries. They are those of the Unicode CLDR, which browsers use, too."""

import difflib
from functools import cache

from gslb.steering.geo import centroids
from gslb.steering.geo.cities import NAME_MAX, slug


def name_of(code: str) -> str:
    """Return the usual name of a known country."""
    return centroids.names(code)[0]


def find(text: str) -> str | None:
    """Return the ISO 3166-1 code for a text such as `Japan`, `jp` or `UK`; None if it is unknown."""
    return _codes().get(_key(text))


def most_similar(text: str) -> str | None:
    """Return the name of the country that a mistyped text may mean."""
    close = difflib.get_close_matches(_key(text), _codes(), 1, cutoff=0.75)
    return name_of(_codes()[close[0]]) if close else None


def _key(text: str) -> str:
    """Ignore case, accents and punctuation, and how "and" and "Saint" are written."""
    words = slug(text[:NAME_MAX]).split("-")
    return "".join("st" if word == "saint" else word for word in words if word != "and")


@cache
def _codes() -> dict[str, str]:
    return {
        _key(name): code for code in centroids.table() for name in (code, *centroids.names(code))
    }

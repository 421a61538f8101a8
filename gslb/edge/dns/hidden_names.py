"""Finds the names that a wildcard would answer for, if no record were at or below them.

A wildcard covers only names that don't exist, and a name exists as soon as any name below it does
(RFC 4592 §2.2.2). So a TXT record at `_verify.acme` takes the addresses of `*` away from `acme`.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from gslb.edge.dns.records import type_name
from gslb.edge.dns.wire import AAAA, ALIAS, CNAME, DNAME, NS, WILDCARD, A, name_text, suffixes

# A name with one of these is meant to have other answers than the wildcard's.
_OWN_ANSWERS = frozenset({A, AAAA, ALIAS, CNAME, DNAME, NS})


class HiddenName(NamedTuple):
    """A name without addresses, its wildcard, and a cause such as `_verify.acme`. All are text."""

    name: str
    wildcard: str
    cause: str


def names_beside(wildcards: Collection[bytes], owners: Iterable[bytes]) -> dict[bytes, bytes]:
    """Return the names that exist at the level of a wildcard, each with an owner at or below it."""
    domains = {wildcard.removeprefix(WILDCARD) for wildcard in wildcards}
    found: dict[bytes, bytes] = {}
    for owner in owners if domains else ():
        for name in suffixes(owner):
            if name[name[0] + 1 :] in domains:
                found.setdefault(name, owner)
    return found


def hidden_names(
    beside: Mapping[bytes, bytes], types: Mapping[bytes, AbstractSet[int]]
) -> Iterator[HiddenName]:
    """Yield those of the `names_beside` wildcards that could be hosts, but have no addresses.

    Args:
        beside: The result of `names_beside`.
        types: The record types of each name. Those of a service include its addresses.
    """
    for name, owner in beside.items():
        own_types = types.get(name, frozenset())
        # Labels such as `_dmarc` and `_domainkey` are never those of hosts (RFC 8552).
        if name[1:2] == b"_" or name.startswith(WILDCARD) or own_types & _OWN_ANSWERS:
            continue
        domain = name_text(name[name[0] + 1 :])
        cause = name_text(owner).removesuffix(f".{domain}")
        if own_types:
            cause = f"its {type_name(min(own_types))} record"
        yield HiddenName(name_text(name), f"*.{domain}", cause)

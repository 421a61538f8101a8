"""Makes all edges transfer the same records, although their lookups and probes differ.

Each edge shares its inputs (damper.py), and all rank the edges in the same way: the one that has
run longest comes first, and those that reach no region come last. The states are those of the first
edge. Addresses are those of the first edge that has any, and if possible of one whose last lookup
has succeeded.
"""

import ipaddress
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Annotated

from annotated_types import MaxLen, Predicate
from pydantic import StrictBool, StrictStr

from gslb.common.report_fields import Count, Entries
from gslb.edge.dns.transfers.damper import AliasTarget, TransferInputs
from gslb.model import TTL_MAX_S, RegionAddresses, State
from gslb.model.regions import REGIONS_MAX

STATES_MAX = 50_000
TARGETS_MAX = 5_000  # for further ALIAS targets, each edge uses its own lookups
ADDRESSES_MAX = 64  # of one name and family
KEY_MAX = 1024  # the length of a host name, a region's name or `service@region`


@lru_cache(TARGETS_MAX)  # a change of health repeats all addresses, which are slow to parse
def _is_valid(addresses: RegionAddresses) -> bool:
    """Whether secondaries can be given these addresses. May raise ValueError."""
    return (
        0 < max(len(addresses.ipv4), len(addresses.ipv6)) <= ADDRESSES_MAX
        and 0 <= addresses.ttl_s <= TTL_MAX_S
        and addresses.lost in {0, 4, 6}
        and all(map(ipaddress.IPv4Address, addresses.ipv4))
        and all(map(ipaddress.IPv6Address, addresses.ipv6))
    )


_Key = Annotated[StrictStr, MaxLen(KEY_MAX)]
_State = Annotated[State, Predicate(lambda state: state is not State.UNKNOWN)]
_Addresses = Annotated[RegionAddresses, Predicate(_is_valid)]
_Target = Annotated[AliasTarget, Predicate(lambda target: _is_valid(target.addresses))]


@dataclass(frozen=True, slots=True)
class TransferReport:
    """The TransferInputs of an edge, and its rank.

    Attributes:
        is_isolated: Whether it reaches no region.
        started_s: When it started, as Unix time. A wrong clock changes only which edge comes first.
    """

    states: Annotated[Mapping[_Key, _State], Entries(STATES_MAX)]
    addresses: Annotated[Mapping[_Key, _Addresses], Entries(TARGETS_MAX)]
    aliases: Annotated[Mapping[_Key, _Target], Entries(TARGETS_MAX)]
    is_isolated: StrictBool
    started_s: Count
    held: Annotated[
        Mapping[_Key, Annotated[tuple[_Key, ...], MaxLen(REGIONS_MAX)]], Entries(STATES_MAX)
    ] = field(default_factory=dict)

    @property
    def rank(self) -> tuple[bool, int]:
        return self.is_isolated, self.started_s


def agreed(reports: Sequence[TransferReport]) -> TransferInputs:
    """Return the inputs to use, from the reports of all live edges in the order of their ranks."""
    addresses: dict[str, RegionAddresses] = {}
    aliases: dict[str, AliasTarget] = {}
    for report in reports:
        for name, reported in report.addresses.items():
            addresses.setdefault(name, reported)
        for name, target in report.aliases.items():
            if name not in aliases or (aliases[name].is_stale and not target.is_stale):
                aliases[name] = target
    return TransferInputs(reports[0].states, addresses, aliases, reports[0].held)

"""The rules that keep overrides from taking out too much.

A *safety rule* refuses an override that would leave too few regions, unless the operator *breaks
glass* with `--break-glass`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated

from annotated_types import Ge, Le, MaxLen

from gslb.model.keys import NullIs, doc
from gslb.model.regions import REGIONS_MAX
from gslb.model.types import Name, PositiveShare


class ExclusionReason(StrEnum):
    """Why a region takes no new clients. Messages show the values."""

    DRAINED = "drain"
    FORCED_DOWN = "down"
    UNHEALTHY = "unhealthy"
    ZERO_WEIGHT = "weight 0"


@dataclass(frozen=True, slots=True)
class SafetyRule:
    """A rule that no override may break without `--break-glass`."""

    keep_up: Annotated[
        int,
        Ge(1),
        Le(REGIONS_MAX),
        NullIs(0),
        doc("how many of the regions `of` must take new clients"),
    ] = 0
    of: Annotated[tuple[Name, ...], MaxLen(REGIONS_MAX), doc("regions; default: all")] = ()
    capacity: Annotated[
        PositiveShare,
        NullIs(0.0),
        doc("the share of all regions' `capacity` that must take new clients", name="min_capacity"),
    ] = 0.0


def violated_rule(
    rules: Iterable[SafetyRule], capacities: Mapping[str, float], out: Mapping[str, ExclusionReason]
) -> str | None:
    """Return the message of the first safety rule that is violated; None if none is.

    Args:
        rules: The safety rules.
        capacities: The capacity of each region.
        out: The regions that would take no new clients, with the reasons.
    """
    total = sum(capacities.values())
    remaining = sum(capacity for region, capacity in capacities.items() if region not in out)

    for rule in rules:
        up = [region for region in rule.of if region not in out]
        if len(up) < rule.keep_up:
            reasons = ", ".join(f"{region} ({out[region]})" for region in rule.of if region in out)
            return (
                f"at least {rule.keep_up} of {', '.join(rule.of)} must stay up; "
                f"this would take out {reasons}"
            )
        if remaining < rule.capacity * total:
            return (
                f"{remaining / total:.0%} of the capacity would remain, "
                f"but the minimum is {rule.capacity:.0%}"
            )
    return None

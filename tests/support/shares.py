"""Shares for tests, from plain numbers."""

from gslb.model import Factor, Share


def share_with(weight=1.0, health=1.0, slow_start=1.0, outcome=1.0, *, is_outage=False) -> Share:
    """Return a Share whose outcome factor DNS already follows."""
    factors = map(Factor, (weight, health, slow_start, outcome))
    return Share(*factors, dns_outcome=outcome, is_outage=is_outage)

"""Explains the answers for a client that is given as an address, or as a country.

A country has no single answer. Tokyo may be nearest to one region and Osaka to another, and weights
divide even the networks of one city. So a country gets the share of each region, from the networks
that the dashboard's map counts, and the full explanation of one network from the largest share.
"""

from collections.abc import Mapping
from dataclasses import replace

from gslb.admin.explanation import CountryRegion, ExplainedCountry, ExplainError, Explanation
from gslb.control.status.client_map import country_shares, evenly_spread, group_by_location
from gslb.control.status.explain import (
    ExplainInput,
    explain,
    find_service,
)
from gslb.steering.geo import countries

REASONS_MAX = 4  # shares that get a reason, each of which takes an explanation


def country_of_client(text: str) -> str | None:
    """Return the code of the country that a text names, or None if it is meant as an address.

    Raises:
        ExplainError: If it is neither.
    """
    if ":" in text or any(letter.isdigit() for letter in text):
        return None
    if code := countries.find(text):
        return code
    similar = countries.most_similar(text)
    hint = f"did you mean {similar}?" if similar else "write 81.2.69.142, Japan or JP"
    raise ExplainError(f"{text!r} is not an IP address or a country: {hint}")


def look_up(
    inputs: ExplainInput, name: str, client_text: str, recent: Mapping[int, int], now: float
) -> Explanation:
    """Like `explain`, but the client may also be a country.

    Args:
        inputs: The Plan, the Status and the locator to use.
        name: The queried host name.
        client_text: The client's address, prefix or country.
        recent: The recent client subnets, as for `group_by_location`. For a country that has none,
            a built-in sample stands in.
        now: The current Unix time.

    Raises:
        ExplainError: If the service or the client is unknown, or no network of the country.
    """
    code = country_of_client(client_text)
    if code is None:
        return explain(inputs, name, client_text, now)
    service, _ = find_service(name, inputs)
    locator, status = inputs.locator, inputs.world.status
    measured = country_shares(service, locator, group_by_location(recent, locator), status, code)
    found = measured or country_shares(service, locator, evenly_spread(locator), status, code)
    if not found:
        raise ExplainError(
            f"no recent client in {countries.name_of(code)} is known: look up one of its IP addresses"
        )

    examples = {
        network: explain(inputs, name, network, now)
        for _, _, network in found[:REASONS_MAX]
        if network
    }
    shares = [
        CountryRegion(
            region, share, network, examples[network].reason if network in examples else ""
        )
        for region, share, network in found
    ]
    network = next(share.network for share in shares if share.network)
    example = examples.get(network) or explain(inputs, name, network, now)
    country = ExplainedCountry(code, countries.name_of(code), bool(measured), shares)
    return replace(example, country=country)

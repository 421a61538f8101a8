"""A country is looked up by its name or code, and gets the shares of its networks."""

from dataclasses import replace

import pytest

from gslb.cli.render import print_explanation
from gslb.control.status.client_map import client_groups, group_by_location
from gslb.control.status.country_lookup import look_up
from gslb.control.status.explain import ExplainError, ExplainInput
from gslb.model import Location, Plan, Region, RegionStatus, Service, State, Status, World
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import client_unit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted

TOKYO, OSAKA = Location(35.7, 139.7, "JP"), Location(34.7, 135.5, "JP")
REGIONS = {
    "east": Region("east", Location(35.7, 140.0, "JP"), ("192.0.2.1",), (), "http://east.test"),
    "west": Region("west", Location(34.7, 135.0, "JP"), ("192.0.2.2",), (), "http://west.test"),
}
PLACES = {"11.0.0.0/8": TOKYO, "12.0.0.0/8": OSAKA, "13.0.0.0/8": Location(51.5, 0.0, "GB")}
RECENT = {client_unit(11 << 24, 4): 10, client_unit(12 << 24, 4): 30}


def inputs_of(*chain):
    service = Service("www.test", tuple(REGIONS.values()), chain)
    plan = Plan("c", 1, REGIONS, {service.name: service}, {}, {})
    status = Status(1, dict.fromkeys(REGIONS, RegionStatus(State.UP)))
    return ExplainInput(World(plan, status), Locator(None, plan.services, PLACES))


def test_each_share_has_a_network_and_its_reason(capsys):
    explanation = look_up(inputs_of(Nearest()), "www.test", "Japan", RECENT, 0.0)
    west, east = explanation.country.shares
    assert (west.region, west.share, west.network) == ("west", 0.75, "12.0.0.0/24")
    assert (east.region, east.share, east.reason) == ("east", 0.25, "27 km by cable, nearest")
    assert (explanation.client, explanation.country.measured) == (west.network, True)
    print_explanation(explanation, verbose=False)
    printed = " ".join(capsys.readouterr().out.split())
    assert "east 25 % 11.0.0.0/24 27 km by cable, nearest" in printed
    assert f"Reason: {west.reason}." in printed


def test_weights_divide_one_city_as_on_the_map():
    inputs = inputs_of(Weighted({"east": 1, "west": 1}))
    recent = {client_unit(11 << 24, 4): 500}
    plan, status = inputs.world.plan, inputs.world.status
    networks = group_by_location(recent, inputs.locator)
    [tokyo] = client_groups(plan, inputs.locator, networks, status, status, "www.test")
    shares = look_up(inputs, "www.test", "JP", recent, 0.0).country.shares
    assert {one.region: one.share for one in shares} == pytest.approx(tokyo.current)
    for one in shares:
        example = look_up(inputs, "www.test", one.network, recent, 0.0)
        assert example.answers["A"].regions == [one.region]


def test_the_reason_names_the_region_that_was_passed_over():
    inputs = inputs_of(Nearest())
    states = {"east": RegionStatus(State.DOWN), "west": RegionStatus(State.UP)}
    inputs = replace(inputs, world=World(inputs.world.plan, Status(2, states)))
    assert look_up(inputs, "www.test", "11.0.0.1", {}, 0.0).reason.startswith(
        "east is down; of the"
    )


def test_the_built_in_sample_stands_in_for_a_country_without_recent_clients():
    country = look_up(inputs_of(Nearest()), "www.test", "UK", RECENT, 0.0).country
    assert (country.name, country.measured) == ("United Kingdom", False)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("Japn", "did you mean Japan"),
        ("11.0.0", "is not an IP address or prefix"),
        ("Malta", "no recent client in Malta"),
    ],
)
def test_a_client_that_cannot_be_looked_up_gets_a_message(text, message):
    with pytest.raises(ExplainError, match=message):
        look_up(inputs_of(Nearest()), "www.test", text, RECENT, 0.0)

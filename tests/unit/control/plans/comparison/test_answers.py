"""The sample of clients is bounded, lies evenly, and gets what the engine decides."""

from gslb.common.packaged_data import geo_database
from gslb.control.plans.comparison.answers import CLIENTS_MAX, CLIENTS_MIN, answers, sample_size
from gslb.model import Location, Plan, Region, Service
from gslb.steering.geo.database import Database
from gslb.steering.geo.locate import Locator
from gslb.steering.policies.nearest import Nearest

REGIONS = tuple(
    Region(f"r{number}", Location(number, number), ("192.0.2.1",), (), "http://r.example")
    for number in range(24)
)


def test_the_sample_shrinks_with_the_work_and_has_a_least_size():
    alike = [Service(f"s{number}", REGIONS, (Nearest(),)) for number in range(300)]
    assert sample_size(alike) == CLIENTS_MAX
    differ = [Service("s", REGIONS, (Nearest(tie=1 + number / 1000),)) for number in range(300)]
    assert sample_size(differ) == CLIENTS_MIN


def test_clients_of_the_whole_world_get_their_nearest_region():
    eu = Region("eu", Location(53.3, -6.3), ("192.0.2.1",), (), "http://eu.example:80")
    ap = Region("ap", Location(35.7, 139.7), ("192.0.2.2",), (), "http://ap.example:80")
    service = Service("www.example.com", (eu, ap), (Nearest(),))
    plan = Plan("c", 1, {"eu": eu, "ap": ap}, {service.name: service}, {})
    sampled = answers(
        plan,
        Locator(Database(geo_database()), plan.services),
        size=500,
        services=plan.services,
        recent={},
    )
    answers_by_country = dict(zip(sampled.countries, sampled.services[service.name], strict=True))
    assert len(answers_by_country) > 40
    assert (
        answers_by_country["DE"],
        answers_by_country["GB"],
        answers_by_country["JP"],
        answers_by_country["KR"],
    ) == (
        ("eu",),
        ("eu",),
        ("ap",),
        ("ap",),
    )


def test_a_region_has_its_own_urls_and_not_those_of_the_region_for_which_it_stands_in():
    regions = {region.name: region for region in REGIONS[:2]}
    url = "http://r0.example.com"
    name = Service(
        "r0.example.com", REGIONS[:2], (Nearest(),), urls={"r0": url, "r1": url}, home="r0"
    )
    shop = Service(
        "shop.example.com", REGIONS[:2], (Nearest(),), urls={"r1": "http://r1.shop.example.com"}
    )
    plan = Plan("c", 1, regions, {member.name: member for member in (name, shop)}, {})
    sampled = answers(plan, Locator(None, plan.services), size=CLIENTS_MIN, services=(), recent={})
    assert sampled.addresses["r1"] == (
        "192.0.2.1",
        "http://r.example",
        "http://r1.shop.example.com",
    )

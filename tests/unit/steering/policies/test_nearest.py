from collections import Counter
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.model import Candidate, Client, ClientNetwork, Location, PolicyResult, Region, State
from gslb.steering.distance import distance_km
from gslb.steering.geo.prefix_image import decode_view, encode_view
from gslb.steering.policies.nearest import Nearest
from tests.support.geo.many_regions import many_regions

HOME = Location(0, 0)
# Ties and biases are easier to construct on a plain sphere.
by_great_circle = partial(Nearest, distance="great_circle")


def region(name: str, latitude: float, longitude: float) -> Region:
    return Region(name, Location(latitude, longitude), ("192.0.2.1",), (), "")


def run(
    policy: Nearest,
    location: Location | None,
    regions: tuple[Region, ...],
    without: str = "",
    unit: int = 1,
) -> PolicyResult:
    """`policy` for a client at `place`, when the regions in `without` have dropped out."""
    left = tuple(
        Candidate(member, State.UP) for member in regions if member.name not in without.split()
    )
    return policy.apply(
        left, policy.classify(ClientNetwork(location), regions), Client(unit, location)
    )


def names(result: PolicyResult) -> list[str]:
    return [candidate.region.name for candidate in result.candidates]


def firsts(
    policy: Nearest, location: Location, regions: tuple[Region, ...], without: str = ""
) -> Counter[str]:
    return Counter(names(run(policy, location, regions, without, unit))[0] for unit in range(1000))


def test_ranks_by_distance() -> None:
    regions = region("far", 60, 60), region("near", 1, 1), region("middle", 20, 20)
    result = run(by_great_circle(), HOME, regions)
    assert names(result) == ["near", "middle", "far"]
    assert not result.hashed
    assert [note.reason for note in result.notes] == [
        "157 km, nearest",
        "3,112 km, behind near",
        "8,398 km, behind near",
    ]


def test_across_the_antimeridian() -> None:
    regions = region("japan", 35.7, 139.7), region("hawaii", 21.3, -157.9)
    assert names(run(by_great_circle(), Location(20, 179), regions)) == ["hawaii", "japan"]
    assert names(run(by_great_circle(), Location(20, -179), regions)) == ["hawaii", "japan"]
    assert names(run(by_great_circle(), Location(30, 170), regions)) == ["japan", "hawaii"]


def test_at_a_pole_regions_of_one_latitude_tie() -> None:
    regions = (
        region("a", 60, 10),
        region("b", 60, 130),
        region("c", 60, -110),
        region("south", -60, 0),
    )
    for pole in (Location(90, 0), Location(90, -123)):
        assert set(firsts(by_great_circle(tie=1.0), pole, regions)) == {"a", "b", "c"}
    assert names(run(by_great_circle(), Location(-90, 55), regions))[0] == "south"


@pytest.mark.parametrize(
    ("bias", "first"),
    [({}, "near"), ({"far": 51}, "far"), ({"far": 49}, "near"), ({"near": -51}, "far")],
)
def test_bias_is_route_53s(bias: dict[str, int], first: str) -> None:
    """+50 makes 75 km of 150; −50 makes 300 km of 150."""
    regions = region("near", 10, 0), region("far", 20, 0)
    assert names(run(by_great_circle(bias=bias, tie=1.0), HOME, regions))[0] == first


def test_bias_is_in_the_trace() -> None:
    result = run(
        by_great_circle(bias={"far": 75}), HOME, (region("near", 10, 0), region("far", 20, 0))
    )
    assert result.notes[0].reason == "2,224 km counted as 556 km (bias +75), nearest"


def test_a_tie_is_shared_by_client_hash() -> None:
    regions = region("a", 0, 10), region("b", 0, -10.4), region("c", 0, 10.6)
    assert run(by_great_circle(), HOME, regions).hashed
    shared = firsts(by_great_circle(), HOME, regions)
    assert set(shared) == {"a", "b"} and 400 < shared["a"] < 600
    assert names(run(by_great_circle(), HOME, regions))[2] == "c"
    assert not run(by_great_circle(tie=1.0), HOME, regions).hashed


def test_a_tie_is_shared_by_weight() -> None:
    regions = region("a", 0, 10), region("b", 0, -10)
    shared = firsts(by_great_circle(weights={"a": 3.0}), HOME, regions)
    assert 700 < shared["a"] < 800
    assert set(firsts(by_great_circle(weights={"a": 0.0}), HOME, regions)) == {"b"}


def test_a_region_of_weight_nought_answers_where_there_is_no_tie() -> None:
    regions = region("a", 0, 10), region("b", 0, -30)
    assert set(firsts(by_great_circle(weights={"a": 0.0}), HOME, regions)) == {"a"}


def test_when_the_nearest_drops_out_the_band_is_that_of_the_next() -> None:
    regions = region("a", 0, 10), region("b", 0, 20), region("c", 0, -20.5), region("d", 0, 40)
    assert not run(by_great_circle(), HOME, regions).hashed
    assert set(firsts(by_great_circle(), HOME, regions, without="a")) == {"b", "c"}
    single = run(by_great_circle(), HOME, regions, without="a b")
    assert names(single) == ["c", "d"] and not single.hashed


def test_a_client_that_is_not_located_gets_the_declared_order() -> None:
    regions = region("z", 0, 10), region("a", 0, 20)
    for unit in range(20):
        result = run(by_great_circle(), None, regions, unit=unit)
        assert names(result) == ["z", "a"] and not result.hashed
    assert "not located" in result.notes[0].reason


def test_clients_of_one_neighbourhood_share_a_view() -> None:
    regions = region("eu", 53, -6), region("us", 39, -77), region("ap", 19, 73)
    locations = (Location(45 + n / 10, m / 10) for n in range(30) for m in range(30))
    views = {by_great_circle().classify(ClientNetwork(location), regions) for location in locations}
    assert len(views) == 1


@given(
    st.lists(st.tuples(st.integers(-18, 18), st.integers(-36, 36)), min_size=1, max_size=8),
    st.floats(-90, 90),
    st.floats(-180, 180),
    st.sampled_from([1.0, 1.05, 1.5]),
    st.data(),
)
def test_against_distances_themselves(
    locations: list[tuple[int, int]],
    latitude: float,
    longitude: float,
    tie: float,
    data: st.DataObject,
) -> None:
    """Whichever regions are left, the first is within the band of the nearest of them, and who is in shares."""
    regions = tuple(
        region(str(number), 5 * location[0], 5 * location[1])
        for number, location in enumerate(locations)
    )
    client = Location(latitude, longitude)
    left = data.draw(st.lists(st.sampled_from(regions), min_size=1, unique=True))
    policy = by_great_circle(tie=tie)
    view = policy.classify(ClientNetwork(client), regions)
    result = policy.apply(
        tuple(Candidate(member, State.UP) for member in left), view, Client(1, client)
    )
    distances = {member.name: round(distance_km(client, member.location), 3) for member in left}
    nearest = min(distances.values())
    band = {name for name, distance in distances.items() if distance <= nearest * tie}
    assert result.hashed == (len(band) > 1)
    assert set(names(result)[: len(band)]) == band
    rest = [distances[name] for name in names(result)[len(band) :]]
    assert rest == sorted(rest)


@pytest.mark.parametrize("without", ["", "m0 m7 m30"])
def test_ordering_for_each_decision_gives_the_stored_order(monkeypatch, without: str) -> None:
    regions = many_regions(100)
    policy = Nearest(bias={"m1": 90}, tie=1.5)
    # The country chooses the cables, even if another zone's hub is nearer.
    clients = [
        Location(36, longitude, code) for longitude in (-5, 100) for code in ("", "CN", "ZA")
    ]
    computed = [run(policy, client, regions, without) for client in clients]
    monkeypatch.setattr("gslb.steering.policies.nearest.STORED_ORDER_MAX", len(regions))
    assert computed == [run(policy, client, regions, without) for client in clients]


def test_views_stay_small_with_many_regions() -> None:
    """A prefix table stores one for each of 20,000 locations."""
    view = Nearest().classify(ClientNetwork(Location(52.52, 13.405, "DE")), many_regions(500))
    assert len(encode_view(view)) < 50
    assert decode_view(encode_view(view)) == view

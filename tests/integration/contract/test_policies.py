"""Every registered policy through the same properties: a new policy's file is all that has to be written."""

import dataclasses
import pickle
from functools import cache
from random import Random
from typing import Annotated, Any, Literal, get_args, get_origin, get_type_hints

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.model import (
    Candidate,
    Client,
    ClientNetwork,
    Location,
    Policy,
    PolicyResult,
    Region,
    State,
)
from gslb.steering.geo.prefix_image import decode_view, encode_view
from gslb.steering.policy import POLICIES

ALTERNATIVES_MAX = 100
NAMES = tuple(f"region-{number}" for number in range(50))
KEYS = {  # options whose keys are not region names
    "numbers": ("AS64496", "AS64497"),
    "networks": ("10.0.0.0/8", "10.1.0.0/16", "2001:db8::/32"),
    "subdivisions": ("US-CA", "DE-BE"),
    "countries": ("DE", "US", "NA", "AS"),
    "continents": ("EU", "NA", "AS", "AF"),
}
names = st.sampled_from(NAMES[:6])
locations = st.builds(
    Location,
    st.floats(-90, 90),
    st.floats(-180, 180),
    country=st.sampled_from(["", "DE", "US", "NA"]),
    continent=st.sampled_from(["", "EU", "NA", "AF"]),
    subdivision=st.sampled_from(["", "CA", "BE"]),
)
networks = st.builds(
    ClientNetwork,
    st.none() | locations,
    cidrs=st.sampled_from([(), ("10.0.0.0/8",), ("10.1.0.0/16", "10.0.0.0/8"), ("2001:db8::/32",)]),
    asn=st.sampled_from([0, 64496, 64498]),
)
units = st.integers(0, (1 << 49) - 1)


def of_type(hint: Any, keys: tuple[str, ...]) -> st.SearchStrategy[Any]:
    """Values of an option's type; strings are region names."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is Annotated and get_origin(arguments[0]) is dict:  # with its largest size
        return of_type(arguments[0], keys)
    if origin is dict:
        return st.dictionaries(st.sampled_from(keys), of_type(arguments[1], keys), max_size=6)
    if origin is tuple:
        return st.lists(of_type(arguments[0], keys), max_size=6).map(tuple)
    if origin is Literal:
        return st.sampled_from(arguments)
    if hint is str:
        return names
    assert origin is Annotated or hint in {int, float, bool}, f"say in this test how to draw {hint}"
    return st.from_type(hint)


@cache
def policies(cls: type[Any]) -> st.SearchStrategy[Policy]:
    """The policy with its defaults, or with any options."""
    hints = get_type_hints(cls, include_extras=True)
    fields = dataclasses.fields(cls)
    options = {
        field.name: of_type(hints[field.name], KEYS.get(field.name, NAMES[:6])) for field in fields
    }
    return st.builds(cls) | st.builds(cls, **options)


@st.composite
def situations(
    draw: st.DrawFn, cls: type[Any]
) -> tuple[Policy, tuple[Region, ...], tuple[Candidate, ...]]:
    """A policy with some options, the regions of a service, and those of them in the running, in any order.

    Regions come from one drawn seed: fifty drawn one by one would be most of the time these tests take.
    """
    policy = draw(policies(cls))
    count = draw(st.integers(1, 6) | st.integers(1, 50))
    seeded = Random(draw(st.integers(0, 1 << 32)))
    # a coarse grid has regions in one place, ties, poles and the antimeridian
    grid = seeded.choice((1, 30))
    all_regions = tuple(
        Region(
            name,
            Location(
                seeded.randint(-90 // grid, 90 // grid) * grid,
                seeded.randint(-180 // grid, 180 // grid) * grid,
            ),
            ("192.0.2.1",),
            (),
            f"http://{name}",
        )
        for name in NAMES[:count]
    )
    chosen = seeded.sample(all_regions, seeded.randint(1, count))
    return (
        policy,
        all_regions,
        tuple(Candidate(region, seeded.choice(tuple(State))) for region in chosen),
    )


def facts(result: PolicyResult) -> tuple[Any, ...]:
    """All of a result but the words of its trace."""
    return (
        [candidate.region.name for candidate in result.candidates],
        [[candidate.region.name for candidate in order] for order in result.alternatives],
        [(note.stage, note.region, note.kept) for note in result.notes],
        (result.hashed, result.valid_until, result.address_limit),
    )


@pytest.fixture(scope="module", params=POLICIES.known())
def cls(request: pytest.FixtureRequest) -> type[Any]:
    return POLICIES.get(request.param)


def test_is_a_documented_frozen_dataclass_that_needs_no_option(cls: type[Any]) -> None:
    policy = cls()
    assert (
        dataclasses.is_dataclass(cls)
        and cls.__dataclass_params__.frozen
        and not hasattr(policy, "__dict__")
    )
    assert POLICIES.get(cls.name) is cls
    assert cls.__module__ == f"gslb.steering.policies.{cls.name}"
    assert cls.__doc__ and __import__(cls.__module__, fromlist=["_"]).__doc__.startswith(
        f"`{cls.name}`:"
    )


@given(st.data(), networks, networks, units, units)
def test_policy_keeps_a_candidate_and_depends_only_on_view_and_hash_unit(
    cls: type[Any],
    data: st.DataObject,
    network: ClientNetwork,
    elsewhere: ClientNetwork,
    unit: int,
    other_unit: int,
) -> None:
    policy, all_regions, candidates = data.draw(situations(cls))
    view = policy.classify(network, all_regions)
    result = policy.apply(candidates, view, Client(unit, network.location))
    assert result.candidates
    for order in (result.candidates, *result.alternatives):
        assert set(order) <= set(candidates) and len(set(order)) == len(order) > 0
    kept = {
        candidate.region.name
        for order in (result.candidates, *result.alternatives)
        for candidate in order
    }
    kept_by_region = {note.region: note.kept for note in result.notes}
    assert kept_by_region == {
        candidate.region.name: candidate.region.name in kept for candidate in candidates
    }
    assert all(note.stage == policy.name and note.reason for note in result.notes)
    assert len(result.alternatives) <= ALTERNATIVES_MAX
    assert not result.alternatives or result.alternatives[0] == result.candidates
    moved = policy.apply(candidates, view, Client(unit, elsewhere.location))
    assert facts(moved) == facts(result), "the place enters through the view alone"
    other = policy.apply(candidates, view, Client(other_unit, network.location))
    assert other.hashed == result.hashed
    assert other.hashed or other == result, "the unit matters only where `hashed` says so"


@given(st.data(), networks, units)
def test_policy_is_deterministic_and_picklable(
    cls: type[Any], data: st.DataObject, network: ClientNetwork, unit: int
) -> None:
    policy, all_regions, candidates = data.draw(situations(cls))
    unpickled, view = pickle.loads(pickle.dumps((policy, policy.classify(network, all_regions))))
    assert (
        unpickled == policy
        and repr(unpickled) == repr(policy)
        and view == policy.classify(network, all_regions)
    )
    first = policy.apply(candidates, view, Client(unit, network.location))
    assert (
        first
        == policy.apply(candidates, view, Client(unit, network.location))
        == unpickled.apply(
            candidates, unpickled.classify(network, all_regions), Client(unit, network.location)
        )
    )
    hash(view)
    assert decode_view(encode_view(view)) == view
    assert len(pickle.dumps(view)) <= 200 + 40 * len(all_regions)
    other = data.draw(policies(cls))
    assert policy == other or repr(policy) != repr(other), (
        "chains with equal reprs share prefix tables (chain_key)"
    )

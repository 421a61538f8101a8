"""The message boundary: a chain of changes makes the same Status as a full copy."""

from copy import deepcopy

from hypothesis import given
from hypothesis import strategies as st

from gslb.model import RegionAddresses, RegionStatus, State, Status
from gslb.runtime.messages import apply, diff

names = st.sampled_from(["eu", "us", "ap", "sa"])
region_status = st.builds(
    RegionStatus,
    st.sampled_from(State),
    st.text(max_size=5),
    st.booleans(),
    st.none() | st.floats(0, 10),
)
statuses = st.builds(
    Status,
    generation=st.integers(0, 99),
    regions=st.dictionaries(names, region_status),
    servers=st.dictionaries(names, st.sampled_from(State)),
    draining=st.booleans(),
    stale=st.booleans(),
    addresses=st.dictionaries(names, st.builds(RegionAddresses, st.tuples(st.text(max_size=5)))),
)


@given(st.lists(statuses, min_size=1, max_size=6))
def test_changes_in_order_make_the_last_status(history):
    status = history[0]
    for number, new in enumerate(history[1:], 1):
        status = apply(status, diff(status, new, number))
        assert status == new


@given(statuses, statuses)
def test_a_change_names_only_what_differs(old, new):
    change = diff(old, new, 7)
    assert change.number == 7
    for key, value in change.values.get("regions", {}).items():
        assert old.regions.get(key) != value
    assert diff(new, deepcopy(new), 8).values == {}

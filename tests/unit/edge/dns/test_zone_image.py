"""Zone images: every name that was packed is found with its records, no other is, and a damaged one is refused."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.zone_image import ZoneImage, pack

LABELS = st.lists(st.binary(min_size=1, max_size=5), max_size=4)
NAMES = LABELS.map(
    lambda labels: b"".join(bytes((len(label),)) + label for label in labels) + b"\0"
)
SETS = st.dictionaries(
    st.integers(1, 65_535),
    st.tuples(
        st.integers(0, 2**31 - 1),
        st.lists(st.binary(max_size=300), min_size=1, max_size=3).map(tuple),
    ),
    max_size=3,
)


@given(st.dictionaries(NAMES, SETS, max_size=40), NAMES)
def test_what_was_packed_is_found_and_nothing_else(names, other):
    image = ZoneImage(pack(names, has_cuts=False))
    for name, sets in names.items():
        node = image.get(name)
        assert {kind: (rrset.ttl_s, rrset.rdatas) for kind, rrset in node.items()} == sets
        assert all(rrset.owner == name for rrset in node.values())
    assert (other in image) == (other in names)
    assert image.names == len(names)


@pytest.mark.parametrize("data", [b"", b"x" * 100, pack({b"\0": {}}, has_cuts=True)[:100]])
def test_what_is_no_image_is_refused(data):
    with pytest.raises(ValueError, match="not a zone image"):
        ZoneImage(data)


def test_all_names_with_records_are_listed_with_their_types():
    names = {
        b"\1a\0": {1: (60, (b"1234", b"")), 16: (60, (b"x" * 300,))},
        b"\0": {},
        b"\1b\0": {28: (60, (b"",))},
    }
    assert dict(ZoneImage(pack(names, has_cuts=False)).types()) == {
        b"\1a\0": {1, 16},
        b"\1b\0": {28},
    }

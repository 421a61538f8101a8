import pytest

from gslb.model import Candidate, Client, Location, Region, State
from gslb.steering.policies.limit import Limit

CANDIDATES = tuple(Candidate(Region(name, Location(0, 0), (), (), ""), State.UP) for name in "abc")


@pytest.mark.parametrize(("regions", "expected"), [(1, "a"), (2, "ab"), (3, "abc"), (8, "abc")])
def test_limit_keeps_the_first_n_regions(regions: int, expected: str) -> None:
    result = Limit(regions=regions, addresses=5).apply(CANDIDATES, None, Client(1))
    assert "".join(candidate.region.name for candidate in result.candidates) == expected
    assert result.address_limit == 5
    assert [note.region for note in result.notes if note.kept] == list(expected)

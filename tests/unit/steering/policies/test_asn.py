import pytest

from gslb.model import Candidate, Client, ClientNetwork, Location, Region, State
from gslb.steering.policies.asn import Asn

REGIONS = tuple(Region(name, Location(0, 0), ("192.0.2.1",), (), "") for name in ("eu", "us", "ap"))
RULES = {"AS64496": ("us", "eu"), "AS64497": ("gone",)}


@pytest.mark.parametrize(
    ("asn", "removed", "last"),
    [
        (64496, "us eu", "us eu ap"),
        (64497, "eu us ap", "eu us ap"),  # no region of its rule is left
        (64498, "eu us ap", "eu us ap"),
        (0, "eu us ap", "eu us ap"),
    ],
)
def test_the_rule_of_the_clients_as_decides(asn: int, removed: str, last: str) -> None:
    for others, expected in (("removed", removed), ("last", last)):
        policy = Asn(RULES, others)
        view = policy.classify(ClientNetwork(asn=asn), REGIONS)
        ranked = policy.apply(
            tuple(Candidate(region, State.UP) for region in REGIONS), view, Client(1)
        ).candidates
        assert [candidate.region.name for candidate in ranked] == expected.split()


@pytest.mark.parametrize("text", ["64496", "as64496", "AS0", "AS1.10"])
def test_a_text_that_is_no_as_number_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="write it as AS64496"):
        Asn({text: ("eu",)})

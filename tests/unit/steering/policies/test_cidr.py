import pytest

from gslb.model import Candidate, Client, ClientNetwork, Location, PolicyResult, Region, State
from gslb.steering.policies.cidr import Cidr

REGIONS = tuple(Region(name, Location(0, 0), ("192.0.2.1",), (), "") for name in ("eu", "us", "ap"))
RULES = {"10.0.0.0/8": ("us", "eu"), "10.1.0.0/16": ("ap",)}


def run(policy: Cidr, cidrs: tuple[str, ...], left: str = "eu us ap") -> PolicyResult:
    candidates = tuple(
        Candidate(region, State.UP) for region in REGIONS if region.name in left.split()
    )
    return policy.apply(candidates, policy.classify(ClientNetwork(cidrs=cidrs), REGIONS), Client(1))


@pytest.mark.parametrize(
    ("cidrs", "left", "removed", "last"),
    [
        (("10.1.0.0/16", "10.0.0.0/8"), "eu us ap", "ap", "ap eu us"),
        (("10.1.0.0/16", "10.0.0.0/8"), "eu us", "us eu", "us eu"),  # the wider network's rule
        # another policy names the first one
        (("10.1.2.0/24", "10.0.0.0/8"), "eu us ap", "us eu", "us eu ap"),
        (("10.1.0.0/16",), "eu us", "eu us", "eu us"),  # no region of the rule is left
        ((), "eu us ap", "eu us ap", "eu us ap"),
    ],
)
def test_the_most_specific_network_with_a_candidate_decides(
    cidrs: tuple[str, ...], left: str, removed: str, last: str
) -> None:
    for others, expected in (("removed", removed), ("last", last)):
        ranked = run(Cidr(RULES, others), cidrs, left).candidates
        assert [candidate.region.name for candidate in ranked] == expected.split()


def test_the_trace_names_the_network() -> None:
    notes = run(Cidr(RULES, "last"), ("10.1.0.0/16",)).notes
    assert {note.region: note.reason for note in notes} == {
        "ap": "network 10.1.0.0/16 lists it",
        "eu": "network 10.1.0.0/16 does not list it: last",
        "us": "network 10.1.0.0/16 does not list it: last",
    }


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("10.1.0.0/8", "write 10.0.0.0/8"),
        ("192.0.2.1", "write 192.0.2.1/32"),
        ("office", "not appear to be"),
    ],
)
def test_a_text_that_is_no_network_is_refused(text: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        Cidr({text: ("eu",)})

from gslb.model import Candidate, Location, Region, State
from gslb.steering.region_rules import Others, apply_rules

REGIONS = tuple(Region(name, Location(0, 0), ("192.0.2.1",), (), "") for name in ("eu", "us", "ap"))
CANDIDATES = tuple(Candidate(region, State.UP) for region in REGIONS)
RULES = (("first", ("gone",)), ("second", ("ap", "eu", "ap")), ("third", ("us",)))


def run(others: Others, count: int = len(RULES)) -> tuple[list[str], dict[str, str]]:
    result = apply_rules("test", RULES[:count], CANDIDATES, others)
    assert all(
        note.stage == "test" and note.kept == (note.reason != "second does not list it")
        for note in result.notes
    )
    return [candidate.region.name for candidate in result.candidates], {
        note.region: note.reason for note in result.notes
    }


def test_the_first_rule_with_a_candidate_decides() -> None:
    names, reason = run("removed")
    assert names == ["ap", "eu"]
    assert reason == {
        "eu": "second lists it",
        "us": "second does not list it",
        "ap": "second lists it",
    }
    names, reason = run("last")
    assert names == ["ap", "eu", "us"]
    assert reason["us"] == "second does not list it: last"


def test_without_a_rule_all_stay() -> None:
    for others in ("removed", "last"):
        for count in (0, 1):
            names, reason = run(others, count)
            assert names == ["eu", "us", "ap"]
            assert set(reason.values()) == {
                "no region of this client's rules is available, so any region may serve it"
            }

"""Simulates edges, regions and a store that are lost in every order, and compares the answers with the documentation.

`python -m tests.unit.health.test_failover` simulates every combination and prints how soon a lost region left the
answers.
"""

import itertools
import random
from collections import defaultdict
from pathlib import Path

import pytest

from gslb.health.regions.probe_options import ProbeOptions
from tests.unit.health.regions.failover_simulation import LOST, MOVED_S, Setup, Simulation

EVENTS = ("store", "network", "region", "all")
SETTLED_S = 6.0  # between two events


def table() -> dict[frozenset[str], tuple[str, ...]]:
    """The table in region-states.md: whether a lost region leaves the answers, by what was lost before it."""
    text = (Path(__file__).parents[4] / "docs/reference/region-states.md").read_text()
    rows = text.partition("| lost before |")[2].partition("\n\n")[0].splitlines()[2:]
    events = {
        "nothing": "",
        "Redis": "store",
        "the edge's network": "network",
        "all regions": "all",
    }
    documented = {}
    for row in rows:
        before, *answers = (cell.strip() for cell in row.strip("|").split("|"))
        documented[frozenset(events[event] for event in before.split(" and ")) - {""}] = tuple(
            answers
        )
    return documented


TABLE = table()


def leaves(setup: Setup, before: tuple[str, ...]) -> bool:
    """Whether a region that is lost after these events leaves the answers of edge-1, by the table."""
    lost = {event for event in before if event != "network" or setup.blind == "edge-1"}
    lost |= set() if setup.store else {"store"}
    is_isolated = setup.edges == 1 and min(setup.nodes, setup.regions) < 3
    return TABLE[frozenset({"all"} if "all" in lost else lost)][is_isolated] == "the other regions"


def simulate(setup: Setup, order: tuple[str, ...], seed: int) -> tuple[list[str], float | None]:
    """What was answered wrongly, and for how long the lost region was still answered."""
    simulation = Simulation(setup, seed)
    violations = []
    took_s = None
    right = frozenset(simulation.regions)
    simulation.run(5.0)
    for number, event in enumerate(order):
        began = simulation.now
        del simulation.answers[:-1]
        simulation.lose(event)
        simulation.run(SETTLED_S)
        moves = event == "region" and leaves(setup, order[:number])
        if moves:
            right -= {LOST}
            took_s = simulation.answers[-1][0] - began
        if simulation.answers[-1][1] != right or len(simulation.answers) != 1 + moves:
            seen = [(round(at - began, 2), sorted(answer)) for at, answer in simulation.answers]
            violations.append(f"{setup}, {order[: number + 1]}: {seen} instead of {sorted(right)}")
    return violations, took_s


def limit_s(setup: Setup, order: tuple[str, ...]) -> float:
    """How soon a lost region leaves the answers: later at an edge that only knows it from others."""
    blind = setup.blind == "edge-1" and "network" in order[: order.index("region")]
    return MOVED_S if not blind else SETTLED_S


@pytest.mark.slow
@pytest.mark.parametrize(
    ("edges", "nodes"), [(1, (0, 1)), (1, (5,)), (2, (0, 1, 5)), (3, (0, 1, 5))], ids=str
)
def test_answers_are_those_of_the_table_in_every_order_of_losses(edges, nodes):
    """The other properties vary from order to order; the command in the docstring tries all of them."""
    selected = [
        setup for setup in setups() if setup.edges == edges and setup.nodes in nodes and setup.store
    ]
    for seed, order in enumerate(itertools.permutations(EVENTS)):
        setup = random.Random(seed).choice(selected)
        violations, took_s = simulate(setup, order, seed)
        assert not violations
        assert took_s is None or took_s < limit_s(setup, order), (setup, order)


def test_if_all_is_lost_the_last_known_regions_are_answered_and_after_the_grace_period_all_of_them():
    """With one edge alone they stay: it can't know that it isn't its own network."""
    for edges in (1, 2):
        simulation = Simulation(Setup(edges=edges, nodes=0))
        for event in ("region", "all"):
            simulation.run(SETTLED_S)
            simulation.lose(event)
        simulation.run(SETTLED_S)
        assert simulation.answers[-1][1] == {"r2", "r3"}
        simulation.run(ProbeOptions().grace_period_s)
        assert simulation.answers[-1][1] == ({"r2", "r3"} if edges == 1 else {"r1", "r2", "r3"})


def setups() -> list[Setup]:
    combinations = itertools.product(
        (2, 3, 5),
        (1, 2, 3),
        (0, 1, 5),
        (False, True),
        ("edge-1", "edge-2"),
        (True, False),
    )
    return [
        setup
        for setup in itertools.starmap(Setup, combinations)
        if setup.edges > 1 or setup.blind == "edge-1"
    ]


if __name__ == "__main__":
    runs = 0
    mistakes = 0
    times = defaultdict(list)
    for seed, setup in enumerate(setups()):
        for order in itertools.permutations(EVENTS):
            violations, took_s = simulate(setup, order, seed)
            runs = runs + 1
            mistakes = mistakes + bool(violations)
            print(*violations, sep="\n", end="\n" if violations else "", flush=True)
            if took_s is not None:
                times[limit_s(setup, order)].append(took_s)
    print(f"{runs} runs, {mistakes} with a wrong answer")
    for limit, durations in sorted(times.items()):
        print(
            f"limit {limit:g} s: median {sorted(durations)[len(durations) // 2]:.2f} s, at most {max(durations):.2f} s"
        )

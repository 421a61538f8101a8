"""Faults of hosts and of the network: partitions, killed processes, lost and late frames, wrong clocks, a full disk.

An edge that reaches any other node never trusts one observer alone, and never gives an empty answer.
"""

import contextlib
import itertools
import json
import subprocess
import time
from collections.abc import Callable

import pytest

from tests.chaos.hosts import BOTH_EU, BOTH_US, NEW_YORK
from tests.support.sandbox import until

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("namespaces", "ip", "redis-server"),
]

LOST_S, SEEN_MAX_S = 20.0, 90.0  # the test machine is busy, and probes wait for 2 s


def stays(
    holds: Callable[[], bool],
    seconds: float,
    what: str,
    *,
    after: Callable[[], bool] = lambda: True,
) -> None:
    """Checks that `holds()` stays true until `after()` is true, and for `seconds` from then on."""
    started, seen = time.monotonic(), False
    while not seen or time.monotonic() - started < seconds:
        assert holds(), what
        if not seen and (seen := after()):
            started = time.monotonic()
        assert seen or time.monotonic() - started < SEEN_MAX_S, (
            f"{what}: the event that it waits for did not happen"
        )
        time.sleep(0.3)


def saw_down(hosts, edge):
    """Whether the edge's own probes of eu-west fail."""
    status = hosts.status(edge)
    return bool(status) and json.loads(status)["regions"]["eu-west"]["evidence"]["probe"][
        "message"
    ].startswith("down")


def as_ever(hosts):
    return hosts.answers() == BOTH_EU and hosts.answers(NEW_YORK) == BOTH_US


def test_a_region_whose_network_loses_large_packets_is_left_and_the_reason_named(hosts):
    """Its clients get redirects and errors, but no page."""
    for other in ("edge-1", "edge-2", "us-east"):
        hosts.lose_large_packets("eu-west", other)
    until(lambda: hosts.answers() == BOTH_US, LOST_S, "both edges answer with the other region")
    until(
        lambda: "large packets are dropped" in hosts.status("edge-2"),
        5,
        "the reason is in the status",
    )


def test_one_edge_that_reaches_neither_a_region_nor_the_other_edge_takes_nothing_down(hosts):
    """One of three observers: its probes fail, while the other edge and the other region see eu-west up."""
    hosts.cut("edge-1", "eu-west")
    hosts.cut("edge-1", "edge-2")
    stays(lambda: as_ever(hosts), 2, "the majority counts", after=lambda: saw_down(hosts, "edge-1"))


def test_edges_that_lose_a_region_in_one_direction_answer_the_same(hosts):
    """In the end two of four observers see it down: no majority. Its balancer still serves clients."""
    hosts.cut("edge-1", "eu-west", both=False)
    stays(
        lambda: hosts.answers() == BOTH_EU,
        1,
        "the majority counts",
        after=lambda: saw_down(hosts, "edge-1"),
    )
    hosts.cut("edge-2", "eu-west", both=False)
    stays(
        lambda: hosts.answers() in {BOTH_EU, BOTH_US},
        2,
        "both agree",
        after=lambda: saw_down(hosts, "edge-2"),
    )


def test_an_edge_that_is_cut_from_everything_keeps_its_last_good_answers_also_over_a_restart(hosts):
    for other in ("edge-2", "eu-west", "us-east"):
        hosts.cut("edge-1", other)
    stays(
        lambda: as_ever(hosts),
        2,
        "as before",
        after=lambda: '"isolated": true' in hosts.status("edge-1"),
    )
    hosts.kill("edge-1")
    hosts.node("edge-1")
    until(
        lambda: hosts.answer("edge-1") == "eu-west",
        8,
        "it answers from its last good state on disk",
    )
    stays(lambda: as_ever(hosts), 4, "and stays")
    assert '"stale": true' in hosts.status("edge-1")


def test_a_lost_region_is_left_also_with_one_redis_gone_with_it(hosts):
    hosts.kill("redis-eu-west")
    hosts.kill("eu-west")
    until(lambda: hosts.answers() == BOTH_US, LOST_S, "both edges answer with the other region")


def test_both_redis_servers_gone_cost_no_answer(hosts):
    hosts.kill("redis-eu-west")
    hosts.kill("redis-us-east")
    stays(lambda: as_ever(hosts), 4, "answers go on, also when all reports are old")


def test_a_network_that_loses_a_fifth_of_all_frames_moves_nobody(hosts):
    for one, other in itertools.combinations(hosts.names, 2):
        hosts.impair(one, other, loss=0.2)
    stays(lambda: as_ever(hosts), 5, "as before")


def test_a_slow_network_moves_nobody_and_one_that_is_slower_than_probes_wait_takes_the_region_out(
    hosts,
):
    for other in ("edge-1", "edge-2", "us-east"):
        hosts.impair("eu-west", other, delay_s=0.2)
    stays(lambda: hosts.answers() == BOTH_EU, 3, "0.4 s there and back is slow, not down")
    for other in ("edge-1", "edge-2", "us-east"):
        hosts.impair("eu-west", other, delay_s=1.2)
    until(lambda: hosts.answers() == BOTH_US, LOST_S, "both edges answer with the other region")


def test_a_clock_that_jumps_changes_nothing(hosts):
    """An edge and a region node run a day ahead, then a day behind; then a region is lost."""
    clock = hosts.folder / "clock"
    for jump in ("+1d", "-1d"):
        clock.write_text(f"{jump}\n")
        stays(lambda: as_ever(hosts), 3, "as before")
    hosts.override("edge-1", "us-east", "drain")
    override = json.loads((hosts.folder / "state/edge-1/overrides").read_text().partition("\n")[2])[
        "overrides"
    ][0]
    behind_days = time.time() / 86_400 - override["stamp"][0] / 86_400_000
    assert abs(behind_days) < 0.01, "a node's own clock doesn't follow its host's"
    until(
        lambda: hosts.answer("edge-1", NEW_YORK) == "eu-west",
        5,
        "the override has its effect at once",
    )
    hosts.override("edge-1", "us-east", "auto")
    until(lambda: hosts.answer("edge-1", NEW_YORK) == "us-east", 5, "the override is removed")
    for other in ("edge-1", "edge-2", "us-east"):
        hosts.cut("eu-west", other)
    until(
        lambda: hosts.answers() == BOTH_US,
        LOST_S,
        "clients leave a lost region, whatever the clocks show",
    )
    clock.write_text("+0\n")


def fill(folder):
    """Takes all room. Call it again: a file that was being replaced frees some afterwards."""
    with contextlib.suppress(OSError), (folder / "filler").open("ab", buffering=0) as file:
        while True:
            file.write(b"x" * 512)
    return True


@pytest.mark.needs("mount")
def test_a_full_disk_stops_nothing_and_leaves_the_last_good_state_whole(hosts):
    """The state directory of an edge is a full, tiny file system. The edge restarts with it while it is cut off."""
    folder = hosts.folder / "state/edge-1"
    hosts.kill("edge-1")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", str(folder)], check=True)
    try:
        hosts.node("edge-1")
        until(
            lambda: '"eu-west":"up"' in (folder / "last-good").read_text(),
            40,
            "it has saved what is good",
        )
        fill(folder)
        for other in ("edge-1", "edge-2", "us-east"):
            hosts.cut("eu-west", other)
        until(lambda: fill(folder) and hosts.answers() == BOTH_US, LOST_S, "health goes on")
        until(
            lambda: "last-good" in json.loads(hosts.status("edge-1"))["unsaved"],
            10,
            "the status names the file",
        )
        hosts.kill("edge-1")
        for other in ("edge-2", "us-east"):
            hosts.cut("edge-1", other)
        hosts.node("edge-1")
        until(lambda: '"stale": true' in hosts.status("edge-1"), 10, "what was last kept is there")
        until(lambda: hosts.answer("edge-1"), 10, "its workers run")
        assert hosts.answer("edge-1") == "eu-west"
    finally:
        hosts.kill("edge-1")
        subprocess.run(["umount", "-l", str(folder)], check=True)

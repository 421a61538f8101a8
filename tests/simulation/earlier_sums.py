"""Gives an edge the sums of a day before the simulation, for availability reports."""

from gslb.control.availability.database import FILE, AvailabilityDatabase
from gslb.control.availability.sums import DAY_S, HOUR_S, Estimate, HourSums, NodeSums, start_of
from tests.simulation.cluster import Cluster
from tests.simulation.processes import UNIX_TIME_AT_START_S
from tests.simulation.trace import NEAREST


def store_earlier_sums(cluster: Cluster, edge: str, *, days_ago: int) -> None:
    """Store 90 requests with 3 failures, and 7 missing ones. The edge must not be running."""
    folder = cluster.nodes[edge].state_directory / edge
    folder.parent.mkdir(0o700, parents=True, exist_ok=True)
    folder.mkdir(0o700, exist_ok=True)
    at_s = start_of(UNIX_TIME_AT_START_S - days_ago * DAY_S, HOUR_S)
    sums = HourSums(at_s, at_s + 600, {NEAREST: (90, 3)}, (0,) * 60, (0,) * 60)
    estimate = Estimate("dublin", at_s + 600, at_s + 630, {NEAREST: 7}, 0)
    database = AvailabilityDatabase(folder / FILE)
    database.add([NodeSums("dublin/a", sums)], [estimate], {})
    database.close()

"""Problems with nodes: missing, lost, different from the others, or outdated."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import UTC, datetime
from typing import NamedTuple

from gslb import __version__
from gslb.common.text import quoted, some_names
from gslb.control.cluster.members import Member
from gslb.control.cluster.nodes.differences import Difference
from gslb.control.cluster.nodes.models import SUMMARY
from gslb.model.alerts import AlertLevel
from gslb.model.identifiers import region_of_node
from gslb.model.problems import Problem, Subject

LOST_SHOWN_MAX = 10  # lost nodes of one region that have a problem of their own
MISREAD_SHOWN_MAX = 5  # the same for the nodes with invalid reports
GEO_AGE_MAX_S = 365 * 86_400


class Absence(NamedTuple):
    """An edge or a region without a running node.

    Attributes:
        name: The name of the edge or region.
        is_edge: Whether it is an edge.
        stopped: Whether its nodes have announced their stop. Otherwise, none has reported.
        author: Who stopped them; "" if unknown.
        since: When they stopped, on the monotonic clock, if that is known.
    """

    name: str
    is_edge: bool
    stopped: bool
    author: str = ""
    since: float | None = None


def absent_nodes(absent: Iterable[Absence], edges: Collection[str]) -> Iterator[Problem]:
    """Yield a problem for each absence; `edges` are the edges that are running.

    A node that has never reported may still be serving: it may use no Redis, or another one.
    """
    remaining: tuple[str, ...] = ()
    if len(edges) < 2:
        remaining = (f"only {min(edges)} is left" if edges else "no edge is left",)
    for absence in absent:
        name = absence.name
        subject = Subject(node=name) if absence.is_edge else Subject(region=name)
        if not absence.stopped:
            headline = f"No reports from {name} have reached {{nodes}}"
            cause = "it isn't running, or doesn't use the same Redis"
            yield Problem("node_missing", subject, headline, (cause,))
            continue
        by = f" by {quoted(absence.author)}" if absence.author else ""
        if absence.is_edge:
            headline = f"{name} was stopped{by}"
            level: AlertLevel | None = None if edges else "page"
            yield Problem("node_missing", subject, headline, remaining, level, absence.since)
        else:
            headline = f"The nodes of {name} were stopped{by}"
            yield Problem("node_missing", subject, headline, since=absence.since)


def missing_siblings(
    region: str, expected: int | None, present: Collection[str], stopped: Collection[str]
) -> Iterator[Problem]:
    """Report a region that has some of its nodes, but not all.

    Args:
        region: Its name.
        expected: Its setting `nodes`. Without it, only a stopped node shows that it had a second one.
        present: Its nodes that run, or are another problem.
        stopped: Those that have recently announced their stop.
    """
    expected = expected or (2 if stopped else 1)
    if 0 < len(present) < expected:
        headline = f"{region} has only {len(present)} of its {expected} nodes"
        details = [f"running: {some_names(present)}"]
        if stopped:
            details.append(f"stopped: {some_names(stopped)}")
        subject = Subject(region=region, aspect="nodes")
        yield Problem("node_missing", subject, headline, tuple(details))


def lost_nodes(
    last_seen: Mapping[str, float],
    running: Collection[str],
    *,
    region_count: int,
    has_store: bool,
    now: float,
    unix_s: float,
) -> Iterator[Problem]:
    """Report nodes that died or lost their network. Pages if one more loss would hurt clients.

    Args:
        last_seen: When the last report of each lost node came, on the monotonic clock.
        running: The nodes that run, including this one.
        region_count: The number of regions in the cluster.
        has_store: Whether the shared store answers. Without it, a lost node may be running again.
        now: The time on the monotonic clock.
        unix_s: The same moment as Unix time.
    """
    running_regions = [region_of_node(node) for node in running]
    lost_counts = Counter(map(region_of_node, last_seen))
    shown = Counter[str]()
    for node, seen_at in last_seen.items():
        region = region_of_node(node)
        shown[region] += 1
        if region and shown[region] > LOST_SHOWN_MAX:
            continue
        clock = datetime.fromtimestamp(unix_s - (now - seen_at), UTC).strftime("%H:%M:%S")
        subject = Subject(node=node)
        if not has_store:
            headline = f"Node {node} became unreachable at {clock} UTC"
            doubt = "without Redis, {nodes} can't detect whether it is running again"
            yield Problem("node_unreachable", subject, headline, (doubt,), since=seen_at)
            continue

        peers = running_regions.count(region)
        headline = f"Node {node} crashed or is unreachable"
        details = [f"last seen at {clock} UTC"]
        if region and lost_counts[region] > LOST_SHOWN_MAX:
            details.append(f"{lost_counts[region]} nodes of {region} are unreachable")
        level: AlertLevel | None = None
        if peers < 2:
            kind = f"node of {region}" if region else "edge"
            details.append(f"{peers or 'no'} other {kind} is running")
            if not region or region_count == 1:
                level = "page"
        yield Problem("node_unreachable", subject, headline, tuple(details), level, since=seen_at)


def node_differences(differences: Iterable[Difference]) -> Iterator[Problem]:
    """Report what differs between nodes. Different cookie secrets page."""
    for difference in differences:
        level: AlertLevel | None = "page" if difference.entry == "cookie" else None
        subject = Subject(aspect=difference.entry)
        yield Problem("node_differs", subject, difference.headline, (difference.remedy,), level)


def misread_node(node: str, member: Member) -> Problem:
    """Say which values of a member are invalid for `node`, with the versions of both."""
    version = member.get(SUMMARY).get("version", "of an unknown version")
    remedy = "install the same version on both"
    if version == __version__:
        remedy = "they are different builds, or a report exceeds its limit"
    return Problem(
        "node_differs",
        Subject(node=member.node, aspect="reports"),
        f"{node} (gslb {__version__}) can't read all that {member.node} (gslb {version}) reports",
        (some_names(member.invalid), remedy),
    )


def misread_nodes(node: str, members: Iterable[Member]) -> Iterator[Problem]:
    """Report the members whose current reports `node` ignores, as a whole or in part."""
    misread = {member.node: member for member in members if member.invalid}
    for other in sorted(misread)[:MISREAD_SHOWN_MAX]:
        yield misread_node(node, misread[other])


def old_geo_database(built_s: float, now_s: float) -> Iterator[Problem]:
    """Report a GeoIP database that is more than a year old. Both times are Unix time."""
    if now_s - built_s > GEO_AGE_MAX_S:
        day = datetime.fromtimestamp(built_s, UTC).strftime("%Y-%m-%d")
        headline = f"The GeoIP database of {day} at {{nodes}} is more than a year old"
        details = (
            "some clients go to a distant region",
            "upgrade gslb, or set `geo.database` to a newer file",
        )
        yield Problem("geo_database_old", Subject(aspect="GeoIP"), headline, details)

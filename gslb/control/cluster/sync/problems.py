"""Detects problems with the shared store, or with the keys of those who write to it."""

from collections.abc import Collection, Iterable, Iterator, Sequence

from gslb.control.cluster.counters import CounterChanges
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.model.problems import Problem, Subject

NODES_MAX = 5  # nodes that have a problem of their own
WRONG_SIGNATURE_WINDOW_S = 60.0  # a value with a wrong signature is reported for this time
# A node with a wrong key is rejected without a break. A forgery is soon overwritten by its node.
WRONG_KEY_MIN_S = 3.0
REMEDY = "give all nodes the intended `secrets.cluster`, and reload them (`gslb hosts install`)"


def store_trouble(endpoint: StoreEndpointStatus) -> Problem | None:
    """Return a problem if a Redis server is unusable or full."""
    name = endpoint.endpoint
    subject = Subject(aspect=name)
    if not endpoint.up and endpoint.failures:
        headline = "The shared store can't be used from {nodes}"
        return Problem("store_unreachable", subject, headline, (endpoint.reason,))
    if endpoint.full:
        headline = f"The shared store {name} is full, and sessions are removed to make room"
        return Problem("store_unreachable", subject, headline, ("raise its `maxmemory`",))
    return None


def wrong_keys(
    node: str, ignored: Sequence[str], accepted: Collection[str], endpoint: str
) -> Iterator[Problem]:
    """Report whose cluster key differs. If this node is in the minority, it is its own.

    Args:
        node: This node.
        ignored: The nodes whose reports it ignores because of a wrong signature.
        accepted: The nodes whose reports it has accepted recently.
        endpoint: The endpoint of the store.
    """
    agreeing = len({node, *accepted} - {*ignored})
    advice = f"{REMEDY}; if it is the same, `node_keys` lacks its key, or another program is writing to {endpoint}"

    def key_differs(name: str, others: int) -> Problem:
        headline = f"The cluster key of {name} differs from that of {others} other nodes"
        return Problem("invalid_signature", Subject(node=name), headline, (advice,))

    if len(ignored) > agreeing:
        yield key_differs(node, len(ignored))
        return
    for other in ignored[:NODES_MAX]:
        yield key_differs(other, agreeing)
    if not ignored:
        yield Problem(
            "invalid_signature",
            Subject(aspect=endpoint),
            f"{endpoint} has values that are signed with a key unknown to {node}",
        )


class StoreProblems:
    """Detects the problems that one node has with the endpoints of the shared store."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._counters = CounterChanges()
        self._rejecting_since: dict[str, float] = {}  # by endpoint, while it has rejected nodes

    def update(
        self,
        endpoints: Iterable[StoreEndpointStatus],
        accepted: Collection[str],
        own_key_problem: Problem | None,
        now: float,
    ) -> Iterator[Problem]:
        """Report endpoints that can't be used, and recent values with a wrong signature.

        Args:
            endpoints: The health of each endpoint.
            accepted: The nodes whose reports this node has accepted recently.
            own_key_problem: Why the other nodes ignore this one, if they do.
            now: The time on the monotonic clock.
        """
        for endpoint in endpoints:
            name = endpoint.endpoint
            if trouble := store_trouble(endpoint):
                yield trouble
            count = endpoint.ignored.get("signature", 0)
            # This node's own reports, or those of a node that was repaired, explain the count.
            if self._was_repaired(endpoint, now) or own_key_problem:
                self._counters.settle(name, count)
            elif self._counters.changed_within(name, count, WRONG_SIGNATURE_WINDOW_S, now):
                yield from wrong_keys(self._node, endpoint.unsigned, accepted, name)
        if own_key_problem:
            yield own_key_problem

    def _was_repaired(self, endpoint: StoreEndpointStatus, now: float) -> bool:
        """Return whether the last node with a wrong key has just got the right one."""
        if endpoint.unsigned:
            self._rejecting_since.setdefault(endpoint.endpoint, now)
            return False
        return now - self._rejecting_since.pop(endpoint.endpoint, now) >= WRONG_KEY_MIN_S


def duplicate_name(node: str) -> Problem:
    """Return the problem of a node whose name another node uses, too."""
    headline = f"Two nodes are named {node}, and overwrite each other's reports"
    remedy = "give one of them a different --node-id"
    return Problem("node_differs", Subject(node=node), headline, (remedy,))

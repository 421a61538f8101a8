"""Decides when the node that a command waits for is idle, healthy or up. See server_wait.py.

`gslb drain eu-west/a --wait 5m` waits for `idle`. With a TTL of 30 s, the node confirms that 33 s
after it has left DNS, unless it has had a request in the last 10 s. `gslb undrain --wait` waits for
`healthy`, removes the drain, and waits for `up`.
"""

from collections.abc import Collection
from dataclasses import dataclass

from gslb.common.text import some_names
from gslb.control.overrides.server_wait import Condition, WaitProgress
from gslb.health.regions.region_reports import FRESH_S
from gslb.health.regions.serving import ADDRESS_MOVE_S


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeEvidence:
    """What a region node knows about itself.

    Attributes:
        is_withdrawn: See Status.
        is_drained: Whether an operator has drained it.
        fault: Why it couldn't take its share of the clients; None if it could.
        edges_without_alternative: Those that see no other address of the region up, or the region down.
        ttl_s: How long resolvers may cache an address that only this node has.
        active: Its active requests and TCP clients. WebSockets don't count: they never end, and a
            node that stops asks them to connect again.
        finished: How many requests of clients it has ever finished.
    """

    is_withdrawn: bool
    is_drained: bool
    fault: str | None
    edges_without_alternative: Collection[str]
    ttl_s: float
    active: int
    finished: int


class NodeWait:
    """Follows this node for one command, from `now` on."""

    def __init__(self, until: Condition, now: float) -> None:
        self._until = until
        self._since = now  # from when it has been withdrawn (`idle`), or serving (`up`)
        self._finished: int | None = None
        self._finished_at = now  # when that number last changed

    def observe(self, node: NodeEvidence, now: float) -> WaitProgress:
        if self._until == "idle":
            pending = self._why_not_idle(node, now)
        elif self._until == "up":
            pending = self._why_not_up(node, now)
        else:
            pending = node.fault
        return WaitProgress(1, pending)

    def _why_not_idle(self, node: NodeEvidence, now: float) -> str | None:
        if node.finished != self._finished:
            self._finished = node.finished
            self._finished_at = now
        if reason := _why_it_keeps_clients(node):
            self._since = now
            return reason

        # The edges need a probe, and an exchange of their votes, to drop its address.
        cached_s = self._since + FRESH_S + node.ttl_s - now
        if cached_s > 0:
            return f"resolvers may send it clients for another {cached_s:.0f} s"
        # If no node takes over a shared address, the edges report the region down only after this.
        if now - self._since < ADDRESS_MOVE_S + FRESH_S:
            return "the edges may still be waiting for another node to take over"
        if node.active:
            return f"it has active requests or TCP clients: {node.active}"
        if now - self._finished_at < ADDRESS_MOVE_S:
            return (
                f"it has had requests in the last {ADDRESS_MOVE_S:g} s; keepalived or a balancer in "
                "front of it must check /.well-known/gslb/ready"
            )
        return None

    def _why_not_up(self, node: NodeEvidence, now: float) -> str | None:
        if node.fault or node.is_drained:
            self._since = now
            return node.fault or "it is drained"
        # The next node may be drained at once, so whatever sends clients must know this one by then.
        if now - self._since < ADDRESS_MOVE_S:
            return f"it has not been serving for {ADDRESS_MOVE_S:g} s yet"
        return None


def _why_it_keeps_clients(node: NodeEvidence) -> str | None:
    if not node.is_drained:
        return "it is not drained"
    if not node.is_withdrawn:
        return "it keeps its clients, because no other node of its region is serving"
    if edges := node.edges_without_alternative:
        return f"no other node or address of its region is up for {some_names(edges)}"
    return None

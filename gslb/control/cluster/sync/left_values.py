"""Reads one value that the other nodes have left in Redis, once after a start.

A node becomes a member only when it answers a challenge, which a dead one never does. But if a Redis
still has this node's last heartbeat, it also has the last report of every node that has run since,
because all expire after the same time. Such a report is signed, but may be a replay.
"""

import contextlib
from collections.abc import Collection
from typing import TYPE_CHECKING, Any

from gslb.common.report_fields import ReportField
from gslb.store.encoding import Rejected, ValueKey, claimed_order, decode_value
from gslb.store.senders import WATCHER
from gslb.store.signatures import Signer

if TYPE_CHECKING:  # a node without Redis doesn't load its client
    from gslb.store.redis import RoundReply


class LeftValues:
    """Collects them from the first two rounds with each Redis.

    Attributes:
        wanted: The value to read, if any. Set it before the first round.
        values: By node, for all that have run since this one did; None if it couldn't be read. It is
            empty while no Redis has shown which nodes these are.
    """

    def __init__(self, signer: Signer) -> None:
        self.wanted: ReportField[Any] | None = None
        self.values: dict[str, Any] = {}
        self._signer = signer

    def reads(self, first: RoundReply) -> dict[ValueKey, int]:
        """Return what to ask a Redis for after its first reply."""
        reads = {}
        if self.wanted and first.previous:
            for node, data in first.heartbeats:
                if not node.startswith(WATCHER):
                    self.values.setdefault(node, None)
                    with contextlib.suppress(Rejected):
                        reads[ValueKey(node, claimed_order(data)[0], self.wanted.name)] = 0
        return reads

    def receive(self, reads: Collection[ValueKey], reply: RoundReply) -> None:
        for key in reads:
            if self.wanted and isinstance(data := reply.values[key], bytes) and data:
                with contextlib.suppress(Rejected):
                    _, document = decode_value(data, key, self._signer, must_be_signed=False)
                    self.values[key.node] = self.wanted.validate(document).value

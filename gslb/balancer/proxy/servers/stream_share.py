"""Counts the streams of a pool, so that they leave a quarter of its slots to other requests.

streams.py decides what a stream is. Of 10 slots, streams get 7, in all workers and nodes together.
As in `selection/inflight.py`, workers that check at the same moment may each admit the last one.
"""

from collections.abc import Callable

from gslb.balancer.pool import PoolState
from gslb.common.telemetry import Counters

STREAM_SHARE = 0.75


class StreamShare:
    """The streams of one pool in one worker, each identified by its request.

    Args:
        state: The state of the pool.
        slots: Returns the number of its slots, or 0 if it has no limit.
    """

    def __init__(self, state: PoolState, slots: Callable[[], int]) -> None:
        self._state = state
        self._slots = slots
        self._with_slot: set[object] = set()
        self._without_slot: dict[object, str] = {}  # with the id of the server
        self._cell: int | None = None

    def configure(self, counters: Counters) -> None:
        self._cell = counters.own("gslb_http_stream_slots", pool=self._state.pool.name)
        self._publish()

    @property
    def size(self) -> int:
        """How many slots streams may hold. Even a pool with a single slot allows one.

        We advise a limit of a quarter more than a server has workers, rounded up. With two workers,
        three quarters of that would be both. So small limits get a smaller share, down to half.
        """
        slots = self._slots()
        below_workers = 4 * (slots - len(self._state.usable_servers)) // 5
        return max(1, slots // 2, min(int(STREAM_SHARE * slots), below_workers))

    @property
    def has_room(self) -> bool:
        """Whether another stream may hold a slot."""
        if self._state.pool.stream_slots == "whole_pool":
            return True  # it waits for a free one like any other request
        others = 0 if self._cell is None else self._state.inflight.sum_others(self._cell)
        others += self._state.limit_share.streams_elsewhere
        return not self._slots() or len(self._with_slot) + others < self.size

    def has_released_slot(self, request: object) -> bool:
        return request in self._without_slot

    def add(self, request: object) -> None:
        self._with_slot.add(request)
        self._publish()

    def add_without_slot(self, request: object, server_id: str) -> None:
        self._without_slot[request] = server_id
        self._state.count_slotless(server_id, 1)

    def remove(self, request: object) -> None:
        if request in self._without_slot:
            self._state.count_slotless(self._without_slot.pop(request), -1)
        self._with_slot.discard(request)
        self._publish()

    def _publish(self) -> None:
        if self._cell is not None:
            self._state.inflight.set(self._cell, len(self._with_slot))

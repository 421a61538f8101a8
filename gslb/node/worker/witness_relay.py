"""Passes the queries that other edges send through a witness to control, and sends its answers.

Only a node can make such a query, but the witness and anybody on the way can repeat it. So
repetitions have a low rate limit of their own. They can neither take up control's time, nor crowd
out new queries, nor direct much traffic at a forged address.
"""

import itertools
import time
from collections.abc import Callable

from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.server import SendAnswer
from gslb.edge.dns.witness_queries import REGION_NODE, WitnessQuery
from gslb.runtime.messages import WitnessAnswer, WitnessRequest

NEW_RATE = TokenBucket(500.0, 2000.0)  # 32 edges with 4 witnesses send 128 a second
REGION_RATE = TokenBucket(200.0, 1000.0)  # without Redis, many region nodes may ask at once
REPEATED_RATE = TokenBucket(20.0, 50.0)  # resolvers repeat a query after a loss, and over TCP
SESSIONS_MAX = 1024
REORDERED_MAX = 128  # a query that more of its session have overtaken counts as repeated
WAITING_MAX = 1024


class WitnessRelay:
    """Handles these queries for one worker. One that control doesn't answer gets no records."""

    def __init__(self, responder: Responder, send: Callable[[WitnessRequest], bool]) -> None:
        """`send` sends to control, and returns False if it can't."""
        self._responder = responder
        self._send = send
        self._newest: dict[bytes, set[int]] = {}  # the highest numbers of each session
        self._buckets = {rate: rate.empty_state for rate in (NEW_RATE, REGION_RATE, REPEATED_RATE)}
        self._ids = itertools.count()
        self._waiting: dict[int, Callable[[bytes], object]] = {}  # by id, the oldest first

    def forward(self, transport: str, wire: bytes, source: str, reply: SendAnswer) -> bool:
        """Handle a packet that a DNS server has relayed, or return False if it is another kind."""
        found = self._responder.witness_query(wire)
        if found is None:
            return False
        query, key = found

        def answer(data: bytes) -> None:
            reply(self._responder.answer_witness(wire, source, transport, data))

        rate = REGION_RATE if query.sender == REGION_NODE else NEW_RATE
        rate = rate if self._record(query) else REPEATED_RATE
        self._buckets[rate], wait_s = rate.take(self._buckets[rate], time.monotonic())
        request = WitnessRequest(next(self._ids), query, key)
        if wait_s or not self._send(request):
            answer(b"")
            return True
        self._waiting[request.id] = answer
        if len(self._waiting) > WAITING_MAX:
            self.answered(WitnessAnswer(next(iter(self._waiting)), b""))
        return True

    def _record(self, query: WitnessQuery) -> bool:
        """Remember a query, and return whether it is new."""
        if query.session not in self._newest and len(self._newest) == SESSIONS_MAX:
            del self._newest[next(iter(self._newest))]
        numbers = self._newest.setdefault(query.session, set())
        if query.number in numbers:
            return False
        numbers.add(query.number)
        if len(numbers) > REORDERED_MAX:
            numbers.remove(min(numbers))
        return query.number in numbers

    def answered(self, answer: WitnessAnswer) -> None:
        if send := self._waiting.pop(answer.id, None):
            send(answer.data)

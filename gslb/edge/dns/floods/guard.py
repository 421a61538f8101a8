"""A DNS worker's part of the flood protection: applies the rate limit, and observes the sources."""

import math
import socket
from collections import Counter
from collections.abc import Callable

from gslb.common.limit_log import LimitLog
from gslb.edge.dns.floods.networks import IPV4_BYTES, IPV6_BYTES, Network
from gslb.edge.dns.floods.rate_limit import ResponseRateLimiter
from gslb.edge.dns.floods.report import SourceReport
from gslb.edge.dns.responder import Responder
from gslb.model import BuiltinLimit

REPORT_INTERVAL_S = 1.0
# The packets that are sampled for one report. Together they take about 1 ms.
SAMPLES_MAX = 500
# The verified networks in one report.
VERIFIED_MAX = 1024
# Who overloads the queue of known resolvers is reported after so many batches from it. That is more
# than a full queue holds, so the backlog after a pause of the worker doesn't reach it.
OVERLOAD_SAMPLES = 200
# A longer time without a flooded batch starts the count again.
OVERLOAD_GAP_S = 2.0


def network_of(source: str) -> Network:
    """Return the network of an address, as a socket reports it."""
    if ":" in source:
        return socket.inet_pton(socket.AF_INET6, source.partition("%")[0])[:IPV6_BYTES]
    return socket.inet_aton(source)[:IPV4_BYTES]


class FloodGuard:
    """Is shared by the UDP and TCP servers of a worker, which calls `report` once a second.

    Attributes:
        samples_left: How many more calls of `sample` the next report has room for.
    """

    def __init__(
        self,
        responder: Responder,
        limit_log: LimitLog,
        limiter: ResponseRateLimiter | None = None,
        send: Callable[[SourceReport], object] = lambda _: None,
    ) -> None:
        """Without a `limiter`, no response is limited."""
        self._limiter = limiter or ResponseRateLimiter()
        self.samples_left = SAMPLES_MAX
        self._responder = responder
        self._limit_log = limit_log
        self._send = send
        self._report = SourceReport()

        # Samples from the flooded queue of known resolvers, and the times of the first and last.
        self._overloading: Counter[Network] = Counter()
        self._overloaded_since = -math.inf
        self._overloaded_at = -math.inf
        self._dropped_known_at = -math.inf

    def limit(self, wire: bytes, answer: bytes, source: str, now: float) -> bytes:
        """Return a large UDP answer, or a truncated one if it is over the rate limit."""
        if self._responder.cookies.is_valid_in(wire, source):
            return answer
        network = network_of(source)
        if self._limiter.allows(network, len(wire), len(answer), now):
            return answer

        self._report.limited += 1
        self._report.last_limited = network
        self._limit_log.reached(BuiltinLimit.DNS_RESPONSE_RATE, client=source)
        return self._responder.over_tcp(wire)

    def sample(self, wire: bytes, answer: bytes | None, source: str) -> None:
        """Learn from one UDP query."""
        self.samples_left -= 1
        if not answer:
            return
        if self._responder.cookies.is_valid_in(wire, source):
            self.verified(source)
        elif answer[6:8] != b"\0\0":  # the number of records in the answer section
            self._report.active.add(network_of(source))

    def verified(self, source: str) -> None:
        """Record a client that has proved its address."""
        if len(self._report.verified) < VERIFIED_MAX:
            self._report.verified.add(network_of(source))

    def flooded(self, source: str, now: float, *, is_known: bool) -> None:
        """Record a batch from a flooded queue, with the source of one of its packets."""
        self._report.is_flooded = True
        if not is_known:
            return
        if not self._overloading or now - self._overloaded_at > OVERLOAD_GAP_S:
            self._overloading.clear()
            self._overloaded_since = now
        self._overloaded_at = now
        self._overloading[network_of(source)] += 1

        if self._overloading.total() >= OVERLOAD_SAMPLES:
            if self._dropped_known_at >= self._overloaded_since:
                self._report.overloading = self._overloading
                self.report()
            self._overloading = Counter()

    def dropped(self, packets: int, now: float, *, is_known: bool) -> None:
        """Count packets that the kernel has dropped."""
        self._responder.counters.overflowed(packets, is_known=is_known)
        if is_known:
            self._report.dropped_known += packets
            self._dropped_known_at = now
        else:
            self._report.dropped_unknown += packets

    def report(self) -> None:
        """Send the observations since the last report, if there are any."""
        report = self._report
        self._report = SourceReport()
        self.samples_left = SAMPLES_MAX
        if report != self._report:
            self._send(report)

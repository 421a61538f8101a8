"""Verifies dynamic updates and signed queries in a worker. Only valid updates reach control.

Control decides failover, so an unauthenticated client must not be able to take up its time. Control
gets each message once, however often it arrives, and never one that may have crashed the previous
control process. Its answers are cached.
"""

import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.server import SendAnswer
from gslb.edge.dns.updates.message import parse_update
from gslb.edge.dns.updates.request import RequestVerifier, SignedRequest, rcode_of, result_name
from gslb.edge.dns.updates.tsig import BADTIME
from gslb.edge.dns.wire import FORMERR, REFUSED, SERVFAIL, is_update, without_signature
from gslb.errors import WireError
from gslb.model import Plan
from gslb.runtime.messages import DnsUpdate, DnsUpdateAnswer, LostUpdates

RATE = TokenBucket(50.0, 1000.0)  # updates of one key; the burst is a wave of renewals
# A long update costs more to read, so it uses one more token for each of this many bytes.
BYTES_PER_TOKEN = 4096
# Limits UDP updates of more than BYTES_PER_TOKEN, from anybody: finding a signature may take a
# millisecond, while queries wait in the same socket. This is as many as RATE allows one key.
LONG_UDP_RATE = TokenBucket(25.0, 50.0)
KNOWN_MAX = 5000  # updates that are remembered, to recognize repeated ones
WAITING_S = 15.0  # after this time, control may get an update again
# Senders that wait for the same answer. Clients repeat an update until it is answered.
REPLIES_MAX = 8
LOG_LINES = TokenBucket(0.1, 20)  # the rate of log lines about refused packets

_TRANSFER_REFUSAL_REASONS = {
    REFUSED: "AXFR over UDP, or too many transfers are pending",
    SERVFAIL: "the zone still waits for a lookup, for claims or for signatures",
}

Transfer = Callable[[SignedRequest, str, str, SendAnswer], int]  # see ZoneTransfers.answer
log = logging.getLogger("gslb.updates")


@dataclass(slots=True)
class _RelayedUpdate:
    """An update that was sent to control.

    Attributes:
        source: The address of the client that sent it first.
        since: When it was sent to control, on the monotonic clock.
        waiting: The requests that wait for control's answer, each with its reply callback.
        result: The RCODE of that answer; None until it arrives.
    """

    source: str
    since: float
    waiting: list[tuple[SignedRequest, SendAnswer]] = field(default_factory=list)
    result: int | None = None


class UpdateRelay:
    """Handles the DNS messages that need a signature check, for one worker.

    The DNS servers pass such messages to `forward`. Updates are sent to control, and answered when
    its result arrives in `answered`. Transfer requests go to `transfer`, and other signed queries
    are answered at once.
    """

    def __init__(
        self,
        responder: Responder,
        plan: Plan,
        send: Callable[[DnsUpdate | LostUpdates], bool],
        clock_s: Callable[[], float],
        transfer: Transfer = lambda *_: REFUSED,
    ) -> None:
        """`send` sends to control, and returns False if it can't. `clock_s` returns Unix time."""
        self._responder = responder
        self._send = send
        self._clock_s = clock_s
        self._transfer = transfer
        # By MAC, the oldest first.
        self._known: dict[bytes, _RelayedUpdate] = {}
        self._buckets: dict[tuple[str, str], float] = {}  # by zone and key
        self._long_udp_bucket = LONG_UDP_RATE.empty_state
        # The state of LOG_LINES, separately for valid and invalid signatures.
        self._log_buckets = dict.fromkeys((False, True), LOG_LINES.empty_state)
        self._suppressed_log_lines = 0
        self.configure(plan)

    def configure(self, plan: Plan) -> None:
        self._verifier = RequestVerifier(plan)
        self._buckets.clear()

    def forward(self, transport: str, wire: bytes, source: str, reply: SendAnswer) -> None:
        """Handle a packet that a DNS server has relayed. `reply` gets the answer, now or later."""
        now_s = int(self._clock_s())
        counters = self._responder.counters
        if is_update(wire):
            counters.forwarded()
            if transport == "udp" and len(wire) > BYTES_PER_TOKEN:
                self._long_udp_bucket, wait_s = LONG_UDP_RATE.take(
                    self._long_udp_bucket, time.monotonic()
                )
                if wait_s:
                    rate = LONG_UDP_RATE.rate
                    reason = f"more than {rate:.0f} long updates a second over UDP: use TCP"
                    self._refuse(SignedRequest(wire, REFUSED), REFUSED, source, reply, reason)
                    return
            request = self._verifier.update(wire, now_s)
            if not request.result:
                self._relay(request, source, reply)
                return
        else:
            request = self._verifier.query(wire, now_s, source)
            if request.zone and not request.result:
                result = self._transfer(request, transport, source, reply)
                if result:
                    counters.forwarded()
                    self._refuse(request, result, source, reply, _TRANSFER_REFUSAL_REASONS[result])
                else:
                    counters.count_transfer()
                return
            if not request.result:
                answer = self._responder.respond(
                    without_signature(wire), source, transport, time.monotonic()
                )
                reply(request.response(0 if answer else FORMERR, now_s, answer or b""))
                return
            counters.forwarded()
        self._refuse(request, request.result, source, reply)

    def _relay(self, request: SignedRequest, source: str, reply: SendAnswer) -> None:
        """Send a verified update to control, or repeat the answer that it got before."""
        assert request.signature is not None
        now = time.monotonic()
        update = self._known.get(request.signature.mac)
        if update is not None and update.source != source:
            self._refuse(request, BADTIME, source, reply, "a replay")
        elif update is not None and update.result is not None:
            self._answer(request, update.result, reply)
        elif update is not None and now < update.since + WAITING_S:
            if len(update.waiting) < REPLIES_MAX:
                update.waiting.append((request, reply))
        else:
            self._send_to_control(request, source, reply, now)

    def _send_to_control(
        self, request: SignedRequest, source: str, reply: SendAnswer, now: float
    ) -> None:
        """Send a new update to control, within the rate limit of its key."""
        signature = request.signature
        key = request.key
        assert signature is not None
        assert key is not None
        bucket = request.zone, key.name
        self._buckets[bucket], wait_s = RATE.take(self._buckets.get(bucket, RATE.empty_state), now)
        if wait_s:
            self._refuse(
                request,
                REFUSED,
                source,
                reply,
                f"more than {RATE.rate:.0f} updates a second by {key.name}",
            )
            return
        self._buckets[bucket] = RATE.charge(
            self._buckets[bucket], len(request.wire) // BYTES_PER_TOKEN, now
        )
        try:
            message = parse_update(request.wire)
        except WireError as error:
            self._refuse(request, error.rcode, source, reply, str(error))
            return
        if self._send(DnsUpdate(message, source, *bucket, signature.mac, signature.signed_s)):
            self._known.pop(signature.mac, None)
            self._known[signature.mac] = _RelayedUpdate(source, now, [(request, reply)])
            if len(self._known) > KNOWN_MAX:
                oldest = next(iter(self._known))
                self.answered(DnsUpdateAnswer(oldest, SERVFAIL, "too many updates are pending"))
                del self._known[oldest]
        else:
            self._answer(request, SERVFAIL, reply)

    def answered(self, answer: DnsUpdateAnswer) -> None:
        """Send control's answer to all clients that wait for it."""
        update = self._known.get(answer.mac)
        if update is not None and update.result is None:
            update.result = answer.result
            for request, reply in update.waiting:
                self._answer(request, answer.result, reply)
            if answer.reason:
                self._log(update.waiting[0][0], answer.result, update.source, answer.reason)
            update.waiting.clear()

    def linked(self) -> None:
        """Handle a new link to control.

        Pending updates are not resent, since one of them may have crashed the previous process.
        """
        lost = {mac: update.source for mac, update in self._known.items() if update.result is None}
        if lost:
            self._send(LostUpdates(lost))
        for mac in lost:
            self.answered(DnsUpdateAnswer(mac, SERVFAIL))

    def _answer(self, request: SignedRequest, result: int, reply: SendAnswer) -> None:
        self._responder.counters.updated(rcode_of(result), result_name(result))
        reply(request.response(result, int(self._clock_s())))

    def _refuse(
        self, request: SignedRequest, result: int, source: str, reply: SendAnswer, reason: str = ""
    ) -> None:
        """Answer and log a request that is not sent to control."""
        self._answer(request, result, reply)
        self._log(request, result, source, reason)

    def _log(self, request: SignedRequest, result: int, source: str, reason: str) -> None:
        """Log a refused request, subject to a rate limit."""
        is_valid = not request.result
        self._log_buckets[is_valid], wait_s = LOG_LINES.take(
            self._log_buckets[is_valid], time.monotonic()
        )
        if wait_s:
            self._suppressed_log_lines += 1
            return
        details: dict[str, object] = {
            "reason": reason or self._verifier.reason(request, int(self._clock_s()))
        }
        if self._suppressed_log_lines:
            details["refused_without_a_line"] = self._suppressed_log_lines
            self._suppressed_log_lines = 0
        if is_update(request.wire):
            kind = "an update"
        elif request.zone:
            kind = "a transfer"
        else:
            kind = "a signed query"
        zone = f" of {request.zone}" if request.zone else ""
        log.warning(
            "%s%s from %s is refused: %s", kind, zone, source, result_name(result), extra=details
        )

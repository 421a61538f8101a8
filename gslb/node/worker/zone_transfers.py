"""Sends zones to secondaries while a worker goes on answering queries.

A transfer is sent a few messages at a time, and only as fast as the secondary reads. All transfers
together take at most SHARE of a busy worker's time, and half of an idle one's. The transfers for
one entry of `secondaries` run one after another, so a secondary that requests a thousand transfers
a second only makes itself wait longer.
"""

import asyncio
import logging
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.common.tasks import Contained, keep_running
from gslb.config.files.zone_names import by_zone
from gslb.edge.dns.server import SendAnswer
from gslb.edge.dns.transfers.zone_transfer import StaticRecords, ZoneTransfer
from gslb.edge.dns.updates.request import SignedRequest
from gslb.edge.dns.updates.tsig import AnswerSigner
from gslb.edge.dns.wire import AXFR, NOERROR, REFUSED, SERVFAIL, parse_query
from gslb.model import Plan, Secondary, Service, World

SHARE = 0.1  # of a busy worker's time; 200,000 records need a second of work
TURN_S = 0.001  # the CPU time after which sending pauses
TURN_MAX_S = 0.5  # of one turn, no more counts: a pause of the machine may appear as CPU time
BLOCKED_S = 0.02  # the interval for checking whether a blocked secondary has read
WAITING_MAX = 100  # transfers of one secondary, the running one included
LOG_LINES = TokenBucket(0.1, 20)

log = logging.getLogger("gslb.transfers")


@dataclass(frozen=True, slots=True)
class _QueuedTransfer:
    """A transfer that is queued or in progress, with the messages that remain to be sent."""

    messages: Iterator[bytes]
    signer: AnswerSigner | None
    reply: SendAnswer


class ZoneTransfers:
    """Queues the AXFR and IXFR requests of one worker, and sends the zones in the background."""

    def __init__(self, clock_s: Callable[[], float]) -> None:
        """`clock_s` returns Unix time, as clients have it."""
        self._latest_world: World | None = None
        # By zone, the latest World in which the zone's serial matches its content.
        self._worlds: dict[str, World] = {}
        self._caches: dict[str, StaticRecords] = {}  # by zone
        self._clock_s = clock_s
        # The transfers of each secondary. The order of the keys is the round-robin order.
        self._queues: dict[Secondary, deque[_QueuedTransfer]] = {}
        self._send_task: asyncio.Task[None] | None = None
        self._log_bucket = LOG_LINES.empty_state
        # The names of the services in each zone, and the Plan for which they were computed.
        self._services_by_zone: tuple[Plan | None, dict[str, list[str]]] = None, {}

    def swap(self, world: World) -> None:
        """Use the worker's new World.

        A new Plan and the Status with its serials arrive one after the other. In between,
        secondaries get the previous version.
        """
        previous_world = self._latest_world
        self._latest_world = world
        if (
            previous_world is not None
            and world.plan is previous_world.plan
            and world.status.updates is previous_world.status.updates
            and world.status.signatures is previous_world.status.signatures
            and world.signatures is previous_world.signatures
        ):
            return
        self._worlds = {
            name: previous for name, previous in self._worlds.items() if name in world.plan.zones
        }
        for name in self._caches.keys() - self._worlds.keys():
            del self._caches[name]
        for name, updates in world.status.updates.items():
            view = updates.view
            if view is None or view.plan_generation != world.plan.generation:
                continue
            if not view.signed_version or view.signed_version in world.signatures:
                self._worlds[name] = world

    def answer(self, request: SignedRequest, transport: str, source: str, reply: SendAnswer) -> int:
        """Answer or queue an authorized transfer request.

        Returns:
            NOERROR, or the RCODE of a refusal, which the caller has to send.
        """
        signature = request.signature
        key = request.key
        query = parse_query(request.wire)
        assert request.secondary is not None
        if transport == "udp" and query.type == AXFR:  # RFC 5936 §4.2
            return REFUSED
        world = self._worlds.get(request.zone)
        if world is None or _has_expired(world, request.zone):
            return SERVFAIL
        transfer = ZoneTransfer(world, request.zone, request.wire, query)
        if transport == "udp" or not transfer.is_needed:
            reply(request.response(NOERROR, int(self._clock_s()), transfer.soa()))
            return NOERROR
        queue = self._queues.setdefault(request.secondary, deque())
        if len(queue) >= WAITING_MAX:
            return REFUSED
        reply(b"", more=True)  # so the connection isn't idle while it waits
        cache = self._caches.setdefault(request.zone, StaticRecords())
        messages = transfer.messages(self._services(world.plan, request.zone), cache)
        signer = AnswerSigner(signature, key) if signature is not None and key is not None else None
        queue.append(_QueuedTransfer(messages, signer, reply))
        if self._send_task is None or self._send_task.done():
            self._send_task = keep_running("zone transfers", self._send)
        self._log_bucket, wait_s = LOG_LINES.take(self._log_bucket, time.monotonic())
        if not wait_s:
            authorized_by = key.name if key is not None else "its address"
            log.info(
                "%s is transferring the zone %s, serial %d",
                source,
                request.zone,
                transfer.serial,
                extra={"by": authorized_by},
            )
        return NOERROR

    def _services(self, plan: Plan, origin: str) -> list[Service]:
        """Return the services whose names are in a zone."""
        cached_plan, names_by_zone = self._services_by_zone
        if cached_plan is not plan:
            names_by_zone = by_zone(plan.services, plan.zones)
            self._services_by_zone = plan, names_by_zone
        return [plan.services[name] for name in names_by_zone[origin]]

    async def _send(self) -> None:
        """Serve the secondaries round-robin, for TURN_S between pauses, until all are done."""
        while self._queues:
            began = time.thread_time()
            blocked = 0
            while blocked < len(self._queues) and time.thread_time() - began < TURN_S:
                secondary, queue = next(iter(self._queues.items()))
                del self._queues[secondary]
                continues = _send_next(queue[0], int(self._clock_s()))
                if continues is None:
                    queue.popleft()
                if queue:
                    self._queues[secondary] = queue
                blocked = blocked + 1 if continues is False else 0
            if 0 < blocked == len(self._queues):
                await asyncio.sleep(BLOCKED_S)
            else:
                await _pause(time.thread_time() - began)


def _has_expired(world: World, zone: str) -> bool:
    """Whether control withholds signatures of a zone. Secondaries then keep their copies."""
    view = world.status.updates[zone].view
    assert view is not None  # see `swap`
    version = view.signed_version
    parts = world.signatures.get(version), world.status.signatures.get(version)
    return any(part.signatures.is_withheld for part in parts if part is not None)


async def _pause(work_s: float) -> None:
    """Pause after a turn that took `work_s` of CPU time.

    An idle worker pauses for as long as the turn took. If other work fills half of that pause, the
    worker is busy, and the pause is extended so that transfers stay within SHARE.
    """
    work_s = min(work_s, TURN_MAX_S)
    began = time.thread_time()
    await asyncio.sleep(work_s)
    if time.thread_time() - began > work_s / 2:
        await asyncio.sleep(work_s * (1 / SHARE - 2))


def _send_next(transfer: _QueuedTransfer, now_s: int) -> bool | None:
    """Send the next message of a transfer.

    Returns:
        True if it continues, False if the secondary has to read first, and None if it is complete
            or the secondary has disconnected.
    """
    can_send = transfer.reply(b"", more=True)
    if not can_send:
        return can_send
    message = None
    with Contained("a zone transfer"):  # the secondary notices that the end is missing
        message = next(transfer.messages, None)
    if message is None:
        transfer.reply(b"")
        return None
    if message:
        if transfer.signer is not None:
            message = transfer.signer.sign(message, now_s)
        transfer.reply(message, more=True)
    return True

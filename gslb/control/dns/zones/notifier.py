"""Sends NOTIFY messages to secondaries for each new version of a zone.

A notification is sent once all workers of this edge serve the version, and is repeated until it is
answered. A secondary that never gets one notices the change after the `refresh` time of the zone.
"""

import asyncio
import logging
import secrets
import socket
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from ipaddress import ip_address

from gslb.common.tasks import run_once
from gslb.edge.dns.transfers.notice import notice, result
from gslb.edge.dns.wire import RCODES
from gslb.model import Plan, Secondary, ZoneUpdates
from gslb.model.units import host_port, split_host_port
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import DNS, READY, behind

POLL_S = 0.25
ANSWER_MAX_S = 2.0
PAUSE_S = 2.0  # before the second try; each pause is twice as long as the one before
TRIES_MAX = 9  # in 17 minutes
CONCURRENT_MAX = 50  # notices without an answer yet

log = logging.getLogger("gslb.transfers")
Target = tuple[str, Secondary, tuple[str, int]]  # a zone, a secondary, and one of its addresses


@dataclass(slots=True)
class _PendingNotify:
    """The retry state of a NOTIFY message that hasn't been answered yet."""

    due: float = 0.0  # when to send it next, on the monotonic clock
    tries: int = 0


class Notifier(Component):
    """Tracks and sends the pending notifications to the secondaries of this edge's zones."""

    def __init__(self, context: NodeContext, publisher: Publisher) -> None:
        self._context = context
        self._publisher = publisher
        self._plan = Plan("", 0, {}, {}, {})
        # The Plan and the dynamic records that were last checked for new serials.
        self._last_checked: tuple[Plan | None, Mapping[str, ZoneUpdates]] = None, {}
        self._serials: dict[Target, int] = {}  # the serial of each target's latest notice
        self._pending: dict[Target, _PendingNotify] = {}
        self._in_flight = 0
        self._has_secondaries = asyncio.Event()

    def configure(self, plan: Plan) -> None:
        self._plan = plan
        if any(zone.secondaries for zone in plan.zones.values()):
            self._has_secondaries.set()

    async def run(self) -> None:
        await self._has_secondaries.wait()
        while True:
            await asyncio.sleep(POLL_S)
            plan = self._plan
            updates = self._publisher.status.updates
            last_plan, last_updates = self._last_checked
            has_changed = plan is not last_plan or updates is not last_updates
            if has_changed and self._is_served():
                self._last_checked = plan, updates
                self._queue_notices(plan, updates)
            for target, pending in tuple(self._pending.items()):
                if self._in_flight < CONCURRENT_MAX and pending.due <= time.monotonic():
                    self._in_flight += 1
                    pending.due = time.monotonic() + PAUSE_S * 2**pending.tries
                    pending.tries += 1
                    run_once("a NOTIFY to a secondary", self._send(target, pending))

    def _is_served(self) -> bool:
        """Return whether all DNS workers have the current Plan and Status.

        A secondary queries as soon as it is notified, and must not get the old version then.
        """
        control, *workers = self._context.scoreboard.rows
        return bool(control.header[READY]) and not any(
            behind(control, worker) for worker in workers if worker.serves == DNS
        )

    def _queue_notices(self, plan: Plan, updates: Mapping[str, ZoneUpdates]) -> None:
        """Queue a NOTIFY for each zone with a new serial, and for each new secondary.

        The first call queues one for every secondary.
        """
        serials: dict[Target, int] = {
            (name, secondary, address): zone.soa_serial(updates.get(name) or ZoneUpdates())
            for name, zone in plan.zones.items()
            for secondary in zone.secondaries
            for address in secondary.notify
        }
        notices = {
            target: pending for target, pending in self._pending.items() if target in serials
        }
        for target, serial in serials.items():
            if serial != self._serials.get(target):
                notices[target] = _PendingNotify()
        self._pending = notices
        self._serials = serials

    async def _send(self, target: Target, pending: _PendingNotify) -> None:
        """Send one NOTIFY, and log a warning if it is refused or its last try gets no answer."""
        zone, secondary, address = target
        source = None
        try:
            message = notice(
                zone, secrets.randbelow(1 << 16), secondary.key, int(self._context.unix_s())
            )
            source = _source_address(address, self._context.dns_listen)
            rcode = await _exchange(message, source, address)
        except OSError:  # includes the timeout
            rcode = None
        finally:
            self._in_flight -= 1
        if self._pending.get(target) is not pending or (
            rcode is None and pending.tries < TRIES_MAX
        ):
            return  # there is a newer version, or it is tried again
        del self._pending[target]
        if rcode != 0:
            if rcode is None:
                outcome = "doesn't respond"
            else:
                outcome = f"responds with {RCODES.get(rcode, rcode)}"
            sender = f"from {source or 'this edge'}"
            if secondary.key is not None:
                sender += f" with the key {secondary.key.name}"
            log.warning(
                "the secondary %s %s to a NOTIFY for %s",
                host_port(*address),
                outcome,
                zone,
                extra={"remedy": f"configure it to accept NOTIFY messages {sender}"},
            )


def _source_address(secondary: tuple[str, int], listen: Iterable[str]) -> str:
    """Choose an address on which the edge listens. Raises OSError if there is no route.

    A secondary accepts a NOTIFY only from an address from which it transfers (RFC 1996 §3.10).
    """
    with _udp_socket(secondary) as sock:
        sock.connect(secondary)
        routed = ip_address(sock.getsockname()[0])
    hosts = [ip_address(split_host_port(address)[0]) for address in listen]
    hosts = [host for host in hosts if host.version == routed.version]
    if any(host == routed or host.is_unspecified for host in hosts):
        return str(routed)
    usable = (host for host in hosts if host.is_loopback == routed.is_loopback)
    return str(next(usable, routed))


async def _exchange(message: bytes, source: str, secondary: tuple[str, int]) -> int:
    """Send a notice, and return the RCODE of the answer. Raises OSError if there is none."""
    loop = asyncio.get_running_loop()
    with _udp_socket(secondary) as sock:
        sock.setblocking(False)
        sock.bind((source, 0))
        sock.connect(secondary)
        rcode = None
        async with asyncio.timeout(ANSWER_MAX_S):
            await loop.sock_sendall(sock, message)
            while rcode is None:
                rcode = result(await loop.sock_recv(sock, 512), message)
        return rcode


def _udp_socket(peer: tuple[str, int]) -> socket.socket:
    family = socket.AF_INET6 if ":" in peer[0] else socket.AF_INET
    return socket.socket(family, socket.SOCK_DGRAM)

"""Makes this node's heartbeats, and coordinates its Redis servers. See docs/concepts/state.md."""

import asyncio
import contextlib
import logging
import math
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from gslb.common.report_fields import DECLARED_FIELDS
from gslb.common.tasks import keep_running
from gslb.config.schema.config import Config
from gslb.control.cluster.members import DISCOVERY_S, Members
from gslb.control.cluster.sync.inbox import Inbox
from gslb.control.cluster.sync.left_values import LeftValues
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.control.cluster.sync.outbox import Outbox
from gslb.health.regions.region_reports import VIEW
from gslb.model import State
from gslb.model.identifiers import region_of_node
from gslb.model.regions import UNKNOWN_HOST, OwnHost
from gslb.store.directory import INCARNATION_MAX
from gslb.store.encoding import Rejected, decode_heartbeat
from gslb.store.replay import SENDER_S, ReplayGuard
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
lazy from gslb.control.cluster.sync.endpoint import StoreEndpoint

INTERVAL_S = 1.0  # between two heartbeats; the nearest server is also read halfway
HURRY_GAP_S = 0.1  # between two heartbeats that come early
BULK_UPLOADS_MAX = 2  # at once; on a slow link, more would all time out
# If the store has a newer heartbeat of this node twice within this time, another node has its name.
DUPLICATE_S = 60.0

log = logging.getLogger("gslb.state")


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalNode:
    """Describes the local node to StoreSync.

    Attributes:
        incarnation: Must increase with every restart.
        report: Returns the JSON of the node's values, by name.
        reads_values: Whether it fetches those of other nodes.
        raise_incarnation: Saves and returns an incarnation that is greater than its argument.
        now_ms: A monotonic clock, to which the times in the node's values refer.
    """

    name: str
    incarnation: int
    report: Callable[[], Mapping[str, object]]
    reads_values: bool = True
    raise_incarnation: Callable[[int], int] = lambda incarnation: incarnation + 1
    now_ms: Callable[[], int] = lambda: int(time.monotonic() * 1000)
    own_host: OwnHost = UNKNOWN_HOST


class StoreSync:
    """Publishes a node's values, and keeps its table of `members` up to date.

    Start `run` as a task. To shut down, cancel it and then call `close`.

    Attributes:
        duplicate_at: When another node was last found to use this node's name.
    """

    def __init__(self, urls: Sequence[str], signer: Signer, node: LocalNode) -> None:
        self.members = Members(node.name, has_store=bool(urls))
        self.replays = ReplayGuard(node.name, lambda: secrets.token_hex(6))
        fields = list(DECLARED_FIELDS.values()) if node.reads_values else []
        self.inbox = Inbox(self.members, fields, signer, self.replays)
        self.left_values = LeftValues(signer)
        self.outbox = Outbox(node.name, node.incarnation, signer, self.replays)
        self.now_ms = node.now_ms
        self.own_host = node.own_host
        self.duplicate_at = -math.inf
        self.bulk_uploads = asyncio.Semaphore(BULK_UPLOADS_MAX)
        self._signer = signer
        self._node = node
        self._raised_at = -math.inf
        self._hurry = asyncio.Event()
        self.members.own_changed.connect(self._hurry.set)
        self._endpoints = [self._open(*entry) for entry in enumerate(dict.fromkeys(urls))]

    def _open(self, number: int, url: str) -> StoreEndpoint:
        return StoreEndpoint(number, url, self._signer.cluster, self)

    def configure(self, config: Config, senders: Senders) -> None:
        """Apply the keys of a configuration, and the senders that it lists."""
        signer = self._signer
        signing_keys = signer.signing_keys
        if senders.keys != signer.senders.keys:
            self.inbox.read_again()
        signer.configure(
            config.secrets.cluster,
            required=config.state.require_signatures,
            senders=senders,
            node_key=config.secrets.node,
        )
        if signer.signing_keys != signing_keys:
            self.outbox.sign_again()

    async def run(self) -> None:
        """Exchange heartbeats and values until this coroutine is cancelled."""
        loops = [loop for endpoint in self._endpoints for loop in endpoint.loops().items()]
        tasks = [
            keep_running("the heartbeats", self._beat),
            keep_running("urgent heartbeats", self._beat_early),
            *(keep_running(name, work) for name, work in loops),
        ]
        try:
            await asyncio.wait(tasks)
        finally:
            for task in tasks:
                task.cancel()

    async def close(self, *, farewell: bool = True) -> None:
        """Close all connections within a limited time; with `farewell`, after a last heartbeat."""
        if farewell:
            self._publish(self._node.report())
        await asyncio.gather(*(endpoint.close(farewell=farewell) for endpoint in self._endpoints))

    # Heartbeats

    async def _beat(self) -> None:
        while True:
            self.inbox.refresh(time.monotonic())
            self.members.rejected = self._rejected_nodes(time.monotonic())
            self._publish(self._node.report())
            await asyncio.sleep(INTERVAL_S / 2)
            if self._is_accused():
                self._publish(self._node.report())
            elif nearest := self.nearest():
                nearest.wakeup.set()
            await asyncio.sleep(INTERVAL_S / 2)

    async def _beat_early(self) -> None:
        while True:
            await self._hurry.wait()
            self._hurry.clear()
            self.inbox.refresh(time.monotonic())
            report = self._node.report()
            if self.replays.hurry or self.outbox.changes(report):
                self._publish(report)
            await asyncio.sleep(HURRY_GAP_S)

    def _publish(self, report: Mapping[str, object]) -> None:
        self.members.own = report
        if self._endpoints:
            self.outbox.publish(report, time.monotonic(), self.now_ms(), time.time())
        for endpoint in self._endpoints:
            endpoint.wakeup.set()

    def _is_accused(self) -> bool:
        """Whether an observer sees this node's region down. Its own vote then matters."""
        region = region_of_node(self._node.name)
        views = self.members.values(VIEW, time.monotonic()).values()
        return any(view and view.get(region) is State.DOWN for view in views)

    # For the endpoints

    def nearest(self) -> StoreEndpoint | None:
        """Return the server from which this node reads everything."""
        now = time.monotonic()
        working = (endpoint for endpoint in self._endpoints if endpoint.up_since is not None)
        return min(working, key=lambda endpoint: endpoint.distance(now), default=None)

    def forget_unsigned(self, node: str) -> None:
        """Note that a node signs again. Only one server delivers each heartbeat, so tell them all."""
        for endpoint in self._endpoints:
            endpoint.unsigned.pop(node, None)

    def after_exchange(self) -> None:
        """Update since when this node is connected, and send new challenges and answers."""
        now = time.monotonic()
        periods = [
            (endpoint.up_since, endpoint.trusted_until)
            for endpoint in self._endpoints
            if endpoint.up_since is not None and now <= endpoint.trusted_until
        ]
        self.members.connected_at = min((since for since, _ in periods), default=None)
        self.members.connected_until = max((until for _, until in periods), default=now)
        settled = sum(now - since >= DISCOVERY_S for since, _ in periods)
        self.members.hears_all = settled == len(self._endpoints)
        if self.replays.hurry:
            self._hurry.set()

    def check_own_heartbeat(self, data: bytes) -> None:
        """Raise the incarnation above that of a newer heartbeat under this node's name."""
        outbox = self.outbox
        with contextlib.suppress(Rejected):
            stored = decode_heartbeat(data, outbox.node, self._signer)
            if (outbox.incarnation, outbox.sequence) < stored.order < (INCARNATION_MAX, 0):
                self._raise_incarnation(stored.incarnation)

    def _raise_incarnation(self, above: int) -> None:
        self.outbox.incarnation = self._node.raise_incarnation(above)
        self.outbox.sign_again()
        now = time.monotonic()
        if now - self._raised_at < DUPLICATE_S:
            self.duplicate_at = now  # this is reported as a problem
        else:
            log.warning(
                "Redis had a newer heartbeat of %s than this process; the incarnation is raised to %d",
                self._node.name,
                self.outbox.incarnation,
                extra={"reason": "the state directory was lost, or two nodes have this name"},
            )
        self._raised_at = now

    # For operators

    def _rejected_nodes(self, now: float) -> set[str]:
        """Return the nodes whose current heartbeats are ignored because of their signatures.

        A node with a wrong key writes to every Redis. A forgery in only one of them says nothing
        about a node, and must not hide its crash.
        """
        unsigned = [
            {node for node, read_at in endpoint.unsigned.items() if now - read_at < SENDER_S}
            for endpoint in self._endpoints
            if endpoint.up_since is not None
        ]
        if not self._signer.required or not unsigned:
            return set()
        # Look ahead to the next call, or a rejected node would count as failed until then.
        alive = {member.node for member in self.members.alive(now + INTERVAL_S)}
        return set.intersection(*unsigned) - alive

    def endpoints(self) -> list[StoreEndpointStatus]:
        """Return the health of each server, for `/status` and the metrics."""
        return [endpoint.status(time.monotonic()) for endpoint in self._endpoints]

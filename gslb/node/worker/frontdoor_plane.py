"""The data plane of an edge's HTTP workers. They serve no DNS, so HTTP clients can't delay it."""

import time
from collections.abc import Callable

from gslb.balancer.proxy.reports.channel import ControlChannel
from gslb.common.telemetry import Counters
from gslb.edge.frontdoor.frontdoor import FrontDoor
from gslb.http.tls.material import TlsSecrets
from gslb.model import World
from gslb.node.worker.data_plane import DataPlane
from gslb.node.worker.geo_locator import GeoLocator
from gslb.node.worker.listeners import Listeners
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import (
    ChangedDomains,
    Message,
    NewDomains,
    NewKeys,
    NewSpans,
    NewTables,
    RequestSamples,
)
from gslb.runtime.shared_memory import Row


class FrontDoorPlane(DataPlane):
    """Serves the front door on all HTTP listeners of one worker.

    The FrontDoor is created, and the listeners are opened, when the first World arrives.
    """

    def __init__(
        self, context: NodeContext, index: int, row: Row, send: Callable[[Message], bool]
    ) -> None:
        self._control = ControlChannel(
            send_request_samples=lambda samples, seconds: send(RequestSamples(samples, seconds)),
            send_spans=lambda *spans: send(NewSpans(*spans)),
        )
        self._row = row
        self._unix_s = context.unix_s
        self._geo = GeoLocator(row.title)
        self._frontdoor: FrontDoor | None = None
        self._listeners = Listeners(context, index)
        self._keys = TlsSecrets()

    async def swap(self, world: World) -> None:
        locator = self._geo.locator(world.plan, world.plan.services)
        counters = Counters(self._row.cells, world.plan.counters)
        self._listeners.domains.follow(world)
        if self._frontdoor is None:
            frontdoor = FrontDoor(
                world,
                locator,
                counters,
                clock=time.monotonic,
                wall_clock=self._unix_s,
                default_buffer_bytes=self._listeners.default_buffer_bytes,
                clients=self._listeners.clients,
                control=self._control,
                domains=self._listeners.domains,
            )
            self._frontdoor = frontdoor
            frontdoor.proxy.certify(self._keys)
            await self._listeners.open(
                world.plan, lambda _: frontdoor.protocol, frontdoor.count, frontdoor.head_s
            )
        else:
            self._frontdoor.swap(world, locator, counters)
            self._listeners.swap(world.plan)
        self._listeners.log_to(self._frontdoor.access_log)

    def take(self, message: Message) -> None:
        if isinstance(message, NewKeys):
            self._keys = message.keys
            self._listeners.certify(message.keys)
            if self._frontdoor is not None:
                self._frontdoor.proxy.certify(message.keys)
        elif isinstance(message, NewDomains | ChangedDomains):
            self._listeners.take_domains(message)
        elif isinstance(message, NewTables):
            self._geo.take(message)

    def drain(self, grace_s: float, *, handover: bool) -> None:
        self._listeners.drain()
        if self._frontdoor is not None:
            self._frontdoor.drain(handover=handover, grace_s=grace_s)

    @property
    def active(self) -> int:
        return self._listeners.active

    def close(self) -> None:
        self._listeners.close()
        if self._frontdoor is not None:
            self._frontdoor.close()

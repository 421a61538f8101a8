"""The interface of a picker, and the registry of load balancing algorithms.

An algorithm is one module in `algorithms/`: a frozen dataclass whose fields are its options. It is
registered under the name that the configuration, the metrics and the documentation use. Its method
`build(servers)` creates a Picker for a worker.

A picker asks for more input by its base classes: SharingPicker, ObservingPicker and ReportingPicker.
Without them, no time is measured, and no response is searched for load reports.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Container
from typing import Any, Protocol

from gslb.balancer.selection.inflight import InflightCounters
from gslb.common.plugins import Registry
from gslb.health.load_report import LoadReport
from gslb.model import Server

# How many servers a pick considers before it gives up. PoolState then takes any remaining server.
PICK_TRIES_MAX = 16


class Picker(Protocol):
    """Picks one of the usable servers of a pool. Each worker has its own picker.

    The state of a server is kept by `Server.id`, and survives `update`. All methods except `update`
    are O(1) or O(log n) in the number of servers. If the class sets `ignores_load = True`, requests
    skip the calls of `started` and `ended`.

    `started` and `ended` count only this worker's requests. See SharingPicker for the others.
    """

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        """Choose the server for a request.

        Args:
            key: What a hashing algorithm hashes; None if the request has no key.
            now: The time in seconds.
            skip: The ids of servers that must not be picked, because they were tried or are full.

        Returns:
            The server; None if there is none, or if PICK_TRIES_MAX servers were all in `skip`.
        """

    def started(self, server: Server) -> None:
        """Count a request to `server`, which may no longer be usable."""

    def ended(self, server: Server) -> None:
        """Count the end of a request, successful or not. A surplus call is ignored."""

    def update(self, servers: tuple[Server, ...]) -> None:
        """Set the usable servers. Their ids are unique, and their weights are at least 1."""


class SharingPicker(ABC):
    """A picker that compares loads, and so needs the active requests of the other workers."""

    __slots__ = ()

    @abstractmethod
    def share_inflight(self, counters: InflightCounters) -> None:
        """Take the counters that have these requests."""


class ObservingPicker(ABC):
    """A picker that gets response times, as in peak_ewma.py."""

    __slots__ = ()

    @abstractmethod
    def observe(self, server_id: str, seconds: float, ok: bool, now: float) -> None:
        """Record the duration of a try, and whether it has succeeded."""


class ReportingPicker(ABC):
    """A picker that gets load reports, as in resource.py. Its algorithm sets `reports = True`."""

    __slots__ = ()

    @abstractmethod
    def report(self, server_id: str, load: LoadReport, now: float) -> None:
        """Record a server's load report."""


ALGORITHMS: Registry[Any] = Registry("algorithm", "gslb.balancer.algorithms")

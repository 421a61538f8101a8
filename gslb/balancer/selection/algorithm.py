"""The interface of a picker, and the registry of load balancing algorithms.

An algorithm is one module in `algorithms/`: a frozen dataclass whose fields are its options. It is
registered under the name that the configuration, the metrics and the documentation use. Its method
`build(servers)` creates a Picker for a worker.

Two class attributes ask for more input. Without them, no time is measured, and no response is
searched for load reports:

- `observes = True`: the picker gets response times through `observe`, as in peak_ewma.py.
- `reports = True`: the picker gets load reports through `report`, as in resource.py.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Any, Protocol

from gslb.common.plugins import Registry
from gslb.model import Server

# How many servers a pick considers before it gives up. PoolState then takes any remaining server.
PICK_TRIES_MAX = 16


class Picker(Protocol):
    """Picks one of the usable servers of a pool. Each worker has its own picker.

    The state of a server is kept by `Server.id`, and survives `update`. All methods except `update`
    are O(1) or O(log n) in the number of servers. If the class sets `ignores_load = True`, requests
    skip the calls of `started` and `ended`.

    `started` and `ended` count only this worker's requests. A picker that compares loads also has a
    method `share_inflight`, which gets the InflightCounters with those of the other workers.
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


ALGORITHMS: Registry[Any] = Registry("algorithm", "gslb.balancer.algorithms")

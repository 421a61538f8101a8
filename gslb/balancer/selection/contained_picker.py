"""Falls back to round robin whenever an external algorithm fails, so that its pool still serves.

Without this, an exception in `update` would also keep the worker from applying a new Status.
"""

from collections.abc import Container

from gslb.balancer.selection.algorithm import (
    ALGORITHMS,
    ObservingPicker,
    ReportingPicker,
    SharingPicker,
)
from gslb.balancer.selection.inflight import InflightCounters
from gslb.common.plugins import is_external
from gslb.common.tasks import Contained
from gslb.health.load_report import LoadReport
from gslb.model import Algorithm, Picker, Server


def new_picker(algorithm: Algorithm) -> Picker:
    """Return a picker without servers. Only that of an external algorithm is wrapped."""
    return _ContainedPicker(algorithm) if is_external(algorithm.name) else algorithm.build(())


class _ContainedPicker(SharingPicker, ObservingPicker, ReportingPicker):
    def __init__(self, algorithm: Algorithm) -> None:
        self._contained = Contained(f"the algorithm {algorithm.name}")
        self._usable: dict[str, Server] = {}
        self._fallback = ALGORITHMS.get("round_robin")().build(())
        self._picker = self._fallback
        with self._contained:
            self._picker = algorithm.build(())

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        with self._contained:
            server = self._picker.pick(key, now, skip)
            if server is None:
                return None
            if server.id not in self._usable or server.id in skip:
                raise ValueError(f"it has picked {server.id}, which is not usable or is in `skip`")
            return self._usable[server.id]
        return self._fallback.pick(key, now, skip)

    def update(self, servers: tuple[Server, ...]) -> None:
        self._usable = {server.id: server for server in servers}
        self._fallback.update(servers)
        with self._contained:
            self._picker.update(servers)

    def started(self, server: Server) -> None:
        with self._contained:
            self._picker.started(server)

    def ended(self, server: Server) -> None:
        with self._contained:
            self._picker.ended(server)

    def share_inflight(self, counters: InflightCounters) -> None:
        if isinstance(self._picker, SharingPicker):
            with self._contained:
                self._picker.share_inflight(counters)

    def observe(self, server_id: str, seconds: float, ok: bool, now: float) -> None:
        if isinstance(self._picker, ObservingPicker):
            with self._contained:
                self._picker.observe(server_id, seconds, ok, now)

    def report(self, server_id: str, load: LoadReport, now: float) -> None:
        if isinstance(self._picker, ReportingPicker):
            with self._contained:
                self._picker.report(server_id, load, now)

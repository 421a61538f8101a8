"""The registry of load balancing algorithms, and the optional interfaces of their pickers.

An algorithm is one module in `algorithms/`: a frozen dataclass whose fields are its options. It is
registered under the name that the configuration, the metrics and the documentation use. Its method
`build(servers)` creates a Picker for a worker. model/balancing.py declares Algorithm and Picker.

A picker asks for more input by its base classes: SharingPicker, ObservingPicker and ReportingPicker.
Without them, no time is measured, and no response is searched for load reports.
"""

from abc import ABC, abstractmethod

from gslb.balancer.selection.inflight import InflightCounters
from gslb.common.plugins import Registry, require_methods
from gslb.health.load_report import LoadReport
from gslb.model import Algorithm, Picker

# How many servers a pick considers before it gives up. PoolState then takes any remaining server.
PICK_TRIES_MAX = 16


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


def _verify(algorithm: Algorithm) -> None:
    require_methods(algorithm, [Algorithm.build])
    require_methods(algorithm.build(()), [Picker.pick, Picker.started, Picker.ended, Picker.update])


ALGORITHMS: Registry[Algorithm] = Registry(
    "algorithm", "gslb.balancer.algorithms", base=Algorithm, verify=_verify
)

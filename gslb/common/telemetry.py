"""Counts metrics in shared memory, and sums them over all workers.

Each worker counts in its own row of shared memory (runtime/shared_memory.py). When it receives a
Plan, it looks up the cell of each series with `Counters.index`; counting is then just ``cells[i] +=
1``. The control process assigns the slots (`SeriesTable.assign`, stored in `Plan.counters`). For
each scrape, it sums the rows and adds its own metrics (`Gauges`).

The metrics are defined in metrics.py, and exposition.py renders them for Prometheus.
"""

import bisect
import itertools
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, MutableSequence, Sequence
from typing import NamedTuple

from gslb.common.metrics import METRICS, OTHER, SECONDS, TIMES, Labels
from gslb.model import BuiltinLimit
lazy from gslb.model import Plan

# A row has this many cells, which take 8 bytes each once they are used. Further series count as
# their metric's "other".
MAX_SERIES = 1_048_576

# A control process passes on this many totals that it has inherited, but has no series for.
ABSENT_TOTALS_MAX = 1000

# The buckets for a server's response times. All of TIMES would be too many for 5,000 servers.
SERVER_TIMES = TIMES[3::4]
# Each server has this many cells. See balancer/server_stats.py for their layout.
SERVER_CELLS = 16 + len(SERVER_TIMES) + 1

# This many removed servers keep their cells, and so do as many removed series of each width.
LEFT_MAX = 1000

# The first cells absorb series without a slot, so that `index` always returns a valid cell.
SCRATCH_CELLS = 256

# This is the offset of the cell that holds the sum of a histogram.
TIME_SUM = len(TIMES) + 1
MICROSECONDS = 1_000_000

# The reference prints a list of more label values than this only once.
LONG = 10

Cells = MutableSequence[int] | memoryview


def _series_key(name: str, values: Iterable[str]) -> str:
    """Return the key of a series: the metric's name and the label values, separated by tabs."""
    return "\t".join((name, *(value.replace("\t", " ") for value in values)))


def _width(key: str) -> int:
    """Return the number of cells of a series, or of a server."""
    metric = METRICS.get(key.partition("\t")[0])
    return SERVER_CELLS if metric is None else metric.width


def _series_keys(plan: Plan) -> list[str]:
    """Return the series of the workers' metrics, in the order in which they get cells.

    If the cells run out, that must hit the metrics that have used them up, and never those of the
    node itself. So the "other" series come first, and then the metrics with the fewest series.
    """
    metrics = [metric for metric in METRICS.values() if metric.by == "worker"]
    others = [_series_key(one.name, (OTHER,) * len(one.labels)) for one in metrics if one.labels]
    by_metric = [[_series_key(one.name, values) for values in one.series(plan)] for one in metrics]
    by_metric.sort(key=len)
    return [*others, *itertools.chain.from_iterable(by_metric)]


class _RemovedCells(NamedTuple):
    """The cells of a series or a server that has left the Plan."""

    first_cell: int
    generation: int  # of the first Plan without it


class SeriesTable:
    """Decides which cells of shared memory hold each series of the workers, and each server.

    The index of the first cell is called the slot. It never changes while its owner is in the Plan,
    so workers with an old Plan and with a new one count in the same place.

    Servers, pools and services may come and go for years, so cells are reused. What was removed
    disappears from the metrics at once, but keeps its cells, so that its totals continue if it
    returns. After `LEFT_MAX` further removals, something new gets them, provided that no worker's
    Plan still has the old owner.

    Attributes:
        slots: The slot of each series of the Plan.
        servers: The slot of each server, by `pool/id`.
        without_cells: How many series and servers of the Plan have found no room.
        forgotten: What had been counted in the cells that were reused, by metric.
    """

    def __init__(self) -> None:
        self.slots: Mapping[str, int] = {}
        self.servers: Mapping[str, int] = {}
        self.without_cells = 0
        self.forgotten = Counter[str]()
        self._removed = defaultdict[int, dict[str, _RemovedCells]](dict)  # by width, oldest first
        self._next_free_cell = SCRATCH_CELLS
        self._by_metric: dict[str, tuple[tuple[Labels, int], ...]] = {}  # the results of `series`

    def assign(
        self, plan: Plan, servers: Iterable[str] = (), rows: Sequence[Cells] = (), oldest: int = 0
    ) -> Mapping[str, int]:
        """Return the slots of the series of ``plan``, and of its servers.

        Beyond `MAX_SERIES`, a series gets no slot, and counts as "other".

        Args:
            plan: The new Plan.
            servers: Its servers, as ``pool/id``.
            rows: The cells of the workers. Those that are reused are cleared.
            oldest: The oldest generation of a Plan that a worker uses.
        """
        self._by_metric.clear()
        series = _series_keys(plan)
        servers = list(servers)
        wanted = dict.fromkeys([*series, *servers])
        slots = {**self.slots, **self.servers}
        for key in [key for key in slots if key not in wanted]:
            self._removed[_width(key)][key] = _RemovedCells(slots.pop(key), plan.generation)

        # All that return get their cells back before any are reused.
        added = [key for key in wanted if key not in slots]
        for key in added:
            if removed := self._removed[_width(key)].pop(key, None):
                slots[key] = removed.first_cell
        for key in added:
            if key not in slots and (slot := self._allocate(_width(key), rows, oldest)):
                slots[key] = slot

        self.slots = {key: slots[key] for key in series if key in slots}
        self.servers = {key: slots[key] for key in servers if key in slots}
        self.without_cells = len(wanted) - len(slots)
        return slots

    def _allocate(self, width: int, rows: Sequence[Cells], oldest: int) -> int | None:
        """Return the first of `width` cells that are zero, or None if there is no room."""
        is_full = self._next_free_cell + width > MAX_SERIES
        removed = self._removed[width]
        if removed and (is_full or len(removed) > LEFT_MAX):
            key, (first, generation) = next(iter(removed.items()))
            if generation <= oldest:
                del removed[key]
                if width == 1:
                    self.forgotten[key.partition("\t")[0]] += summed(rows, first)[0]
                for row, cell in itertools.product(rows, range(first, first + width)):
                    row[cell] = 0
                return first

        if is_full:
            return None
        self._next_free_cell += width
        return self._next_free_cell - width

    def copy_cells(self, rows: Iterable[Cells]) -> list[memoryview]:
        """Return a copy of the part of each row that is in use."""
        return [memoryview(bytes(row[: self._next_free_cell])).cast("q") for row in rows]

    def series(self, name: str) -> tuple[tuple[Labels, int], ...]:
        """Return the labels and the first cell of each series of a metric, even of removed ones."""
        if name not in self._by_metric:
            self._by_metric[name] = tuple(self._find_series(name))
        return self._by_metric[name]

    def _find_series(self, name: str) -> Iterator[tuple[Labels, int]]:
        removed = self._removed[METRICS[name].width].items()
        slots = ((key, cells.first_cell) for key, cells in removed)
        for key, slot in itertools.chain(self.slots.items(), slots):
            metric, *values = key.split("\t")
            if metric == name:
                yield tuple(values), slot

    def total(self, rows: Iterable[Sequence[int]], *names: str) -> int:
        """Return all that these counters have ever counted, in the rows of all processes."""
        cells = [cell for name in names for _, cell in self.series(name)]
        forgotten = sum(self.forgotten[name] for name in names)
        return forgotten + sum(row[cell] for row in rows for cell in cells)


class Counters:
    """The counters of one worker, whose cells are 64-bit integers.

    On a hot path, call ``i = counters.index("gslb_dns_queries_total", transport="udp")`` once, and
    then do ``counters.cells[i] += 1``. The cell of a gauge must also be set at the start, since the
    row may have belonged to a worker that died.
    """

    __slots__ = ("cells", "slots")

    def __init__(self, cells: Cells, slots: Mapping[str, int]) -> None:
        self.cells = cells
        self.slots = slots

    def index(self, name: str, **labels: object) -> int:
        """Return the first cell of a series. One without a slot counts as the metric's "other".

        Raises:
            KeyError: If no worker metric has this name and these labels.
        """
        metric = METRICS[name]
        if metric.by != "worker" or labels.keys() != set(metric.labels):
            raise KeyError(
                f"{name} is a {metric.by}'s metric with the labels {metric.labels}, not "
                f"{tuple(labels)}"
            )

        # Fall back to the metric's "other" series, and then to the scratch cells at index 0.
        slot = self.slots.get(_series_key(name, (str(labels[label]) for label in metric.labels)))
        if slot is None:
            slot = self.slots.get(_series_key(name, (OTHER,) * len(metric.labels)), 0)
        return slot if slot + metric.width <= len(self.cells) else 0

    def own(self, name: str, **labels: object) -> int | None:
        """Return the cell of a series, or None if it has none and counts as "other"."""
        own = self.index(name, **labels)
        return own if own != self.index(name, **dict.fromkeys(labels, OTHER)) else None

    def add(self, index: int, n: int = 1) -> None:
        """Add ``n`` to the cell at ``index``."""
        self.cells[index] += n

    def observe(self, index: int, seconds: float) -> None:
        """Record ``seconds`` in the histogram whose first cell is ``index``."""
        cells = self.cells
        cells[index + bisect.bisect_left(TIMES, seconds)] += 1
        cells[index + TIME_SUM] += int(seconds * MICROSECONDS)

    def read(self, name: str, **labels: object) -> int:
        """Return the value of a series, for tests and debugging."""
        return self.cells[self.index(name, **labels)]


def summed(rows: Iterable[Cells], first: int, count: int = 1) -> list[int]:
    """Return ``count`` cells from ``first``, each summed over the rows of all processes."""
    zeros = (0,) * count  # the result if there are no rows
    slices = [row[first : first + count] for row in rows]
    return list(map(sum, zip(zeros, *slices, strict=True)))


def total(rows: Sequence[Cells], slots: Mapping[str, int], name: str, **labels: object) -> int:
    """Return the value of a worker's series, summed over the rows of all processes."""
    return summed(rows, Counters(rows[0], slots).index(name, **labels))[0]


class Gauges:
    """The metrics of the control process, which are set for each scrape.

    They need no limit of their own, because they only reflect tables that have one. A limit would
    hide whichever metrics are set last.

    Args:
        past: The `totals` of the previous control process at its last scrape. Counters continue
            from these.
    """

    def __init__(self, past: Mapping[tuple[str, Labels], float] | None = None) -> None:
        self.values: dict[tuple[str, Labels], float] = {}
        self._past_totals = past or {}

    def clear(self) -> None:
        """Delete all series, so that none remains for, say, a region that was removed."""
        self.values = {}  # the last ones may still be in use

    def set(self, name: str, value: float, **labels: object) -> None:
        """Set a series. Raise `KeyError` if no control metric has this name and these labels."""
        metric = METRICS[name]
        if metric.by != "control" or len(labels) != len(metric.labels):
            raise KeyError(
                f"{name} is a {metric.by}'s metric with the labels {metric.labels}, not "
                f"{tuple(labels)}"
            )

        key = name, tuple([str(labels[label]) for label in metric.labels])
        self.values[key] = float(value) + self._past_totals.get(key, 0.0)

    def totals(self) -> Mapping[tuple[str, Labels], float]:
        """Return the counters that would be lost with this process, for its successor."""
        counters = (one for one in METRICS.values() if one.kind == "counter")
        lost = {one.name for one in counters if not one.outlives_control}
        current = {key: value for key, value in self.values.items() if key[0] in lost}
        # An absent series may come back, for example with the next event that it counts.
        absent = (item for item in self._past_totals.items() if item[0] not in current)
        return current | dict(itertools.islice(absent, ABSENT_TOTALS_MAX))


def reference() -> str:
    """Generate docs/reference/metrics.md from the definitions."""
    exported = [metric for metric in METRICS.values() if metric.exported]
    histograms = " and ".join(
        f"`{metric.name}`" for metric in exported if metric.kind == "histogram"
    )
    lines = [
        "# Metrics",
        "",
        "<!-- Generated by `python -m gslb.common.telemetry`. Edit `gslb/common/metrics.py`. -->",
        "",
        "Metrics are served at `/metrics` on a node's admin address, summed over its workers.",
        "Names that end in `_total` are counters, and the others are gauges, except for the",
        f"histograms {histograms}.",
        "",
        "| metric | labels | meaning |",
        "| --- | --- | --- |",
    ]
    listed_at: dict[tuple[str, ...], str] = {}  # long lists of values, and where they are
    for metric in exported:
        labels = [f"`{label}`" for label in metric.labels]
        if metric.values:
            first_metric = listed_at.get(metric.values)
            labels[-1] += (
                f" (as in `{first_metric}`)" if first_metric else f" ({', '.join(metric.values)})"
            )
            if len(metric.values) > LONG:
                listed_at[metric.values] = metric.name
        lines.append(f"| `{metric.name}` | {' '.join(labels)} | {metric.help} |")
    lines += [
        "",
        "Counters start at zero when the node starts, and after `gslb restart`; requests that the",
        "old workers still finish are not counted. While the node runs, counters never decrease,",
        "even if a process is replaced. The same applies to those in `/v1/servers`.",
        "",
        "The series of a removed server, pool or service disappear. A label value that isn't in the",
        f'configuration, or is beyond the limit of {MAX_SERIES} cells per process, counts as "{OTHER}".',
        (
            f"The buckets of a histogram end at {', '.join(f'{bound:g}' for bound in SECONDS)} "
            "seconds."
        ),
        "",
        "## Built-in limits",
        "",
        (
            "The labels of `gslb_limit_reached_total`. [limits.md](limits.md) explains when these "
            "limits act."
        ),
        "",
        "| `limit` | what happens | `key` in a region | `key` at an edge |",
        "| --- | --- | --- | --- |",
    ]
    for limit in BuiltinLimit:
        keys = [f"`{key}`" if key else "" for key in (limit.region_key, limit.edge_key)]

        lines.append(f"| `{limit.label}` | {limit.effect} | {' | '.join(keys)} |")
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.stdout.write(reference())

"""Renders the metrics in Prometheus's text format, version 0.0.4.

A region with 2,000 servers has about 80,000 samples. prometheus_client would build an object for
each, and format them all in one call, during which control could decide nothing. So a scrape first
copies the values, which is quick, and then formats that copy in short steps.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import accumulate, chain
from operator import itemgetter

lazy from prometheus_client.utils import floatToGoString  # only if it is scraped

from gslb.common.metrics import METRICS, OTHER, TIMES, Labels
from gslb.common.telemetry import MICROSECONDS, TIME_SUM, Cells, SeriesTable

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
SAMPLES_PER_STEP = 2000  # a few milliseconds


class Scrape:
    """The metrics of a node at one moment. Later counts and later Plans don't change them.

    Args:
        rows: The cells of all processes.
        series: Says which cells belong to which series.
        gauges: The values of control's own series, by metric and label values. It isn't copied.
    """

    def __init__(
        self, rows: Iterable[Cells], series: SeriesTable, gauges: Mapping[tuple[str, Labels], float]
    ) -> None:
        self._rows = series.copy_cells(rows)
        self._slots = series.slots
        self._gauges = gauges

    async def render(self) -> bytes:
        """Return the text. Other callbacks of the event loop run in between."""
        lines = defaultdict[str, list[str]](list)  # by metric
        samples = 0
        for name, labels, values in chain(self._of_workers(), self._of_control()):
            text = _template(name).format(*map(_escape, labels), *map(floatToGoString, values))
            lines[name].append(text)
            samples += len(values)
            if samples >= SAMPLES_PER_STEP:
                samples = 0
                await asyncio.sleep(0)
        return b"".join((_header(name) + "".join(text)).encode() for name, text in lines.items())

    def _of_workers(self) -> Iterator[tuple[str, Sequence[str], Sequence[float]]]:
        """Yield the metric, the label values and the values of each series of the workers."""
        for key, slot in self._slots.items():
            name, *labels = key.split("\t")
            if not METRICS[name].exported:
                continue
            values = self._values(name, slot)
            # Leave out an unused "other" series, which would only be confusing.
            if any(values) or OTHER not in labels:
                yield name, labels, values

    def _of_control(self) -> Iterator[tuple[str, Sequence[str], Sequence[float]]]:
        return ((name, labels, (value,)) for (name, labels), value in self._gauges.items())

    def _values(self, name: str, slot: int) -> Sequence[float]:
        """Return the values of a series' samples, summed over the rows."""
        if METRICS[name].kind != "histogram":
            total = sum([row[slot] for row in self._rows])
            # Prometheus expects seconds. A worker's cells are integers, so they count microseconds.
            return (total / MICROSECONDS if "_seconds" in name else total,)

        # Prometheus expects cumulative buckets, and gets only some of our finer ones.
        exported = _exported_buckets(name)
        by_row = [exported([*accumulate(row[slot : slot + TIME_SUM])]) for row in self._rows]
        buckets = list(map(sum, zip(*by_row, strict=True)))
        total_us = sum(row[slot + TIME_SUM] for row in self._rows)
        return *buckets, buckets[-1], total_us / MICROSECONDS


@cache
def _exported_buckets(name: str) -> Callable[[Sequence[int]], tuple[int, ...]]:
    """Return a function that selects a histogram's buckets from all of TIMES, and then `+Inf`."""
    return itemgetter(*map(TIMES.index, METRICS[name].bounds), -1)


@cache
def _template(name: str) -> str:
    """Return the lines of one series, with a `{n}` for each label value, and then for each value."""
    metric = METRICS[name]
    labels = {label: f"{{{index}}}" for index, label in enumerate(metric.labels)}
    samples = [(name, labels)]
    if metric.kind == "histogram":
        bounds = [*map(str, metric.bounds), "+Inf"]
        samples = [(f"{name}_bucket", labels | {"le": bound}) for bound in bounds]
        samples += [(f"{name}_count", labels), (f"{name}_sum", labels)]

    lines = []
    for index, (sample, values) in enumerate(samples, start=len(labels)):
        pairs = ",".join(f'{label}="{value}"' for label, value in sorted(values.items()))
        in_braces = "{{" + pairs + "}}" if pairs else ""
        lines.append(f"{sample}{in_braces} {{{index}}}\n")
    return "".join(lines)


def _header(name: str) -> str:
    metric = METRICS[name]
    text = metric.help.replace("\\", r"\\").replace("\n", r"\n")
    return f"# HELP {name} {text}\n# TYPE {name} {metric.kind}\n"


def _escape(label_value: str) -> str:
    return label_value.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")

"""The memory of an edge and a region node on two cores, with the sample configuration."""

from collections.abc import Iterator
from pathlib import Path

from tests.lab.bench.cluster import fetch, resolve
from tests.lab.bench.comparison import Options, Row
from tests.lab.bench.machine import (
    LOAD_CORE,
    SERVER_CORE,
    Processes,
    memory_mib,
    settle,
    tree,
    wait_for,
)
from tests.support.config.sample_files import whole_sample

ROOT = Path(__file__).parents[3]
DNS_PORT = 5300
REGION_URL = "http://127.0.0.1:8101/"


def rows(processes: Processes, options: Options) -> Iterator[Row]:
    """One checkout after the other, so that they share neither ports nor pages."""
    edges = {}
    regions = {}
    for build, program in options.builds.items():
        edges[build], regions[build] = _measure(processes.folder / build, program)
    yield Row("an edge with a DNS worker and an HTTP worker", "MiB", edges)
    yield Row("a region node with two workers", "MiB", regions)


def _measure(folder: Path, program: str) -> tuple[float, float]:
    (folder / "regions").mkdir(parents=True)
    for file in (ROOT / "regions").glob("*.yaml"):  # in a form that earlier builds read, too
        (folder / "regions" / file.name).write_text(whole_sample(file))
    (folder / "data").symlink_to(ROOT / "data")
    cores = f"{SERVER_CORE},{LOAD_CORE}"
    with Processes(folder) as processes:
        options = ["--config", "regions", "--name"]
        edge = processes.start("edge", [program, "edge", *options, "edge-1"], cores)
        region = processes.start("region", [program, "region", *options, "eu-west"], cores)
        wait_for("answers of both nodes", lambda: resolve(DNS_PORT) and fetch(REGION_URL)[0], 60)
        settle(region.pid)
        settle(edge.pid)
        return memory_mib(tree(edge.pid)), memory_mib(tree(region.pid))

"""The only region of a cluster as a real process, without an edge or Redis, to compare it with other proxies."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from gslb.config.load import load
from gslb.tools.demo.cluster import Cluster
from tests.support.clusters.default_cluster import START_S
from tests.support.clusters.sandbox import free_port, settled_status, until
from tests.support.config.config_file import ConfigFile

HOST = "127.0.0.1"


@contextlib.contextmanager
def single_region(
    folder: Path, services: Iterable[str], workers: int, balancer: Mapping[str, object]
) -> Iterator[int]:
    """Yields its port. `services` are names in example.com, and `balancer` has the pools and routes."""
    port = free_port()
    admin = f"{HOST}:{free_port()}"
    shared = {
        "cluster": "single",
        "geo": {"database": None},
        "state": {"redis": []},
        "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "services": {service: {"regions": ["region"]} for service in services},
    }
    region = {
        "region": "region",
        "location": {"latitude": 0, "longitude": 0},
        "addresses": [HOST],
        "url": f"http://{HOST}:{port}",
        "balancer": {"workers": workers, "listen": [f"{HOST}:{port}"], "admin": admin, **balancer},
    }
    config = folder / "config"
    config.mkdir()
    ConfigFile(config / "gslb.yaml").write(shared)
    ConfigFile(config / "region.yaml").write(region)

    def is_ready() -> bool:
        processes = settled_status(f"http://{admin}")["processes"]
        return sum(one["role"] == "worker" and one["ready"] for one in processes) == workers

    cluster = Cluster(load(config, environment={}), config, folder)
    try:
        cluster.start("region")
        until(is_ready, START_S, "all workers are ready")
        yield port
    finally:
        cluster.kill("region")
    assert "Traceback" not in (folder / "region.log").read_text(), f"see {folder}/region.log"

"""Starts the servers and the balancers. One gslb node and one HAProxy have all pools, and route by host name."""

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.interop.apps.application import DEBIAN_PYTHON
from tests.support.clusters.default_cluster import program, wait_for_port
from tests.support.clusters.sandbox import free_port
from tests.support.clusters.single_region import HOST, single_region
from tests.support.proxy.reference_proxies import haproxy_at, nginx_of

HERE = Path(__file__).parent
SERVERS = 2  # in each pool
SERVER_WORKERS = 2
GSLB_WORKERS = 4
CHECK_PATH = "/0"  # it waits for a worker, but takes no time
# As in gslb, a request waits for up to 30 s, and `abortonclose` drops it when its client leaves.
HAPROXY_DEFAULTS = f"""
defaults
  mode http
  timeout connect 5s
  timeout queue 30s
  timeout client 60s
  timeout server 60s
  option abortonclose
  option httpchk GET {CHECK_PATH}
"""


@dataclass(frozen=True)
class Pool:
    max_connections: int  # 0 is no limit, in both balancers
    ports: list[int] = field(default_factory=lambda: [free_port() for _ in range(SERVERS)])

    @property
    def name(self) -> str:
        return f"pool-{self.ports[0]}"

    @property
    def service(self) -> str:
        return f"{self.name}.example.com"


@contextlib.contextmanager
def gunicorn(folder: Path, ports: Sequence[int]) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for port in ports:
            command = [DEBIAN_PYTHON, "-B", "-m", "gunicorn", "wsgi"]
            command += [f"--workers={SERVER_WORKERS}", f"--bind={HOST}:{port}"]
            stack.enter_context(program(command, folder / "gunicorn.log", cwd=HERE))
            wait_for_port(HOST, port)
        yield


@contextlib.contextmanager
def node(folder: Path, ports: Sequence[int]) -> Iterator[None]:
    command = ["node", HERE / "server.js", HOST, str(SERVER_WORKERS), *map(str, ports)]
    with program(command, folder / "node.log"):
        wait_for_port(HOST, ports[-1])
        yield


@contextlib.contextmanager
def nginx_and_gunicorn(folder: Path, ports: Sequence[int]) -> Iterator[None]:
    upstreams = {port: free_port() for port in ports}
    servers = "".join(
        f"server {{ listen {HOST}:{port}; location / {{ proxy_pass http://{HOST}:{upstream}; }} }}"
        for port, upstream in upstreams.items()
    )
    with (
        gunicorn(folder, list(upstreams.values())),
        program(nginx_of(folder, servers, connections=20_000), folder / "nginx.log"),
    ):
        wait_for_port(HOST, ports[-1])
        yield


@contextlib.contextmanager
def haproxy(folder: Path, pools: Sequence[Pool]) -> Iterator[int]:
    """Yields its port."""
    port = free_port()
    lines = [HAPROXY_DEFAULTS, "frontend all", f"bind {HOST}:{port}", "use_backend %[hdr(host)]"]
    for pool in pools:
        lines += [f"backend {pool.service}", f"default-server check maxconn {pool.max_connections}"]
        lines += [f"server {server} {HOST}:{server}" for server in pool.ports]
    with haproxy_at(folder, "\n".join(lines) + "\n", HOST, port):
        yield port


def gslb(folder: Path, pools: Sequence[Pool]) -> contextlib.AbstractContextManager[int]:
    """Runs the only region of a cluster, and yields its port."""
    balancer = {
        "routes": [{"match": {"host": pool.service}, "pool": pool.name} for pool in pools],
        "pools": {pool.name: _pool_settings(pool) for pool in pools},
    }
    return single_region(folder, [pool.service for pool in pools], GSLB_WORKERS, balancer)


def _pool_settings(pool: Pool) -> dict[str, object]:
    server = {"host": HOST, "max_connections": pool.max_connections}
    return {
        "servers": [server | {"port": port} for port in pool.ports],
        "health": {"type": "http", "path": CHECK_PATH},
    }

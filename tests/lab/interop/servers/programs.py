"""The table of application servers, and how they and the balancers are started."""

import asyncio
import contextlib
import os
import shlex
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from signal import SIGHUP, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH, Signals

from tests.lab.interop.servers.users import SERVICE, wait_for_answer
from tests.support.clusters.default_cluster import program
from tests.support.clusters.sandbox import ROOT, free_port
from tests.support.clusters.single_region import HOST, single_region
from tests.support.proxy.reference_proxies import haproxy_at, nginx_at

APPS = Path(__file__).with_name("apps")
PACKAGES = ROOT / ".cache/servers"  # see the Makefile
# -S hides the packages of .venv, of which uvicorn would use some.
PYTHON = f"{shlex.quote(sys.executable)} -S -m"
GSLB_WORKERS = 2
STOP_GRACE_S = (
    10  # as in Docker; then the server is killed. Node waits for busy connections forever
)


@dataclass(frozen=True)
class Server:
    """One kind of application server, with its own defaults as far as possible.

    Attributes:
        command: Runs in a copy of APPS.
        concurrency: How many requests it handles at once. For an event loop, this only sizes a burst.
        keep_alive_s: When it closes an idle connection; None if that is at once, or too late to wait for.
        recycling: The options that make it replace its workers after a few requests.
        reload: The signal that reloads the application.
        stop: The signal for a graceful stop.
        has_event_loop: One slow request occupies all of it.
        closes_unannounced: It closes after each response without saying so. All balancers are
            configured not to reuse its connections.
    """

    command: str
    concurrency: int
    keep_alive_s: float | None = None
    recycling: str | None = None
    reload: Signals | None = None
    stop: Signals = SIGTERM
    has_event_loop: bool = False
    closes_unannounced: bool = False


_GUNICORN = Server(
    f"{PYTHON} gunicorn --workers 2 --bind {{address}} app:wsgi",
    concurrency=2,
    recycling="--max-requests 40 --max-requests-jitter 40",
    reload=SIGHUP,
)
_APACHE = Server(
    "apache2 -D FOREGROUND -f {apps}/apache.conf",
    concurrency=10,
    keep_alive_s=5,
    recycling="-c 'MaxConnectionsPerChild 2' -c 'MaxKeepAliveRequests 10'",
    reload=SIGUSR1,
    stop=SIGWINCH,
)
SERVERS = {
    "gunicorn": _GUNICORN,
    "gunicorn-threads": replace(
        _GUNICORN, command=f"{_GUNICORN.command} --threads 4", concurrency=8, keep_alive_s=2
    ),
    "uvicorn": Server(
        f"{PYTHON} uvicorn --port {{port}} --lifespan off app:asgi",
        concurrency=8,
        keep_alive_s=5,
        recycling="--workers 2 --limit-max-requests 40",
        has_event_loop=True,
    ),
    "waitress": Server(f"{PYTHON} waitress --listen {{address}} app:wsgi", concurrency=4),
    "uwsgi": Server(
        "uwsgi --plugin python3 --master --processes 2 --die-on-term --http-socket {address} --module app:wsgi",
        concurrency=2,
        recycling="--max-requests 30 --min-worker-lifetime 1",
        reload=SIGHUP,
        closes_unannounced=True,
    ),
    "node": Server("node app.js {port}", concurrency=8, keep_alive_s=5, has_event_loop=True),
    "puma": Server(
        "puma --environment production --workers 2 --bind tcp://{address}",
        concurrency=10,
        reload=SIGUSR2,
    ),
    "apache": _APACHE,
    # An idle connection occupies one of its few workers.
    "apache-10": replace(
        _APACHE, command=f"{_APACHE.command} -c 'MaxRequestWorkers 10'", recycling=None
    ),
}


class Instance(contextlib.AbstractContextManager):
    """A server on one port, which can be stopped and started again. `folder` has `apps` and `writes`."""

    def __init__(self, server: Server, folder: Path) -> None:
        self.port = free_port()
        self._server = server
        self._folder = folder
        self._running = contextlib.ExitStack()

    def __exit__(self, *_: object) -> None:
        self._running.close()

    async def start(self) -> None:
        apps = self._folder / "apps"
        values = {"port": self.port, "address": f"{HOST}:{self.port}", "apps": apps}
        command = [word.format(**values) for word in shlex.split(self._server.command)]
        environment = os.environ | {
            "HOME": str(self._folder),
            "PORT": str(self.port),
            "PYTHONPATH": str(PACKAGES),
            "WRITES": str(self._folder / "writes"),
        }
        log = self._folder / f"server-{self.port}.log"
        self.process = self._running.enter_context(program(command, log, cwd=apps, env=environment))
        await wait_for_answer(self.port)

    async def stop(self, signal: Signals | None = None) -> None:
        self.process.send_signal(signal or self._server.stop)
        deadline = time.monotonic() + STOP_GRACE_S
        while self.process.poll() is None and time.monotonic() < deadline:
            await asyncio.sleep(0.05)
        await asyncio.to_thread(self._running.close)

    def worker_pids(self) -> list[int]:
        pid = self.process.pid
        return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


# Each balancer has the usual configuration for two servers, and yields its port.


def gslb(folder: Path, server: Server, ports: Sequence[int]) -> contextlib.AbstractContextManager:
    """The check is the one that `gslb init` writes. Like the peers, it has no other region to turn to."""
    pool = {
        "servers": [{"host": HOST, "port": port} for port in ports],
        "health": {"type": "http", "path": "/", "host": SERVICE},
    }
    if server.closes_unannounced:
        pool["connections"] = {"idle": 0}
    return single_region(folder, [SERVICE], GSLB_WORKERS, {"pools": {"web": pool}})


@contextlib.contextmanager
def nginx(folder: Path, server: Server, ports: Sequence[int]) -> Iterator[int]:
    port = free_port()
    upstreams = "".join(f"server {HOST}:{one}; " for one in ports)
    keepalive = "" if server.closes_unannounced else "keepalive 32;"
    config = f"""upstream web {{ {upstreams} {keepalive} }}
  server {{ listen {HOST}:{port}; location / {{ proxy_pass http://web; proxy_http_version 1.1;
    proxy_set_header Connection ""; proxy_set_header Host $host; }} }}"""
    with nginx_at(folder, config, HOST, port):
        yield port


@contextlib.contextmanager
def haproxy(folder: Path, server: Server, ports: Sequence[int]) -> Iterator[int]:
    port = free_port()
    config = f"""defaults
  mode http
  timeout connect 5s
  timeout client 50s
  timeout server 50s
  retries 3
  option redispatch
listen web
  bind {HOST}:{port}
  balance roundrobin
  option httpchk GET /
  option {"http-server-close" if server.closes_unannounced else "http-keep-alive"}
"""
    config += "".join(f"  server {one} {HOST}:{one} check\n" for one in ports)
    with haproxy_at(folder, config, HOST, port):
        yield port


BALANCERS = {"gslb": gslb, "nginx": nginx, "HAProxy": haproxy}

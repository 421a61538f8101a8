"""``gslb demo``: runs a cluster on this host."""

import atexit
import contextlib
import os
import signal
import socket
import time
from pathlib import Path

import click

from gslb.admin import client, unix_socket
from gslb.admin.config_responses import connect_address
from gslb.admin.operators import fingerprint
from gslb.cli.answers import EXIT_OK
from gslb.cli.layout import echo
from gslb.cli.options import DIRECTORY
from gslb.common import packaged_data
from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.errors import NodeError
from gslb.model import Region, State, host_of
from gslb.runtime.sockets import split
from gslb.tools.credentials import new_token
from gslb.tools.demo.buttons import RegionButtons
from gslb.tools.demo.clients import LOCATIONS, NoAnswer, get
from gslb.tools.demo.cluster import Cluster
from gslb.tools.demo.private_folder import demo_lock, private_folder, socket_path
from gslb.tools.demo.store import DemoStore, shared_store

EDGES = 2
POLL_S = 0.2
START_MAX_S = 120.0  # how long to wait for the dashboard to respond
# How long to wait for a healthy cluster after that. The address is then printed anyway, since the
# dashboard shows what is wrong.
HEALTHY_MAX_S = 10.0


@click.command()
@click.option(
    "--config",
    "directory",
    type=DIRECTORY,
    default=packaged_data.regions_directory,
    help="A configuration whose nodes and servers are all on this host [default: the sample].",
)
def demo(directory: Path) -> int:
    """Run two edges, all regions, sample servers and visitors on this host.

    Prints the address of the dashboard, where you can kill a region and watch its clients move.
    Press Ctrl-C to stop everything.
    """
    config = load(directory, environment=dict(os.environ))
    plan = compile_plan(config)
    if not plan.services or not plan.regions:
        raise NodeError(f"{directory} defines no service or no region: there is nothing to show")
    first_service = next(iter(plan.services))
    service = host_of(first_service)
    regions = {region.name: region for region in plan.services[first_service].regions}
    edges = list(config.edges)[:EDGES] or ["edge-1"]
    if not edge_settings(config, edges[0]).listeners:
        raise NodeError(
            f"the demo needs a front door: in {directory}/gslb.yaml, "
            'set edge.frontdoor.listen to ["127.0.0.1:8080"]'
        )
    lock = demo_lock(edge_settings(config, edges[0]).admin)
    signals = _Signals()
    with (
        lock,
        private_folder() as folder,
        shared_store(folder, give_up=lambda: signals.stop) as store,
    ):
        cluster = Cluster(config, directory, folder, [store.url], edges)
        return _run_live(cluster, regions, service, store, signals)


class _Signals:
    """Records signals as flags, until the program exits.

    A handler can run between any two steps of the program, or of another handler. So it only sets a
    flag: taking a lock could deadlock, and an exception could interrupt the cleanup.

    Attributes:
        stop: Whether a signal has requested the demo to stop.
        start_again: Whether USR1 has requested to restart the processes that have exited.
    """

    def __init__(self) -> None:
        self.stop = False
        self.start_again = False
        numbers = [signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGUSR1]
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # nohup ignores it
            numbers.append(signal.SIGHUP)
        for number in numbers:
            signal.signal(number, self._handle)
        # Python restores the default handlers while it exits. A late signal must not change the
        # exit code.
        atexit.register(signal.pthread_sigmask, signal.SIG_BLOCK, numbers)

    def _handle(self, number: int, _frame: object) -> None:
        if number == signal.SIGUSR1:
            self.start_again = True
        else:
            self.stop = True


def _run_live(
    cluster: Cluster, regions: dict[str, Region], service: str, store: DemoStore, signals: _Signals
) -> int:
    """Run the cluster and serve the dashboard's buttons until a signal stops the demo."""
    # Set when running as a system service, but the nodes' sockets belong in the demo's directory.
    os.environ.pop("RUNTIME_DIRECTORY", None)
    token = new_token()
    cluster.operator = f"{client.operator()} {fingerprint(token)}"
    cluster.add_visitors()
    cluster.check_ports()
    buttons = RegionButtons(cluster, service, regions)
    with (
        socket_path(cluster.folder / "buttons.sock") as path,
        socket.socket(socket.AF_UNIX) as listener,
    ):
        listener.bind(path)
        listener.listen()
        cluster.buttons_socket = path
        try:
            cluster.start()
            _wait_until_ready(cluster, signals)
            if not signals.stop:
                echo(_welcome(cluster, service, store, token))
            while not signals.stop:
                buttons.serve(listener)
                if signals.start_again:
                    signals.start_again = False
                    cluster.start()
        finally:
            cluster.kill_all()  # a demo needs no drain, and this also ends frozen processes
    return EXIT_OK


def _wait_until_ready(cluster: Cluster, signals: _Signals) -> None:
    """Wait until the dashboard shows a healthy cluster.

    Raises:
        NodeError: If a process exits or the edge doesn't respond. It includes the end of the log.
    """
    edge = cluster.edges[0]
    url = f"http://{edge_settings(cluster.config, edge).admin}"
    node_count = len(cluster.edges) + len(cluster.config.balancers)
    deadline = time.monotonic() + START_MAX_S
    has_answered = False
    while not signals.stop and time.monotonic() < deadline:
        cluster.check_running()
        with contextlib.suppress(NoAnswer, client.RequestFailed):
            _require_own_node(url, cluster.folder)
            view = client.request(url, "/cluster", ClusterResponse)
            all_up = all(region.state is State.UP for region in view.regions)
            if view.nodes.reporting == node_count and all_up:
                return
            if not has_answered:
                deadline = time.monotonic() + HEALTHY_MAX_S
                has_answered = True
        time.sleep(POLL_S)
    if not has_answered and not signals.stop:
        raise NodeError(
            f"{edge} doesn't answer after {START_MAX_S:g} s: "
            f"{cluster.log_tail(edge) or 'no output'}"
        )


def _require_own_node(url: str, folder: Path) -> None:
    """Check that the node at ``url`` is the demo's edge.

    Raises:
        NoAnswer: If another account took the address first. It must not receive the token.
    """
    path = unix_socket.local_path(get(f"{url}/version").json().get("socket"))
    if path is None or not path.is_relative_to(folder.resolve()):
        raise NoAnswer(f"{url} is not the demo's edge")


def _welcome(cluster: Cluster, service: str, store: DemoStore, token: str) -> str:
    """Return the demo's output, which must fit in ten lines together with that of ``make``."""
    edge = edge_settings(cluster.config, cluster.edges[0])
    host, port = split(edge.dns_listen[0])
    visitor = LOCATIONS[0]
    lines = [
        f"Dashboard: http://{connect_address(edge.admin)}/#token={token}",
        "Click Kill on a region, and watch its clients move. Or try in another terminal:",
        f"  dig @{host} -p {port} {service} +short +subnet={visitor.subnet}  # {visitor.country}",
        f"  curl -sL -H 'Host: {service}' http://{connect_address(edge.listen[0])}/hello",
        f"Shared store: {store.name}",
        f"Logs are in {cluster.folder}",
        "Ctrl-C stops everything.",
    ]
    return "\n".join(lines)

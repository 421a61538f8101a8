"""A simulated cluster, and what a test or a scenario can do with it.

Tests are ordinary, synchronous code. Virtual time passes only while they wait: in `wait`, `until`,
a command, or a blocking socket.
"""

import asyncio
import contextlib
import json
import logging
import re
import shutil
import traceback
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result
from fakeredis._socket import FakeSocket

from gslb.admin import client
from gslb.cli import answers, reload
from gslb.cli.main import cli
from gslb.common.tasks import watch
from gslb.control.cluster.nodes import host_resources
from gslb.control.dns.dnssec import signing
from gslb.control.plans import prefix_table_builder
from gslb.control.status.cluster_responses import ClusterResponse
from gslb.model.identifiers import NodeId
from gslb.model.types import CLUSTER_KEY_VARIABLE
from gslb.runtime import sockets
from gslb.tools.demo.clients import HttpReply, NoAnswer, get, query_dns
from tests.simulation import disks
from tests.simulation.distances import round_trips_s
from tests.simulation.event_loop import InlineThread, hash_by_creation, start_loop
from tests.simulation.network import DNS_PORT, network
from tests.simulation.processes import Host, Process, clock, current_process
from tests.simulation.programs import (
    CLUSTER_KEY,
    HTTP_PORT,
    REDIS_PORT,
    FrontBalancer,
    Node,
    Program,
    Receiver,
    Server,
    Store,
)
from tests.simulation.signer import InlineSigner
from tests.simulation.topology import LOCATIONS, Topology
from tests.simulation.trace import (
    CLIENT_SUBNETS,
    FENCE_REGION,
    FENCED,
    NEAREST,
    LoggedEvent,
    ReachedLimit,
    Trace,
)
from tests.simulation.witness import WITNESS, WITNESS_ADDRESS, Witness
from tests.support.config.config_file import ConfigFile

CLIENTS = "clients"  # the host on which the test itself runs
RECEIVER = "webhook"
ADMIN_PORTS = {"edge": 9470, "region": 9471}  # on the loopback of each node's host
POLL_S = 0.25
READY_S = 30.0
_MANUAL_FAILBACK = re.compile(r"""failback"?: "?manual""")


def prepare() -> None:
    """Replace the parts of gslb and fakeredis that depend on the real machine."""
    disks.install()
    host_resources.measure = lambda *_: [disks.measure()]
    # A child process builds these tables. Until it has finished, an edge uses the GeoIP database.
    prefix_table_builder.build = lambda _: asyncio.get_running_loop().create_future()
    signing.SignerProcess = InlineSigner
    sockets.local_addresses = lambda _: [current_process.get().host.address, "127.0.0.1"]
    answers.Thread = InlineThread
    reload.PROGRESS_S = None  # a real thread would print the progress, at real times
    hash_by_creation(FakeSocket)  # the subscribers of a channel are in a set


class Cluster:
    """The hosts of a cluster, each with one program. Nothing runs until `start`.

    Where a method takes the names of hosts, that of a region stands for all its nodes.

    The nodes have the shipped defaults, except for `workers: 0`, because the simulator can't fork,
    and for the front door, which is off until a test needs it.

    Args:
        topology: The size of the cluster.
        folder: An empty directory for the files of all hosts.
        seed: Determines the keys, and all random numbers of the nodes and of the network.

    Attributes:
        key: The cluster key, which also decides which client networks leave a region first.
        trace: Has the log of all nodes, and the alerts that the webhook has received.
    """

    def __init__(self, topology: Topology, folder: Path, seed: int = 1) -> None:
        self.topology = topology
        self.key = CLUSTER_KEY if seed == 1 else f"{seed:k>64}"
        self.trace = Trace()
        self._loop = start_loop(seed)
        watch(self._loop)
        self._config_directory = folder / "config"
        self.set_links(round_trip_s=topology.round_trip_s, loss=topology.loss)
        for name in (*topology.hosts, RECEIVER, CLIENTS):
            network.add_host(name, site=topology.site_of(name))
        hosts = network.hosts
        for name in topology.nodes if topology.is_dual_stack else ():
            network.add_ipv6(hosts[name])
        self.servers = {name: Server(hosts[name]) for name in topology.servers}
        for server in self.servers.values():
            server.executions = self.trace.executions
        self.nodes: dict[str, Node] = {}
        for region in topology.regions:
            for name in topology.nodes_of(region):
                node_id = NodeId(region, name.removeprefix(f"{region}-"))
                self.nodes[name] = Node(hosts[name], node_id, folder / name, self.key)
        for name in topology.edges:
            self.nodes[name] = Node(hosts[name], NodeId(name), folder / name, self.key)
        self.programs: dict[str, Program] = {
            **{name: Store(hosts[name]) for name in topology.stores},
            RECEIVER: Receiver(hosts[RECEIVER], self.trace),
            **self.servers,
            **self.nodes,
        }
        for region in topology.regions if topology.has_balancers else ():
            behind = [hosts[name] for name in topology.nodes_of(region)]
            self.add(*topology.published_by(region), partial(FrontBalancer, nodes=behind))
        current_process.set(Process(hosts[CLIENTS]))
        self._write_configuration()
        logging.getLogger().addHandler(_TraceHandler(self.trace))
        logging.getLogger("gslb").setLevel(logging.INFO)

    # The configuration

    def file(self, name: str) -> ConfigFile:
        """Return a file of the operator's copy of the configuration, such as "dublin.yaml"."""
        return _WatchedFile(self._config_directory / name, self._add_witness_if_needed)

    def _add_witness_if_needed(self, text: str) -> None:
        """Add the witness with the first manual failback. A test can remove the key afterwards."""
        if WITNESS not in self.programs and _MANUAL_FAILBACK.search(text):
            self.add_witness()

    def add_witness(self) -> Witness:
        """Add a resolver outside all sites, and list it unless `probe.witnesses` is set."""
        name_servers = [address(edge) for edge in self.topology.edges]
        witness = self.add(WITNESS, partial(Witness, name_servers=name_servers), WITNESS_ADDRESS)
        file = self.file("gslb.yaml")
        file.update("", probe={"witnesses": [WITNESS_ADDRESS]} | file.get().get("probe", {}))
        if any(node.is_started for node in self.nodes.values()):
            self.start(WITNESS)
        return witness

    def deploy(self, *names: str) -> None:
        """Copy the operator's configuration to these nodes, or to all. They don't reload yet."""
        for name in self.topology.expand(*names) or self.nodes:
            directory = self.nodes[name].config_directory
            shutil.rmtree(directory, ignore_errors=True)
            shutil.copytree(self._config_directory, directory, symlinks=True)

    def _write_configuration(self) -> None:
        """Write a configuration in which everything that isn't an address has its default."""
        topology = self.topology
        files = {region: _region_settings(topology, region) for region in topology.regions}
        files["gslb"] = _cluster_settings(topology)
        self._config_directory.mkdir()
        for name, settings in files.items():
            self.file(f"{name}.yaml").path.write_text(json.dumps(settings, indent=2))

    # Time

    def wait(self, duration_s: float) -> None:
        """Let the cluster run."""
        self._loop.run_until(lambda: False, duration_s)

    def until[T](self, condition: Callable[[], T], within_s: float, poll_s: float = POLL_S) -> T:
        """Let the cluster run until `condition` returns a true value, and return that.

        Raises:
            AssertionError: If that takes longer than `within_s`.
        """
        __tracebackhide__ = True
        deadline_s = clock.elapsed_s + within_s
        while clock.elapsed_s <= deadline_s:
            with contextlib.suppress(NoAnswer, client.NodeUnreachable):
                if result := condition():
                    return result
            self.wait(poll_s)
        raise AssertionError(f"not true within {within_s:g} s")

    def log(self, text: str) -> None:
        """Add a line to the log of the cluster."""
        self.trace.log.append(f"{clock.elapsed_s:8.3f} {'SCENARIO':12} {text}")

    # Processes

    def start(self, *names: str) -> None:
        """Start these programs, or all that aren't running.

        At its first start, a node gets the operator's configuration.
        """
        stopped = [name for name, program in self.programs.items() if not program.is_started]
        for name in self.topology.expand(*names) or stopped:
            if name in self.nodes and not self.nodes[name].config_directory.exists():
                self.deploy(name)
            self.log(f"start {name}")
            self.programs[name].start()

    def add[P: Program](self, name: str, program: Callable[[Host], P], host_address: str = "") -> P:
        """Give a host a program in place of its own, or add such a host. It doesn't start yet."""
        if name not in network.hosts:
            network.add_host(name, host_address, self.topology.site_of(name))
        added = program(network.hosts[name])
        if isinstance(added, Server):
            added.executions = self.trace.executions
        self.programs[name] = added
        return added

    def wait_ready(self) -> None:
        """Wait until every edge hears all nodes, and sees all regions up."""

        def is_ready(edge: str) -> bool:
            self.raise_crashes()
            status = self.status(edge)
            regions_are_up = all(region.state == "up" for region in status.regions)
            return regions_are_up and status.nodes.reporting == len(self.nodes)

        self.until(lambda: all(map(is_ready, self.topology.edges)), READY_S, poll_s=1.0)

    def kill(self, *names: str) -> None:
        """End programs as SIGKILL does."""
        for name in self.topology.expand(*names):
            self.log(f"kill {name}")
            self.programs[name].kill()

    def stop(self, *names: str) -> None:
        """Stop nodes one by one as SIGTERM does, and wait until they have ended."""
        for name in self.topology.expand(*names):
            self.log(f"stop {name}")
            stopping = self._loop.create_task(self.nodes[name].stop())
            self._loop.run_until(stopping.done, 3600)
            stopping.result()

    def freeze(self, *names: str) -> None:
        """Suspend programs as SIGSTOP does. The kernel still accepts their connections."""
        for name in self.topology.expand(*names):
            self.log(f"freeze {name}")
            self.programs[name].process.freeze()

    def thaw(self, *names: str) -> None:
        for name in self.topology.expand(*names):
            self.log(f"thaw {name}")
            self.programs[name].process.thaw()

    def is_running(self, name: str) -> bool:
        """Return whether the program of a host is started, and not frozen."""
        program = self.programs[name]
        return program.is_started and not program.process.is_frozen

    def raise_crashes(self) -> None:
        """Raise the exception that has ended a program, or fail if a node has waited for its disk."""
        for program in self.programs.values():
            if program.is_started and program.task.done():
                program.task.result()
        for name, node in self.nodes.items():
            assert not node.blocking_writes, f"{name} breaks rule 26:\n{node.blocking_writes[0]}"

    # The network

    def set_links(self, *, round_trip_s: float | None = None, loss: float = 0.0) -> None:
        """Change all links between sites. The arguments are those of a Topology."""
        network.round_trips_s = round_trips_s(round_trip_s)
        network.loss = loss

    @contextlib.contextmanager
    def power_off(self, site: str) -> Iterator[None]:
        """Turn off all hosts of a site, so that no peer is told. Afterwards, they boot again."""
        hosts = [host for host in network.hosts.values() if host.site == site]
        started = [name for name, program in self.programs.items() if program.is_started]
        names = [name for name in started if self.programs[name].host in hosts]
        self.log(f"power off {site}")
        for host in hosts:
            host.is_off = True
        self.kill(*names)
        yield
        for host in hosts:
            host.is_off = False
        for name in names:
            self.start(name)

    @contextlib.contextmanager
    def partition(self, name: str, *peers: str, one_way: bool = False) -> Iterator[None]:
        """Drop all packets between a host and its peers; without peers, all of its packets."""
        links = []
        for host in self.topology.expand(name):
            for peer in self.topology.expand(*peers) or network.hosts:
                links += [(host, peer)] if one_way else [(host, peer), (peer, host)]
        self.log(f"partition {name} from {', '.join(peers) or 'all'}")
        network.blocked.update(links)
        yield
        self.log(f"reconnect {name}")
        network.blocked.subtract(links)

    @contextlib.contextmanager
    def firewall(self, region: str) -> Iterator[None]:
        """Drop the packets for the HTTP port of a region's nodes, except those within a machine."""
        first, *others = self.topology.nodes_of(region)
        rules = {(name, HTTP_PORT): [] for name in others}
        rules[first, HTTP_PORT] = self.topology.sharing_with(region)
        self.log(f"close the port of {region}")
        network.firewalls |= rules
        yield
        self.log(f"open the port of {region}")
        for key in rules:
            del network.firewalls[key]

    @contextlib.contextmanager
    def broken_ipv6(self, name: str, *, inbound_only: bool = False) -> Iterator[None]:
        """Drop the IPv6 packets between a machine or a region and all others."""
        hosts = self.topology.machines_of(name)
        faults = network.ipv6_firewalls if inbound_only else network.ipv6_cuts
        self.log(f"break IPv6 of {name}")
        faults.append(hosts)
        yield
        self.log(f"repair IPv6 of {name}")
        faults.remove(hosts)

    # Operators

    @contextlib.contextmanager
    def on(self, name: str) -> Iterator[Node]:
        """Run a block of the test on the host of a node."""
        node = self.nodes[self.topology.expand(name)[0]]
        token = current_process.set(Process(node.host))
        try:
            yield node
        finally:
            current_process.reset(token)

    def gslb(self, *arguments: str, on: str = "edge-1") -> Result:
        """Run a command of gslb on the host of a node, with that host's configuration."""
        with self.on(on) as node:
            self.log(f"on {node.host.name}: gslb {' '.join(arguments)}")
            environment = node.environment | {
                "GSLB_CONFIG": str(node.config_directory),
                CLUSTER_KEY_VARIABLE: node.cluster_key,
            }
            return CliRunner().invoke(cli, arguments, env=environment, catch_exceptions=False)

    def output(self, *arguments: str, on: str = "edge-1", exit_code: int = 0) -> str:
        """Run a command that must end with `exit_code`, and return all its output."""
        __tracebackhide__ = True
        result = self.gslb(*arguments, on=on)
        assert result.exit_code == exit_code, f"exit code {result.exit_code}: {result.output}"
        return result.output

    def api(self, path: str, *, on: str = "edge-1", **options: Any) -> Any:
        """Return the JSON of a node's admin API. See `client.request_json` for the arguments."""
        with self.on(on) as node:
            return client.request_json(admin_url(node), path, **options)

    def status(self, on: str = "edge-1") -> ClusterResponse:
        """Return what `gslb status` shows on the host of a node."""
        return client.parse(ClusterResponse, self.api("/cluster", on=on), on)

    def metric(self, series: str, on: str = "edge-1") -> float | None:
        """Return the value of a series with its labels, or None if the node doesn't have it."""
        with self.on(on) as node:
            lines = get(f"{admin_url(node)}/metrics").body.decode().splitlines()
        values = (line.rpartition(" ") for line in lines)
        return next((float(value) for name, _, value in values if name == series), None)

    def problems(self, on: str = "edge-1") -> set[tuple[str, str]]:
        """Return the rule and the component of each problem in `gslb status`."""
        return {(problem.rule, problem.component) for problem in self.status(on).problems}

    def notified(self, rule: str) -> list[tuple[str, str]]:
        """Return the status and the subject of each alert of a rule that was sent."""
        alerts = self.trace.notifications
        return [(alert.status, alert.subject) for alert in alerts if alert.rule == rule]

    def alerts(self, on: str = "edge-1") -> dict[tuple[str, str], str]:
        """Return the state of each alert at a node, such as "firing", by rule and subject."""
        alerts = self.api("/alerts", on=on)["alerts"]
        return {(alert["rule"], alert["subject"]): alert["state"] for alert in alerts}

    def firing(self, on: str = "edge-1") -> set[str]:
        """Return the rules of the alerts that are firing at a node."""
        return {rule for (rule, _), state in self.alerts(on).items() if state == "firing"}

    def logged(self, name: str, text: str) -> list[str]:
        """Return the lines with a text in the log of a node."""
        host = self.topology.expand(name)[0]
        return [line for line in self.trace.log if line.split()[1] == host and text in line]

    # Clients

    def resolve(
        self, service: str = NEAREST, *, city: str = "berlin", edge: str = "edge-1", kind: str = "A"
    ) -> list[str]:
        """Return the regions whose addresses a client gets from DNS."""
        addresses, _, _ = query_dns((address(edge), DNS_PORT), service, kind, CLIENT_SUBNETS[city])
        return sorted({self.region_at(answered) for answered in addresses})

    def region_at(self, host_address: str) -> str:
        """Return the region of the node or the server that has an address; else ""."""
        hosts = network.hosts.values()
        names = (one.name for one in hosts if host_address in {one.address, one.ipv6_address})
        return self.topology.region_of(next(names, ""))

    def get(self, name: str, path: str = "/", **options: Any) -> HttpReply:
        """Send a request to a host, or to the first node of a region."""
        host = self.topology.expand(name)[0]
        return get(f"http://{address(host)}{path}", **{"host": NEAREST} | options)


class _WatchedFile(ConfigFile):
    """Passes its new text to `on_change`."""

    def __init__(self, path: Path, on_change: Callable[[str], None]) -> None:
        super().__init__(path)
        self._on_change = on_change

    def _replace_file(self, text: str) -> None:
        super()._replace_file(text)
        self._on_change(text)


class _TraceHandler(logging.Handler):
    """Adds the log records of all nodes to the trace."""

    def __init__(self, trace: Trace) -> None:
        super().__init__()
        self._trace = trace

    def emit(self, record: logging.LogRecord) -> None:
        process = current_process.get()
        host = "" if process is None else process.host.name
        line = f"{clock.elapsed_s:8.3f} {host:12} {record.levelname} {record.getMessage()}"
        if reason := getattr(record, "reason", ""):
            line += f" ({reason})"
        self._trace.log.append(line)
        if event := getattr(record, "event", None):
            self._trace.events.append(LoggedEvent(clock.elapsed_s, host, **event))
        if record.name == "gslb.limits":
            self._trace.limits.append(ReachedLimit(clock.elapsed_s, host, record.limit))
        if record.exc_info:
            details = "".join(traceback.format_exception(record.exc_info[1]))
            self._trace.exceptions.append(f"{line}\n{details}")


def address(host: str) -> str:
    return network.hosts[host].address


def ipv6_address(host: str) -> str:
    return network.hosts[host].ipv6_address


def admin_url(node: Node) -> str:
    return f"http://127.0.0.1:{ADMIN_PORTS[node.role]}"


def _cluster_settings(topology: Topology) -> dict[str, Any]:
    fence = {"fence": {"countries": {"DE": [FENCE_REGION]}}}
    name_servers = {edge: [address(edge)] for edge in topology.edges}
    return {
        "cluster": "simulated",
        "state": {"redis": [f"redis://{address(name)}:{REDIS_PORT}" for name in topology.stores]},
        "edge": {
            "workers": 0,
            "frontdoor": {"listen": []},
            "admin": {"listen": f"127.0.0.1:{ADMIN_PORTS['edge']}"},
        },
        "edges": {
            edge: {"dns": {"listen": [f"{address(edge)}:{DNS_PORT}"]}} for edge in topology.edges
        },
        "probe": {},
        "alerts": {"receivers": {"hook": {"webhook": f"http://{address(RECEIVER)}/"}}},
        "zones": {"example.com": {"nameservers": name_servers}},
        "services": {
            NEAREST: {"regions": topology.regions},
            FENCED: {"regions": topology.regions, "steering": [fence, "nearest"]},
        },
    }


def _region_settings(topology: Topology, region: str) -> dict[str, Any]:
    latitude, longitude, country = LOCATIONS[region]
    addresses = [address(host) for host in topology.published_by(region)]
    listen = [f"0.0.0.0:{HTTP_PORT}"]
    if topology.is_dual_stack:
        addresses += map(ipv6_address, topology.nodes_of(region))
        listen.append(f"[::]:{HTTP_PORT}")
    servers = [
        {"id": name, "host": address(name), "port": HTTP_PORT}
        for name in topology.servers_of(region)
    ]
    return {
        "region": region,
        "location": {"latitude": latitude, "longitude": longitude, "country": country},
        "addresses": addresses,
        "url": f"http://{addresses[0]}",
        "balancer": {
            "workers": 0,
            "listen": listen,
            "admin": f"127.0.0.1:{ADMIN_PORTS['region']}",
            "routes": [{"match": {}, "pool": "web"}],
            "pools": {"web": {"servers": servers, "health": {"type": "http", "path": "/health"}}},
        },
    }

"""The operator of a scenario, who uses gslb's real commands as the documentation says."""

import asyncio
import contextlib
from collections.abc import Callable, Generator, Iterator

from gslb.admin import client
from gslb.control.rollout.models import ConfigurationState, RolloutStatus
from tests.simulation.cluster import Cluster
from tests.simulation.faults import set_primary
from tests.simulation.processes import clock
from tests.simulation.scenario import BREAK_GLASS, EXPIRES, OVERRIDES, Action, Step
from tests.simulation.trace import NEAREST, Command

# Synchronous code that yields how many seconds it wants to sleep. Others run in that time.
type Activity[T] = Generator[float, None, T]

RETRY_S = 2.0
TTL_S = 10.0  # the default of `ttl.max`
START_S = 15.0  # a new node is in the answers after ten good probes
SERVER_DRAIN_S = 2.0
SERVER_START_S = 5.0
MISTYPED_PATH = "/helth"


class Operator:
    """Plays operations. Each is an activity that returns whether it was accepted."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._topology = cluster.topology
        self._release = 0

    def play(self, step: Step) -> Activity[bool]:
        if step.action in OVERRIDES:
            return self._override(step)
        operations: dict[Action, Callable[[Step], Activity[bool]]] = {
            Action.RELOAD: self._good_reload,
            Action.ROLLBACK: self._rollback,
            Action.BAD_RELOAD: self._bad_reload,
            Action.RESTART: self._restart,
            Action.DEPLOY_NODES: self._deploy_nodes,
            Action.DEPLOY_SERVERS: self._deploy_servers,
            Action.SWITCHOVER: self._switchover,
        }
        return operations[step.action](step)

    # Commands

    def _run(self, node: str, *arguments: str) -> Activity[bool]:
        """Run a command as soon as the node is running, and return whether it has succeeded."""
        while not self._cluster.is_running(node):
            yield RETRY_S
        at_s = clock.elapsed_s
        result = self._cluster.gslb(*arguments, on=node)
        command = Command(at_s, clock.elapsed_s, node, arguments, result.exit_code, result.output)
        self._cluster.trace.commands.append(command)
        self._cluster.log(f"exit code {result.exit_code}: {' '.join(result.output.split())}")
        return result.exit_code == 0

    def _insist(self, node: str, *arguments: str) -> Activity[None]:
        while not (yield from self._run(node, *arguments)):
            yield RETRY_S

    # Overrides

    def _override(self, step: Step) -> Activity[bool]:
        target = self._target(step.host)
        command = {
            Action.DRAIN: ["drain", target],
            Action.FORCE_DOWN: ["override", "force", "down", target],
            Action.FORCE_UP: ["override", "force", "up", target],
            Action.WEIGHT: ["override", "weight", target, f"{step.amount:g}%"],
        }[step.action]
        if step.variant == EXPIRES:
            command += ["--for", f"{step.for_s:g}s"]
        elif step.variant == BREAK_GLASS:
            command += ["--break-glass"]
        accepted = yield from self._run(step.on, *command, "--reason", "maintenance")
        if accepted:
            yield step.for_s
        # After a failed command, too: the node may have applied it without responding in time.
        if step.variant != EXPIRES or not accepted:
            undo = (
                ["override", "weight", target, "auto"]
                if step.action is Action.WEIGHT
                else ["undrain", target]
            )
            yield from self._insist(step.on, *undo)
        return accepted

    def fail_back(self) -> Activity[None]:
        """Run the command of each ticket about a region that waits for its manual failback."""
        for edge in self._topology.edges:
            with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
                for problem in self._cluster.status(edge).problems:
                    if problem.component.endswith(" failback") and problem.command:
                        yield from self._run(edge, *problem.command.split()[1:])

    def _target(self, host: str) -> str:
        region = self._topology.region_of(host)
        return region if host == region else f"{region}/web/{host}"

    # The configuration

    def _good_reload(self, _: Step) -> Activity[bool]:
        self._change_harmlessly()
        return (yield from self.reload_everywhere())

    def _rollback(self, step: Step) -> Activity[bool]:
        with self._files_restored():
            self._change_harmlessly()
            accepted = yield from self.reload_everywhere()
            yield step.for_s
            yield from self._run(step.on, "rollback", "--yes")
            yield RETRY_S
        yield from self.reload_everywhere()
        return accepted

    def _bad_reload(self, step: Step) -> Activity[bool]:
        cluster = self._cluster
        with self._files_restored():
            if step.variant == "invalid":
                cluster.file("gslb.yaml").add("no_such_key", 1)
            elif step.variant == "check":
                for server in cluster.servers.values():
                    server.statuses[MISTYPED_PATH] = 404
                for region in self._topology.regions:
                    path = "balancer/pools/web/health/path"
                    cluster.file(f"{region}.yaml").set(path, MISTYPED_PATH)
            else:
                cluster.file("gslb.yaml").set(f"services/{NEAREST}/regions", ["virginia"])
            accepted = yield from self.reload_everywhere()
            yield step.for_s
        yield from self.reload_everywhere()
        return accepted

    def _change_harmlessly(self) -> None:
        """Change a record for the edges, and the algorithm for the regions."""
        self._release += 1
        record = {"name": "release", "type": "TXT", "data": f'"{self._release}"'}
        self._cluster.file("gslb.yaml").update("zones/example.com", records=[record])
        algorithm = ("round_robin", "least_connections")[self._release % 2]
        for region in self._topology.regions:
            self._cluster.file(f"{region}.yaml").update("balancer/pools/web", algorithm=algorithm)

    @contextlib.contextmanager
    def _files_restored(self) -> Iterator[None]:
        names = ("gslb", *self._topology.regions)
        paths = [self._cluster.file(f"{name}.yaml").path for name in names]
        texts = {path: path.read_text() for path in paths}
        yield
        for path, text in texts.items():
            path.write_text(text)

    def reload_everywhere(self) -> Activity[bool]:
        """Copy the files to all hosts, and reload one node after another."""
        self._cluster.deploy()
        results = []
        undone = "no-answer/release.example.com"  # by files from before `_change_harmlessly`
        for node in self._topology.nodes:
            results.append((yield from self._run(node, "reload", "--accept", undone)))
            yield 0.0
        return all(results)

    def sees_refusal(self) -> bool:
        """Return whether a node says that it has refused the last change."""
        return any(state.refused for state in self.configurations().values())

    def configurations(self) -> dict[str, ConfigurationState]:
        """Return the state of the configuration at each node that responds."""
        states = {}
        for node in filter(self._cluster.is_running, self._topology.nodes):
            with contextlib.suppress(client.NodeUnreachable, client.NodeRefused):
                status = self._cluster.api("/status", on=node)
                states[node] = client.parse(RolloutStatus, status, node).configuration
        return states

    # Maintenance

    def _restart(self, step: Step) -> Activity[bool]:
        yield from self._stop_and_start(step.host)
        yield max(step.for_s, START_S)
        return True

    def _stop_and_start(self, name: str) -> Activity[None]:
        for node in self._topology.expand(name):
            self._cluster.log(f"stop {node}")
            stopping = asyncio.create_task(self._cluster.nodes[node].stop())
            while not stopping.done():
                yield 0.25
            stopping.result()
            self._cluster.start(node)

    def _deploy_nodes(self, step: Step) -> Activity[bool]:
        accepted = yield from self._run(step.on, "drain", step.host, "--reason", "deploy")
        if accepted:
            yield TTL_S + RETRY_S
            yield from self._stop_and_start(step.host)
            yield START_S
        yield from self._insist(step.on, "undrain", step.host)
        return accepted

    def _deploy_servers(self, step: Step) -> Activity[bool]:
        for server in self._topology.servers_of(step.host):
            yield from self._insist(step.on, "drain", self._target(server), "--reason", "deploy")
            yield SERVER_DRAIN_S
            self._cluster.kill(server)
            yield SERVER_DRAIN_S
            self._cluster.start(server)
            yield SERVER_START_S
            yield from self._insist(step.on, "undrain", self._target(server))
            yield SERVER_DRAIN_S
        return True

    def _switchover(self, step: Step) -> Activity[bool]:
        for region in self._topology.regions:
            set_primary(self._cluster, region, is_now=False)
        yield step.for_s
        set_primary(self._cluster, step.host, is_now=True)
        return True

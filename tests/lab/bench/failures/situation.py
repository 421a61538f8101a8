"""One situation: servers, clients and a fault, played once before one balancer, with exact counts."""

from __future__ import annotations

import contextlib
import functools
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

import uvloop

from tests.lab.bench.failures.balancers import BalancedServer, Protocols
from tests.lab.bench.failures.load import Load
from tests.lab.bench.failures.servers import Server, dead_port, received_posts
from tests.lab.bench.machine import Processes

FAULT_AT_S = 0.4
DIES_S = 0.05  # so long after a kill a request may still have been sent to the dead server
Start = Callable[[Processes, Path, list[BalancedServer], str, Protocols], int]


@dataclass(frozen=True, slots=True)
class Situation:
    """`fault` concerns the first server: "kill", "closed", "drops", "resets", or "" for none."""

    name: str
    clients: int
    fault: str
    algorithm: str = "round_robin"
    weights: tuple[int, ...] = (1, 1, 1)
    post_each: int = 0
    # of each server; then clients don't keep to a rate, and wait in a queue
    max_connections: int = 0
    latency_s: float = 0.002  # of the servers, so that some requests are in flight at any time
    protocols: Protocols = field(default_factory=Protocols)


@dataclass(frozen=True, slots=True)
class Result:
    """What one run has counted."""

    requests: int
    failures: int
    get_failures: int
    posts_lost_late: int  # POSTs that failed though they were sent after the fault
    posts_repeated: int  # that came to servers more than once
    worst_client: int  # failures of the client that had most
    # what the client with the fewest responses lacks of those of the client with most: 0 to 1
    unserved: float
    slowest_ms: float
    steady_s: float  # from the fault to the last request that its client noticed
    shares: tuple[float, ...]  # of each server, in the order of the configuration
    # the part of all requests that a fair balancer would have sent to other servers
    misplaced: float
    reasons: dict[str, int]
    # the clients' connections and streams; the servers' streams
    http2: dict[str, int] = field(default_factory=dict)

    def as_dict(self) -> dict[str, object]:
        return asdict(self)


def play(start: Start, situation: Situation, rate: float, seconds: float) -> Result:
    """Plays the situation once."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gslb-failures-")))
        folder.chmod(0o755)  # nginx's worker is another user
        log = folder / "posts"
        log.touch()
        running = [Server(len(situation.weights) - 1, log, situation.latency_s)]
        stack.callback(running[0].kill)
        if situation.fault in ("closed", "drops"):
            victim = stack.enter_context(dead_port(drops=situation.fault == "drops"))
        else:
            running.append(Server(1, log, situation.latency_s, resets=situation.fault == "resets"))
            stack.callback(running[1].kill)
            [victim] = running[1].ports
        ports = [victim, *running[0].ports]
        processes = stack.enter_context(Processes(folder))
        servers = [
            BalancedServer(port, weight, situation.max_connections)
            for port, weight in zip(ports, situation.weights, strict=True)
        ]
        port = start(processes, folder, servers, situation.algorithm, situation.protocols)
        http2 = situation.protocols.http2_clients
        load = Load(port, situation.clients, rate, seconds, situation.post_each, http2=http2)
        outcome = uvloop.run(
            load.run(running[-1].kill if situation.fault == "kill" else None, FAULT_AT_S)
        )
        counts = functools.reduce(
            lambda left, right: left | right, (server.counts for server in running)
        )
        answered = sum(counts.values()) or 1
        shares = tuple(counts.get(port, 0) / answered for port in ports)
        reasons: dict[str, int] = {}
        for is_post, _, _, reason in outcome.failures:
            key = f"{'POST' if is_post else 'GET'} {reason}"
            reasons[key] = reasons.get(key, 0) + 1
        return Result(
            requests=outcome.requests,
            failures=len(outcome.failures),
            get_failures=sum(not is_post for is_post, *_ in outcome.failures),
            posts_lost_late=sum(
                is_post and sent > outcome.fault_at + DIES_S and situation.fault != "resets"
                for is_post, sent, *_ in outcome.failures
            ),
            posts_repeated=sum(count > 1 for count in received_posts(log).values()),
            worst_client=max(outcome.failed),
            unserved=1.0 - min(outcome.served) / max(1, *outcome.served)
            if situation.max_connections
            else 0.0,
            slowest_ms=outcome.slowest_s * 1000,
            steady_s=max(0.0, outcome.disturbed_at - outcome.fault_at) if situation.fault else 0.0,
            shares=shares,
            misplaced=0.0 if situation.fault else _misplaced(shares, situation.weights),
            reasons=reasons,
            http2={
                **outcome.http2,
                "streams at servers": sum(server.streams for server in running),
            },
        )


def _misplaced(shares: Sequence[float], weights: Sequence[int]) -> float:
    fair = [weight / sum(weights) for weight in weights]
    return sum(abs(share - own) for share, own in zip(shares, fair, strict=True)) / 2

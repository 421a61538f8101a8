"""Counts client errors when servers fail behind gslb, nginx and HAProxy: `make -C tests/lab compare-failures`.

All three get the same requests at the same rate, half of what the slowest of them can do. The median of five runs
counts. The exit code is 1 if a GET failed at gslb, if a POST came to servers twice, or if a figure of gslb is more than
a tenth worse than that of the better one of the others.
"""

from __future__ import annotations

import argparse
import functools
import os
import resource
import shutil
import signal
import sys
import time
from dataclasses import replace

from gslb.balancer.selection.algorithm import ALGORITHMS
from tests.lab.bench.failures import report
from tests.lab.bench.failures.balancers import START, Protocols, start_gslb
from tests.lab.bench.failures.load import STREAMS
from tests.lab.bench.failures.pairwise import combinations
from tests.lab.bench.failures.report import Row
from tests.lab.bench.failures.situation import Result, Situation, play
from tests.lab.bench.machine import LOAD_CORE, NotMeasuredError

SITUATIONS = {
    "kill-12": Situation("`kill -9` of a server, 12 clients", 12, "kill"),
    "kill-64": Situation("`kill -9` of a server, 64 clients", 64, "kill"),
    "kill-1000": Situation("`kill -9` of a server, 1,000 clients", 1_000, "kill"),
    "posts": Situation(
        "`kill -9` of a server, POSTs only", 64, "kill", post_each=1, latency_s=0.01
    ),
    "closed": Situation("a server's port is closed", 64, "closed"),
    "drops": Situation("a server's packets are dropped", 64, "drops"),
    "resets": Situation("a server resets idle connections", 64, "resets"),
    "shares": Situation(
        "25 servers of weight 3, 75 of weight 1", 16, "", "least_connections", (3,) * 25 + (1,) * 75
    ),
    "full": Situation(
        "all servers are full, two workers", 64, "", max_connections=4, latency_s=0.005
    ),
}
LACKING = {("full", "nginx")}  # the free nginx has no queue
RATE_MIN = 100.0
PAIRWISE_REQUESTS = 300_000
FAULTS = ("kill", "closed", "drops", "resets")


def say(text: str) -> None:
    """Prints a line of progress."""
    sys.stderr.write(f"compare-failures: {text}\n")


@functools.cache
def rate_of(
    balancers: tuple[str, ...], clients: int, latency_s: float, protocols: Protocols
) -> float:
    """Half of the requests a second that the slowest balancer can do for so many clients."""
    reached = {}
    for name in balancers:
        situation = Situation("capacity", clients, "", latency_s=latency_s, protocols=protocols)
        result = play(START[name], situation, rate=0, seconds=0.7)
        reached[name] = (result.requests - result.failures) / 0.7
    listed = ", ".join(f"{name} {rate:,.0f}" for name, rate in reached.items())
    say(f"requests a second that {clients:,} clients can send at most: {listed}")
    return max(RATE_MIN, min(reached.values()) / 2)


def compare(args: argparse.Namespace) -> int:
    """Plays the situations before all balancers; prints the table and returns the exit code."""
    groups = []
    for key in args.only:
        situation = replace(SITUATIONS[key], protocols=args.protocols)
        runs = {name: [] for name in args.balancers}
        rate = 0.0 if situation.max_connections else args.rate
        if rate is None:
            rate = rate_of(
                tuple(args.balancers), situation.clients, situation.latency_s, args.protocols
            )
        for number in range(1, args.runs + 1):
            speed = f"{rate:,.0f} requests a second" if rate else "as fast as it can"
            say(f"{key}, {speed}, run {number} of {args.runs}")
            for name, results in runs.items():
                if (key, name) not in LACKING:
                    results.append(play(START[name], situation, rate, args.seconds))
        groups.append([Row(situation, name, tuple(results)) for name, results in runs.items()])
    sys.stdout.write((report.as_json(groups) if args.json else report.as_markdown(groups)) + "\n")
    ours = [run for rows in groups for row in rows if row.balancer == "gslb" for run in row.runs]
    has_failed = any(run.get_failures or run.posts_repeated or run.posts_lost_late for run in ours)
    return int(
        has_failed or any(report.worse(rows) for rows in groups if rows[0].balancer == "gslb")
    )


def pairwise(args: argparse.Namespace) -> int:
    """300,000 requests to gslb in all, one of ten a POST; prints what failed and returns the exit code."""
    rows = combinations((12, 64, 1_000), tuple(ALGORITHMS.known()), (True, False), FAULTS)
    total: list[Result] = []
    for number, (clients, algorithm, health, fault) in enumerate(rows, 1):
        name = (
            f"{fault}, {clients:,} clients, {algorithm}, {'with' if health else 'without'} health"
        )
        situation = Situation(
            name, clients, fault, algorithm, post_each=10, protocols=args.protocols
        )
        rate = args.rate or rate_of(("gslb",), clients, situation.latency_s, args.protocols)
        seconds = PAIRWISE_REQUESTS / len(rows) / rate
        result = play(functools.partial(start_gslb, health=health), situation, rate, seconds)
        total.append(result)
        say(
            f"{number} of {len(rows)}: {name}: {result.requests:,} requests, {result.slowest_ms:,.0f} ms at most"
        )
        if result.failures or result.posts_repeated:
            sys.stdout.write(
                f"{name}: {result.reasons}, {result.posts_repeated} POSTs came twice\n"
            )
    gets, late, twice = (sum(getattr(counts, key) for counts in total) for key in CRITERIA)
    requests = sum(counts.requests for counts in total)
    posts = sum(counts.failures for counts in total) - gets
    sys.stdout.write(
        f"{len(rows)} combinations, {requests:,} requests: {gets} GETs failed, {posts - late} POSTs that were in "
        f"flight at the fault and {late} later ones; {twice} came to servers twice\n"
    )
    return int(bool(gets or late or twice))


CRITERIA = ("get_failures", "posts_lost_late", "posts_repeated")


def parsed() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only", default=",".join(SITUATIONS), help="comma-separated of: %(default)s"
    )
    parser.add_argument(
        "--balancers", default=",".join(START), help="comma-separated of: %(default)s"
    )
    parser.add_argument("--runs", type=int, default=5, help="of each situation (%(default)s)")
    parser.add_argument("--seconds", type=float, default=1.7, help="of each run (%(default)s)")
    parser.add_argument(
        "--rate", type=float, help="requests a second, if not half of what the slowest can do"
    )
    parser.add_argument("--json", action="store_true", help="print JSON with every run")
    parser.add_argument(
        "--pairwise", action="store_true", help="gslb only, over pairwise combinations of options"
    )
    parser.add_argument(
        "--http2", action="store_true", help=f"clients speak HTTP/2, {STREAMS} on one connection"
    )
    parser.add_argument(
        "--http2-servers", action="store_true", help="servers speak HTTP/2; nginx is left out"
    )
    args = parser.parse_args()
    args.protocols = Protocols(args.http2, args.http2_servers)
    for option, choices in (("only", SITUATIONS), ("balancers", START)):
        chosen = getattr(args, option).split(",")
        if unknown := set(chosen) - choices.keys():
            parser.error(f"unknown: {', '.join(sorted(unknown))}; known: {', '.join(choices)}")
        setattr(args, option, chosen)
    if args.http2_servers:  # its proxy speaks only HTTP/1.1 to servers
        args.balancers = [name for name in args.balancers if name != "nginx"]
        if not args.balancers:
            parser.error("nginx can't do --http2-servers")
    return args


def main() -> int:
    """Runs, prints, and returns the exit code."""
    args = parsed()
    # what was started is ended
    signal.signal(signal.SIGTERM, lambda number, frame: sys.exit(128 + number))
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    if missing := [tool for tool in ("taskset", "nginx", "haproxy") if shutil.which(tool) is None]:
        say(f"missing: {', '.join(missing)}; `make -C tests/lab compare-failures` installs them")
        return 2
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    if (os.cpu_count() or 1) > 1:
        os.sched_setaffinity(0, {LOAD_CORE})  # the balancers have the other one
    started = time.monotonic()
    try:
        return pairwise(args) if args.pairwise else compare(args)
    except NotMeasuredError as error:
        say(str(error))
        return 2
    finally:
        say(f"took {time.monotonic() - started:.0f} s")


if __name__ == "__main__":
    sys.exit(main())

"""Live drills of dublin in untidy but healthy clusters: `--drill SEED...`. None should fail."""

import json
import random
from collections import Counter
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tests.simulation.cluster import Cluster
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import STARTUP_S, configure, share_cookie_key, start
from tests.simulation.launcher import run_forked
from tests.simulation.programs import BROKEN_PATH, FiniteServer
from tests.simulation.topology import Topology

PAGES = ("/", "/account", "/cart", "/inbox", "/orders", "/search", "/shop")
FAILED_MAX = 0.02
PASSED_MIN = 0.7


def prepare(cluster: Cluster, **service: Any) -> None:
    """Configure one service, whose servers have ample capacity."""
    configure(cluster, **service)
    locate_crowds(cluster)
    share_cookie_key(cluster)
    for name in cluster.topology.servers:
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=50))


def use_sticky_sessions(cluster: Cluster) -> None:
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": "cookie"})


def users(requests_per_s: float, home: str = "dublin", **settings: Any) -> Crowd:
    defaults = {"from_s": 0.0, "paths": PAGES, "write_share": 0.1}
    return Crowd(home, requests_per_s, **defaults | settings)


def start_with(cluster: Cluster, *crowds: Crowd) -> None:
    start(cluster)
    start_crowds(cluster, *crowds)
    cluster.wait(STARTUP_S)


def _play(seed: int, folder: Path) -> tuple[str, str]:
    chance = random.Random(seed)
    topology = Topology(
        region_count=chance.choice((2, 2, 2, 2, 3)),
        nodes_per_region=chance.choice((1, 1, 1, 1, 2)),
        servers_per_region=1,
        round_trip_s=chance.choice((None, 0.02, 0.3)),
        loss=chance.choice((0.0, 0.0, 0.005)),
    )
    cluster = Cluster(topology, folder, seed)
    prepare(cluster, spillover=chance.choice(("off", "outage", "outage", "always")))
    if chance.random() < 0.4:
        use_sticky_sessions(cluster)
    error_share = chance.choice((0.0, 0.005, 0.02))
    slow_share = chance.choice((0.0, 0.02, 0.08))
    for server in cluster.servers.values():
        server.error_share = error_share
        server.slow_share = slow_share
        server.is_cold = server.host.site != "dublin"
        server.statuses |= {"/": 200, "/old": 301, "/missing": 404}

    rate = chance.choice((6, 6, 8, 15))
    networks = chance.choice((3, 20, 60, 200))
    paths = (*PAGES * chance.randint(1, 5), "/old", "/missing")
    crowds = [users(rate, networks=networks, paths=paths, keeps_cookies=True)]
    if chance.random() < 0.6:
        crowds.append(users(rate * chance.uniform(0.1, 1), "virginia", paths=paths))
    # Scanners share the networks of users, and some come or go during the drill.
    for home in ("dublin", "virginia"):
        from_s = chance.choice((0, chance.uniform(0, 200)))
        period = {"from_s": from_s, "until_s": from_s + chance.uniform(20, 400)}
        scanned = ("/missing",) * 9 + (BROKEN_PATH,)
        scanners = chance.randint(1, 1 + networks // 10)
        crowds.append(
            users(
                rate * chance.uniform(0.01, 0.15), home, networks=scanners, paths=scanned, **period
            )
        )
    start_with(cluster, *crowds)

    report = json.loads(cluster.gslb("drill", "dublin", "--live", "--json").stdout)
    reason = report.get("reason") or report["findings"]
    return report.get("verdict", "refused"), f"{rate}/s from {networks} networks: {reason}"


def sweep(seeds: Sequence[int]) -> int:
    verdicts = Counter[str]()
    for seed in seeds:
        verdict, text = run_forked(partial(_play, seed))
        verdicts[verdict] += 1
        print(f"{seed}: {verdict}, {text}")
    print(dict(verdicts))
    has_passed_enough = verdicts["passed"] >= PASSED_MIN * len(seeds)
    return int(verdicts["failed"] > FAILED_MAX * len(seeds) or not has_passed_enough)

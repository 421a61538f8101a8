"""A calm week of a shop with three regions pages nobody; in the same shop, a real fault pages at once.

All that decides works together here, without any I/O: the evidence about regions, the comparison of servers,
the thresholds of rules, the list of problems of four nodes, and the alerts with their default rules.
"""

import math
import random
from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from dataclasses import replace
from functools import cache

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.failed_requests import FailedRequest
from gslb.balancer.node_spillover import NodeSpillover
from gslb.balancer.passive_health import PassiveHealth
from gslb.balancer.server_stats import PoolCounters
from gslb.common.metrics import TIMES
from gslb.common.text import Untrusted
from gslb.config.compile.plan import alert_rules
from gslb.control.alerts.rules import Alerts
from gslb.control.cluster.nodes.problems import lost_nodes
from gslb.control.health.problems.checks import servers_down
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.health.traffic_monitor import TrafficMonitor
from gslb.control.overrides.problems import forgotten_overrides
from gslb.control.overrides.resolution import Facts, resolve_regions
from gslb.control.problems import component as problem_list
from gslb.control.traffic.sampler import TrafficSampler
from gslb.control.traffic.summary import PoolSample, TrafficSample
from gslb.health.overrides.override_map import Overrides
from gslb.health.passive.sample_window import RECENT_VOTES
from gslb.health.passive.samples import RequestCounts, RequestGroup, RequestSample, Vote
from gslb.health.passive.score import NETWORKS_MIN
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.model import (
    Balancer,
    Location,
    Plan,
    Pool,
    Region,
    Route,
    Server,
    Service,
    State,
    Status,
    Timeouts,
)
from tests.support.clocks.manual_clock import ManualClock
from tests.support.control.members import hear
from tests.support.control.overrides import set_override
from tests.support.health.votes import hear_votes

STEP = 10
MINUTE = 60
HOUR = 3600
DAY = 86_400
# The shop

# the local time, and the size
REGIONS = {"eu-west": (1, 1.0), "us-east": (-5, 0.8), "ap-south": (5.5, 0.4)}
# requests a second at noon, their usual time, the share that fails, the servers of each region
POOLS = {"web": (200.0, 0.04, 0.001, 3), "api": (12.0, 0.08, 0.005, 2)}
# shares of the requests, and how many times as long
SHAPE = ((0.6, 0.5), (0.3, 1.2), (0.08, 3.0), (0.02, 8.0))
PATHS = ("/search", "/search", "/cart", "/login", "/products")
REGION_PLANS = {name: Region(name, Location(0, 0), (), (), f"http://{name}") for name in REGIONS}
SERVICES = {
    f"{pool}.example.com": Service(f"{pool}.example.com", tuple(REGION_PLANS.values()), ())
    for pool in POOLS
}

# Its week, which begins on Monday at 00:00 UTC

DEPLOYS = [day * DAY + hour * HOUR for day in range(7) for hour in (8, 18)]
# a server is away, then its caches get warm; meanwhile the next one follows
AWAY_S = 20
COLD_S = 120
NEXT_S = 30
CAREFUL = DEPLOYS[4]  # this deploy waits for warm caches
CAREFUL_S = 180
JOBS = [day * DAY + HOUR for day in range(7)]  # half an hour of requests that take 6 to 10 s
BROKEN_PAGE = DAY + 3 * HOUR  # somebody reloads it eight times
MAIL = 2 * DAY + 11 * HOUR  # to all customers in Europe
DEAD = 3 * DAY + 13 * HOUR  # a server in us-east
REPLACED = 3 * DAY + 13 * HOUR + 8 * MINUTE
LOSSES = {
    DAY + 5 * HOUR: ("edge-1", "us-east"),
    3 * DAY + 20 * HOUR: ("edge-2", "ap-south"),
    4 * DAY + 6 * HOUR: ("eu-west", "us-east"),
}
RESTART = 4 * DAY + 12 * HOUR  # of edge-2
DRAIN = 5 * DAY + 10 * HOUR  # of us-east, for an hour
# what is simulated without a gap, and for how long; further deploys and jobs bring nothing new
CHANGES = sorted(
    [
        *((at, 15 * MINUTE if at == CAREFUL else 4 * MINUTE) for at in DEPLOYS[:8]),
        *((at, 3 * MINUTE) for at in JOBS[:2]),
        (BROKEN_PAGE, 3 * MINUTE),
        (MAIL, 15 * MINUTE),
        (DEAD, 16 * MINUTE),
        *((at, MINUTE) for at in (*LOSSES, RESTART)),
        (DRAIN, 5 * MINUTE),
        (DRAIN + HOUR, 5 * MINUTE),
    ]
)


def week():
    """The times at which ten seconds are simulated: all of CHANGES, else ten seconds of each hour."""
    at = 0
    for begin, length_s in CHANGES:
        yield from range(at, begin, HOUR)
        yield from range(begin, begin + length_s, STEP)
        at = begin + length_s
    yield from range(at, 7 * DAY, HOUR)


def deploy(at):
    """How long ago the last one began, and the time from one server to the next."""
    begin = DEPLOYS[bisect_right(DEPLOYS, at) - 1]
    return at - begin, CAREFUL_S if begin == CAREFUL else NEXT_S


def mail(region, at):
    """How many times as many requests it brings: ten after five minutes."""
    since = at - MAIL
    return (
        1.0
        if region != "eu-west" or since < 0
        else 1 + 9 * min(since / 300, math.exp(-(since - 300) / HOUR))
    )


def drained(at):
    """The share of the clients that have left us-east: their resolvers keep answers for a minute."""
    left = 1 - math.exp(-max(0, at - DRAIN) / MINUTE)
    return left if at < DRAIN + HOUR else math.exp(-(at - DRAIN - HOUR) / MINUTE)


@cache
def rate(region, pool, at):
    """Requests a second: nights and weekends are quiet."""
    hours, size = REGIONS[region]
    sun = 0.55 - 0.45 * math.cos((at / HOUR + hours - 3) / 24 * 2 * math.pi)
    moved = 1 - drained(at) if region == "us-east" else 1 + 0.4 * drained(at)
    return (
        POOLS[pool][0]
        * size
        * sun
        * (0.6 if at // DAY % 7 >= 5 else 1.0)
        * mail(region, at)
        * moved
    )


def slowness(region, at):
    """With ten times the requests, all take half as long again."""
    return 1 + (mail(region, at) - 1) / 18


def random_count(chance, mean):
    """By Poisson's distribution."""
    if mean > 20:
        return max(0, round(chance.gauss(mean, math.sqrt(mean))))
    count = 0
    left = chance.random()
    threshold = math.exp(-mean)
    while left > threshold:
        count = count + 1
        left = left * chance.random()
    return count


def votes_of(counts):
    """All clients share one network, so that only the numbers of requests decide."""
    requests, slow, failed, _ = counts
    return (Vote(0, requests, min(requests, slow + failed), slow, failed, b"/"),) * RECENT_VOTES


# Its nodes


class RegionNode:
    """The node of a region, and its servers."""

    def __init__(self, shop, node):
        self.shop = shop
        self.name = node.context.region
        self.chance = random.Random(self.name)
        # of each server: answers, 5xx, lost, µs, 4xx
        self.counts = defaultdict(lambda: [0, 0, 0, 0, 0])
        # requests, failures, times
        self.pools = {pool: [0, 0, [0] * (len(TIMES) + 2)] for pool in POOLS}
        self.samples = deque(maxlen=MINUTE // STEP + 1)
        self.down = {}
        context, self.plans, self.publisher = node.context, node.plans, node.publisher
        self.passive_health = PassiveHealth()
        sampler = TrafficSampler(context.scoreboard, self.plans)
        self.traffic = TrafficMonitor(
            context,
            self.plans,
            self.publisher,
            NodeSpillover(self.passive_health),
            sampler,
            node.members,
        )
        self.servers = ServerMonitor(self.publisher)
        self.configure(replaced=False)
        self.problems = problem_list.ProblemList(
            context, self.plans, self.publisher, [self], node.members, set
        )

    def find_problems(self, snapshot):
        enough = snapshot.rules.capacity_short.below
        pools = snapshot.plan.balancer.pools
        yield from self.servers.find_problems(replace(snapshot, now=self.shop.at))
        yield from self.traffic.find_problems(snapshot)
        for pool, down in self.down.items():
            yield servers_down(self.name, pool, len(pools[pool].servers), down, enough)

    def configure(self, replaced):
        self.replaced = replaced
        pools = {
            pool: Pool(
                pool,
                tuple(Server(f"{pool}-{number}", "192.0.2.1", 80) for number in range(count)),
                RoundRobin(),
            )
            for pool, (*_, count) in POOLS.items()
        }
        if replaced:
            web = pools["web"].servers
            pools["web"] = Pool("web", (*web[1:], Server("web-new", "192.0.2.1", 80)), RoundRobin())
        routes = tuple(Route(pool, (f"{pool}.example.com",)) for pool in pools)
        self.plans.plan = Plan(
            "shop", 1, REGION_PLANS, SERVICES, {}, balancer=Balancer(self.name, routes, pools)
        )
        self.passive_health.configure(self.plans.plan)

    def gone_since(self, server, number, at):
        """When a server stopped last: (how long ago, for how long)."""
        if self.name == "us-east" and server in {"web-0", "web-new"} and DEAD <= at < DEAD + HOUR:
            return at - DEAD, REPLACED - DEAD
        since, next_s = deploy(at)
        return since - number * next_s, AWAY_S

    def live(self, at, fault):
        """Ten seconds of requests."""
        now = self.shop.now
        chance = self.chance
        self.down = {}
        number = 0
        replaced = self.name == "us-east" and at >= REPLACED
        if replaced != self.replaced:
            self.configure(replaced)
        for pool, (_, *usual, _) in POOLS.items():
            usual_s, failing = fault.get(pool, usual)
            working = {}
            expected = STEP * rate(self.name, pool, at)
            for server in self.plans.plan.balancer.pools[pool].servers:
                ago_s, away_s = self.gone_since(server.id, number, at)
                if 0 <= ago_s < away_s:
                    self.down.setdefault(pool, {})[server.id] = (
                        "no connection: Connection refused",
                        now - ago_s,
                    )
                    if ago_s < STEP:  # until the first check
                        self.fail(
                            pool,
                            server.id,
                            random_count(chance, expected / STEP / 3),
                            "connect_failed",
                        )
                else:
                    working[server.id] = (
                        1 + 7 * math.exp(-(ago_s - away_s) / COLD_S) if 0 <= ago_s < HOUR else 1.0
                    )
                number += 1
            for server, cold in working.items():
                requests = random_count(chance, expected / len(working))
                took_s = usual_s * cold * slowness(self.name, at) * chance.uniform(0.8, 1.2)
                self.answer(pool, server, requests, took_s)
                self.fail(
                    pool, server, min(requests, random_count(chance, failing * requests)), "500"
                )
        if self.name == "eu-west" and 0 <= at - JOBS[bisect_right(JOBS, at) - 1] < HOUR // 2:
            for server in ("api-0", "web-0", "web-1", "web-2", "web-1"):
                self.answer(server[:3], server, 1, chance.uniform(6, 10), ((1, 1),))
        if self.name == "eu-west" and 0 <= at - BROKEN_PAGE < 4 * STEP:
            self.answer("api", "api-1", 2, 0.1)
            self.fail("api", "api-1", 2, "500", "198.51.100.7")
        self.compare()

    def answer(self, pool, server, count, took_s, shape=SHAPE):
        of_server = self.counts[server]
        all_of_pool = self.pools[pool]
        of_server[0] += count
        # old links and log-ins
        of_server[4] += max(0, round(self.chance.gauss(0.05 * count, (0.05 * count) ** 0.5)))
        all_of_pool[0] += count
        for share, times in shape:
            of_server[3] += int(share * count * times * took_s * 1_000_000)
            all_of_pool[2][bisect_left(TIMES, times * took_s)] += share * count

    def fail(self, pool, server, count, kind, client=""):
        """With a status, or without: then another server answers."""
        self.counts[server][1 if kind == "500" else 2] += count
        self.pools[pool][1] += count if kind == "500" else 0
        for _ in range(count):
            address = client or f"198.51.{self.chance.randrange(100)}.1"
            path = "/cart" if client else self.chance.choice(PATHS)
            request = FailedRequest(
                pool, server, kind, Untrusted(f"{pool}.example.com"), Untrusted(path), address
            )
            self.traffic.failures.add([(request, 1)], self.shop.now)

    def compare(self):
        """As the node does every ten seconds."""
        self.publisher.status = Status(
            servers={
                f"{pool}/{server}": State.DOWN
                for pool, down in self.down.items()
                for server in down
            }
        )
        pools = {
            pool: PoolSample(*numbers, tuple(times))
            for pool, (*numbers, times) in self.pools.items()
        }
        for pool, sample in pools.items():
            old = self.samples[-1].pools[pool] if self.samples else PoolSample()
            quick_buckets = bisect_right(TIMES, Timeouts().slow_s)
            slow = round(sum(sample.times[quick_buckets:]) - sum(old.times[quick_buckets:]))
            counts = RequestCounts(sample.requests - old.requests, slow, sample.failed - old.failed)
            group = RequestGroup(f"{pool}.example.com", pool)
            outcomes = RequestSample(group, counts, 0, votes_of(counts))
            self.passive_health.add(1, [outcomes], STEP, self.shop.now)
            speed = self.passive_health.histories[group.key].speed
            speed.update(self.passive_health.windows[group], NETWORKS_MIN, self.shop.now)
            self.passive_health.windows[group].expire(self.shop.now)
        servers = {}
        for pool, pool_plan in self.plans.plan.balancer.pools.items():
            ids = tuple(server.id for server in pool_plan.servers)
            servers[pool] = PoolCounters(
                ids, *zip(*(self.counts[server] for server in ids), strict=True)
            )
        self.samples.append(TrafficSample(self.shop.now, pools, servers=servers))
        self.traffic.compare(list(self.samples), self.shop.now)


class Shop:
    """The cluster, as edge-1 sees it.

    Its clock goes on by ten seconds each time, also where `week` leaves out the rest of an hour in which nothing
    changes. So what lasts for some of these times is not taken for something that has lasted for hours.
    """

    def __init__(self, new_node, monkeypatch):
        self.clock = ManualClock(1e9)
        monkeypatch.setattr(problem_list, "time", self.clock)
        self.nodes = [RegionNode(self, new_node(f"{name}/a", clock=self.clock)) for name in REGIONS]
        edge = new_node(clock=self.clock)
        context, plans = edge.context, edge.plans
        self.publisher, self.members = edge.publisher, edge.members
        self.rules = alert_rules(context.config)
        self.health = RegionHealth("edge-1", ProbeOptions())
        self.health.configure([*REGIONS], ProbeOptions())
        self.members.connected_at = self.now
        self.orders = Overrides("edge-1")
        self.out = set()
        self.regions = RegionMonitor(context, plans, self.publisher, self.members, lambda: None)
        self.regions.health = self.health
        self.problems = problem_list.ProblemList(
            context, plans, self.publisher, [self], self.members, lambda: self.out
        )
        self.alerts = Alerts("shop")

    @property
    def now(self):
        return self.clock.now

    def find_problems(self, snapshot):
        at_ms = self.at * 1000
        now = snapshot.now
        yield from self.regions.find_problems(replace(snapshot, now=self.at))
        yield from lost_nodes(
            {member.node: member.heard_at for member in self.members.failed(now)},
            {member.node for member in self.members.alive(now)} | {"edge-1"},
            region_count=len(REGIONS),
            has_store=True,
            now=now,
            unix_s=now,
        )
        yield from forgotten_overrides(self.orders.active(at_ms), at_ms, self.at)

    def live(self, at, dead="", fault=None):
        """The alerts that begin in these ten seconds. `fault`: by pool of eu-west, the time and the failures."""
        self.clock.now += STEP
        self.at = at
        if at in {DRAIN, DRAIN + HOUR}:
            set_override(
                self.orders,
                "us-east",
                "drain" if at == DRAIN else "auto",
                reason="disks",
                author="ada",
                now_ms=at * 1000,
            )
        self.out = {"us-east"} if DRAIN <= at < DRAIN + HOUR else set()
        observer, region = LOSSES.get(at, ("", ""))
        self.observe(dead, observer, region, restarts=at == RESTART)
        for node in self.nodes:
            if node.name != dead:
                node.live(at, (fault or {}) if node.name == "eu-west" else {})
                node.problems.update(self.now)
                hear(self.members, f"{node.name}/a", node.problems.report(), self.now)
        problems = self.problems.update(self.now)
        events = self.alerts.update(
            problems, self.rules, self.now, self.now, roots=self.problems.roots
        )
        return [
            (event.level, event.rule, event.subject, event.text, at)
            for event in events
            if event.status == "firing"
        ]

    def observe(self, dead, observer, region, *, restarts):
        """What all observers see; one of them may have lost a region."""
        health = self.health
        now = self.now

        def view(name):
            lost = {dead, region if name == observer else ""}
            return {other: "down" if other in lost else "up" for other in REGIONS if other != name}

        for name, state in view("edge-1").items():
            changing = state == "down" or health.observations[name].tracker.state is State.DOWN
            for second in range(9 if changing else 0, -1, -1):
                body = b'{"state": "up"}' if state == "up" else None
                health.record_probe(name, state == "up", "no connection", body, now - second)
        for edge in ("edge-2", "edge-3"):
            if edge == "edge-2" and restarts:  # it says that it stops
                hear(self.members, edge, {"stopped_by": ""}, now - STEP)
            else:
                hear_votes(health, edge, {"regions": view(edge)}, now)
                hear(self.members, edge, {}, now)
        for name in REGIONS.keys() - {dead}:
            hear_votes(
                health,
                f"{name}/a",
                {"region": name, "state": "up", "regions": view(name)},
                now,
            )
        regions = health.evaluate(now, self.out)
        facts = Facts(None, regions, overrides=self.orders.active(self.at * 1000))
        self.publisher.status = Status(regions=resolve_regions(facts))


@pytest.mark.slow
def test_a_calm_week_pages_nobody(new_node, monkeypatch):
    shop = Shop(new_node, monkeypatch)
    fired = [event for at in week() for event in shop.live(at)]
    assert [alert[:3] for alert in fired] == [("ticket", "servers_down", "us-east/web")], (
        "it was dead for eight minutes"
    )


@pytest.mark.slow
@pytest.mark.parametrize("hour", [3, 12])
@pytest.mark.parametrize(
    ("rule", "subject", "fault", "noticed_s"),
    [
        ("region_down", "eu-west", {"dead": "eu-west"}, STEP),
        ("error_rate", "eu-west/web", {"fault": {"web": (0.04, 0.1)}}, MINUTE),
        ("latency", "eu-west/web", {"fault": {"web": (5.0, 0.001)}}, MINUTE),
    ],
)
def test_a_real_fault_pages_once_and_in_time(
    new_node, monkeypatch, hour, rule, subject, fault, noticed_s
):
    shop = Shop(new_node, monkeypatch)
    begin = DAY + hour * HOUR + 20 * MINUTE
    assert [event for at in range(begin - MINUTE, begin, STEP) for event in shop.live(at)] == []
    fired = [
        event for at in range(begin, begin + 3 * MINUTE, STEP) for event in shop.live(at, **fault)
    ]
    [(*page, _, at)] = [alert for alert in fired if alert[0] == "page"]
    assert page == ["page", rule, subject]
    assert at - begin <= shop.rules[rule].for_s + noticed_s

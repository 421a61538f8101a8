"""Runs the real records and overrides of three edges through random interleavings.

Regions fail, sites and links are cut off, edges restart, and overrides arrive late or not at all,
while an operator drains and undrains. Each edge shares a site with one region, and has a witness.
"""

import math
import random
from collections import defaultdict
from dataclasses import replace

import pytest

from gslb.control.failback.proof import OBJECTION_S, Uplink
from gslb.control.failback.record import Stage
from tests.support.control.failback import WWW, Edge

SITES = "eu", "us", "ap"
SERVICE = replace(WWW, failover_delay_s=6.0)
STEPS = 200
SEEDS = range(8)


class World:
    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.edges = {site: Edge(SERVICE, f"edge-{site}") for site in SITES}
        self.dead = set()  # regions
        self.cut_off = set()  # sites without an uplink
        self.broken = set()  # links, as sets of two sites
        self.uplinks = dict.fromkeys(SITES, Uplink())
        self.objections = defaultdict(dict)  # by site and region: when each edge has had it
        self.last_commands = {}  # by region
        self.released = set()  # the regions that the operator has ever undrained
        self.ever_lost = set()  # those that most clients have ever lost
        self.now = 1.0

    def reaches(self, one, other):
        is_cut = self.cut_off & {one, other} or frozenset({one, other}) in self.broken
        return one == other or not is_cut

    def sees_up(self, site, region):
        return region not in self.dead and self.reaches(site, region)

    def disturb(self, kinds):
        site, other = self.chance.sample(SITES, 2)
        match kind := self.chance.choice(kinds):
            case "region":
                self.dead ^= {site}
            case "uplink":
                self.cut_off ^= {site}
            case "link":
                self.broken ^= {frozenset({site, other})}
            case "restart":
                self.edges[site].restart()
            case "drain":
                self.edges[other].command(f"www@{site}", "drain", self.chance.choice([0, 5, 20]))
            case "undrain":
                self.edges[other].command(f"www@{site}", "auto")
                self.released.add(site)
        if kind in {"drain", "undrain"}:
            self.last_commands[site] = kind

    def evidence(self, site, region):
        heard = [one for one in SITES if self.reaches(site, one)]
        # The witness reaches every site that has an uplink, whatever link is broken.
        answering = [] if site in self.cut_off else [*set(SITES) - self.cut_off - {site}]
        said = self.objections[site, region]
        said |= {one: self.now if self.sees_up(one, region) else -math.inf for one in answering}
        return {
            "votes": sum(not self.sees_up(one, region) for one in heard),
            "voters": len(SITES),
            "objectors": frozenset(one for one in said if self.now - said[one] < OBJECTION_S),
            "uplink": self.uplinks[site],
        }

    def is_lost_to_most(self, region):
        return region in self.cut_off or sum(not self.sees_up(one, region) for one in SITES) > 1

    def tick(self):
        self.now += 1
        self.ever_lost |= set(filter(self.is_lost_to_most, SITES))
        for site in self.chance.sample(SITES, len(SITES)):
            edge = self.edges[site]
            if site not in self.cut_off:
                self.uplinks[site] = self.uplinks[site].reached(self.now)
            for other in SITES:
                if self.reaches(site, other) and self.chance.random() < 0.5:
                    edge.hear(self.edges[other].overrides.entries.values())
            self.look(site)

    def look(self, site):
        edge = self.edges[site]
        down = {region: "down" for region in SITES if not self.sees_up(site, region)}
        evidence = {region: self.evidence(site, region) for region in down}
        for region in set(SITES) - down.keys():
            self.objections.pop((site, region), None)
        drained = {*edge.held, *edge.record.in_stages({Stage.TAKEN_OUT, Stage.HELD})}
        for region in edge.look(self.now - edge.now, evidence=evidence, **down):
            assert region in drained or self.is_lost_to_most(region), "a hold without a real loss"
        # No client skips a region that could take it back later, unless the operator has said so.
        for answer in edge.answer():
            skipped = set(SITES[: SITES.index(answer)])
            assert skipped <= {*edge.held, *self.released}, f"{site} answers {answer}"

    def heal(self):
        self.dead, self.cut_off, self.broken = set(), set(), set()
        for _ in range(40):
            self.tick()


def play(seed, kinds):
    world = World(seed)
    world.tick()
    for _ in range(STEPS):
        if world.chance.random() < 0.15:
            world.disturb(kinds)
        yield world
        world.tick()
    world.heal()
    yield world


@pytest.mark.parametrize("seed", SEEDS)
def test_without_an_operator_holds_have_a_cause_and_never_end(seed):
    held = dict.fromkeys(SITES, frozenset())
    for world in play(seed, ["region", "uplink", "link", "restart"]):
        for site, edge in world.edges.items():
            assert held[site] <= set(edge.held) <= world.ever_lost
            held[site] = set(edge.held)


@pytest.mark.parametrize("seed", SEEDS)
def test_edges_agree_in_the_end_whatever_the_operator_does(seed):
    *_, world = play(seed, ["region", "uplink", "link", "restart", "drain", "undrain"])
    assert len({(edge.held, *edge.answer()) for edge in world.edges.values()}) == 1


@pytest.mark.parametrize("seed", SEEDS)
def test_the_last_undrain_wins_against_every_expiry(seed):
    *_, world = play(seed, ["link", "restart", "drain", "undrain"])
    undrained = {region for region, kind in world.last_commands.items() if kind == "undrain"}
    assert (undrained - world.ever_lost).isdisjoint(world.edges["eu"].held)

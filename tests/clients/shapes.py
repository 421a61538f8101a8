"""Verifies `gslb audit`: compares its forecasts for ten names with what happens to real clients."""

from __future__ import annotations

import json
import math
import signal
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.clients.driver import zone_file
from tests.clients.internet import HERE, START_S, THERE, Internet, Plan, say
from tests.clients.report import TITLES, cells, seconds, table
from tests.support.network import ip
from tests.support.reference_dns import nsd
from tests.support.reference_proxies import nginx_of
from tests.support.sandbox import until

PARENT = "example.com"  # its server has the zones of all shapes, too
NAME_SERVER = "192.0.2.53"
LOST_4 = "192.0.2.80"
LOST_6 = "2001:db8:1::80"
SECOND = "198.51.100.80"
THIRD = "203.0.113.80"
OTHER_6 = "2001:db8:2::80"
ALIAS_TTL_S = 3600
AGREES_WITHIN = 1 / 3


@dataclass(frozen=True, slots=True)
class Shape:
    """An answer whose first address dies; `after`: the addresses that DNS has from then on."""

    title: str
    ttl_s: int
    before: Sequence[str] = (LOST_4,)
    after: Sequence[str] = (SECOND,)
    is_alias: bool = False

    @property
    def zone(self) -> str:
        return f"shape{SHAPES.index(self)}.{PARENT}"

    def zones(self, hosts: Sequence[str], addresses: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Its zone with its text; for an alias also that of the target."""
        lines = [
            f"{host} {self.ttl_s} {'AAAA' if ':' in address else 'A'} {address}"
            for host in hosts
            for address in addresses
        ]
        if self.is_alias:
            yield f"to-{self.zone}", zone_file(NAME_SERVER, lines)
            lines = [f"{host} {ALIAS_TTL_S} CNAME {host}.to-{self.zone}." for host in hosts]
        yield self.zone, zone_file(NAME_SERVER, lines)


SHAPES = (
    Shape("one address", 5),
    Shape("one address", 60),
    Shape("one address", 300),
    Shape("one address", 3600),
    Shape("two addresses", 30, (LOST_4, SECOND)),
    Shape("three addresses", 300, (LOST_4, SECOND, THIRD), (SECOND, THIRD)),
    Shape("a CNAME of 1 h to one address", 20, is_alias=True),
    Shape("a CNAME of 1 h to two addresses", 120, (LOST_4, SECOND), is_alias=True),
    Shape("IPv4 and IPv6, and IPv6 dies", 3600, (LOST_6, SECOND), (OTHER_6, SECOND)),
    Shape("one IPv6 address alone", 120, (LOST_6,), (OTHER_6,)),
)


@dataclass(frozen=True, slots=True)
class Verdict:
    """What the audit said of one kind of client, and how long the last one waited: infinite if beyond `watched_s`."""

    shape: Shape
    kind: str
    said_s: float
    measured_s: float
    watched_s: float

    @property
    def is_open(self) -> bool:
        """The clients still waited at the end, as was said: only a longer run can judge it."""
        return math.isinf(self.measured_s) and self.said_s > self.watched_s * (1 - AGREES_WITHIN)

    @property
    def agrees(self) -> bool:
        return abs(self.said_s - self.measured_s) <= AGREES_WITHIN * self.measured_s < math.inf

    def __str__(self) -> str:
        measured = (
            f">{self.watched_s:.0f}" if math.isinf(self.measured_s) else seconds(self.measured_s)
        )
        return f"{self.said_s:.0f}/{measured}" + ("" if self.agrees or self.is_open else " **no**")


def judge(plan: Plan, shapes: Sequence[Shape]) -> list[Verdict]:
    """Audits each name, lets its first address go dark, changes DNS at once, and watches the clients."""
    hosts = {"dns": NAME_SERVER, HERE: LOST_4, THERE: SECOND}
    with (
        tempfile.TemporaryDirectory() as name,
        Internet(Path(name), plan, hosts, {PARENT: NAME_SERVER}) as internet,
    ):
        _start(internet)
        forecasts = {shape: _audit(internet, shape) for shape in shapes}
        zones = [shape.zone for shape in shapes]
        _name_server(internet, changed=True)  # NSD reads the new files at the signal
        lost_at = internet.start_clients(zones)
        internet.silence(HERE)
        internet.network.running["dns"].send_signal(signal.SIGHUP)
        say("the first address of each name is dark")
        time.sleep(plan.limit_s)  # until all requests from before the loss are in the logs
        for shape in shapes:  # Java prefers IPv4, so it doesn't use an IPv6 address that dies
            internet.check_served(
                shape.zone, lost_at, {HERE, THERE} if shape.before == (LOST_6, SECOND) else {HERE}
            )
        internet.watch(zones, lost_at + plan.patience_s)
        return [
            Verdict(shape, kind, forecasts[shape][kind], max(cell.again_s), plan.patience_s)
            for shape in shapes
            for kind, cell in cells(internet.visits(shape.zone), lost_at, math.inf, THERE).items()
            if kind in forecasts[shape]
        ]


def _start(internet: Internet) -> None:
    network = internet.network
    for host, address in ((HERE, LOST_6), (THERE, OTHER_6), ("clients", "2001:db8:3::1")):
        ip("-n", network.namespace(host), "addr", "add", f"{address}/128", "dev", "eth0", "nodad")
        ip("-n", network.namespace(host), "-6", "route", "add", "default", "dev", "eth0")
    ip("-n", network.namespace(THERE), "addr", "add", f"{THIRD}/32", "dev", "eth0")
    for region in (HERE, THERE):
        (internet.folder / region).mkdir()
        page = f"listen 80; listen [::]:80; add_header Cache-Control no-store; return 200 {region};"
        network.start(region, region, *nginx_of(internet.folder / region, f"server {{ {page} }}"))
    network.start("dns", "dns", *_name_server(internet, changed=False))
    internet.start_resolver()
    until(
        lambda: internet.region_of(f"audit.{SHAPES[0].zone}") == HERE,
        START_S,
        "the first name is served",
    )


def _name_server(internet: Internet, *, changed: bool) -> Sequence[str]:
    """Writes the zones, and returns the command."""
    hosts = ["audit", *internet.plan.hosts]
    zones = dict(
        zone
        for shape in SHAPES
        for zone in shape.zones(hosts, shape.after if changed else shape.before)
    )
    # all queries come from one resolver, which NSD would take for an attack
    more = "server:\n  rrl-ratelimit: 0"
    return nsd(
        internet.folder / "dns", NAME_SERVER, zones | {PARENT: zone_file(NAME_SERVER, ())}, more
    )


def _audit(internet: Internet, shape: Shape) -> dict[str, float]:
    """By client, the seconds that the command says for the family of the address that will die."""
    done = internet.network.run("clients", "gslb", "audit", f"audit.{shape.zone}", "--json")
    assert done.stdout, done.stderr
    family = "IPv6" if ":" in shape.before[0] else "IPv4"
    return {
        forecast["client"]: forecast["wait_s"]
        for forecast in json.loads(done.stdout)["forecasts"]
        if forecast["family"] == family
    }


def as_markdown(verdicts: Sequence[Verdict], kinds: Sequence[str]) -> str:
    """A line for each shape, and how many agree."""
    texts = {(verdict.shape, verdict.kind): str(verdict) for verdict in verdicts}
    lines = [("answer", "TTL", *(TITLES.get(kind, kind) for kind in kinds))]
    shapes = dict.fromkeys(verdict.shape for verdict in verdicts)
    lines += [
        (shape.title, f"{shape.ttl_s} s", *(texts.get((shape, kind), "") for kind in kinds))
        for shape in shapes
    ]
    judged = [verdict for verdict in verdicts if not verdict.is_open]
    rest = (
        f"; {len(verdicts) - len(judged)} need a longer --patience"
        if len(judged) < len(verdicts)
        else ""
    )
    return (
        f"{table(lines)}\n\n{sum(verdict.agrees for verdict in judged)} of {len(judged)} "
        f"agree within a third{rest}."
    )

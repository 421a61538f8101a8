"""Random sequences of changes at two edges, with Knot as their secondary. It is known by its address, without a key.

All the time, a watcher checks that equal serials mean equal zones, and that no name is served without an address. After
some of the changes, the test waits until things are quiet: then all three have the zone that a simple model predicts.

For a longer run, with other seeds: `GSLB_TEST_SEEDS=100-120 pytest tests/e2e/test_secondary_properties.py`.
"""

import concurrent.futures
import contextlib
import itertools
import os
import random
import socketserver
import threading

import dns.exception
import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.tsig
import dns.update
import dns.xfr
import dns.zone
import pytest

from tests.support.clusters.constants import NO_PREFIX_TABLES
from tests.support.clusters.sandbox import ADMIN_PORTS, Sandbox, free_port, running, until
from tests.support.dns.dns_server import DnsServer
from tests.support.dns.dynamic_updates import PATIENT_UPDATES, SECRET
from tests.support.dns.reference_dns import knot_secondary, started
from tests.support.services.redis_server import RedisServer

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("knotd", "redis-server")]

FIRST_SEED, LAST_SEED = map(int, os.environ.get("GSLB_TEST_SEEDS", "1-2").split("-"))
ROUNDS = 2  # each has every kind of change once
EDGES = ("edge-1", "edge-2")
REGIONS = {"eu": "127.0.7.1", "us": "127.0.7.2"}
TARGETS = ("a.cdn.test", "b.cdn.test")
GEO_TARGET = "geo.cdn.test"  # like a CDN, it has another address for each edge
SOLO = "127.0.7.3"  # the only region of a service; its target is this address, or a name of it
# with addresses; the last three by a wildcard
NAMES = ("@", "www", "api", "solo", "geo", "shop", "x.shop", "x.y.shop")
CHALLENGES = (
    "_acme-challenge",
    "_acme-challenge.shop",
    "_acme-challenge.y.shop",
    "_acme-challenge.www",
)
QUICK = {
    "edge.dns.transfers.damper.DOWN_S": 0.5,
    "edge.dns.transfers.damper.UP_S": 1.0,
    "edge.dns.transfers.damper.ADDRESSES_S": 1.0,
    "edge.dns.transfers.damper.ROTATION_S": 5.0,
    "common.resolver.names.TTL_MIN_S": 1,
    "control.health.target_names.RETRY_S": 0.5,
    "common.resolver.client.TRY_S": 20.0,  # a late reply would refuse a reload
}


class Resolver(DnsServer):
    """The resolver of both edges."""

    def __init__(self):
        super().__init__()
        self.addresses = {name: f"198.51.100.{number}" for number, name in enumerate(TARGETS, 1)}
        self.failing = set()

    def _answer(self, wire, transport):
        name = dns.message.from_wire(wire).question[0].name.to_text(omit_final_dot=True)
        self.records = {(one, "A"): (1, [address]) for one, address in self.addresses.items()}
        self.records[GEO_TARGET, "A"] = 300, [f"203.0.113.{len(self.queries) % 250 + 1}"]
        if name.endswith(".solo.test"):
            self.records[name, "A"] = 300, [SOLO]
        self.rcode = dns.rcode.SERVFAIL if name in self.failing else dns.rcode.NOERROR
        return super()._answer(wire, transport)


class Region(socketserver.TCPServer):
    """What the edges probe: it accepts connections."""

    allow_reuse_address = True

    def __init__(self, address):
        super().__init__(address, socketserver.BaseRequestHandler)
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self):
        self.shutdown()
        self.server_close()


def full_name(name):
    return "example.com" if name == "@" else f"{name}.example.com"


def ask(port, name, kind="A"):
    answer = dns.query.tcp(dns.message.make_query(full_name(name), kind), "127.0.0.1", 20, port)
    return sorted(one.to_text() for rrset in answer.answer for one in rrset)


def fetch(port):
    """The serial and all records of a server's zone."""
    zone = dns.zone.Zone("example.com")
    dns.query.inbound_xfr("127.0.0.1", zone, port=port, timeout=20)
    return zone.get_soa().serial, frozenset(zone.to_text().splitlines())


class Scenario:
    """The cluster, its surroundings, and a model of what it must serve."""

    def __init__(self, folder, seed):
        self.rng, self.numbers = random.Random(seed), itertools.count(10)
        self.box = Sandbox(folder, folder / "no files")
        self.box.constants |= NO_PREFIX_TABLES | PATIENT_UPDATES | QUICK
        self.ports = {name: free_port() for name in (*EDGES, "knot")}
        self.admin_ports = {name: free_port() for name in EDGES}
        self.box.ports[ADMIN_PORTS["edge-1"]] = self.admin_ports["edge-1"]
        self.front_ports = {name: free_port() for name in EDGES}
        self.region_port, self.regions = free_port(), {}
        self.resolver = Resolver()
        # an address or an ALIAS target; and that target's address
        self.apex, self.last_good = "192.0.2.1", ""
        self.mail, self.challenges = "192.0.2.25", {}  # the latter: values by name
        self.solo_target = SOLO
        self.contents, self.violations = {}, []
        self.restarts = 0  # odd while an edge restarts

    @contextlib.contextmanager
    def running(self):
        with contextlib.ExitStack() as stack:
            stack.enter_context(self.resolver)
            stack.callback(lambda: [one.stop() for one in self.regions.values()])
            stack.callback(Region((SOLO, self.region_port)).stop)
            for number, (name, address) in enumerate(REGIONS.items()):
                self.regions[name] = Region((address, self.region_port))
                self.write_region(name, address, address, longitude=-80 * number)
            (self.box.config / "certbot.key").write_text(SECRET)
            self.write_files()
            redis = stack.enter_context(RedisServer())
            self.cluster = stack.enter_context(
                running(self.box.cluster(redis.url, edges=EDGES), *EDGES)
            )
            until(
                lambda: all(ask(self.ports[edge], "geo") for edge in EDGES), 30, "the edges answer"
            )
            primaries = [self.ports[edge] for edge in EDGES]
            folder = self.box.folder
            stack.enter_context(
                started(
                    folder,
                    *knot_secondary(folder / "knot", self.ports["knot"], "example.com", primaries),
                )
            )
            self.wait_until_quiet()
            ended = threading.Event()
            watcher = threading.Thread(target=self.watch, args=(ended,))
            watcher.start()
            stack.callback(watcher.join)
            stack.callback(ended.set)
            yield self
        assert self.violations == []

    def write_region(self, name, address, target, longitude):
        (self.box.config / f"{name}.yaml").write_text(
            f"region: {name}\nlocation: {{latitude: 50, longitude: {longitude}}}\n"
            f'targets: ["{target}"]\nurl: "http://{address}:{self.region_port}"\ncheck: {{type: tcp}}\n'
        )

    def write_files(self):
        self.write_region("solo", SOLO, self.solo_target, longitude=80)
        apex = f"ALIAS, data: {self.apex}." if self.apex in TARGETS else f"A, data: {self.apex}"
        edges = "".join(
            f"""  {edge}:
    dns: {{listen: ["127.0.0.1:{self.ports[edge]}"]}}
    frontdoor: {{listen: ["127.0.0.1:{self.front_ports[edge]}"]}}
    admin: {{listen: "127.0.0.1:{self.admin_ports[edge]}"}}
"""
            for edge in EDGES
        )
        (self.box.config / "gslb.yaml").write_text(f"""cluster: example
geo: {{database: null}}
edge: {{workers: 1}}
edges:
{edges}
reload: {{canary: 0s}}
probe:
  {{interval: 300ms, timeout: 5s, fall: 2, rise: 2,
   resolvers: ["127.0.0.1:{self.resolver.port}"]}}
alerts: {{rules: {{target_unresolved: {{for: 0s}}}}}}
zones:
  example.com:
    nameservers: {{ns1.example.net.: []}}
    updates: [{{key: certbot, secret: {{file: certbot.key}}}}]
    secondaries: [{{addresses: [127.0.0.1], notify: ["127.0.0.1:{self.ports["knot"]}"]}}]
    records:
      - {{name: "@", type: {apex}}}
      - {{name: geo, type: ALIAS, data: {GEO_TARGET}.}}
      - {{name: "*", type: A, data: 192.0.2.88}}
      - {{name: solo, type: TXT, data: "like an apex, it can't have a CNAME"}}
      - {{name: mail, type: A, data: {self.mail}}}
services:
  www.example.com: {{regions: [eu, us]}}
  api.example.com: {{regions: [eu, us], steering: [failover], failback: immediate}}
  solo.example.com: {{regions: [solo]}}
""")

    # The properties

    def watch(self, ended):
        while not ended.wait(0.1):
            for server, port in self.ports.items():
                restarts = self.restarts
                try:
                    serial, records = fetch(port)
                    empty = [name for name in NAMES if not ask(port, name)]
                except (OSError, EOFError, dns.exception.DNSException) as error:
                    if server == "knot" or (restarts == self.restarts and not restarts % 2):
                        self.violations.append(f"{server}: {error!r}")
                    continue
                if self.contents.setdefault(serial, records) != records:
                    self.violations.append(
                        f"{server}: serial {serial} differs: {records ^ self.contents[serial]}"
                    )
                if empty:
                    self.violations.append(f"{server}: no address for {empty}")

    def is_quiet(self):
        knot = self.ports["knot"]
        up = [REGIONS[name] for name in REGIONS if name in self.regions]
        apex = self.last_good if self.apex in TARGETS else self.apex
        wanted = {
            "@": [apex],
            "mail": [self.mail],
            "www": up,
            "api": up[:1],
            "x.y.shop": ["192.0.2.88"],
        }
        if any(ask(knot, name) != addresses for name, addresses in wanted.items()):
            return False
        if {name for name in CHALLENGES if ask(knot, name, "TXT")} != self.challenges.keys():
            return False
        if any(ask(self.ports[edge], "@") != [apex] for edge in EDGES):
            return False
        return len({fetch(port) for port in self.ports.values()}) == 1

    def wait_until_quiet(self):
        until(self.is_quiet, 30, "the edges and Knot have the expected zone, under one serial")
        for name, kind in itertools.product(("shop", "y.shop", "x.www", *CHALLENGES), ("A", "TXT")):
            assert len({str(ask(port, name, kind)) for port in self.ports.values()}) == 1, (
                name,
                kind,
            )
        assert self.violations == []

    def alerts(self):
        return {one["rule"] for one in self.box.status("edge-1")["alerts"]}

    # The changes

    def reload(self):
        self.write_files()
        return self.box.gslb("reload", "--accept", "new-addresses,no-answer")

    def change_record(self):
        """It is never refused, even while an ALIAS target fails."""
        self.mail = f"192.0.2.{next(self.numbers)}"
        assert self.reload().returncode == 0

    def change_apex(self, apex=None):
        before = self.apex
        self.apex = apex or self.rng.choice(
            [one for one in ("192.0.2.1", *TARGETS) if one != before]
        )
        done = self.reload()
        if self.apex in self.resolver.failing:
            assert done.returncode == 2 and "can't be resolved" in " ".join(
                (done.stdout + done.stderr).split()
            )
            self.apex = before
            self.write_files()
        else:
            assert done.returncode == 0, done.stdout + done.stderr
            self.last_good = self.resolver.addresses.get(self.apex, "")

    def change_region_target(self, kind=None):
        """It becomes the address, a new name of it, or a name that can't be resolved."""
        before, kind = (
            self.solo_target,
            kind or self.rng.choice(["address", "name", "name", "typo"]),
        )
        self.solo_target = SOLO if kind == "address" else f"{kind}-{next(self.numbers)}.solo.test"
        if kind == "typo":
            self.resolver.failing.add(self.solo_target)
        done = self.reload()
        if kind == "typo":
            assert done.returncode == 2 and "would have no address" in " ".join(
                (done.stdout + done.stderr).split()
            )
            self.solo_target = before
            self.write_files()
        else:
            assert done.returncode == 0, done.stdout + done.stderr

    def move_target(self):
        target = self.apex if self.apex in TARGETS else self.rng.choice(TARGETS)
        self.resolver.addresses[target] = f"198.51.100.{next(self.numbers)}"
        if target == self.apex and target not in self.resolver.failing:
            self.last_good = self.resolver.addresses[target]

    def toggle_target(self, target=None):
        """It fails, or works again."""
        target = target or self.rng.choice(TARGETS)
        if target == self.apex and target not in self.resolver.failing:
            self.wait_until_quiet()  # else the model can't know the last good address
        self.resolver.failing ^= {target}
        if target == self.apex and target not in self.resolver.failing:
            self.last_good = self.resolver.addresses[target]

    def toggle_challenge(self):
        name, key = self.rng.choice(CHALLENGES), dns.tsig.Key("certbot", SECRET, "hmac-sha256")
        update = dns.update.UpdateMessage("example.com", keyring={key.name: key})
        port = self.ports[self.rng.choice(EDGES)]
        if name in self.challenges:
            value = self.challenges.pop(name)
            # it may have counted as dead
            until(lambda: ask(port, name, "TXT") == [value], 30, "it has the record")
            update.delete(name)
        else:
            self.challenges[name] = f'"{next(self.numbers)}"'
            update.add(name, 60, "TXT", self.challenges[name])
        assert dns.query.tcp(update, "127.0.0.1", 60, port).rcode() == dns.rcode.NOERROR

    def toggle_region(self):
        """One is lost, or the lost one returns."""
        lost = REGIONS.keys() - self.regions.keys()
        if lost:
            name = lost.pop()
            self.regions[name] = Region((REGIONS[name], self.region_port))
        else:
            self.regions.pop(self.rng.choice(sorted(REGIONS))).stop()

    def restart_edge(self, edge=None):
        edge = edge or self.rng.choice(EDGES)
        self.restarts += 1
        self.cluster.kill(edge)
        self.cluster.start(edge)
        until(lambda: self.is_answering(edge), 30, f"{edge} is back")
        self.restarts += 1

    def is_answering(self, edge):
        with contextlib.suppress(EOFError):
            return bool(ask(self.ports[edge], "mail"))
        return False


@pytest.mark.parametrize("seed", range(FIRST_SEED, LAST_SEED + 1))
def test_random_changes(tmp_path, seed):
    with Scenario(tmp_path, seed).running() as scenario:
        changes = [
            scenario.change_record,
            scenario.change_apex,
            scenario.move_target,
            scenario.toggle_target,
            scenario.toggle_challenge,
            scenario.toggle_challenge,
            scenario.toggle_region,
            scenario.restart_edge,
            scenario.change_region_target,
        ] * ROUNDS
        scenario.rng.shuffle(changes)
        for change in changes:
            print(change.__name__)
            change()
            if scenario.rng.random() < 0.4:
                scenario.wait_until_quiet()
        scenario.wait_until_quiet()
    assert len(scenario.contents) > 3, "the watcher has seen several versions"


def test_an_alias_whose_target_fails(tmp_path):
    target = TARGETS[0]
    with Scenario(tmp_path, 0).running() as scenario:
        scenario.toggle_target(target)
        scenario.change_apex(target)  # it is refused

        before, scenario.apex = scenario.apex, target
        scenario.write_files()
        scenario.restart_edge("edge-1")
        until(
            lambda: "config_refused" in scenario.alerts(),
            30,
            "a start doesn't use these files either",
        )
        scenario.apex = before
        scenario.wait_until_quiet()

        scenario.toggle_target(target)
        scenario.change_apex(target)
        scenario.move_target()
        scenario.toggle_target(target)
        until(lambda: "target_unresolved" in scenario.alerts(), 30, "an alert")
        for edge in EDGES:
            scenario.restart_edge(edge)
        scenario.change_record()
        scenario.wait_until_quiet()

        last_good = scenario.last_good
        scenario.change_apex("192.0.2.1")
        scenario.wait_until_quiet()
        assert scenario.box.gslb("rollback", "--yes").returncode == 0
        scenario.apex, scenario.last_good = target, last_good
        scenario.wait_until_quiet()


def test_a_region_that_gets_a_host_name(tmp_path):
    with Scenario(tmp_path, 0).running() as scenario:
        scenario.change_region_target("typo")  # it is refused

        scenario.solo_target = next(iter(scenario.resolver.failing))
        scenario.write_files()
        scenario.restart_edge("edge-1")
        until(
            lambda: "config_refused" in scenario.alerts(),
            30,
            "a start doesn't use these files either",
        )

        with concurrent.futures.ThreadPoolExecutor() as pool:
            for kind in ("name", "name", "address", "name"):
                reload = pool.submit(scenario.change_region_target, kind)
                # more often than the watcher: a Plan and its Status are a moment apart
                while not reload.done():
                    assert ask(scenario.ports["edge-2"], "solo") == [SOLO]
                reload.result()
        scenario.wait_until_quiet()

"""Clients and their resolver in network namespaces, beside the hosts of a measurement.

Each client requests a name of its own, and the clients start one after another. So at the loss, the answers in the
caches of the resolver and of the clients have any age. All of it follows one timetable, so that a run can be repeated.
"""

import contextlib
import math
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self, TextIO

from tests.lab.bench.clients.report import Visit
from tests.support.clusters.sandbox import ROOT, until
from tests.support.dns.reference_dns import unbound
from tests.support.hosts.network import PATH, Network

PROGRAMS = ROOT / "tests/lab/bench/clients/programs"
HERE = "eu-west"  # the region that is lost
THERE = "us-east"  # the other one
# The GeoIP database has this network in London. No packet leaves the namespaces.
RESOLVER = "81.2.69.253"
CLIENTS = "81.2.69.254"
START_S = 60.0  # for the servers, on a busy machine
LOOK_S = 2.0
GOLDEN_RATIO = 1.618  # its multiples are spread evenly between whole numbers
PAUSE_S = 3.0  # between the requests of a client, as in programs/
SERVERS = ("ip", "nft", "nginx", "unbound", "curl", "dig", "certutil")
KINDS = {  # by name, the command that prints its version
    "curl": ("curl", "--version"),
    "python": (sys.executable, "--version"),
    "go": ("go", "version"),
    "java": ("java", "--version"),
    "chromium": ("chromium", "--version"),
    "firefox": ("firefox-esr", "--version"),
    "curl-kept": ("curl", "--version"),
    "aiohttp": (sys.executable, "--version"),
}
# Names for one program. A Chromium has 256 sockets, 6 for each name: with more names, it gives up connections that one
# user's browser would wait for. The program that starts curl would fall behind.
NAMES_MAX = {"chromium": 40, "curl": 20}
_SILENCE = """table inet dark {
  chain in { type filter hook input priority 0; iifname eth0 meta l4proto { tcp, udp } drop; }
  chain out { type filter hook output priority 0; oifname eth0 meta l4proto { tcp, udp } drop; }
}"""  # neighbour discovery goes on: else clients would learn at once what no router tells them


class Disturbed(Exception):
    """Not all was well before the loss."""


def say(text: str) -> None:
    """Prints a line of progress."""
    sys.stderr.write(f"{time.strftime('%H:%M:%S')} {text}\n")


def missing(programs: Iterable[str]) -> list[str]:
    """Those that aren't installed."""
    return [program for program in programs if shutil.which(program, path=PATH) is None]


@dataclass(frozen=True, slots=True)
class Plan:
    """Who plays: `clients` of each of these `kinds` for each zone, who wait `limit_s` for a response.

    `lead_s`: for their programs to settle; `spread_s`: the time within which they begin, as long as browsers keep an
    answer; `patience_s`: how long after the loss they are watched.
    """

    kinds: Sequence[str]
    clients: int = 10
    limit_s: float = 5.0
    lead_s: float = 5.0
    spread_s: float = 60.0
    patience_s: float = 150.0

    @property
    def hosts(self) -> list[str]:
        """The first label of each client's name."""
        return [f"www{number}" for number in range(self.clients)]

    def start_s(self, number: int) -> float:
        """When a client begins. Their requests are spread evenly over a pause, too."""
        share = number / self.clients
        return PAUSE_S * (share * self.spread_s // PAUSE_S + share) + 0.01

    def asked_s(self, number: int) -> float:
        """When somebody else first asks the resolver for a client's name: the ages of both caches are unrelated."""
        return self.start_s(number) - self.spread_s / 2 * (number * GOLDEN_RATIO % 1)

    @property
    def loss_s(self) -> float:
        """When the region is lost: between the requests of two clients."""
        return self.spread_s + PAUSE_S * (1 + 0.5 / self.clients)


class Internet:
    """`with Internet(folder, plan, hosts, zones, ca) as internet: internet.start_clients(zones)`"""

    def __init__(
        self, folder: Path, plan: Plan, hosts: Mapping[str, str], zones: Mapping[str, str], ca: Path
    ) -> None:
        """`hosts`: their addresses by name; `zones`: the address of each name server; `ca`: whom clients trust."""
        self.plan = plan
        self.folder = folder
        self._zones = zones
        self._ca = ca
        addresses = {"resolver": RESOLVER, "clients": CLIENTS, **hosts}
        self.network = Network(folder, addresses, {"clients": RESOLVER})
        self._read: dict[tuple[str, Path], int] = {}  # by kind and log, the bytes that were read
        self._visits: dict[str, list[Visit]] = {}

    def __enter__(self) -> Self:
        self.network.__enter__()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is AssertionError:
            sys.stderr.write(self.network.logs())
        try:
            for name in list(self.network.running):
                self.network.stop(name)
            until(self._is_quiet, START_S, "the browser, which writes to the folder, has ended")
        finally:
            self.network.__exit__()

    def _is_quiet(self) -> bool:
        return not subprocess.check_output(
            ["ip", "netns", "pids", self.network.namespace("clients")]
        )

    def start_resolver(self) -> None:
        """It keeps the order of addresses, so that all clients use the first one: nobody is spared by luck."""
        # Browsers also look up their makers' names. These must fail at once, or other lookups would wait for them.
        more = (
            "  rrset-roundrobin: no\n  local-zone: . static\n  local-zone: example.com. transparent"
        )
        self.network.start(
            "resolver", "resolver", *unbound(self.folder / "resolver", RESOLVER, self._zones, more)
        )

    def region_at(self, address: str, name: str) -> str:
        """Who serves a request for this name at this address now; "" unless that is with HTTP/2."""
        curl = "curl", "--silent", "--max-time", "2", "--write-out", " %{http_version}"
        target = "--cacert", str(self._ca), "--resolve", f"{name}:443:{address}", f"https://{name}/"
        region, _, version = self.network.run("clients", *curl, *target).stdout.rpartition(" ")
        return region if version == "2" else ""

    def start_clients(self, zones: Iterable[str]) -> float:
        """Starts their programs, and returns when it is time for the loss: this time."""
        if "go" in self.plan.kinds:
            subprocess.run(
                ["go", "build", "-o", self.folder / "go-client", PROGRAMS / "client.go"], check=True
            )
        names = [
            (f"{host}.{zone}", number)
            for zone in zones
            for number, host in enumerate(self.plan.hosts)
        ]
        with contextlib.ExitStack() as stack:
            timetables = []
            # other users of the resolver keep its cache filled
            for kind in ("others", *self.plan.kinds):
                start_s = self.plan.asked_s if kind == "others" else self.plan.start_s
                starts = [(name, start_s(number)) for name, number in names]
                programs = math.ceil(len(names) / NAMES_MAX.get(kind, len(names)))
                for number in range(programs):
                    pipe = stack.enter_context(self._start_program(kind, f"{kind}-{number}"))
                    timetables.append((pipe, starts[number::programs]))
            early_s = min(map(self.plan.asked_s, range(self.plan.clients)))
            # the resolver counts whole seconds
            zero = math.ceil(time.time() + self.plan.lead_s - early_s)
            for pipe, timetable in timetables:
                pipe.writelines(f"{name} {zero + start_s:.3f}\n" for name, start_s in timetable)
        lost_at = zero + self.plan.loss_s
        say(
            f"{len(names) * len(self.plan.kinds)} clients start; the loss is in {lost_at - time.time():.0f} s"
        )
        time.sleep(max(0.0, lost_at - time.time()))
        return lost_at

    def _start_program(self, kind: str, name: str) -> TextIO:
        """Waits until it is ready, which it shows by opening the pipe for its timetable. Returns the pipe."""
        match kind:
            case "go":
                command = [str(self.folder / "go-client")]
            case "java":
                command = [
                    "java",
                    "-XX:TieredStopAtLevel=1",
                    "-XX:+UseSerialGC",
                    str(PROGRAMS / "Client.java"),
                ]
            case _:
                command = [sys.executable, "-m", "tests.lab.bench.clients.programs.python", kind]
        file = self.folder / f"{name}.clients"
        os.mkfifo(file)
        command += [str(self.plan.limit_s), str(file)]
        trust = dict.fromkeys(("SSL_CERT_FILE", "CURL_CA_BUNDLE"), str(self._ca))
        self.network.start(name, "clients", *command, folder=ROOT, env=trust)
        if kind != "others":
            self._read[kind, self.folder / f"{name}.log"] = 0
        opened: list[int] = []

        def is_ready() -> bool:
            opened.append(os.open(file, os.O_WRONLY | os.O_NONBLOCK))  # fails while nobody reads
            return True

        until(is_ready, START_S, f"{name} is ready")
        os.set_blocking(opened[0], True)
        return os.fdopen(opened[0], "w")

    def silence(self, host: str) -> None:
        """All packets to and from this host are dropped."""
        done = self.network.run(host, "nft", _SILENCE)
        assert done.returncode == 0, done.stderr

    def visits(self, zone: str) -> list[Visit]:
        """All requests for names in this zone that have ended."""
        for (kind, log), start in self._read.items():
            with log.open("rb") as file:
                file.seek(start)
                lines, end, _ = file.read().rpartition(b"\n")
            self._read[kind, log] += len(lines + end)
            for columns in map(str.split, lines.decode().splitlines()):
                if len(columns) == 3 and columns[1] in {HERE, THERE, "-"}:
                    name, region, at = columns
                    visit = Visit(kind, name, region.strip("-"), float(at))
                    self._visits.setdefault(name.partition(".")[2], []).append(visit)
        return self._visits.get(zone, [])

    def waiting(self, zone: str, survivor: str, lost_at: float) -> int:
        """How many clients of this zone weren't served by the region `survivor` at their last request."""
        last = {
            (visit.kind, visit.client): visit.region
            for visit in self.visits(zone)
            if visit.at
            > lost_at + self.plan.limit_s  # an earlier one may have begun before the loss
        }
        return len(self.plan.kinds) * self.plan.clients - list(last.values()).count(survivor)

    def check_served(self, zone: str, lost_at: float) -> None:
        """Without this, the figures would mean nothing: each client was served by HERE before the loss."""
        last = {
            (visit.kind, visit.client): visit.region
            for visit in self.visits(zone)
            if visit.at < lost_at
        }
        clients = [(kind, f"{host}.{zone}") for kind in self.plan.kinds for host in self.plan.hosts]
        if others := [client for client in clients if last.get(client) != HERE]:
            raise Disturbed(
                f"{HERE} did not serve {others[:3]} before the loss: is the machine too busy?"
            )

    def watch(self, zones: Sequence[str], survivor: str, lost_at: float) -> None:
        """Waits until the region `survivor` serves all clients, or the plan's patience has ended."""
        until_at = lost_at + self.plan.patience_s
        said_at = 0.0
        while True:
            time.sleep(max(0.0, min(LOOK_S, until_at - time.time())))
            waiting = sum(self.waiting(zone, survivor, lost_at) for zone in zones)
            if not waiting or time.time() >= until_at:
                return
            if time.time() > said_at + 30:
                said_at = time.time()
                say(f"{waiting} clients still wait; at most {until_at - said_at:.0f} s more")

"""docs/tutorials/start.md does what it says: its files and commands run in a network with a real parent zone,
resolvers, nginx and HAProxy.

Every command runs on the host that the last comment `# on HOST` names. What the page shows below a command must be in
its output, at once or after a while. The test itself does what needs people or a whole machine: it copies for `scp`,
starts and stops for `systemctl`, enters records at the DNS provider, and empties the resolvers' caches where time
passes. SOONER shortens the waiting.
"""

import contextlib
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.e2e.support.forked_gslb import forked_gslb
from tests.support.clusters.constants import NO_PREFIX_TABLES, constants_environment
from tests.support.clusters.sandbox import ROOT, until
from tests.support.dns.reference_dns import nsd, unbound
from tests.support.hosts.network import Network
from tests.support.proxy import reference_proxies

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.needs("namespaces", "ip", "nsd", "unbound", "dig", "nginx", "haproxy", "curl"),
]

ADDRESSES = {
    "edge-1": "192.0.2.53",
    "edge-2": "198.51.100.53",
    "fra": "192.0.2.80",
    "nyc": "198.51.100.80",
    "provider": "192.0.2.1",
    "a machine in Berlin": "141.20.0.53",
    "a machine in New York": "128.122.1.53",
}
PLACES = ("a machine in Berlin", "a machine in New York")
BLOCK = re.compile(r"^```(yaml|console)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
SHOWN_S = 60.0
SOONER = {
    "edge: {": "probe: {interval: 1s, rise: 2}\nedge: {workers: 1, ",
    "    aliases:": "    spillover: off\n    ttl: {min: 1s, max: 1s}\n    aliases:",
}
PARENT = """$ORIGIN example.com.
@ 3600 IN SOA ns hostmaster 1 3600 600 86400 60
@ 3600 IN NS ns
ns 3600 IN A 192.0.2.1
www 300 IN A 192.0.2.80
"""


class Reader:
    """Somebody who reads the page, and has what it asks for."""

    def __init__(self, network: Network, programs: dict[str, str]) -> None:
        """`programs`: by host, the folder of a `gslb` that starts faster."""
        self.programs = programs
        self.network, self.folder, self.records = network, network.folder, [PARENT]
        for host in ADDRESSES:
            (self.folder / host / "regions").mkdir(parents=True)
        self.balancers = {
            "nginx": (
                "fra",
                reference_proxies.nginx_of(
                    self.folder / "fra", "server { listen 80; return 200 fra; }"
                ),
            ),
            "haproxy": ("nyc", ["haproxy", "-db", "-f", str(self.folder / "nyc/haproxy.cfg")]),
        }
        (self.folder / "nyc/haproxy.cfg").write_text(
            "defaults\n  mode http\n  timeout client 5s\n  timeout connect 5s\n  timeout server 5s\n"
            "frontend web\n  bind :80\n  http-request return status 200 content-type text/plain string nyc\n"
        )
        for service in self.balancers:
            self.systemctl("start", service)
        self.publish(PARENT)

    def systemctl(self, action: str, service: str) -> None:
        host, command = self.balancers[service]
        if action == "start":
            self.network.start(service, host, *command)
        else:
            self.network.stop(service)

    def publish(self, zone: str) -> None:
        """Serves this parent zone; resolvers know nothing yet."""
        self.serve(
            "provider", *nsd(self.folder / "provider", ADDRESSES["provider"], {"example.com": zone})
        )
        for host in PLACES:
            stubs = {"example.com": ADDRESSES["provider"]}
            self.serve(host, *unbound(self.folder / host / "unbound", ADDRESSES[host], stubs))

    def serve(self, host: str, *command: str) -> None:
        if host in self.network.running:
            self.network.stop(host)
        self.network.start(host, host, *command)

    def enter(self, records: str) -> None:
        """Adds records to the parent zone, in the place of others at their names."""
        new = [line for line in records.splitlines() if line and not line.startswith(";")]
        owners = {line.split()[0].removesuffix(".example.com.") for line in new}
        kept = [line for line in self.records[-1].splitlines() if line.split()[0] not in owners]
        self.records.append("\n".join([*kept, *new, ""]))
        self.publish(self.records[-1])

    def read(self, page: str) -> None:
        """Does all that the page says, in its order."""
        for kind, text in BLOCK.findall(page.replace("\\\n", "")):
            if kind == "yaml":
                (self.folder / "edge-1" / text.split()[1]).write_text(text)
            else:
                host = ""
                for part in re.split(r"^(?=\$ |# on )", text, flags=re.MULTILINE):
                    if part.startswith("# on "):
                        host, _, later = part.removeprefix("# on ").strip().partition(", ")
                        if later:
                            self.publish(self.records[-2])
                    elif part:
                        command, *shown = part.removeprefix("$ ").splitlines()
                        self.run(host, command, shown)

    def run(self, host: str, command: str, shown: list[str]) -> None:
        words = shlex.split(command)
        match words:
            case ["gslb", "edge", *_]:
                env = constants_environment(NO_PREFIX_TABLES)
                self.network.start(
                    host, host, sys.executable, "-m", *words, folder=self.folder / host, env=env
                )
            case ["scp", *_, source, target]:
                there = self.folder / target.partition(":")[0]
                subprocess.run(["cp", "-r", self.folder / host / source, there], check=True)
            case ["systemctl", action, service]:
                self.systemctl(action, service)
            case _:
                output = self.shows(host, command, shown)
                if words[:3] == ["gslb", "zone", "delegation"] and "--verify" not in words:
                    self.enter(output)

    def shows(self, host: str, command: str, shown: list[str]) -> str:
        """Runs a command, again and again until it prints what the page shows. Returns what it prints."""
        last = ["", ""]
        script = command
        # this one needs the resolver of its host
        if host in self.programs and "--verify" not in command:
            script = f"PATH={self.programs[host]}:$PATH\n{script}"

        def succeeds() -> bool:
            ended = self.network.run(host, "bash", "-c", script, folder=self.folder / host)
            last[:] = ended.stdout, ended.stderr
            output = " ".join(ended.stdout.split())  # at any width
            wanted = [" ".join(line.split()) for line in shown]
            return ended.returncode == 0 and all(one in output for one in wanted)

        try:
            until(succeeds, SHOWN_S, f"{command} on {host} shows {shown}")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{last[0]}\n{last[1]}") from None
        return last[0]


@pytest.fixture
def reader(tmp_path) -> Iterator[Reader]:
    resolvers = {host: ADDRESSES[host if host in PLACES else PLACES[0]] for host in ADDRESSES}
    with Network(tmp_path, ADDRESSES, resolvers) as network, contextlib.ExitStack() as stack:
        programs = {
            host: stack.enter_context(forked_gslb(network.namespace(host)))
            for host in ("edge-1", "edge-2")
        }
        try:
            yield Reader(network, programs)
        except BaseException:
            print(network.logs())
            raise


def test_steps_of_the_start_page_work_as_documented(reader):
    page = (ROOT / "docs/tutorials/start.md").read_text()
    for old, new in SOONER.items():
        page = page.replace(old, new, 1)
    reader.read(page)

"""The hosts of the reference deployment, the Internet around them, and its faults. tutorial.py installs gslb."""

import contextlib
import itertools
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from tests.lab.deployment import application
from tests.lab.deployment.sites import ROUND_TRIPS_MS, Site
from tests.support.clusters.sandbox import ROOT, until
from tests.support.dns.reference_dns import nsd, unbound
from tests.support.hosts.lossy_switch import Link
from tests.support.hosts.network import PATH, Network, inside, ip
from tests.support.hosts.systemd_hosts import SystemdHosts
from tests.support.tls.pebble import Pebble

DOMAIN = "app.example.com"
LAPTOP = "laptop"  # the operator's, near the first site
PROVIDER = "provider"  # the parent zone and the certificate authority, near the last site
CA_RESOLVER = "ca-resolver"  # as at a real authority, it doesn't share a cache with the edges
MONITOR = "monitor"  # reaches all hosts without delay or loss, so that its measurements are exact
ADDRESSES = {
    LAPTOP: "141.20.0.10",
    PROVIDER: "192.0.2.1",
    CA_RESOLVER: "192.0.2.2",
    MONITOR: "192.0.2.3",
}
PARENT_ZONE = f"""$ORIGIN example.com.
@ 3600 IN SOA ns hostmaster 1 3600 600 86400 60
@ 3600 IN NS ns
ns 3600 IN A {ADDRESSES[PROVIDER]}
"""
# The faults of a router, as expressions of nftables. A host still reaches its own addresses.
FIREWALL_RULES = {
    "https": "iifname eth0 tcp dport 443",
    "ipv6": "iifname eth0 meta nfproto ipv6 meta l4proto { tcp, udp } th dport < 1024",
    # The host's own probes fail, too. With two hosts, nobody can tell which one is at fault.
    "all-ipv6": "meta nfproto ipv6",
}
JITTER = 0.05  # of the delay
COMMAND_S = 600.0
# An order fails if the CA asks an edge while that is starting. The next one follows after a minute.
WAIT_S = 240.0
# The resolvers must not remember the NXDOMAIN of that edge for longer.
RESOLVER_OPTIONS = "  cache-max-negative-ttl: 1"
# The resolver of a site passes on the subnet of a query that has one, as clients.py sends them.
SUBNET_OPTIONS = """
  module-config: "subnetcache iterator"
  client-subnet-always-forward: yes"""
# Pebble waits only 2 s for a lookup. To skip a silent edge in that time, its resolver has no distance, and these.
CA_RESOLVER_OPTIONS = "\n  unknown-server-time-limit: 50\n  qname-minimisation: no"


def log(text: str) -> None:
    """Prints progress with the time of day, as the journals have it."""
    print(f"{time.strftime('%H:%M:%S')} {text}", flush=True)


class PlainHosts:
    """Hosts without systemd, whose programs are started as docs/howto/init.md describes."""

    def __init__(self, network: Network, cluster: Path, trusted: Path) -> None:
        self._network = network
        self._cluster = cluster
        self._trusted = trusted

    def power_on(self, host: str) -> None:
        folder = self._network.folder / f"{host}-files"
        if not folder.exists():
            export = [sys.executable, "-m", "gslb", "hosts", "export", host, folder]
            subprocess.run(export, cwd=self._cluster, check=True)
        role = "region"
        if (folder / "redis.conf").exists():
            role = "edge"
            self._network.start(f"{host}.redis", host, "redis-server", "redis.conf", folder=folder)
        command = ["gslb", role, "--name", host, "--config", "."]
        # By default, all hosts would share one.
        command += ["--state-directory", str(self._network.folder / f"{host}-state")]
        environment = {"SSL_CERT_FILE": str(self._trusted)}
        self._network.start(f"{host}.node", host, *command, folder=folder, env=environment)

    def power_off(self, host: str) -> None:
        for name in list(self._network.running):
            if name.startswith(f"{host}."):
                self._network.stop(name)


class Deployment:
    """`with deployment.running(): deployment.run("gslb --version")`

    The settings are those that `gslb init` writes, except that certificates come from Pebble. `Reader.describe` also
    sets two workers, so that results don't depend on the cores of this machine. To save time, `--short` and
    `primary` turn the canary off.
    """

    def __init__(
        self,
        folder: Path,
        sites: Sequence[Site],
        *,
        round_trip_ms: int | None = None,
        has_systemd: bool = True,
        dual_stack: bool = False,
        source: Path = ROOT,
        memory_bytes: int | None = None,
    ) -> None:
        """`round_trip_ms` replaces the real distances between all sites. `memory_bytes` limits each host.

        The laptop and the hosts with systemd begin with the gslb of the checkout `source`.
        """
        self.source = source
        self.laptop_source = source
        self.folder = folder
        self.sites = sites
        self.has_systemd = has_systemd
        self.dual_stack = dual_stack
        self.is_small = memory_bytes is not None
        self.home = folder / "home"
        self.cluster = self.home / "my-cluster"
        self.working_directory = self.home
        self.nodes = [host for site in sites for host in site.hosts]
        self.powered_off: set[Site] = set()
        self.delegation = ""  # the records in the parent zone
        self._hosts_off: set[str] = set()
        self._trusted = folder / "trusted.pem"
        self._round_trip_ms = round_trip_ms
        self._loss = 0.0
        self._cuts: list[set[Site]] = []

        addresses = dict(ADDRESSES)
        resolvers = {LAPTOP: ADDRESSES[LAPTOP]}
        self._site_of = {LAPTOP: sites[0], PROVIDER: sites[-1]}
        for site in sites:
            addresses[site.edge] = site.edge_address
            addresses |= site.region_hosts
            addresses[site.client] = site.client_address
            for host in (*site.hosts, site.client):
                resolvers[host] = site.client_address
                self._site_of[host] = site
        self.network = Network(
            folder, addresses, resolvers, lossy=True, behind_nat=self.nodes, dual_stack=dual_stack
        )

        self.hosts: SystemdHosts | PlainHosts
        if has_systemd:
            self.hosts = SystemdHosts(self.network, self.nodes, self._trusted, source, memory_bytes)
        else:
            self.hosts = PlainHosts(self.network, self.cluster, self._trusted)
        self.pebble = Pebble(folder, (ADDRESSES[CA_RESOLVER], 53), address=ADDRESSES[PROVIDER])

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Provides what the tutorial expects: hosts, resolvers and a certificate authority."""
        self.home.mkdir()
        with self.network, contextlib.ExitStack() as stack:
            self.network.disable_hairpinning(self.sites[-1].edge)
            self._update_links()
            self._start_resolver(LAPTOP, RESOLVER_OPTIONS)
            for site in self.sites:
                self._start_resolver(site.client, RESOLVER_OPTIONS + SUBNET_OPTIONS)
                route = ("route", "add", "local", str(site.client_networks), "dev", "lo")
                ip("-n", self.network.namespace(site.client), *route)
            self._start_resolver(CA_RESOLVER, RESOLVER_OPTIONS + CA_RESOLVER_OPTIONS)
            with inside(self.network.namespace(PROVIDER)):
                stack.enter_context(self.pebble)
                until(lambda: bool(self.pebble.manage("/roots/0")), WAIT_S, "Pebble has started")
                root = self.pebble.manage("/roots/0")
            (self.folder / "root.pem").write_text(root)
            self._trusted.write_text(self.pebble.ca.read_text() + root)
            if self.has_systemd:
                stack.enter_context(self.hosts)
            yield

    def _start_resolver(self, host: str, options: str) -> None:
        stubs = {"example.com": ADDRESSES[PROVIDER]}
        command = unbound(self.folder / host, self.network.addresses[host], stubs, options)
        self.network.start(f"{host}.unbound", host, *command)

    def delegate(self, records: str) -> None:
        """Serves the parent zone with these records."""
        if self.delegation:
            self.network.stop("nsd")
        self.delegation = records
        zones = {"example.com": PARENT_ZONE + records}
        self.network.start("nsd", PROVIDER, *nsd(self.folder / "nsd", ADDRESSES[PROVIDER], zones))
        self.wait_for(f"dig @{ADDRESSES[PROVIDER]} example.com SOA", ["hostmaster"])

    def expire_caches(self) -> None:
        """All resolvers forget what they know, as after the TTL of a delegation."""
        for name, process in self.network.running.items():
            if name.endswith(".unbound"):
                process.send_signal(signal.SIGHUP)

    def start_application(self, site: Site) -> None:
        """Starts application.py in a region. It has no unit, so it doesn't start at boot."""
        self.set_application_fault(site)
        command = [sys.executable, application.__file__, site.city, str(self._fault_file(site))]
        for host in site.region_hosts:
            self.network.start(f"{host}.www", host, *command)

    def replace_tutorial_servers(self) -> None:
        """Starts application.py wherever the tutorial's web server still runs, which has no limit or faults."""
        listener = f"ss -Hltnp sport = :{application.PORT} | grep -oP 'pid=\\K[0-9]+'"
        for site in self.sites:
            if site in self.powered_off or f"{site.region_host}.www" in self.network.running:
                continue
            for host in site.region_hosts:
                self.run(f"{listener} | xargs -r kill", host=host)
            self.start_application(site)
            for host in site.region_hosts:
                self.wait_for(f"curl -s 127.0.0.1:{application.PORT}", [site.city], host=host)

    def set_application_fault(
        self, site: Site, delay_s: float = 0, error_percent: float = 0
    ) -> None:
        """Makes the application answer its clients late or with 500, but not its checks. The defaults repair it."""
        new = self._fault_file(site).with_suffix(".new")
        new.write_text(f"{delay_s} {error_percent}")
        new.replace(self._fault_file(site))  # so that no request sees an empty file

    def _fault_file(self, site: Site) -> Path:
        return self.folder / f"{site.name}.fault"

    # Commands

    def shell(self, host: str) -> list[str]:
        """The program that runs its next argument as a shell command on a host."""
        path = PATH
        if self.has_systemd:
            if host in self.nodes:
                return [str(self.hosts.programs / "ssh"), self.network.addresses[host]]
            path = f"{self.hosts.programs}:{PATH}"
        command = ["ip", "netns", "exec", self.network.namespace(host)]
        # The empty environment keeps this machine's proxy settings away from curl.
        command += ["env", "--ignore-environment", f"--chdir={self.working_directory}"]
        command += [f"PATH={path}", f"HOME={self.home}", f"CURL_CA_BUNDLE={self._trusted}"]
        command += [f"SSL_CERT_FILE={self._trusted}", f"PYTHONPATH={self.laptop_source}"]
        return [*command, "LANG=C.UTF-8", "TERM=xterm", "COLUMNS=10000", "bash", "-c"]

    def run(
        self,
        command: str,
        shown: Sequence[str] = (),
        *,
        host: str = LAPTOP,
        exit_codes: Collection[int] = (0,),
    ) -> str:
        """Returns the output of a command. It must have the lines `shown`, in which "…" is any text."""
        result = subprocess.run(
            [*self.shell(host), command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_S,
            check=False,
        )
        subject = f"`{command}` on {host}"
        if result.returncode not in exit_codes:
            raise ChildProcessError(f"{subject} exits with {result.returncode}:\n{result.stdout}")
        output = " ".join(result.stdout.split())
        for part in "…".join(shown).split("…"):
            if " ".join(part.split()) not in output:
                raise ChildProcessError(f"{subject} doesn't show {part!r}:\n{result.stdout}")
        return result.stdout

    def wait_for(self, command: str, shown: Sequence[str], *, host: str = LAPTOP) -> None:
        """Repeats a query until it shows these lines."""
        # The status exits with 1 while there is a problem.
        exit_codes = (0, 1) if command.startswith("gslb status") else (0,)

        def succeeds() -> bool:
            self.run(command, shown, host=host, exit_codes=exit_codes)
            return True

        until(succeeds, WAIT_S, f"the output {shlex.join(shown)}")

    # Distances and faults

    def round_trip_ms(self, one: Site, other: Site) -> int:
        if one == other:
            return 0
        if self._round_trip_ms is not None:
            return self._round_trip_ms
        return ROUND_TRIPS_MS[frozenset({one.name, other.name})]

    def set_round_trip(self, round_trip_ms: int) -> None:
        self._round_trip_ms = round_trip_ms
        self._update_links()

    def set_loss(self, percent: float) -> None:
        """Loses this share of the packets between sites, in each direction."""
        self._loss = percent / 100
        self._update_links()

    def cut(self, one: Site, other: Site) -> None:
        self._cuts.append({one, other})
        self._update_links()

    def block(self, site: Site, traffic: str) -> None:
        """Drops one kind of FIREWALL_RULES in front of a region's hosts, in place of any other."""
        for host in site.region_hosts:
            self.network.set_firewall(host, [FIREWALL_RULES[traffic]])

    def heal(self) -> None:
        """Ends all cuts, blocks and the loss."""
        for site in self.sites:
            for host in site.region_hosts:
                self.network.set_firewall(host, [])
        self._cuts.clear()
        self.set_loss(0)

    def power_off(self, site: Site) -> None:
        # The links go first, because the kernel closes the connections of killed processes.
        self.powered_off.add(site)
        self._update_links()
        for host in site.hosts:
            self._power_off_host(host)

    def _power_off_host(self, host: str) -> None:
        self.hosts.power_off(host)
        # The application shares only the network with a host that has systemd.
        for name in list(self.network.running):
            if name.startswith(f"{host}."):
                self.network.stop(name)
        self.network.reset_host(host)

    def power_on(self, site: Site) -> None:
        assert site in self.powered_off, f"{site.name} is already on"
        self.powered_off.remove(site)
        self._update_links()
        for host in site.hosts:
            self.hosts.power_on(host)
        self.start_application(site)

    @contextlib.contextmanager
    def host_off(self, host: str) -> Iterator[None]:
        """A single host is silent during the block, and boots after it."""
        self._hosts_off.add(host)
        self._update_links()
        self._power_off_host(host)
        yield
        self._hosts_off.remove(host)
        self._update_links()
        self.hosts.power_on(host)

    def _update_links(self) -> None:
        pairs = itertools.permutations(self.network.addresses, 2)
        self.network.set_links({pair: self._link(*pair) for pair in pairs})

    def _link(self, source: str, target: str) -> Link:
        if {source, target} & self._hosts_off:
            return Link(loss=1.0)
        for site in self.powered_off:
            if source in site.hosts or target in site.hosts:
                return Link(loss=1.0)
        if {source, target} & {MONITOR, CA_RESOLVER}:
            return Link()
        ends = {self._site_of[source], self._site_of[target]}
        if len(ends) == 1:
            return Link()
        if ends in self._cuts:
            return Link(loss=1.0)
        delay_s = self.round_trip_ms(*ends) / 2 / 1000
        return Link(loss=self._loss, delay_s=delay_s, jitter_s=JITTER * delay_s)

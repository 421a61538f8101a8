"""Hosts in network namespaces on one switch, each with any address: real servers run there on their usual ports."""

import contextlib
import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Self

import pytest

from tests.support.clusters.fork_server import ForkedProcess, join_network
from tests.support.clusters.sandbox import FORK_SERVER, ROOT, until
from tests.support.hosts.lossy_switch import Link
from tests.support.needs import FULL_PATH

PATH = f"{Path(sys.executable).parent}:{FULL_PATH}"

# Each host behind NAT has a router of its own, so all can have the same private addresses.
_PRIVATE_ADDRESS = "10.77.0.5"
_GATEWAY = "10.77.0.1"
_IPV6_GATEWAY = "fe80::1"
# As at AWS, a host also reaches itself at its public address (hairpinning). The router never responds itself.
_NAT_RULES = """
table ip nat {{
    chain inbound {{ type nat hook prerouting priority -100; ip daddr {public} dnat to {private}; }}
    chain outbound {{ type nat hook postrouting priority 100; ip saddr {private} snat to {public}; }}
    chain input {{ type filter hook input priority 0; policy drop; }}
}}
"""


def ipv6_of(ipv4: str) -> str:
    """The second address of a host in a dual-stack network."""
    return str(IPv6Address("2001:db8::") + int(IPv4Address(ipv4)))


def ip(*args: str) -> None:
    subprocess.run(["ip", *args], check=True, capture_output=True)


@contextlib.contextmanager
def inside(namespace: str) -> Iterator[None]:
    """This thread opens its sockets in the network namespace. Starting a program there costs more CPU time."""
    with Path(f"/run/netns/{namespace}").open() as there, Path("/proc/self/ns/net").open() as here:
        join_network(there.fileno())
        try:
            yield
        finally:
            join_network(here.fileno())


def end_group(
    process: subprocess.Popen[bytes] | ForkedProcess, number: signal.Signals = signal.SIGKILL
) -> None:
    """Ends a process group, and waits until only zombies are left: init may take seconds to remove them."""

    def runs(pid: str) -> bool:
        with contextlib.suppress(OSError):
            if os.getpgid(int(pid)) == process.pid:
                status = Path("/proc", pid, "status").read_text()
                return "State:\tZ" not in status or "Threads:\t1\n" not in status
        return False

    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, number)
    process.wait(60)
    until(
        lambda: not any(runs(process.name) for process in Path("/proc").glob("[0-9]*")),
        20,
        "its processes have ended",
    )


class Network:
    """`with Network(folder, {"edge-1": "192.0.2.1"}, resolver="192.0.2.9") as network: network.run("edge-1", "dig")`"""

    def __init__(
        self,
        folder: Path,
        addresses: Mapping[str, str],
        resolvers: Mapping[str, str],
        *,
        lossy: bool = False,
        behind_nat: Collection[str] = (),
        dual_stack: bool = False,
    ) -> None:
        """`resolvers`: by host the address that its /etc/resolv.conf has.

        A `lossy` network has a slower switch, which supports `set_links`. The hosts `behind_nat` have only a private
        address, which a router translates 1:1. With `dual_stack`, each host also has a public IPv6 address.
        """
        self.folder = folder
        self.addresses = addresses
        self.resolvers = resolvers
        self._tag = f"gn{os.getpid()}"
        self._lossy = lossy
        self._behind_nat = behind_nat
        self._dual_stack = dual_stack
        self._switch: subprocess.Popen[bytes] | None = None
        self._namespaces: set[str] = set()
        self.running: dict[str, subprocess.Popen[bytes] | ForkedProcess] = {}

    def __enter__(self) -> Self:
        if os.geteuid() != 0:
            pytest.skip("only root makes network namespaces")
        try:
            self._up()
        except BaseException:
            self.__exit__()
            raise
        return self

    def _up(self) -> None:
        switch = self._add_namespace("switch")
        ports = {host: f"port{number}" for number, host in enumerate(self.addresses)}
        for host, port in ports.items():
            if host in self._behind_nat:
                self._add_router(host, port)
                self._add_private_host(host)
            else:
                self._add_public_host(host, self.addresses[host], port)
                self._add_ipv6(host)
            files = Path(
                "/etc/netns", self.namespace(host)
            )  # `ip netns exec` mounts these over /etc
            files.mkdir(parents=True)
            (files / "resolv.conf").write_text(
                f"nameserver {self.resolvers[host]}\n" if host in self.resolvers else ""
            )
        if self._lossy:
            self._start_lossy_switch(ports)
            return
        ip("-n", switch, "link", "add", "switch", "up", "type", "bridge")
        for port in ports.values():
            ip("-n", switch, "link", "set", port, "master", "switch")

    def _add_namespace(self, host: str) -> str:
        space = self.namespace(host)
        self._namespaces.add(space)
        ip("netns", "add", space)
        ip("-n", space, "link", "set", "lo", "up")
        return space

    def _add_host(self, host: str, prefix: str, uplink: str, port: str) -> None:
        """Makes a namespace whose eth0 is connected to a new `port` in the namespace `uplink`."""
        space = self._add_namespace(host)
        ip("-n", uplink, "link", "add", port, "type", "veth", "peer", "eth0", "netns", space)
        ip("-n", uplink, "link", "set", port, "up")
        ip("-n", space, "addr", "add", prefix, "dev", "eth0")
        ip("-n", space, "link", "set", "eth0", "up")
        if self._lossy:
            # With segmentation offload, the switch would see up to 64 KiB as one frame.
            ip("-n", space, "link", "set", "eth0", "gso_max_segs", "1")

    def _add_public_host(self, host: str, address: str, port: str) -> None:
        self._add_host(host, f"{address}/32", self.namespace("switch"), port)
        ip("-n", self.namespace(host), "route", "add", "default", "dev", "eth0")

    def _add_router(self, host: str, port: str) -> None:
        router = f"{host}-router"
        self._add_public_host(router, self.addresses[host], port)
        rules = _NAT_RULES.format(public=self.addresses[host], private=_PRIVATE_ADDRESS)
        self.run(router, "nft", rules).check_returncode()
        with inside(self.namespace(router)):
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
            # Otherwise, late retransmissions are not translated.
            Path("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal").write_text("1")
            if self._dual_stack:  # IPv6 is routed, and not translated
                Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")
                Path("/proc/sys/net/ipv6/conf/all/proxy_ndp").write_text("1")
                Path("/proc/sys/net/ipv6/conf/eth0/proxy_ndp").write_text("1")
                Path("/proc/sys/net/ipv6/neigh/eth0/proxy_delay").write_text("0")
                ip("-6", "neigh", "add", "proxy", ipv6_of(self.addresses[host]), "dev", "eth0")
                ip("-6", "route", "add", "default", "dev", "eth0")

    def _add_private_host(self, host: str) -> None:
        router = self.namespace(f"{host}-router")
        self._add_host(host, f"{_PRIVATE_ADDRESS}/24", router, "lan")
        ip("-n", router, "addr", "add", f"{_GATEWAY}/24", "dev", "lan")
        ip("-n", self.namespace(host), "route", "add", "default", "via", _GATEWAY)
        if self._dual_stack:
            ip("-n", router, "addr", "add", f"{_IPV6_GATEWAY}/64", "dev", "lan", "nodad")
            ip("-n", router, "route", "add", ipv6_of(self.addresses[host]), "dev", "lan")
        self._add_ipv6(host, "via", _IPV6_GATEWAY)

    def _add_ipv6(self, host: str, *gateway: str) -> None:
        if self._dual_stack:
            space = self.namespace(host)
            ip("-n", space, "addr", "add", ipv6_of(self.addresses[host]), "dev", "eth0", "nodad")
            ip("-n", space, "-6", "route", "add", "default", *gateway, "dev", "eth0")

    def _start_lossy_switch(self, ports: Mapping[str, str]) -> None:
        arguments = [f"{host}={port}" for host, port in ports.items()]
        command = (sys.executable, "-m", "tests.support.hosts.lossy_switch", *arguments)
        self._switch = subprocess.Popen(
            self._command("switch", command),
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,  # for its own share of the CPUs, as nodes have
        )
        self.set_links({})  # waits until it has started

    def __exit__(self, *_: object) -> None:
        for name in list(self.running):
            self.stop(name)
        if self._switch is not None:
            self._switch.communicate(timeout=60)
        for space in self._namespaces:
            subprocess.run(["ip", "netns", "del", space], check=False, capture_output=True)
            shutil.rmtree(Path("/etc/netns", space), ignore_errors=True)

    def set_links(self, links: Mapping[tuple[str, str], Link]) -> None:
        """Changes these links, each from one host to another, at the same moment."""
        assert self._switch is not None, "the network is not lossy"
        rows = [(*hosts, dataclasses.asdict(link)) for hosts, link in links.items()]
        self._switch.stdin.write(json.dumps(rows).encode() + b"\n")
        self._switch.stdin.flush()
        assert self._switch.stdout.readline() == b"\n"

    def set_firewall(self, host: str, dropped: Collection[str]) -> None:
        """Makes the router of a host behind NAT drop the packets that match any of these nftables expressions."""
        chain = "inet firewall forward"
        commands = [
            "add table inet firewall",
            f"add chain {chain} {{ type filter hook forward priority 0; }}",
            f"flush chain {chain}",
            *(f"add rule {chain} {expression} drop" for expression in dropped),
        ]
        self.run(f"{host}-router", "nft", "; ".join(commands)).check_returncode()

    def disable_hairpinning(self, host: str) -> None:
        """Makes the router of a host behind NAT drop what that host sends to its own public address."""
        chain = (
            "chain hairpin { type filter hook forward priority 0; iifname lan oifname lan drop; }"
        )
        self.run(f"{host}-router", "nft", f"table ip nat {{ {chain}; }}").check_returncode()

    def reset_host(self, host: str) -> None:
        """Gives a host behind NAT a new network stack, which knows no connections, as after a reboot."""
        ip("-n", self.namespace(host), "link", "del", "eth0")
        ip("netns", "del", self.namespace(host))
        self._add_private_host(host)

    def namespace(self, host: str) -> str:
        return f"{self._tag}-{host.replace(' ', '-')}"

    def _command(self, host: str, args: tuple[str, ...]) -> list[str]:
        return ["ip", "netns", "exec", self.namespace(host), *args]

    def start(
        self,
        name: str,
        host: str,
        *args: str,
        folder: Path | None = None,
        env: Mapping[str, str] | None = None,
    ) -> None:
        """Starts a server in `folder`, with `env` added to its environment; its output is in `name`.log.

        The fork server starts `python -m gslb`, which then has the resolver of this machine, not that of its host.
        """
        env = {**os.environ, "PATH": PATH, **(env or {})}
        options = {"stdin": subprocess.DEVNULL, "start_new_session": True, "env": env}
        with (self.folder / f"{name}.log").open("ab") as log:
            options |= {"stdout": log, "stderr": log}
            if args[:3] == (sys.executable, "-m", "gslb"):
                with contextlib.chdir(folder or self.folder):
                    self.running[name] = FORK_SERVER.popen(
                        args, network=self.namespace(host), **options
                    )
            else:
                self.running[name] = subprocess.Popen(
                    self._command(host, args), cwd=folder or self.folder, **options
                )

    def stop(self, name: str, number: signal.Signals = signal.SIGKILL) -> None:
        """Ends it and the processes that it started, so that their ports are free."""
        end_group(self.running.pop(name), number)

    def run(
        self, host: str, *args: str, folder: Path | None = None, timeout_s: float = 60
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command in `folder` to its end."""
        return subprocess.run(
            self._command(host, args),
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
            cwd=folder or self.folder,
            env={**os.environ, "PATH": PATH},
        )

    def logs(self) -> str:
        """The last lines of each log, for a test that fails."""
        return "\n".join(
            f"--- {log.name}\n{log.read_text()[-3000:]}"
            for log in sorted(self.folder.glob("*.log"))
        )

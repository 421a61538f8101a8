"""Runs docs/howto/company-network.md with each of its resolvers, in both offices."""

import contextlib
import re
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import dns.rdatatype
import pytest

from tests.support.clusters.sandbox import ROOT, until
from tests.support.dns.reference_dns import nsd, unbound
from tests.support.hosts.network import Network, inside

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("namespaces", "ip", "nsd")]

PAGE = (ROOT / "docs/howto/company-network.md").read_text()
HOSTS = {
    "edge-1": "10.1.0.53",
    "edge-2": "10.2.0.53",
    "dublin": "10.1.0.2",  # the offices' resolvers
    "virginia": "10.2.0.2",
    "client": "10.1.5.5",
    "root": "10.9.0.1",  # stands for all other DNS
    "eu-west": "10.1.0.80",
    "us-east": "10.2.0.80",
    "cloud": "198.18.0.80",  # dnsmasq takes the networks for documentation for private ones
}
REGIONS = {
    "eu-west": "targets: [10.1.0.80]",
    "us-east": "targets: [10.2.0.80]",
    "cloud": "targets: [lb.cloud.test]\nanswer: cname",
    "cloud-default": "targets: [lb.cloud.test]",
}
MORE = f"""\
  plain.apps.example.com: {{regions: [eu-west, us-east]}}
  cname.apps.example.com: {{regions: [cloud]}}
  default.apps.example.com: {{regions: [cloud-default]}}
cluster: company
state: {{directory: state}}
edge: {{workers: 0, dns: {{listen: ["0.0.0.0:53"]}}}}
probe: {{resolvers: [{HOSTS["root"]}]}}
"""
ROOT_ZONE = f"""\
. 60 IN SOA root.test. hostmaster.test. 1 3600 600 86400 60
. 60 IN NS root.test.
root.test. 60 IN A {HOSTS["root"]}
lb.cloud.test. 60 IN A 198.18.0.80
"""
# Any key: the zone is validated unless the recipe exempts it, and would then fail.
ANCHOR = f"example.com. DS 1 13 2 {'0' * 64}"


def block(heading: str) -> str:
    return re.search(rf"(?s)# {heading}\n.*?```\w+\n(.*?)```", PAGE)[1]


def with_unbound(folder: Path, address: str) -> tuple[str, ...]:
    strict = f"""  module-config: "validator iterator"
  trust-anchor: "{ANCHOR}"
  private-address: 10.0.0.0/8
  local-zone: test nodefault
"""
    return unbound(folder, address, {".": HOSTS["root"]}, strict + block("unbound"))


def with_bind(folder: Path, address: str) -> tuple[str, ...]:
    (folder / "hints").write_text(f". 60 NS root.test.\nroot.test. 60 A {HOSTS['root']}\n")
    (folder / "named.conf").write_text(f"""
options {{
    directory "{folder}"; pid-file none; session-keyfile none; listen-on {{ {address}; }};
    allow-recursion {{ any; }}; dnssec-validation yes; {re.search("`(validate-except.*?)`", PAGE)[1]}
}};
controls {{ }};
trust-anchors {{ example.com. static-ds 1 13 2 "{"0" * 64}"; }};
zone "." {{ type hint; file "hints"; }};
{block("BIND")}""")
    return "named", "-g", "-4", "-n", "1", "-c", f"{folder}/named.conf"


def with_dnsmasq(folder: Path, _address: str) -> tuple[str, ...]:
    usual = f"no-resolv\nserver={HOSTS['root']}\nstop-dns-rebind\n"
    (folder / "dnsmasq.conf").write_text(usual + block("dnsmasq"))
    return "dnsmasq", "--no-daemon", f"--conf-file={folder}/dnsmasq.conf"


def with_coredns(folder: Path, _address: str) -> tuple[str, ...]:
    (folder / "Corefile").write_text(f". {{\n forward . {HOSTS['root']}\n}}\n{block('CoreDNS')}")
    return "coredns", "-conf", f"{folder}/Corefile"


def ask(network: Network, server: str, name: str) -> dict[str, str]:
    """The first record of each type in the answer, once the server gives one."""
    query = dns.message.make_query(name, "A")
    records = {}

    def answers() -> bool:
        with (
            inside(network.namespace("client")),
            contextlib.suppress(dns.exception.Timeout, OSError),
        ):
            for rrset in dns.query.udp(query, HOSTS[server], 0.5).answer:
                records[dns.rdatatype.to_text(rrset.rdtype)] = str(rrset[0])
        return bool(records)

    until(answers, 30, f"{server} answers for {name}")
    return records


@pytest.fixture(scope="module")
def network(tmp_path_factory) -> Iterator[Network]:
    folder = tmp_path_factory.mktemp("company")
    (folder / "config").mkdir()
    (folder / "config/gslb.yaml").write_text(block("Steer clients in a company network") + MORE)
    for number, (name, targets) in enumerate(REGIONS.items()):
        (folder / f"config/{name}.yaml").write_text(
            f"region: {name}\nlocation: {{latitude: 50, longitude: {-20 * number}}}\n{targets}\n"
            f"url: http://{name}.test\ncheck: {{type: tcp}}\n"
        )
    with Network(folder, HOSTS, {}) as network, contextlib.ExitStack() as listeners:
        for host in ("eu-west", "us-east", "cloud"):
            with inside(network.namespace(host)):
                listeners.enter_context(socket.create_server((HOSTS[host], 80), backlog=4096))
        try:
            network.start("root", "root", *nsd(folder / "root", HOSTS["root"], {".": ROOT_ZONE}))
            ask(network, "root", "lb.cloud.test")
            for edge in ("edge-1", "edge-2"):
                words = "edge", "--name", edge, "--config", "config", "--state-directory", edge
                network.start(edge, edge, sys.executable, "-m", "gslb", *words)
            for edge in ("edge-1", "edge-2"):
                ask(network, edge, "default.apps.example.com")
            yield network
        finally:
            print(network.logs())


@pytest.mark.parametrize(
    ("resolver", "follows_cnames"),
    [
        pytest.param(with_unbound, True, marks=pytest.mark.needs("unbound")),
        pytest.param(with_bind, True, marks=pytest.mark.needs("named")),
        pytest.param(with_dnsmasq, False, marks=pytest.mark.needs("dnsmasq")),
        pytest.param(with_coredns, False, marks=pytest.mark.needs("coredns")),
    ],
)
def test_each_office_gets_its_region(resolver, follows_cnames, network, tmp_path):
    for office, address in (("dublin", "10.1.0.80"), ("virginia", "10.2.0.80")):
        if office in network.running:
            network.stop(office)
        (tmp_path / office).mkdir()
        network.start(office, office, *resolver(tmp_path / office, HOSTS[office]))

        # The client is in Dublin, but the resolver's address decides.
        assert ask(network, office, "wiki.apps.example.com") == {"A": address}
        assert ask(network, office, "plain.apps.example.com") == {"A": "10.1.0.80"}

    assert ask(network, "dublin", "lb.cloud.test") == {"A": "198.18.0.80"}
    assert ask(network, "dublin", "default.apps.example.com") == {"A": "198.18.0.80"}
    target = {"A": "198.18.0.80"} if follows_cnames else {}
    assert ask(network, "dublin", "cname.apps.example.com") == {"CNAME": "lb.cloud.test.", **target}

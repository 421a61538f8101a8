"""Two real edges without Redis, a secondary, a signed root zone and real resolvers, each on a host of its own."""

import base64
import contextlib
import itertools
import json
import secrets
import subprocess
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import dns.dnssec
import dns.exception
import dns.flags
import dns.message
import dns.query
import dns.rdata

from gslb.admin.operators import V1, fingerprint
from gslb.cli.keys import generate_key_pair
from gslb.control.failback.witness_answers import decrypt, read_summary
from gslb.edge.dns.witness_queries import WitnessQuery, encode_label, witness_keys
from gslb.edge.dns.zone_builder import wire_name
from gslb.runtime.context import OPERATOR
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from tests.support.clusters.constants import NO_PREFIX_TABLES, constants_environment
from tests.support.clusters.sandbox import until
from tests.support.dns.reference_dns import bind_resolver, knot_resolver, nsd, unbound
from tests.support.hosts.network import Network, inside

PROGRAMS = ("nsd", "unbound", "named", "kresd", "ldns-keygen", "ldns-signzone", "ip", "nft", "curl")
# Not example.com, which some resolvers may answer themselves (RFC 6761).
ZONE = "shop.gslb-example"
EDGES = ("edge-1", "edge-2")
HOSTS = {
    "root": "192.0.2.1",
    "client": "192.0.2.2",
    "secondary": "192.0.2.3",
    "edge-1": "198.51.100.1",
    "edge-2": "198.51.100.2",
}
CLUSTER_KEY = "k" * 64
ADMIN_URL = "http://127.0.0.1:9470"
TOKEN = "gslb_witness-operator"
ROOT = f"""$TTL 3600
@ SOA ns.root. hostmaster.root. 1 3600 600 86400 60
@ NS ns.root.
ns.root. A {HOSTS["root"]}
"""
SECONDARY = f"""zone:
  name: {ZONE}
  allow-notify: 198.51.100.0/24 NOKEY
  request-xfr: AXFR {HOSTS["edge-1"]} NOKEY
  request-xfr: AXFR {HOSTS["edge-2"]} NOKEY
"""
# Strict QNAME minimisation, serve-stale and a minimum TTL. Unbound also varies the case, and `small` needs TCP.
OPTIONS = {
    "unbound": "",
    "unbound-strict": """  qname-minimisation-strict: yes
  serve-expired: yes
  cache-min-ttl: 90
  use-caps-for-id: yes
  harden-referral-path: yes
  aggressive-nsec: yes
""",
    "unbound-plain": "  qname-minimisation: no\n",
    "bind": "",
    "bind-strict": """qname-minimization strict; min-cache-ttl 90; min-ncache-ttl 90;
  stale-cache-enable yes; stale-answer-enable yes; stale-answer-client-timeout 0;""",
    "bind-small": "edns-udp-size 512; max-udp-size 512;",
    "knot": "",
    "knot-strict": "modules.load('serve_stale < cache')\ncache.min_ttl(90)",
}


def origin_of(edge: str) -> str:
    return f"gslb-witness-{edge}.{ZONE}"


class WitnessNetwork:
    """`resolvers` has the key in OPTIONS for each host. The edges list those in `listed`."""

    def __init__(self, folder: Path, resolvers: Mapping[str, str], listed: tuple[str, ...]) -> None:
        self._folder = folder
        self._resolvers = resolvers
        self._listed = listed
        self.addresses = HOSTS | {name: f"203.0.113.{at}" for at, name in enumerate(resolvers, 1)}
        self.network = Network(folder, self.addresses, {})
        self._pairs = {edge: generate_key_pair() for edge in EDGES}
        public = {edge: frozenset({base64.b64decode(self._pairs[edge].public)}) for edge in EDGES}
        self._signer = Signer("lab")
        self._signer.configure([CLUSTER_KEY], required=True, senders=Senders(keys=public))
        self._session = secrets.token_bytes(4)
        self._numbers = itertools.count()

    @contextlib.contextmanager
    def running(self, name_servers: tuple[str, ...] = (*EDGES, "secondary")) -> Iterator[None]:
        """`name_servers` are the hosts to which the root delegates."""
        self._write_configuration()
        root, anchor = self._sign_root(name_servers)
        with self.network as network:
            try:
                network.start(
                    "root", "root", *nsd(self._folder / "root", HOSTS["root"], {".": root})
                )
                for edge in EDGES:
                    self.start_edge(edge)
                for edge in EDGES:
                    self.wait_for(edge)
                secondary = nsd(self._folder / "secondary", HOSTS["secondary"], {}, SECONDARY)
                network.start("secondary", "secondary", *secondary)
                self.wait_for("secondary")
                for host, kind in self._resolvers.items():
                    network.start(host, host, *self._resolver(host, kind, anchor))
                for host in self._resolvers:
                    assert self.wait_for(host).flags & dns.flags.AD, f"{host} doesn't validate"
                yield
            finally:
                print(network.logs())

    def _write_configuration(self) -> None:
        config = self._folder / "config"
        config.mkdir()
        servers = {"ns1": "edge-1", "ns2": "edge-2", "other": "secondary"}
        zone = {
            "dnssec": True,
            "nameservers": {name: [HOSTS[host]] for name, host in servers.items()},
            "secondaries": [{"addresses": [HOSTS["secondary"]], "notify": [HOSTS["secondary"]]}],
        }
        cluster = {
            "cluster": "lab",
            "geo": {"database": None},
            "edge": {"workers": 1, "dns": {"listen": ["0.0.0.0:53"]}},
            "edges": {edge: {} for edge in EDGES},
            "probe": {"witnesses": [self.addresses[host] for host in self._listed]},
            "secrets": {"cluster": {"file": "cluster.key"}, "node": {"env": "NODE_KEY"}},
            "node_keys": {edge: pair.public for edge, pair in self._pairs.items()},
            "zones": {ZONE: zone},
            "services": {f"*.{ZONE}": {"regions": ["eu", "us"], "failback": "manual"}},
        }
        (config / "gslb.yaml").write_text(json.dumps(cluster, indent=1))
        (config / "cluster.key").write_text(CLUSTER_KEY)
        # Both regions are up, as long as the secondary and the root accept connections.
        for region, host in {"eu": "root", "us": "secondary"}.items():
            (config / f"{region}.yaml").write_text(
                f"region: {region}\nlocation: {{latitude: 50, longitude: 0}}\n"
                f"targets: [{HOSTS[host]}]\nurl: http://{HOSTS[host]}:53\ncheck: {{type: tcp}}\n"
            )

    def _sign_root(self, name_servers: tuple[str, ...]) -> tuple[str, str]:
        """Return the signed root zone, and the data of its key."""
        self._run(sys.executable, "-m", "gslb", "dnssec", "init", ZONE, "--config", "config")
        ring = json.loads((self._folder / f"config/dnssec/{ZONE}.json").read_text())
        wire = base64.b64decode(ring["keys"][0]["data"])
        key = dns.rdata.from_wire("IN", "DNSKEY", wire, 0, len(wire))
        labels = {"edge-1": "ns1", "edge-2": "ns2", "secondary": "other"}
        records = [f"{ZONE}. DS {dns.dnssec.make_ds(f'{ZONE}.', key, 'SHA256')}"]
        for host in name_servers:
            name = f"{labels[host]}.{ZONE}."
            records += f"{ZONE}. NS {name}", f"{name} A {HOSTS[host]}"
        (self._folder / "root.zone").write_text(ROOT + "\n".join(records) + "\n")
        name = self._run("ldns-keygen", "-k", "-a", "ECDSAP256SHA256", ".").strip()
        self._run("ldns-signzone", "-i", "20200101", "-o", ".", "root.zone", name)
        anchor = (self._folder / f"{name}.key").read_text().partition(";")[0].partition("DNSKEY")[2]
        return (self._folder / "root.zone.signed").read_text(), anchor.strip()

    def _run(self, *command: str) -> str:
        return subprocess.check_output(command, cwd=self._folder, text=True)

    def _resolver(self, host: str, kind: str, anchor: str) -> tuple[str, ...]:
        folder, address = self._folder / host, self.addresses[host]
        if kind.startswith("unbound"):
            more = f'  module-config: "validator iterator"\n  trust-anchor: ". DNSKEY {anchor}"\n'
            return unbound(folder, address, {".": HOSTS["root"]}, more + OPTIONS[kind])
        program = bind_resolver if kind.startswith("bind") else knot_resolver
        return program(folder, address, HOSTS["root"], anchor, OPTIONS[kind])

    def start_edge(self, edge: str) -> None:
        words = "edge", "--name", edge, "--config", "config", "--state-directory", f"state-{edge}"
        env = constants_environment(NO_PREFIX_TABLES) | {
            "NODE_KEY": self._pairs[edge].private,
            OPERATOR: f"operator {fingerprint(TOKEN)}",
        }
        self.network.start(edge, edge, sys.executable, "-m", "gslb", *words, env=env)

    def gslb(self, edge: str, *words: str) -> None:
        """Run a command on the host of an edge."""
        command = sys.executable, "-m", "gslb", *words, "--node", ADMIN_URL
        ended = self.network.run(edge, "env", f"GSLB_ADMIN_TOKEN={TOKEN}", *command)
        assert ended.returncode == 0, ended.stdout + ended.stderr

    def overrides_at(self, edge: str) -> list[str]:
        """Return the targets of an edge's overrides."""
        command = "curl", "-s", "-H", f"Authorization: Bearer {TOKEN}", f"{ADMIN_URL}{V1}/status"
        status = json.loads(self.network.run(edge, *command).stdout)
        return [one["target"] for one in status["overrides"]]

    def exchange(self, host: str, name: str, kind: str, timeout_s: float) -> dns.message.Message:
        query = dns.message.make_query(name, kind, want_dnssec=True, payload=1232)
        with inside(self.network.namespace("client")):
            return dns.query.udp_with_fallback(query, self.addresses[host], timeout_s)[0]

    def wait_for(self, host: str) -> dns.message.Message:
        """Wait until a host has the zone's SOA record, and return its response."""
        responses = []

        def has_answered() -> bool:
            with contextlib.suppress(dns.exception.Timeout):
                responses.append(self.exchange(host, ZONE, "SOA", 1))
            return bool(responses and responses[-1].answer)

        until(has_answered, 60, f"{host} answers")
        return responses[-1]

    def reaches(self, resolver: str, edge: str, timeout_s: float = 4.0) -> bool:
        """Ask as an edge does. An answer that isn't fresh, or not from this edge, raises Rejected."""
        query = WitnessQuery(len(EDGES), self._session, next(self._numbers), secrets.token_bytes(8))
        [key] = witness_keys("lab", [CLUSTER_KEY])
        name = f"{encode_label(query, wire_name(origin_of(edge)), key)}.{origin_of(edge)}"
        try:
            response = self.exchange(resolver, name, "TXT", timeout_s)
        except dns.exception.Timeout:
            return False
        for rrset in response.answer:
            read_summary(decrypt(b"".join(rrset[0].strings), query, key), edge, query, self._signer)
        return bool(response.answer)

    @contextlib.contextmanager
    def cut_off(self, edge: str, *peers: str) -> Iterator[None]:
        """Drop the packets between an edge and these hosts, or all others."""
        table = f"cut{secrets.token_hex(4)}"
        sources = ", ".join(self.addresses[host] for host in peers or self.addresses)
        chains = (
            f"chain i {{ type filter hook input priority 0; ip saddr {{ {sources} }} drop; }}; "
            f"chain o {{ type filter hook output priority 0; ip daddr {{ {sources} }} drop; }};"
        )
        self.network.run(edge, "nft", f"table ip {table} {{ {chains} }}").check_returncode()
        try:
            yield
        finally:
            self.network.run(edge, "nft", f"delete table ip {table}").check_returncode()

"""`gslb zone delegation` before real servers: NSD has the parent zone, unbound resolves, two edges have ours.

Each problem that the command can find is made once: in the parent zone, or by a third server in the place of edge-2.
"""

import contextlib
import json
import re
import sys
from collections.abc import Iterator

import dns.asyncquery
import dns.asyncresolver
import dns.exception
import dns.message
import dns.query
import pytest
from click.testing import CliRunner, Result

from gslb.cli.main import cli
from tests.support.clusters.sandbox import ROOT, until
from tests.support.config.sample_files import whole_sample
from tests.support.dns.reference_dns import knot, nsd, unbound
from tests.support.geo.small_geo import small_geo
from tests.support.hosts.network import Network, inside

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("nsd", "unbound", "dig", "ip", "namespaces"),
]

ADDRESSES = {
    "parent": "192.0.2.1",
    "resolver": "192.0.2.2",
    "operator": "192.0.2.3",
    "edge-1": "192.0.2.53",
    "edge-2": "198.51.100.53",
    "faulty": "203.0.113.53",
}
ZONE = "gslb.example.com"
CLUSTER = f"""
cluster: delegation
state: {{directory: state}}
geo: {{database: null}}
edge: {{workers: 0, dns: {{listen: ["0.0.0.0:53"]}}}}
zones:
  {ZONE}:
    nameservers: {{ns1: [192.0.2.53], ns2: [198.51.100.53]}}
services:
  www.{ZONE}: {{regions: [eu-west, us-east], aliases: [www.example.com]}}
"""
PARENT = """$ORIGIN example.com.
@ 3600 IN SOA ns hostmaster 1 3600 600 86400 60
@ 3600 IN NS ns
ns 3600 IN A 192.0.2.1
"""


class Delegated:
    """The network, and what the tests change in it."""

    def __init__(self, network: Network) -> None:
        self.network, self.folder, self.served = network, network.folder, ""
        self.configure("regions", CLUSTER)
        self.configure("faulty", CLUSTER.replace(ADDRESSES["edge-2"], ADDRESSES["faulty"]))
        self.records = self.gslb(ZONE).stdout

    def configure(self, name: str, cluster: str) -> None:
        (self.folder / name).mkdir()
        for file in (ROOT / "regions").glob("*.yaml"):
            (self.folder / name / file.name).write_text(whole_sample(file))
        (self.folder / name / "gslb.yaml").write_text(cluster)

    def gslb(self, *words: str, config: str = "regions") -> Result:
        """The command, in this process."""
        with inside(self.network.namespace("operator")):
            return CliRunner().invoke(
                cli, ["zone", "delegation", *words, "--config", str(self.folder / config)]
            )

    def parent(self, records: str) -> None:
        """Starts the parent zone's server anew with these records in the zone, unless it has them."""
        if records == self.served:
            return
        self.served = records
        command = nsd(
            self.folder / "parent", ADDRESSES["parent"], {"example.com": f"{PARENT}{records}\n"}
        )
        self.start("parent", *command)

    def resolver(self) -> None:
        stubs = {"example.com": ADDRESSES["parent"]}
        self.start("resolver", *unbound(self.folder / "resolver", ADDRESSES["resolver"], stubs))

    def edge(self, host: str, config: str = "regions") -> None:
        # a restart could refuse other files than those that were in use
        state = f"state-{host}-{config}"
        words = "edge", "--name", host, "--config", config, "--state-directory", state
        self.start(host, sys.executable, "-m", "gslb", *words)

    def start(self, host: str, *command: str) -> None:
        """Runs a server, instead of the one before, and waits until it answers whatever it is."""
        if host in self.network.running:
            self.network.stop(host)
        self.network.start(host, host, *command)
        query = dns.message.make_query("version.bind", "TXT", "CH")

        def answers() -> bool:
            with inside(self.network.namespace("operator")):
                for ask in (dns.query.tcp, dns.query.udp):
                    with contextlib.suppress(dns.exception.Timeout, OSError, EOFError):
                        return bool(ask(query, ADDRESSES[host], 0.2))
            return False

        until(answers, 50, f"{host} answers")

    def found(self, *words: str, config: str = "regions") -> set[str]:
        """The kinds of problems. The parent's server is named: the resolver's cache has what other tests have made."""
        ended = self.gslb(
            ZONE, "--verify", "--json", "--parent", ADDRESSES["parent"], *words, config=config
        )
        answer = json.loads(ended.stdout)
        assert ended.exit_code == (1 if answer["problems"] else 0)
        return {one["kind"] for one in answer["problems"]}


@pytest.fixture(scope="module")
def delegated(tmp_path_factory) -> Iterator[Delegated]:
    folder = tmp_path_factory.mktemp("delegation")
    with Network(folder, ADDRESSES, {"operator": ADDRESSES["resolver"]}) as network:
        made = Delegated(network)
        try:
            made.parent(made.records)
            made.resolver()
            for edge in ("edge-1", "edge-2"):
                made.edge(edge)
            yield made
        except BaseException:
            print(network.logs())
            raise


@pytest.fixture(autouse=True)
def resolver(delegated, monkeypatch):
    """This process uses the operator's resolv.conf, and waits for servers on a busy machine."""
    monkeypatch.setattr("gslb.tools.delegation.queries.TRY_S", 20.0)
    file = f"/etc/netns/{delegated.network.namespace('operator')}/resolv.conf"
    monkeypatch.setattr(dns.asyncresolver, "default_resolver", dns.asyncresolver.Resolver(file))


def test_what_the_command_prints_is_right(delegated):
    """It is pasted into the parent zone as it is, with the CNAME: the resolver finds the service by both names."""
    delegated.parent(delegated.records + delegated.gslb(ZONE, "--cname").stdout)
    verified = delegated.gslb(ZONE, "--verify")
    assert (
        verified.stdout
        == f"{ZONE}: no problems (servers queried: 1 of the parent zone example.com, 2 of ours)\n"
    )
    asked = delegated.network.run("operator", "dig", "+short", "www.example.com")
    assert asked.stdout == f"www.{ZONE}.\n192.0.2.10\n"


@pytest.mark.parametrize(
    ("old", "new", "kinds"),
    [
        (r"\A[^~]*", "; none", {"not_delegated"}),
        (rf"{ZONE}\. .* ns2\..*", "", {"ns_missing"}),
        (r"\Z", f"{ZONE}. 3600 IN NS ns.example.com.", {"ns_unknown"}),
        (rf"ns2\.{ZONE}\. .*53$", "", {"glue_missing"}),
        (r"198\.51\.100\.53", "198.51.100.54", {"glue_wrong"}),
        ("3600", "604800", {"ttl_long"}),
        (r"\Z", f"{ZONE}. 3600 IN DS 1 13 2 {'0' * 64}", {"ds"}),
    ],
    ids=lambda value: "".join(value) if isinstance(value, set) else "",
)
def test_what_is_wrong_in_the_parent_zone(old, new, kinds, delegated):
    changed = re.sub(old, new, delegated.records, flags=re.MULTILINE)
    assert changed != delegated.records
    delegated.parent(changed)
    assert delegated.found() == kinds


def test_a_cname_without_its_alias(delegated):
    delegated.configure(
        "unlisted", CLUSTER.replace("aliases: [www.example.com]", "aliases: [shop.test]")
    )
    printed = delegated.gslb(ZONE, "--cname", config="unlisted")
    assert (
        printed.stderr == f"First add www.example.com to the `aliases` of the service www.{ZONE}.\n"
    )
    delegated.parent(delegated.records + printed.stdout)
    assert delegated.found(config="unlisted") == {"alias_missing"}
    assert delegated.found() == set()
    delegated.parent(f"{delegated.records}www.example.com. 300 IN CNAME elsewhere.test.")
    assert delegated.found(config="unlisted") == set()


def expect_silence(monkeypatch):
    """The command doesn't wait long for the host `faulty` over UDP."""
    udp = dns.asyncquery.udp

    def ask(query, where, timeout, *more, **options):
        return udp(query, where, 0.2 if where == ADDRESSES["faulty"] else timeout, *more, **options)

    monkeypatch.setattr(dns.asyncquery, "udp", ask)


def test_the_private_address_of_an_edge_behind_nat(delegated, monkeypatch):
    expect_silence(monkeypatch)
    monkeypatch.setitem(ADDRESSES, "faulty", "10.0.0.53")
    delegated.parent(delegated.records)
    delegated.configure("private", CLUSTER.replace(ADDRESSES["edge-2"], "10.0.0.53"))
    words = "--verify", "--json", "--parent", ADDRESSES["parent"]
    (problem,) = json.loads(delegated.gslb(ZONE, *words, config="private").stdout)["problems"]
    assert f"ns2.{ZONE} has the private address 10.0.0.53" in problem["message"]
    assert problem["remedy"].endswith("`nameservers` (the parent zone has 198.51.100.53)")


@pytest.mark.parametrize("has_provider", [False, True])
def test_only_www_is_delegated(has_provider, delegated):
    """The zone itself is not delegated at all, or still to the provider on the host `faulty`."""
    www = re.sub(rf"^{ZONE}", f"www.{ZONE}", delegated.records, flags=re.MULTILINE)
    if has_provider:
        provider = f"{ZONE}. 3600 IN NS old.example.com.\n"
        zone = f"{ZONE}. 3600 IN SOA old hostmaster 1 3600 600 86400 60\n{provider}{www}"
        command = nsd(delegated.folder / "provider", ADDRESSES["faulty"], {ZONE: zone})
        delegated.start("faulty", *command)
        www = f"{provider}old.example.com. 3600 IN A {ADDRESSES['faulty']}"
    delegated.parent(www)
    words = "--verify", "--json", "--parent", ADDRESSES["parent"]
    (problem,) = json.loads(delegated.gslb(ZONE, *words).stdout)["problems"]
    assert problem["message"].endswith(f"the delegation is only for www.{ZONE}")

    # The remedy is a valid configuration, which requires the NS records that exist.
    nameservers = re.search("`(nameservers: .*)`", problem["remedy"])[1]
    cluster = re.sub("nameservers: .*", nameservers, CLUSTER)
    config = f"www-{has_provider}"
    delegated.configure(config, cluster.replace(f"  {ZONE}:", f"  www.{ZONE}:"))
    printed = delegated.gslb(f"www.{ZONE}", config=config).stdout
    assert f"www.{ZONE}. 3600 IN NS ns1.{ZONE}." in printed


def test_a_server_that_is_not_the_parents(delegated, monkeypatch):
    expect_silence(monkeypatch)
    delegated.parent(delegated.records)
    assert delegated.found("--parent", ADDRESSES["faulty"] + ":54") == {"parent_lame"}


def test_the_resolver_is_silent(delegated, monkeypatch):
    """Nothing is known of the parent zone; our own servers are asked all the same."""
    delegated.parent(delegated.records)
    delegated.network.stop("resolver")
    monkeypatch.setattr("gslb.tools.delegation.queries.RESOLVE_S", 0.3)
    try:
        answer = json.loads(delegated.gslb(ZONE, "--verify", "--json").stdout)
    finally:
        delegated.resolver()
    assert ([one["kind"] for one in answer["problems"]], len(answer["queried"]["ours"])) == (
        ["resolver"],
        2,
    )


# Our servers


@pytest.fixture
def with_faulty(delegated) -> Delegated:
    """The host `faulty` has the place of edge-2 in the delegation."""
    delegated.parent(delegated.records.replace(ADDRESSES["edge-2"], ADDRESSES["faulty"]))
    return delegated


def test_a_name_server_is_silent(with_faulty, monkeypatch):
    expect_silence(monkeypatch)
    if "faulty" in with_faulty.network.running:
        with_faulty.network.stop("faulty")
    assert with_faulty.found(config="faulty") == {"unreachable"}


def test_a_name_server_does_not_know_the_zone(with_faulty):
    command = nsd(with_faulty.folder / "lame", ADDRESSES["faulty"], {"example.com": PARENT})
    with_faulty.start("faulty", *command)
    assert with_faulty.found(config="faulty") == {"lame"}


def test_recursive_resolver_as_name_server_is_reported_as_lame(with_faulty):
    stubs = {"example.com": ADDRESSES["parent"]}
    with_faulty.start("faulty", *unbound(with_faulty.folder / "open", ADDRESSES["faulty"], stubs))
    assert with_faulty.found(config="faulty") == {"lame"}


@pytest.mark.parametrize("transport", ["tcp", "udp"])
def test_a_name_server_lacks_a_transport(transport, with_faulty, monkeypatch):
    """An edge always has both, so unbound serves a copy of its zone."""
    dig = (
        "dig",
        "+noall",
        "+answer",
        f"@{ADDRESSES['edge-1']}",
        ZONE,
        "SOA",
        ZONE,
        "NS",
        f"www.{ZONE}",
        "A",
    )
    zone = with_faulty.folder / "copy.zone"
    zone.write_text(with_faulty.network.run("operator", *dig).stdout)
    more = f"  do-{transport}: no\nauth-zone:\n  name: {ZONE}\n  zonefile: {zone}\n  for-upstream: no\n"
    with_faulty.start(
        "faulty", *unbound(with_faulty.folder / f"no-{transport}", ADDRESSES["faulty"], more=more)
    )
    if transport == "udp":
        expect_silence(monkeypatch)
    assert with_faulty.found(config="faulty") == {transport}


def test_a_name_server_has_other_files(with_faulty):
    with_faulty.configure(
        "older", CLUSTER.replace("nameservers:", "contact: dns\n    nameservers:")
    )
    with_faulty.edge("faulty", "older")
    assert with_faulty.found(config="faulty") == {"serial"}


def test_a_name_server_steers_otherwise(with_faulty):
    """Both have the same zone, but only one knows where clients are."""
    with_faulty.configure("located", CLUSTER.replace("database: null", f"database: {small_geo()}"))
    with_faulty.edge("faulty", "located")
    assert with_faulty.found(config="faulty") == {"steering_mismatch"}


def test_a_name_server_in_the_parent_zone(delegated):
    """For DNS providers that take no addresses below a delegation. The resolver finds the server's address."""
    delegated.configure(
        "outside", re.sub(r"nameservers: .*", 'nameservers: {"edge.example.com.": []}', CLUSTER)
    )
    printed = delegated.gslb(ZONE, config="outside").stdout
    assert "edge.example.com: the addresses belong to another zone" in printed
    delegated.parent(f"{printed}edge 3600 IN A {ADDRESSES['faulty']}")
    delegated.edge("faulty", "outside")
    verified = delegated.gslb(ZONE, "--verify", config="outside")
    assert (
        verified.stdout
        == f"{ZONE}: no problems (servers queried: 1 of the parent zone example.com, 1 of ours)\n"
    )


def test_too_many_long_names_are_too_large_for_udp(delegated):
    names = ", ".join(
        f"ns{n}.{chr(97 + n) * 60}.{chr(98 + n) * 60}: [203.0.113.53]" for n in range(12)
    )
    delegated.configure("large", re.sub(r"nameservers: .*", f"nameservers: {{{names}}}", CLUSTER))
    delegated.parent(delegated.gslb(ZONE, config="large").stdout)
    delegated.edge("faulty", "large")
    assert delegated.found(config="large") == {"truncated"}


def test_the_chain_of_trust_while_a_signed_zone_moves(delegated):
    """The host `faulty` is the old provider, and the operator's host is the new edge."""
    cluster = CLUSTER.replace("    nameservers:", "    dnssec: true\n    nameservers:")
    cluster = cluster.replace(ADDRESSES["edge-2"], ADDRESSES["faulty"])
    cluster += f"probe: {{resolvers: [{ADDRESSES['resolver']}]}}\n"
    delegated.configure("half-signed", cluster)
    cluster = cluster.replace(ADDRESSES["edge-1"], ADDRESSES["operator"])

    def gslb(config: str, *words: str) -> str:
        directory = str(delegated.folder / config)
        with inside(delegated.network.namespace("operator")):
            result = CliRunner().invoke(cli, words, env={"GSLB_CONFIG": directory})
        return result.output

    def compare() -> str:
        servers = "--against", ADDRESSES["faulty"], "--parent", ADDRESSES["parent"]
        return gslb("new", "plan", *servers)

    def publish_key(at: str, of: str) -> None:
        file = delegated.folder / "keys.txt"
        file.write_text(ds[of].partition("; ")[2])
        gslb(at, "dnssec", "init", ZONE, "--old-keys", str(file))

    def expect(*kinds: str) -> None:
        until(lambda: delegated.found(config="new") - {"serial"} == set(kinds), 50, f"{kinds}")

    ds = {}
    for config in ("old", "new"):
        delegated.configure(config, cluster)
        gslb(config, "dnssec", "init", ZONE)
        ds[config] = gslb(config, "dnssec", "ds", ZONE, "--force")
    records = delegated.gslb(ZONE, config="new").stdout
    delegated.parent(records)
    delegated.edge("faulty", "old")
    delegated.edge("operator", "new")
    expect("key_missing", "ds_missing")
    gslb("new", "dnssec", "unsign", ZONE)
    expect("key_missing")
    gslb("new", "dnssec", "unsign", ZONE, "--step=cancel")
    assert "signatures" in delegated.found(config="half-signed")

    delegated.parent(records + ds["old"])
    assert "we don't publish the key" in compare()
    publish_key(at="new", of="old")
    assert "doesn't publish our key" in compare()
    publish_key(at="old", of="new")
    expect("ds_mismatch")
    assert "the one for our key is missing" in compare()
    # The edge has found the parent's server through the resolver.
    until(lambda: "match no key" in gslb("new", "status", "--json"), 30, "the edge pages")

    delegated.parent(records + ds["old"] + ds["new"])
    expect()
    assert "SERVFAIL" not in compare()
    delegated.network.stop("operator")


@pytest.mark.needs("knotd")
def test_a_server_with_both_zones_must_also_have_the_delegation(delegated):
    child = f"{ZONE}. 3600 IN SOA ns1 hostmaster 1 3600 600 86400 60\n{delegated.records}"
    zones = {"example.com": PARENT, ZONE: child}
    delegated.start("faulty", *knot(delegated.folder / "both", ADDRESSES["faulty"], 53, zones))
    assert delegated.found("--parent", ADDRESSES["faulty"]) == {"not_delegated"}

    parent = "zones:\n  example.com: {nameservers: {ns: [203.0.113.53]}}\n"
    delegated.configure("nested", CLUSTER.replace("zones:\n", parent))
    delegated.edge("faulty", "nested")
    assert delegated.found("--parent", ADDRESSES["faulty"]) == set()

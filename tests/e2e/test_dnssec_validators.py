"""unbound, delv, dnsviz and ldns validate a real edge, below a root zone that ldns has signed.

Each program has its own host in a private network. The regions don't exist, so answers fail open.
"""

import base64
import contextlib
import itertools
import json
import random
import re
import subprocess
import sys

import dns.dnssec
import dns.exception
import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.rdata
import dns.rdatatype
import dns.tsig
import dns.update
import pytest

from tests.support.clusters.constants import NO_PREFIX_TABLES, constants_environment
from tests.support.clusters.sandbox import until
from tests.support.dns.dynamic_updates import PATIENT_UPDATES, SECRET
from tests.support.dns.reference_dns import nsd, unbound
from tests.support.hosts.network import Network, inside

PROGRAMS = (
    "nsd",
    "unbound",
    "dig",
    "delv",
    "dnsviz",
    "ldns-keygen",
    "ldns-signzone",
    "ldns-verify-zone",
)
pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("namespaces", "ip", *PROGRAMS)]

HOSTS = {"root": "192.0.2.1", "edge": "192.0.2.2", "resolver": "192.0.2.3"}
CONFIG = """cluster: example
geo: {database: null}
edges:
  edge-1: {workers: 1, dns: {listen: ["192.0.2.2:53"]}}
probe: {resolvers: ["192.0.2.1:53"]}
zones:
  example.com:
    dnssec: true
    nameservers: {ns1: [192.0.2.2]}
    file: example.com.zone
    updates: [{key: certbot, secret: {file: certbot.key}}]
    secondaries: [{addresses: [192.0.2.3]}]
  signed.example.com:
    dnssec: true
    nameservers: {ns1.example.com.: []}
    records: [{name: "@", type: ALIAS, data: www.example.com.}]
services:
  www.example.com: {regions: [eu]}
  "*.apps.example.com": {regions: [eu]}
  "*.k8s.example.com":
    {regions: [eu, us], from: kubernetes, namespaces: ['*'],
     static_claims: {eu: [], us: [m.n.k8s.example.com]}}
  both.example.com: {regions: [eu, us], steering: [failover, {limit: {regions: 2}}], failback: immediate}
  "*.named.example.com": {regions: [named]}
  cname.example.com: {regions: [cname]}
"""
REGIONS = {
    "eu": 'targets: [192.0.2.10, 192.0.2.11, "2001:db8::10"]',
    "us": "targets: [192.0.2.20]",
    "named": "targets: [lb.cdn.test]\nanswer: addresses",
    "cname": "targets: [lb.cdn.test]\nanswer: cname",
}
ZONE = r"""$TTL 300
@            MX     10 MAIL.Example.COM.
@            ALIAS  lb.cdn.test.
mail         A      192.0.2.25
mail         TXT    "Mixed Case"
mail         CAA    0 issue "ca.test"
_sip._tcp    SRV    0 5 5060 Mail
naptr        NAPTR  10 10 "S" "SIP+D2U" "" _SIP._tcp
https        HTTPS  1 Mail alpn=h2
a.deep.down  A      192.0.2.77
*.wild       A      192.0.2.88
m.wild       TXT    "splits the names below the wildcard"
x.*.empty    TXT    "makes the wildcard an empty non-terminal"
*.steer      CNAME  WWW
*.flat       ALIAS  lb.cdn.test.
one          CNAME  two
two          CNAME  shop.apps
to-named     CNAME  shop.named
to-child     CNAME  signed
to-wild      CNAME  a.wild
dangling     CNAME  nowhere
old          DNAME  wild
\000.odd     TXT    "zero"
\001.odd     TXT    "one"
a\.b.odd     TXT    "dot"
unsigned     NS     ns.unsigned
ns.unsigned  A      192.0.2.1
"""
SOA = "$TTL 3600\n@ SOA ns.test. hostmaster.test. 1 3600 600 86400 60\n"
ROOT = f"""{SOA}
@                NS  ns.test.
ns.test.         A   192.0.2.1
lb.cdn.test.     A   192.0.2.30
example.com.     NS  ns1.example.com.
ns1.example.com. A   192.0.2.2
"""
UNSIGNED_CHILD = f"{SOA}@ NS ns\nns A 192.0.2.1\n"
CHALLENGED = ("", "www", "shop.apps", "a.b.wild", "new", "c.flat", "c.named", "c.steer")
NAMES = (
    *("", "www", "both", "cname", "mail", "_sip._tcp", "naptr", "https", "signed"),
    *("deep.down", "down", "_tcp", "apps", "odd"),  # empty non-terminals
    *("a.wild", "z.wild", "*.wild", "x.m.wild", "a.apps", "a.b.apps", "a.named", "z.named"),
    *("a.k8s", "z.k8s", "n.k8s", "a.n.k8s", "m.n.k8s", "x.m.n.k8s"),  # around a claimed name
    *("a.empty", "a.steer", "a.flat", "old", "a.old"),
    *("one", "to-named", "to-child", "to-wild", "dangling"),
    *("0", "zzz", "x.www", "x.signed", "b.deep.down"),  # these don't exist
    *(r"\000.odd", r"\000\000.odd", r"\001.odd", r"\002.odd", r"a\.b.odd", "a.odd"),
    *(f"{label}{name}" for name in CHALLENGED for label in ("", "_acme-challenge.", "x.")),
    *("b.wild", "x._acme-challenge.shop.apps"),
)
TYPES = ("A", "AAAA", "TXT", "MX", "CNAME", "SRV", "NAPTR", "HTTPS", "CAA", "DS")


def full_name(name):
    return f"{name.removesuffix('.')}.example.com.".removeprefix(".")


def run(folder, *command):
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout


def create_key(folder, zone):
    """Returns the DS record."""
    run(folder, sys.executable, "-m", "gslb", "dnssec", "init", zone, "--config", "config")
    ring = json.loads((folder / f"config/dnssec/{zone}.json").read_text())
    wire = base64.b64decode(ring["keys"][0]["data"])
    key = dns.rdata.from_wire("IN", "DNSKEY", wire, 0, len(wire))
    return f"{zone}. DS {dns.dnssec.make_ds(f'{zone}.', key, 'SHA256')}\n"


def write_configuration(folder):
    config = folder / "config"
    config.mkdir()
    (config / "gslb.yaml").write_text(CONFIG)
    (config / "certbot.key").write_text(SECRET)
    (config / "example.com.zone").write_text(ZONE)
    for name, targets in REGIONS.items():
        (config / f"{name}.yaml").write_text(
            f"region: {name}\nlocation: {{latitude: 50, longitude: 0}}\n{targets}\n"
            f"url: http://{name}.test\ncheck: {{type: tcp}}\n"
        )
    (config / "example.com.zone").write_text(ZONE + create_key(folder, "signed.example.com"))


def sign_root(folder, ds):
    """Returns the signed zone, and writes its key as a trust anchor."""
    key = run(folder, "ldns-keygen", "-k", "-a", "ECDSAP256SHA256", ".").strip()
    (folder / "root").write_text(ROOT + ds)
    run(folder, "ldns-signzone", "-i", "20200101", "-o", ".", "root", key)
    anchor = (folder / f"{key}.key").read_text().partition(";")[0]
    (folder / "anchor").write_text(anchor + "\n")
    return (folder / "root.signed").read_text()


def exchange(network, host, message):
    with inside(network.namespace("resolver")):
        return dns.query.tcp(message, HOSTS[host], timeout=60)


def ask(network, host, name, kind, *, dnssec=True):
    query = dns.message.make_query(full_name(name), kind, want_dnssec=dnssec)
    return exchange(network, host, query)


def records(response):
    rrsets = [rrset for rrset in response.answer if rrset.rdtype != dns.rdatatype.RRSIG]
    return {(rrset.name, rdata) for rrset in rrsets for rdata in rrset}


def wait_for_addresses(network, host, name, count):
    def has_addresses():
        with contextlib.suppress(OSError, dns.exception.Timeout):
            return len(records(ask(network, host, name, "A"))) == count

    until(has_addresses, 60, f"the {host} has the addresses of {full_name(name)}")


def add_challenges(network):
    key = dns.tsig.Key("certbot", SECRET)
    for name in CHALLENGED:
        update = dns.update.UpdateMessage("example.com", keyring={key.name: key})
        update.add(f"_acme-challenge.{full_name(name)}", 60, "TXT", "Token")
        assert exchange(network, "edge", update).rcode() == dns.rcode.NOERROR
        assert records(ask(network, "edge", f"_acme-challenge.{name}", "TXT"))


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    folder = tmp_path_factory.mktemp("validators")
    write_configuration(folder)
    root = sign_root(folder, create_key(folder, "example.com"))
    validation = (
        f'  module-config: "validator iterator"\n  trust-anchor-file: "{folder}/anchor"\n'
        '  aggressive-nsec: yes\n  val-log-level: 2\n  local-zone: "test." nodefault\n'
    )
    with Network(folder, HOSTS, {"resolver": HOSTS["resolver"]}) as network:
        try:
            zones = {".": root, "unsigned.example.com": UNSIGNED_CHILD}
            network.start("root", "root", *nsd(folder / "nsd", HOSTS["root"], zones))
            wait_for_addresses(network, "root", "ns.unsigned", 1)

            edge = ("edge", "--name", "edge-1", "--config", "config", "--state-directory", "state")
            patient = constants_environment(NO_PREFIX_TABLES | PATIENT_UPDATES)
            network.start("edge", "edge", sys.executable, "-m", "gslb", *edge, env=patient)
            for name, count in {"": 1, "a.named": 1, "signed": 2, "both": 3}.items():
                wait_for_addresses(network, "edge", name, count)
            add_challenges(network)

            resolver = unbound(
                folder / "unbound", HOSTS["resolver"], {".": HOSTS["root"]}, validation
            )
            network.start("resolver", "resolver", *resolver)
            wait_for_addresses(network, "resolver", "mail", 1)
            yield network
        finally:
            print(network.logs())


def test_unbound_validates_the_same_answers_that_clients_without_dnssec_get(network):
    """In a random order, since unbound derives many answers from cached NSEC records."""
    # The root has the former. unbound 1.17 wants a signature for the latter; delv validates it.
    skipped = {("", "DS"), ("a.old", "CNAME")}
    questions = sorted(set(itertools.product(NAMES, TYPES)) - skipped)
    random.Random(1).shuffle(questions)
    wrong = []
    for name, kind in questions:
        validated = ask(network, "resolver", name, kind)
        plain = ask(network, "edge", name, kind, dnssec=False)
        is_equal = (validated.rcode(), records(validated)) == (plain.rcode(), records(plain))
        # The resolver follows the CNAME to a region, and then uses it for all types.
        if not validated.flags & dns.flags.AD or not (is_equal or name == "cname"):
            wrong.append(f"{validated}\ninstead of\n{plain}")
    assert not wrong, "\n\n".join(wrong[:3])


def test_a_delegation_without_a_ds_record_is_proven_to_be_insecure(network):
    response = ask(network, "resolver", "ns.unsigned", "A")
    assert records(response)
    assert not response.flags & dns.flags.AD


def test_delv_validates_the_answers_of_the_edge_itself(network):
    """No cache is in between, so each answer must have its own proofs."""
    key = next(iter(ask(network, "edge", "", "DNSKEY").answer[0]))
    public_key = base64.b64encode(key.key).decode()
    anchor = f'trust-anchors {{ example.com. static-key 257 3 13 "{public_key}"; }};'
    (network.folder / "anchor.conf").write_text(anchor)
    delv = ("delv", f"@{HOSTS['edge']}", "-a", "anchor.conf", "+root=example.com")
    names = (
        "www",
        "down",
        "a.wild",
        "a.named",
        "z.named",
        "one",
        "a.old",
        "zzz",
        "x.shop.apps",
        "new",
    )
    wrong = []
    for name, kind in (*itertools.product(names, ("A", "AAAA", "ANY", "NSEC")), ("a.old", "CNAME")):
        done = network.run("resolver", *delv, full_name(name), kind)
        if "fully validated" not in done.stdout or "unsigned" in done.stdout:
            wrong.append(f"{name} {kind}: {done.stdout}{done.stderr}")
    assert wrong == []


def test_ldns_verifies_a_transfer(network):
    transfer = network.run("resolver", "dig", f"@{HOSTS['edge']}", "+onesoa", "example.com", "AXFR")
    assert "_acme-challenge.shop.apps" in transfer.stdout
    (network.folder / "transfer").write_text(transfer.stdout)
    verified = network.run("resolver", "ldns-verify-zone", "-e", "P30D", "transfer")
    assert "Zone is verified and complete" in verified.stdout, verified.stderr


def test_dnsviz_finds_no_error_and_no_warning(network):
    names = map(full_name, ("www", "a.wild", "down", "one", "zzz", "_acme-challenge.shop.apps"))
    root = f".:ns.test={HOSTS['root']}"
    probe = ("probe", "-A", "-4", "-a", ".", "-x", root, "-R", "A,TXT", "-o", "probe.json", *names)
    probed = network.run("resolver", "dnsviz", *probe, timeout_s=200)
    assert probed.returncode == 0, probed.stderr
    report = network.run("resolver", "dnsviz", "print", "-t", "anchor", "-r", "probe.json").stdout
    print(report)
    assert "[.]  A: 192.0.2.88" in report
    assert not re.findall(r"\[[^\]]*[!?]\].*", report[report.index("example.com") :])

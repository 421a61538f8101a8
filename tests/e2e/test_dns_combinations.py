"""unbound resolves every name of generated configurations, before and after a failover.

They combine nested zones, DNSSEC, wildcards, ALIAS, secondaries and dynamic updates. One unbound
queries the edge, and another one prefers NSD as a secondary. Both keep their caches throughout.
`DNS_EXAMPLES=100` runs more examples; the number in a test's name is its seed.
"""

import contextlib
import json
import os
import socket
import sys
from random import Random

import dns.flags
import dns.message
import dns.query
import dns.rcode
import dns.tsig
import dns.update
import pytest

from gslb.config.files.key_directory import KeyDirectory
from gslb.tools.dnssec_keys import create_ring
from tests.e2e.support.nested_zones import ADDRESSES, OUTSIDE, NestedZones
from tests.support.clusters.constants import NO_PREFIX_TABLES, constants_environment
from tests.support.clusters.sandbox import until
from tests.support.dns.dynamic_updates import PATIENT_UPDATES, SECRET
from tests.support.dns.reference_dns import nsd, unbound
from tests.support.hosts.network import Network, inside

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.needs("namespaces", "ip", "nsd", "unbound"),
]

EXAMPLES = int(os.environ.get("DNS_EXAMPLES", "2"))
DOMAINS = [f"domain{number}.com" for number in range(6)]  # they share the start of the servers
RESOLVERS = {"via-edge": "192.0.2.4", "via-secondary": "192.0.2.5"}
HOSTS = {"root": "192.0.2.1", "edge": "192.0.2.2", "secondary": "192.0.2.3"} | RESOLVERS | ADDRESSES
TARGETS = {"eu": [HOSTS["eu"]], "us": [HOSTS["us"]], "cdn": [OUTSIDE]}
QUICK_TRANSFERS = {f"edge.dns.transfers.damper.{name}_S": 0 for name in ("DOWN", "UP", "ADDRESSES")}
ROOT = f"""$TTL 3600
@ SOA ns.cdn.net. hostmaster.cdn.net. 1 3600 600 86400 60
@ NS ns.cdn.net.
ns.cdn.net. A {HOSTS["root"]}
{OUTSIDE}. A {HOSTS["cdn"]}
""" + "".join(f"{name}. NS ns.{name}.\nns.{name}. A {HOSTS['edge']}\n" for name in DOMAINS)


def create_keys(folder, model):
    """Adds the DS records to the parent zones, and returns those of the domains."""
    folder.mkdir(parents=True)
    anchors = []
    for origin, zone in model.zones.items():
        if zone.is_signed:
            key = create_ring(KeyDirectory(folder), origin).active_key
            ds = f"{key.tag} 13 2 {key.ds(origin)[4:].hex()}"
            if zone.has_ds and origin in DOMAINS:
                anchors.append(f"{origin}. DS {ds}")
            elif zone.has_ds:
                model.zones[model.origins(origin)[1]].add(origin, "DS", ds)
    return anchors


def write_configuration(folder, model, random):
    secondary = {"addresses": [HOSTS["secondary"]], "notify": [HOSTS["secondary"]]}
    zones = {}
    for origin in random.sample(list(model.zones), len(model.zones)):
        zone = model.zones[origin]
        nameservers = {"ns": [HOSTS["edge"]]}
        if origin not in DOMAINS and random.random() < 0.5:
            nameservers = {f"ns.{model.origins(origin)[-1]}.": []}
        zones[origin] = {
            "nameservers": nameservers,
            "dnssec": zone.is_signed,
            "records": zone.records,
            "updates": [{"key": "certbot", "secret": {"file": "certbot.key"}}],
            "secondaries": [secondary] if zone.has_secondary else [],
        }
    steering = {
        "steering": ["failover"],
        "failback": "immediate",
        "ttl": {"min": "1s", "max": "1s"},
    }
    cluster = {
        "cluster": "example",
        "geo": {"database": None},
        "edge": {"workers": 1, "dns": {"listen": [f"{HOSTS['edge']}:53"]}},
        "probe": {"resolvers": [HOSTS["root"]], "interval": "100ms", "timeout": "2s", "rise": 1},
        "zones": zones,
        "services": {name: {"regions": both} | steering for name, both in model.services.items()},
    }
    (folder / "gslb.yaml").write_text(json.dumps(cluster, indent=1))
    (folder / "certbot.key").write_text(SECRET)
    for name, targets in TARGETS.items():
        region = {
            "region": name,
            "location": {"latitude": 50, "longitude": 0},
            "targets": targets,
            "url": f"http://{name}.cdn.net",
            "check": {"type": "tcp"},
        }
        if name == "cdn":
            region["answer"] = random.choice(("addresses", "cname"))
        (folder / f"{name}.yaml").write_text(json.dumps(region))


def ask(host, name, kind, flags=dns.flags.RD):
    query = dns.message.make_query(name, kind, want_dnssec=True, flags=flags)
    return dns.query.tcp(query, HOSTS[host], timeout=60)


def wait_for_answers(host, questions):
    for question in questions:
        until(lambda q=question: ask(host, *q).answer, 30, f"{host} answers {question}")


def start_edge(network):
    edge = ("edge", "--name", "edge-1", "--config", "config", "--state-directory", "state")
    constants = constants_environment(NO_PREFIX_TABLES | PATIENT_UPDATES | QUICK_TRANSFERS)
    network.start("edge", "edge", sys.executable, "-m", "gslb", *edge, env=constants)


def send_updates(model):
    wait_for_answers("edge", [(origin, "SOA") for origin in model.zones])

    updates = {}
    key = dns.tsig.Key("certbot", SECRET)
    for (name, kind), expected in model.expected.items():
        if kind == "TXT":
            origin = model.origins(name)[0]
            update = updates.setdefault(origin, dns.update.UpdateMessage(origin, keyring=key))
            update.add(f"{name}.", 60, kind, expected.before)
    for update in updates.values():
        assert dns.query.tcp(update, HOSTS["edge"], timeout=60).rcode() == dns.rcode.NOERROR
    wait_for_answers("edge", model.expected)


def start_secondary(network, origins):
    primary = f"  allow-notify: {HOSTS['edge']} NOKEY\n  request-xfr: {HOSTS['edge']} NOKEY\n"
    zones = "".join(f"zone:\n  name: {origin}\n{primary}" for origin in origins)
    settings = "server:\n  xfrd-reload-timeout: 0\n  rrl-ratelimit: 0\n"
    command = nsd(network.folder / "secondary", HOSTS["secondary"], {}, settings + zones)
    network.start("secondary", "secondary", *command)
    wait_for_answers("secondary", [(origin, "SOA") for origin in origins])


def start_resolver(network, host, anchors, at_secondary=()):
    settings = '  module-config: "validator iterator"\n  val-log-level: 2\n'
    settings += "".join(f'  trust-anchor: "{anchor}"\n' for anchor in anchors)
    stubs = {".": HOSTS["root"]} | dict.fromkeys(at_secondary, HOSTS["secondary"])
    network.start(host, host, *unbound(network.folder / host, HOSTS[host], stubs, settings))
    wait_for_answers(host, [(OUTSIDE, "A")])


def cache_denials(resolver, model, random):
    """From the NSEC records in these answers, unbound denies other names by itself (RFC 8198)."""
    for name, _ in random.sample(list(model.expected), len(model.expected)):
        neighbour = random.choice(("", "", "0", "z", "z.")) + name
        if model.origins(neighbour):
            question = neighbour, random.choice(("AAAA", "MX", "DS"))
            if ask(resolver, *question).rcode() not in {dns.rcode.NOERROR, dns.rcode.NXDOMAIN}:
                unchecked = ask(resolver, *question, flags=dns.flags.RD | dns.flags.CD)
                assert is_unsigned_denial_after_wildcard(unchecked), f"{resolver}: {unchecked}"


def is_unsigned_denial_after_wildcard(response):
    """unbound 1.17 rejects these, also from NSD: see "Child zones" in docs/reference/dnssec.md."""
    signed = {rrset.covers.name for rrset in response.authority}
    return response.answer and "NSEC" in signed and "SOA" not in signed


def resolve(resolver, question, expected):
    """Returns the data of the answer, which must be valid at any time."""
    response = ask(resolver, *question)
    data = " ".join(map(str, response.resolve_chaining().answer or ()))
    is_valid = response.flags & dns.flags.AD or not expected.is_secure
    if data not in {expected.before, expected.after} or not is_valid:
        pytest.fail(f"{resolver}: {expected}, but got {response}")
    return data


def wait_for_failover(resolver, question, expected):
    text = f"{resolver} answers {question} with {expected.after}"
    until(lambda: resolve(resolver, question, expected) == expected.after, 30, text)


@pytest.fixture
def network(tmp_path):
    with Network(tmp_path, HOSTS, {}) as network:
        network.start("root", "root", *nsd(tmp_path / "root", HOSTS["root"], {".": ROOT}))
        yield network
        print(network.logs())


@pytest.fixture
def regions(network):
    """A listening socket for each region. Its backlog takes the health checks."""
    with contextlib.ExitStack() as stack:
        sockets = {}
        for name in ADDRESSES:
            with inside(network.namespace(name)):
                sockets[name] = stack.enter_context(socket.create_server(("", 80), backlog=4096))
        yield sockets


@pytest.mark.parametrize("seed", range(EXAMPLES))
def test_unbound_resolves_every_name_before_and_after_a_failover(network, regions, seed):
    random = Random(seed)
    model = NestedZones(random, DOMAINS)
    anchors = create_keys(network.folder / "config/dnssec", model)
    write_configuration(network.folder / "config", model, random)
    transferred = [origin for origin, zone in model.zones.items() if zone.has_secondary]

    with inside(network.namespace("root")):
        wait_for_answers("root", [(OUTSIDE, "A")])
    start_edge(network)  # the fork server can't be reached from another namespace

    with inside(network.namespace("root")):
        send_updates(model)
        start_secondary(network, transferred)
        start_resolver(network, "via-edge", anchors)
        start_resolver(network, "via-secondary", anchors, transferred)
        for resolver in RESOLVERS:
            cache_denials(resolver, model, random)
            for question, expected in model.expected.items():
                assert resolve(resolver, question, expected) == expected.before, question

        regions["eu"].close()
        for resolver in RESOLVERS:
            for question, expected in model.expected.items():
                wait_for_failover(resolver, question, expected)
            cache_denials(resolver, model, random)

"""Rules for networks and AS numbers, and corrections of locations, in the answers of a running edge."""

import json

import pytest

from gslb.tools.demo.clients import query_dns
from gslb.tools.geoip.mmdb import MmdbHeader, serialize
from tests.support.mmdb_tree import tree_of
from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e]

ADDRESSES = {"eu-west": "192.0.2.10", "us-east": "198.51.100.10", "ap-south": "203.0.113.10"}
BERLIN = "141.20.0.0/16"


def answers(sandbox, subnet, region):
    """Whether DNS names this region to a client; if so, the scope of the answer."""
    addresses, _, scope = query_dns(sandbox.dns, "www.example.com", "A", subnet)
    return addresses == [ADDRESSES[region]] and scope


def test_rules_for_networks_and_corrected_locations(sandbox):
    rule = {"cidr": {"networks": {"141.20.0.0/28": ["us-east"]}}}
    sandbox.file("gslb.yaml").set("services/www.example.com/steering", [rule, "nearest"])

    with running(sandbox.cluster(), "edge-1"):
        until(lambda: answers(sandbox, "141.20.0.0/28", "us-east"), 20, "the rule's region")
        assert answers(sandbox, "141.20.0.0/28", "us-east") == 28
        # a wider scope would contain the rule
        assert answers(sandbox, "141.20.0.16/28", "eu-west") == 28
        assert 0 < answers(sandbox, "141.20.128.0/24", "eu-west") <= 24

        sandbox.file("gslb.yaml").add("geo/corrections", {BERLIN: {"country": "IN"}})
        assert sandbox.gslb("reload", "--node", sandbox.admin).returncode == 0
        until(
            lambda: answers(sandbox, "141.20.128.0/24", "ap-south"),
            20,
            "the region near the corrected location",
        )
        assert answers(sandbox, "141.20.0.0/28", "us-east") == 28
        out = sandbox.gslb("explain", "www.example.com", "--client", "141.20.0.9", "--json")
        told = json.loads(out.stdout)
        assert told["networks"] == ["141.20.0.0/28", BERLIN]
        assert told["location"]["country"] == "IN"
        assert told["answers"]["A"]["regions"] == ["us-east"]


def test_internal_clients_get_internal_addresses(sandbox):
    sandbox.file("gslb.yaml").add("geo/corrections", {"10.0.0.0/8": {"region": "ap-south"}})
    internal = {"networks": ["10.0.0.0/9", "10.200.0.0/24"], "addresses": ["10.9.9.9"]}
    sandbox.file("ap-south.yaml").add("internal", internal)
    with running(sandbox.cluster(), "edge-1"):
        until(
            lambda: (
                query_dns(sandbox.dns, "www.example.com", "A", "10.1.2.0/24")[0] == ["10.9.9.9"]
            ),
            20,
            "the address",
        )
        assert query_dns(sandbox.dns, "www.example.com", "A", "10.1.2.0/24")[2] == 9
        assert query_dns(sandbox.dns, "www.example.com", "A", "10.200.0.0/24")[::2] == (
            ["10.9.9.9"],
            24,
        )
        # a wider scope would contain internal clients
        assert answers(sandbox, "10.200.1.0/24", "ap-south") == 24
        told = json.loads(
            sandbox.gslb("explain", "www.example.com", "--client", "10.1.2.3", "--json").stdout
        )
        assert "the client gets its internal addresses" in json.dumps(told)


def test_rules_for_an_autonomous_system_outlive_a_damaged_database(sandbox):
    file = sandbox.folder / "asn.mmdb"
    records = [{"autonomous_system_number": 64496, "autonomous_system_organization": "Example Net"}]
    tree = tree_of([(141 << 24 | 20 << 16, 16, 0)], 32)
    file.write_bytes(serialize(tree, records, MmdbHeader("Test-ASN", "a test", 1), 4).content)
    sandbox.file("gslb.yaml").add("geo/asn_database", file)
    rule = {"asn": {"numbers": {"AS64496": ["ap-south"]}}}
    sandbox.file("gslb.yaml").set("services/www.example.com/steering", [rule, "nearest"])
    with running(sandbox.cluster(), "edge-1"):
        until(lambda: answers(sandbox, "141.20.1.0/24", "ap-south") == 16, 20, "the rule's region")
        assert answers(sandbox, "141.21.0.0/24", "eu-west")
        told = json.loads(
            sandbox.gslb("explain", "www.example.com", "--client", "141.20.1.9", "--json").stdout
        )
        assert (told["asn"], told["asn_organization"]) == (64496, "Example Net")

        file.write_bytes(b"not a database")
        until(
            lambda: "asn.mmdb" in sandbox.status()["geo_problem"],
            15,
            "the damaged file to be reported",
        )
        until(
            lambda: "geo_database" in [one["rule"] for one in sandbox.status()["alerts"]],
            5,
            "an alert",
        )
        assert answers(sandbox, "141.20.1.0/24", "ap-south") == 16

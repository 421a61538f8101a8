"""Writes exports as the aws command prints them, imports them, and compares the result with the model of Route 53."""

import itertools
import json

from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.model import Client as GslbClient
from gslb.model import ClientNetwork, Location, RegionAddresses, RegionStatus, State, Status
from gslb.steering.engine import decide, shared_addresses, views
from tests.support.dns.route53_model import Client, Query, Route53

ZONE = "example.com"
WWW = f"www.{ZONE}"
HOSTS = {f"lb-{at}.example.net": (f"203.0.113.{at}", f"2001:db8:1::{at}") for at in range(1, 5)}
CLIENTS = {
    "Berlin": Client("EU", "DE", "BE", (52.5, 13.4)),
    "Paris": Client("EU", "FR", "IDF", (48.9, 2.4)),
    "Los Angeles": Client("NA", "US", "CA", (34.1, -118.2)),
    "New York": Client("NA", "US", "NY", (40.7, -74.0)),
    "Toronto": Client("NA", "CA", "ON", (43.7, -79.4)),
    "Delhi": Client("AS", "IN", "DL", (28.6, 77.2)),
    "unknown": Client(),
}
# clients that are tried where a hash decides
UNITS_MIN = 12
UNITS_MAX = 5000


def record(name, *values, kind="A", check=None, **policy):
    """A record set. `policy`: as Weight=3."""
    data = {"TTL": 60, "ResourceRecords": [{"Value": value} for value in values]} if values else {}
    identifier = (
        {"SetIdentifier": "-".join(map(str, (*values[:1], *policy.values())))} if policy else {}
    )
    health = {"HealthCheckId": check} if check else {}
    return {"Name": f"{name}.", "Type": kind, **data, **identifier, **health, **policy}


def alias(name, target, *, evaluate=True, **more):
    return record(name, **more) | {
        "AliasTarget": {"DNSName": f"{target}.", "EvaluateTargetHealth": evaluate}
    }


def health_check(endpoint, number=None, **config):
    """A check of an address or a host name, which is its id, too."""
    key = (
        "FullyQualifiedDomainName" if endpoint in HOSTS or endpoint.endswith(ZONE) else "IPAddress"
    )
    return {
        "Id": number or endpoint,
        "HealthCheckConfig": {"Type": "HTTP", "Port": 80, key: endpoint, **config},
    }


def run_import(folder, records, checks=(), *options, zone=ZONE, into="regions", city="Reykjavik"):
    """Runs `gslb zone import` into folder/`into`; returns click's result. `checks` None: without --health-checks.

    Any target may become a new region in `city`, unless that is None: GeoIP doesn't know example addresses.
    """
    if city:
        options = (*options, "--new-region", f"*={city}")
    soa = record(
        zone, "ns-1.awsdns-1.com. hostmaster.example.net. 1 7200 900 1209600 86400", kind="SOA"
    )
    (folder / "export.json").write_text(json.dumps({"ResourceRecordSets": [soa, *records]}))
    if checks is not None:
        (folder / "checks.json").write_text(json.dumps({"HealthChecks": list(checks)}))
        options = ("--health-checks", str(folder / "checks.json"), *options)
    args = [
        "zone",
        "import",
        str(folder / "export.json"),
        "--into",
        str(folder / into),
        *options,
    ]
    return CliRunner().invoke(cli, args, catch_exceptions=False)


class Imported:
    """What an edge answers with the files in a folder."""

    def __init__(self, directory):
        self.config = load(directory, environment=None, geo_files=False)
        self.plan = compile_plan(self.config, generation=1, region=None, geo=None)

    def status(self, dead):
        """What the checks in the files find if these addresses and host names fail."""

        def state(rule, targets):
            checked = [rule.address] if rule.address else targets
            passes = rule.check.name == "exec" or any(address not in dead for address in checked)
            return RegionStatus(State.UP if passes != rule.invert else State.DOWN)

        regions = self.config.regions
        return Status(
            regions={name: state(region.check, region.targets) for name, region in regions.items()},
            services={
                f"{name}@{region}": state(service.check, service.addresses[region])
                for name, service in self.config.services.items()
                if service.check
                for region in service.regions
            },
            addresses={
                name: RegionAddresses(*([address] for address in HOSTS[region.targets[0]]))
                for name, region in regions.items()
                if region.named_targets
            },
        )

    def has_lost_ipv6(self, name, status):
        """Whether the regions with IPv6 are all down, while another one is up."""
        regions = [status.with_addresses(region) for region in self.plan.services[name].regions]
        up = [region for region in regions if status.of(name, region.name).state is State.UP]
        return bool(up) and not any(region.ipv6 for region in up)

    def answers(self, name, kind, client, status, expected=frozenset()):
        """The possible answers. Where a hash decides, more clients are tried until all `expected` ones were seen."""
        service = self.plan.services[name]
        family = 4 if kind == "A" else 6
        location = client.point and Location(
            *client.point, client.country, client.continent, client.subdivision
        )
        seen = views(service, ClientNetwork(location))
        answers = set()
        for unit in range(UNITS_MAX):
            decision = decide(service, seen, GslbClient(unit), family, status, 0.0)
            for order in decision.alternatives or [decision.regions]:
                answers.add(frozenset(shared_addresses(order, family, decision.address_limit)))
            if not decision.hashed or (unit >= UNITS_MIN and answers >= expected):
                break
        return answers


def assert_same_answers(directory, records, checks, names=(WWW,)):
    """Compares these names for all CLIENTS, both families and every combination of failures."""
    ours = Imported(directory)
    assert ours.config.services.keys() >= set(names)
    theirs = Route53(records, checks, HOSTS)
    used = {record.get("HealthCheckId") for record in records}
    configs = [check["HealthCheckConfig"] for check in checks if check["Id"] in used]
    can_fail = {config.get("IPAddress") or config["FullyQualifiedDomainName"] for config in configs}
    aliases = [record["AliasTarget"] for record in records if "AliasTarget" in record]
    can_fail |= HOSTS.keys() & {
        alias["DNSName"].rstrip(".") for alias in aliases if alias["EvaluateTargetHealth"]
    }
    by_distance = any("Region" in record or "GeoProximityLocation" in record for record in records)
    by_location = by_distance or any("GeoLocation" in record for record in records)
    clients = CLIENTS if by_location else {"unknown": CLIENTS["unknown"]}
    for count in range(len(can_fail) + 1):
        for dead in map(frozenset, itertools.combinations(sorted(can_fail), count)):
            status = ours.status(dead)
            for name, kind, (city, client) in itertools.product(
                names, ("A", "AAAA"), clients.items()
            ):
                expected = theirs.answers(name, Query(kind, client, dead))
                if kind == "AAAA" and ours.has_lost_ipv6(name, status):
                    expected = {frozenset()}  # Route 53 answers with dead addresses
                where = f"{name} {kind} from {city}, while these are dead: {sorted(dead)}"
                # nobody knows which of them Route 53 would choose
                if by_distance and not client.point:
                    assert ours.answers(name, kind, client, status) <= expected, where
                else:
                    assert ours.answers(name, kind, client, status, expected) == expected, where

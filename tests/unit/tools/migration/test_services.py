"""The property of an import: for every generated tree of records, it is refused, or it answers as Route 53 does."""

import itertools
import json
import random
import re

import pytest

from gslb.tools.migration.services import WEIGHT_MAX
from tests.support.dns.route53_exports import (
    HOSTS,
    WWW,
    ZONE,
    Imported,
    alias,
    assert_same_answers,
    health_check,
    record,
    run_import,
)
from tests.support.dns.route53_model import AWS_REGIONS

ADDRESSES = [f"192.0.2.{at}" for at in range(1, 7)]
CHECKED_MAX = 4  # each doubles the combinations of failures
GEO_LOCATIONS = [
    {"CountryCode": "DE"},
    {"ContinentCode": "EU"},
    {"CountryCode": "US"},
    {"ContinentCode": "NA"},
    {"CountryCode": "US", "SubdivisionCode": "CA"},
]
POINTS = [
    {"AWSRegion": "eu-west-1"},
    {"AWSRegion": "us-east-1"},
    {"Coordinates": {"Latitude": "35.68", "Longitude": "139.69"}},
]


class GeneratedZone:
    """A random tree of records below www. Few addresses are used, so that branches have some in common."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.records = []
        self.checks = {}
        self.groups = []
        self.checked = self.rng.sample([*ADDRESSES, *ADDRESSES, *HOSTS], CHECKED_MAX)
        self.add_group(WWW, self.rng.choice(["A", "A", "A", "CNAME"]), depth=self.rng.randint(0, 3))
        style = self.rng.choice(["none", "none", "same", "own"])
        if style == "same":
            self.records += [
                _as_ipv6(record_set) for record_set in self.records if record_set["Type"] == "A"
            ]
        elif style == "own" and self.records[-1]["Type"] == "A":
            self.add_group(WWW, "AAAA", depth=1)

    def policies(self, *, simple):
        """The routing policy of each record in a new group."""
        rng = self.rng
        count = self.rng.randint(1, 3)
        default = [{"CountryCode": "*"}] * (rng.random() < 0.95)
        failover = [{"Failover": role} for role in rng.sample(["PRIMARY", "SECONDARY"], 2)]
        geolocation = [
            {"GeoLocation": location} for location in [*rng.sample(GEO_LOCATIONS, count), *default]
        ]
        return rng.choice(
            [
                failover,
                failover,
                geolocation,
                geolocation,
                [{"Weight": rng.choice([0, 1, 1, 3])} for _ in range(count)],
                [{"Weight": rng.choice([1, 2])} for _ in range(2)],
                [{"Region": region} for region in rng.sample(sorted(AWS_REGIONS), count)],
                [
                    {"GeoProximityLocation": {**point, "Bias": rng.choice([0, 60])}}
                    for point in rng.sample(POINTS, count)
                ],
                [{"MultiValueAnswer": True}] * count,
                [{}] if simple else failover,
            ]
        )

    def add_group(self, name, kind, depth):
        policies = self.policies(simple=name != WWW)
        if kind == "CNAME" and "MultiValueAnswer" in policies[0]:
            kind = "A"
        for number, policy in enumerate(policies):
            record_set = self.new_record(name, kind, depth, policy)
            self.records.append(
                record_set
                | ({"SetIdentifier": f"{name.partition('.')[0]}-{number}"} if policy else {})
            )
        self.groups.append((name, kind))

    def new_record(self, name, kind, depth, policy):
        rng = self.rng
        is_multivalue = "MultiValueAnswer" in policy
        if depth and not is_multivalue and rng.random() < 0.6:
            target = self.target("A" if kind == "CNAME" else kind, depth - 1)
            check = self.check(None, 0.15)
            if kind == "CNAME":
                return record(name, f"{target}.", kind=kind, check=check, **policy)
            return alias(
                name, target, kind=kind, evaluate=rng.random() < 0.85, check=check, **policy
            )
        host = rng.choice(sorted(HOSTS))
        if kind == "CNAME":
            return record(name, f"{host}.", kind=kind, check=self.check(host, 0.8), **policy)
        if not is_multivalue and rng.random() < 0.12:
            return alias(
                name,
                host,
                kind=kind,
                evaluate=host in self.checked,
                check=self.check(host, 0.1),
                **policy,
            )
        addresses = rng.sample(ADDRESSES, 1 if is_multivalue else rng.choice([1, 1, 1, 2]))
        record_set = record(name, *addresses, check=self.check(addresses[0], 0.85), **policy)
        return _as_ipv6(record_set) if kind == "AAAA" else record_set

    def target(self, kind, depth):
        """A name in the zone: a new one, or one that another record leads to, too."""
        complete = [name for name, its_kind in self.groups if its_kind == kind and name != WWW]
        if complete and self.rng.random() < 0.25:
            return self.rng.choice(complete)
        name = f"n{self.rng.getrandbits(32)}.{ZONE}"
        self.add_group(name, kind, depth)
        return name

    def check(self, own, chance):
        """The id of a health check, if possible one of the record's own address."""
        if self.rng.random() >= chance:
            return None
        endpoint = own if own in self.checked else self.rng.choice(self.checked)
        flags = {flag: True for flag in ("Inverted", "Disabled") if self.rng.random() < 0.08}
        number = "-".join([endpoint, *flags])
        self.checks[number] = health_check(endpoint, number, **flags)
        return number


def _as_ipv6(record_set):
    values = [
        {"Value": value["Value"].replace("192.0.2.", "2001:db8::")}
        for value in record_set.get("ResourceRecords", ())
    ]
    return record_set | {"Type": "AAAA"} | ({"ResourceRecords": values} if values else {})


def compare(folder, seed):
    """Compares each name that isn't refused. Returns whether www is one of them."""
    zone = GeneratedZone(seed)
    options = ["--check", "lb-*=https://www.example.com/healthz"]
    checks = list(zone.checks.values())
    steered = {
        record_set["Name"].rstrip(".")
        for record_set in zone.records
        if "SetIdentifier" in record_set
    }
    folder.mkdir()
    result = run_import(folder, zone.records, checks, *options)
    refused = set(re.findall(r"^error: (\S+): ", result.stderr, re.MULTILINE))
    try:
        assert result.exit_code == (2 if refused else 0), result.output
        if refused:
            assert not (folder / "regions").exists()
            result = run_import(
                folder, zone.records, checks, *options, *(f"--accept={name}" for name in refused)
            )
            assert result.exit_code == 0, result.output
        assert_same_answers(folder / "regions", zone.records, checks, sorted(steered - refused))
    except AssertionError as error:
        error.add_note("\n".join([f"seed {seed}, in {folder}:", *map(json.dumps, zone.records)]))
        raise
    return WWW not in refused


@pytest.mark.slow
def test_an_import_answers_as_route53_or_is_refused(tmp_path):
    seeds = range(250)
    imported = sum(compare(tmp_path / str(seed), seed) for seed in seeds)
    print(f"www was imported in {imported} of {len(seeds)} zones")
    assert imported > len(seeds) / 2, "an import that refuses everything would pass, too"


def test_weights_of_a_deep_tree_are_rounded_and_none_becomes_0(tmp_path):
    names = [WWW, *(f"n{depth}.{ZONE}" for depth in range(4))]
    records = [
        record(name, address, Weight=254) for name, address in zip(names, ADDRESSES, strict=False)
    ]
    records += [alias(name, below, Weight=1) for name, below in itertools.pairwise(names)]
    assert run_import(tmp_path, records).exit_code == 0
    weights = list(Imported(tmp_path / "regions").config.services[WWW].steering[0].weights.values())
    assert weights == [WEIGHT_MAX, round(WEIGHT_MAX / 255), round(WEIGHT_MAX / 255**2), 1, 1]

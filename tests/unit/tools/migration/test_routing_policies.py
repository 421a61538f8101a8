"""Usual trees of Route 53 records: each is imported and answers as the model of Route 53 does, or it is refused."""

import pytest

from gslb.config.validate.notes import notes
from gslb.steering.geo.centroids import table
from gslb.tools.migration import routing_policies
from tests.support.dns.route53_exports import (
    CLIENTS,
    WWW,
    ZONE,
    Imported,
    alias,
    assert_same_answers,
    health_check,
    record,
    run_import,
)

ONE, TWO, THREE, FOUR = ADDRESSES = [f"192.0.2.{at}" for at in range(1, 5)]
BALANCER = "lb-1.example.net"
OTHER_BALANCER = "lb-2.example.net"
EU = f"eu.{ZONE}"
US = f"us.{ZONE}"
CHECKS = [health_check(address) for address in ADDRESSES]
DEFAULT = {"CountryCode": "*"}
BALANCER_CHECK = "--check=lb-*.example.net=https://www.example.com/healthz"


def checked(name, address, **policy):
    return record(name, address, check=address, **policy)


def pair(name, primary, secondary):
    return [
        checked(name, primary, Failover="PRIMARY"),
        checked(name, secondary, Failover="SECONDARY"),
    ]


def imported(folder, records, *options, checks=CHECKS):
    """The imported files, which answer as Route 53."""
    result = run_import(folder, records, checks, *options)
    assert result.exit_code == 0, result.output
    assert_same_answers(folder / "regions", records, checks)
    return Imported(folder / "regions")


def answers(edge, dead=(), city="Berlin", kind="A"):
    return set().union(*edge.answers(WWW, kind, CLIENTS[city], edge.status(dead)))


def policies(edge):
    return [policy.name for policy in edge.config.services[WWW].steering]


# Failover that earlier imports lost or reversed


def test_an_alias_that_evaluates_a_load_balancer_needs_a_check(tmp_path):
    records = [alias(WWW, BALANCER, Failover="PRIMARY"), record(WWW, TWO, Failover="SECONDARY")]
    refused = run_import(tmp_path, records)
    assert refused.exit_code == 2
    assert (
        f"error: {WWW}: the record 'PRIMARY' of {WWW} depends on the health of {BALANCER}"
        in refused.stderr
    )
    assert f"--check {BALANCER}=" in refused.stderr
    assert not (tmp_path / "regions").exists()
    edge = imported(tmp_path, records, BALANCER_CHECK)
    assert answers(edge, dead={BALANCER}) == {TWO}
    check = edge.config.regions["primary"].check
    assert (check.url, check.check.path, check.verify) == (
        "https://www.example.com",
        "/healthz",
        True,
    )


def test_an_accepted_difference_is_written_into_the_configuration(tmp_path):
    records = [alias(WWW, BALANCER, Failover="PRIMARY"), record(WWW, TWO, Failover="SECONDARY")]
    assert run_import(tmp_path, records, (), "--accept", f"other.{ZONE}").exit_code == 2
    assert run_import(tmp_path, records, (), "--accept", WWW).exit_code == 0
    assert "Accepted:" in (tmp_path / "regions/gslb.yaml").read_text()


def test_a_checked_cname_to_a_name_of_the_zone_keeps_its_check(tmp_path):
    records = [
        record(WWW, f"{EU}.", kind="CNAME", check="eu", Failover="PRIMARY"),
        record(EU, ONE),
        record(WWW, f"{US}.", kind="CNAME", Failover="SECONDARY"),
        record(US, TWO),
    ]
    assert run_import(tmp_path, records, [health_check(EU, "eu")]).exit_code == 0
    edge = Imported(tmp_path / "regions")
    assert (answers(edge), answers(edge, dead={ONE})) == ({ONE}, {TWO})
    assert edge.config.regions["eu-example-com-primary"].check.url == f"http://{EU}"


def test_a_check_of_another_address_decides(tmp_path):
    records = [
        record(WWW, ONE, check=THREE, Failover="PRIMARY"),
        record(WWW, TWO, Failover="SECONDARY"),
    ]
    edge = imported(tmp_path, records)
    assert (answers(edge, dead={ONE}), answers(edge, dead={THREE})) == ({ONE}, {TWO})


def test_an_inverted_check_keeps_the_primary_while_it_fails(tmp_path):
    records = [
        record(WWW, ONE, check=THREE, Failover="PRIMARY"),
        record(WWW, TWO, Failover="SECONDARY"),
    ]
    edge = imported(tmp_path, records, checks=[health_check(THREE, Inverted=True)])
    assert (answers(edge, dead={THREE}), answers(edge)) == ({ONE}, {TWO})


def test_the_geo_pools_of_octodns_fall_back_in_order(tmp_path):
    """The records that octoDNS makes for two pools: eu falls back to us, and us to the record's own value."""
    last_resort = "198.51.100.1"
    default, eu_pool, eu_values, us_pool, us_values = (
        f"_octodns-{part}.{WWW}"
        for part in ("default-pool", "eu-pool", "eu-value", "us-pool", "us-value")
    )
    records = [
        record(default, last_resort),
        checked(eu_values, ONE, Weight=1),
        checked(eu_values, TWO, Weight=3),
        checked(us_values, THREE, Weight=1),
        checked(us_values, FOUR, Weight=1),
        alias(eu_pool, eu_values, Failover="PRIMARY"),
        alias(eu_pool, us_pool, Failover="SECONDARY"),
        alias(us_pool, us_values, Failover="PRIMARY"),
        alias(us_pool, default, Failover="SECONDARY"),
        alias(WWW, eu_pool, GeoLocation={"ContinentCode": "EU"}),
        alias(WWW, us_pool, GeoLocation={"CountryCode": "US"}),
        alias(WWW, us_pool, GeoLocation=DEFAULT),
    ]
    edge = imported(tmp_path, records)
    assert answers(edge, city="New York") == answers(edge, dead={ONE, TWO}) == {THREE, FOUR}
    assert answers(edge, dead=ADDRESSES) == {last_resort}
    assert len(edge.config.regions) == 5
    assert not [note for note in notes(edge.config) if note.startswith(WWW)]


# What is written


def test_a_failover_pair_needs_no_choice_of_failback(tmp_path):
    edge = imported(tmp_path, pair(WWW, ONE, TWO))
    assert not [note for note in notes(edge.config) if "failback" in note]


def test_weights_keep_their_proportions(tmp_path):
    inner = [checked(EU, ONE, Weight=1), checked(EU, TWO, Weight=2)]
    edge = imported(tmp_path, [alias(WWW, EU, Weight=1), checked(WWW, THREE, Weight=3), *inner])
    assert list(edge.config.services[WWW].steering[0].weights.values()) == [1, 2, 9]


def test_records_with_the_weight_0_share_the_clients_when_the_others_are_down(tmp_path):
    edge = imported(
        tmp_path,
        [checked(WWW, ONE, Weight=5), checked(WWW, TWO, Weight=0), checked(WWW, THREE, Weight=0)],
    )
    assert answers(edge, dead={ONE}) == {TWO, THREE}


def test_latency_then_weight_or_failover(tmp_path):
    """The guide's example of a complex configuration."""
    records = [
        alias(WWW, EU, Region="eu-west-1"),
        checked(EU, ONE, Weight=1),
        checked(EU, TWO, Weight=3),
        alias(WWW, US, Region="us-east-1"),
        *pair(US, THREE, FOUR),
    ]
    assert policies(imported(tmp_path, records)) == ["nearest"]


def test_failover_from_latency_to_a_page(tmp_path):
    live = [checked(EU, ONE, Region="eu-west-1"), checked(EU, TWO, Region="us-east-1")]
    records = [alias(WWW, EU, Failover="PRIMARY"), record(WWW, THREE, Failover="SECONDARY"), *live]
    assert policies(imported(tmp_path, records)) == ["tiers", "nearest"]


def test_geolocation_never_answers_the_record_of_another_place(tmp_path):
    geo_records = [
        checked(WWW, address, GeoLocation={"CountryCode": code})
        for address, code in ((ONE, "DE"), (TWO, "US"))
    ]
    edge = imported(tmp_path, [*geo_records, checked(WWW, THREE, GeoLocation=DEFAULT)])
    assert answers(edge, dead={ONE, THREE}) == {ONE}
    assert policies(edge) == ["fence", "geo"]


def test_the_note_about_a_fence_says_that_clients_still_get_the_default_record(tmp_path):
    geo_records = [
        checked(WWW, address, GeoLocation={"CountryCode": code})
        for address, code in ((ONE, "DE"), (THREE, "*"))
    ]
    result = run_import(tmp_path, geo_records, CHECKS)
    assert answers(Imported(tmp_path / "regions"), dead={ONE}) == {THREE}
    assert "their country, their continent and the default" in " ".join(result.output.split())


def test_a_default_location_without_a_check_needs_no_fence(tmp_path):
    records = [
        checked(WWW, ONE, GeoLocation={"CountryCode": "DE"}),
        record(WWW, TWO, GeoLocation=DEFAULT),
    ]
    assert policies(imported(tmp_path, records)) == ["geo"]


def test_aliases_for_ipv4_alone_answer_no_ipv6(tmp_path):
    """Otherwise, IPv6 clients would get the standby if only that has IPv6."""
    records = [
        checked(WWW, ONE, Failover="PRIMARY"),
        alias(WWW, BALANCER, evaluate=False, Failover="SECONDARY"),
    ]
    assert answers(imported(tmp_path, records), kind="AAAA") == set()


def test_both_families_of_a_record_are_one_region(tmp_path):
    ipv6 = [record(WWW, "2001:db8::1", kind="AAAA", check=ONE, Failover="PRIMARY")]
    ipv6 += [record(WWW, "2001:db8::2", kind="AAAA", check=TWO, Failover="SECONDARY")]
    edge = imported(tmp_path, [*pair(WWW, ONE, TWO), *ipv6])
    assert [region.targets for region in edge.config.regions.values()] == [
        (ONE, "2001:db8::1"),
        (TWO, "2001:db8::2"),
    ]


def test_families_with_different_records_stay_apart(tmp_path):
    ipv6 = record(WWW, "2001:db8::2", kind="AAAA")
    edge = imported(tmp_path, [*pair(WWW, ONE, TWO), ipv6])
    assert edge.config.services[WWW].families == "apart"
    assert answers(edge, kind="AAAA") == {"2001:db8::2"}


def test_a_cname_to_another_zone_stays_one(tmp_path):
    records = [
        record(WWW, f"{host}.", kind="CNAME", Weight=1) for host in (BALANCER, OTHER_BALANCER)
    ]
    assert [region.answer for region in imported(tmp_path, records).config.regions.values()] == [
        "cname",
        "cname",
    ]


def test_the_health_of_a_single_record_needs_no_check(tmp_path):
    imported(tmp_path, [alias(WWW, BALANCER, Weight=1)], BALANCER_CHECK)
    (tmp_path / "without").mkdir()
    assert run_import(tmp_path / "without", [alias(WWW, BALANCER, Weight=1)]).exit_code == 0


def test_services_share_the_regions_of_aws_if_one_check_fits_each_service(tmp_path):
    """A region for each address would be many, and a drain of eu-west-1 would miss most of them."""
    api = f"api.{ZONE}"
    aws_regions = ["eu-west-1", "us-east-1"] * 2
    names = [WWW, WWW, api, api]
    records = [
        checked(*pair, Region=aws_region)
        for *pair, aws_region in zip(names, ADDRESSES, aws_regions, strict=True)
    ]
    checks = [
        health_check(address, FullyQualifiedDomainName=name)
        for name, address in zip(names, ADDRESSES, strict=True)
    ]
    edge = imported(tmp_path, records, checks=checks)
    assert sorted(edge.config.regions) == aws_regions[:2]
    assert_same_answers(tmp_path / "regions", records, checks, [api])

    checks[0]["HealthCheckConfig"]["ResourcePath"] = "/other"
    (tmp_path / "apart").mkdir()
    assert len(imported(tmp_path / "apart", records, checks=checks).config.regions) == 4


@pytest.mark.parametrize(
    ("address", "is_local"),
    [
        ("169.254.169.254", True),
        ("127.0.0.1", True),
        ("fd00:ec2::254", True),
        ("::ffff:10.0.0.1", True),
        (ONE, False),
    ],
)
def test_a_check_of_an_address_in_the_edges_own_network_has_a_note(tmp_path, address, is_local):
    records = [
        record(WWW, ONE, check=address, Failover="PRIMARY"),
        record(WWW, TWO, Failover="SECONDARY"),
    ]
    result = run_import(tmp_path, records, [health_check(address)])
    assert (result.exit_code, f"its check connects to {address}" in result.stdout) == (0, is_local)


def test_check_of_a_name_with_a_private_address_gets_a_note(tmp_path):
    records = [
        record(WWW, "10.0.0.1", check=EU, Weight=1),
        record(WWW, TWO, Weight=1),
        record(EU, "10.0.0.1"),
    ]
    assert (
        "its check connects to 10.0.0.1" in run_import(tmp_path, records, [health_check(EU)]).stdout
    )


# What is refused


@pytest.mark.parametrize(
    ("records", "message"),
    [
        ([record(WWW, ONE, GeoLocation={"CountryCode": "DE"})], "no default location"),
        (
            [record(WWW, ONE, CidrRoutingConfig={"LocationName": "*"})],
            "networks that aren't in the export",
        ),
        (
            [alias(WWW, EU, Weight=1), record(WWW, THREE, Weight=1), *pair(EU, ONE, TWO)],
            "can't nest",
        ),
        (
            [
                alias(WWW, EU, evaluate=False, Region="eu-west-1"),
                record(WWW, THREE, Region="us-east-1"),
                *pair(EU, ONE, TWO),
            ],
            "keeps its clients",
        ),
        (
            [
                alias(WWW, EU, check=THREE, Failover="PRIMARY"),
                record(WWW, FOUR, Failover="SECONDARY"),
                *pair(EU, ONE, TWO),
            ],
            "must pass 2 health checks",
        ),
        (
            [record(WWW, ONE, Region="eu-west-1"), record(WWW, TWO, Region="moon-1")],
            "location of the record",
        ),
        (
            [record(WWW, *(f"192.0.2.{at}" for at in range(1, 10)), Weight=1)],
            "more than 8 addresses",
        ),
        (
            [record(WWW, ONE, check="own", Weight=1), record(WWW, TWO, Weight=1)],
            "which is not a single server",
        ),
        ([alias(WWW, EU, Weight=1), alias(EU, WWW)], "form a loop"),
        (
            [
                record(WWW, f"{EU}.", kind="CNAME", Weight=1),
                record(WWW, f"{BALANCER}.", kind="CNAME", Weight=1),
                record(EU, ONE),
            ],
            "lead to AAAA records, and others to none",
        ),
    ],
)
def test_what_would_be_answered_differently_is_an_error_until_it_is_accepted(
    tmp_path, records, message
):
    checks = [*CHECKS, health_check(WWW, "own")]
    refused = run_import(tmp_path, records, checks)
    assert refused.exit_code == 2
    assert [
        line
        for line in refused.stderr.splitlines()
        if line.startswith(f"error: {WWW}: ") and message in line
    ]
    assert not (tmp_path / "regions").exists()
    accepted = run_import(tmp_path, records, checks, "--accept-all")
    assert accepted.exit_code == 0, accepted.output
    assert message in accepted.stdout


def test_health_checks_that_are_not_given_are_an_error(tmp_path):
    assert "add --health-checks FILE" in run_import(tmp_path, pair(WWW, ONE, TWO), None).stderr


def test_coordinates_that_are_no_numbers_are_refused(tmp_path):
    point = {"Coordinates": {"Latitude": "north"}}
    records = [record(WWW, address, GeoProximityLocation=point) for address in (ONE, TWO)]
    assert "GeoProximityLocation.Coordinates.Latitude" in run_import(tmp_path, records).stderr


def test_a_tree_that_explodes_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(routing_policies, "VISITS_MAX", 1000)
    records = [
        alias(f"n{at}.{ZONE}", f"n{at + 1}.{ZONE}", Weight=weight)
        for at in range(8)
        for weight in range(1, 20)
    ]
    assert (
        "more than 1000 records"
        in run_import(tmp_path, [*records, record(f"n8.{ZONE}", ONE)]).stderr
    )


def test_too_many_regions_are_refused(tmp_path):
    records = [record(WWW, f"10.0.{at >> 8}.{at & 255}", Weight=1) for at in range(601)]
    assert "more than 600 different targets" in run_import(tmp_path, records).stderr


@pytest.mark.slow
def test_a_zone_with_a_record_for_every_country_at_100_names_is_imported(tmp_path):
    countries = sorted(table())
    records = [*pair(EU, ONE, TWO)]
    for name in (f"s{at}.{ZONE}" for at in range(100)):
        records += [alias(name, EU, GeoLocation={"CountryCode": country}) for country in countries]
        records += [record(name, THREE, GeoLocation=DEFAULT)]
    result = run_import(tmp_path, records, CHECKS)
    assert result.exit_code == 0, result.stderr

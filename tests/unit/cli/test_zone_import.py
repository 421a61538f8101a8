"""A zone is imported into the folder of `gslb init`, which has that zone and its two sites already."""

import errno
import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.model import RegionStatus, State, Status
from tests.support.config.config_file import ConfigFile
from tests.support.dns.route53_exports import (
    CLIENTS,
    WWW,
    ZONE,
    Imported,
    alias,
    health_check,
    record,
    run_import,
)

FRANKFURT, ASHBURN, ELSEWHERE = "192.0.2.80", "198.51.100.80", "203.0.113.80"
API, SHOP = f"api.{ZONE}", f"shop.{ZONE}"
CHECKS = [health_check(one, ResourcePath="/healthz") for one in (FRANKFURT, ASHBURN, ELSEWHERE)]


def latency(name, europe=FRANKFURT, america=ASHBURN):
    return [
        record(name, europe, Region="eu-central-1", check=europe),
        record(name, america, Region="us-east-1", check=america),
    ]


def failover(name, primary, secondary):
    return [
        record(name, primary, Failover="PRIMARY", check=primary),
        record(name, secondary, Failover="SECONDARY"),
    ]


TWO_SITES = [
    record(ZONE, f"10 mail.{ZONE}.", kind="MX"),
    record(f"mail.{ZONE}", "192.0.2.25"),
    record(f"grafana.{ZONE}", FRANKFURT),
    alias(ZONE, WWW),
    *latency(WWW),
    *latency(SHOP),
    *failover(API, ASHBURN, FRANKFURT),
]


def gslb(*words):
    return CliRunner().invoke(cli, list(map(str, words)), catch_exceptions=False)


def text_of(result):
    return " ".join(result.output.split())


@pytest.fixture(scope="module")
def initialized(tmp_path_factory):
    path = tmp_path_factory.mktemp("init")
    options = (
        f"--domain {ZONE} --edge 192.0.2.53 --edge 198.51.100.53 --agree-to-terms "
        f"--region Frankfurt {FRANKFURT} 10.0.0.1:8000 --region Ashburn {ASHBURN} 10.1.0.1:8000"
    )
    assert gslb("init", path, *options.split()).exit_code == 0
    return path


class Folder:
    """The folder of a cluster, with the export beside it."""

    def __init__(self, path):
        self.path = path
        self.config = path / "config"
        self.main = ConfigFile(self.config / "gslb.yaml")

    def contents(self):
        files = (path for path in self.path.rglob("*") if path.is_file())
        return {
            str(path.relative_to(self.path)): (path.read_bytes(), path.stat().st_mode)
            for path in files
        }

    def imports(self, records, *options, checks=CHECKS):
        """Return the output of an import, after which `gslb check` passes."""
        result = run_import(
            self.path.parent, records, checks, *options, into=self.config, city=None
        )
        assert result.exit_code == 0, result.output
        checked = gslb("check", self.config)
        assert checked.exit_code == 0, checked.output
        return text_of(result)

    def refuses(self, records, *options, checks=CHECKS):
        """Return the output of an import that fails, and changes nothing."""
        before = self.contents()
        result = run_import(
            self.path.parent, records, checks, *options, into=self.config, city=None
        )
        assert result.exit_code == 2, result.output
        assert self.contents() == before
        return text_of(result)

    def answer(self, name, city, down=None):
        imported = Imported(self.config)
        states = {
            region: RegionStatus(State.DOWN if region == down else State.UP)
            for region in imported.config.regions
        }
        services = {f"{name}@{region}": state for region, state in states.items()}
        status = Status(regions=states, services=services)
        [[address]] = imported.answers(name, "A", CLIENTS[city], status)
        return address


@pytest.fixture
def folder(initialized, tmp_path):
    return Folder(shutil.copytree(initialized, tmp_path / "cluster"))


def test_the_records_of_two_sites_get_the_two_regions(folder):
    output = folder.imports(TWO_SITES)
    assert "0 new regions" in output
    assert f"grafana.{ZONE}: it leads to frankfurt, but stays an ordinary record" in output
    for name in (ZONE, WWW, SHOP):
        assert folder.answer(name, "Berlin") == FRANKFURT
        assert folder.answer(name, "New York") == ASHBURN
        assert folder.answer(name, "Berlin", down="frankfurt") == ASHBURN
    assert folder.answer(API, "Berlin") == ASHBURN
    assert folder.answer(API, "Berlin", down="ashburn") == FRANKFURT
    assert "its regions' own health replaces Route 53's checks" in output
    assert f"MX     10 mail.{ZONE}." in (folder.config / f"{ZONE}.zone").read_text()


@pytest.mark.parametrize(("start", "line_end"), [("", "\n"), ("\ufeff", "\r\n")])
def test_an_import_only_adds_to_the_folder(folder, start, line_end):
    main = folder.config / "gslb.yaml"
    main.write_bytes((start + main.read_text().replace("\n", line_end)).encode())
    before = folder.contents()
    folder.imports(TWO_SITES)
    after = folder.contents()

    (old, old_mode), (new, new_mode) = (one.pop("config/gslb.yaml") for one in (before, after))
    remaining = iter(new)
    assert all(byte in remaining for byte in old)
    assert new_mode == old_mode
    del after[f"config/{ZONE}.zone"]
    assert after == before


def test_the_default_directory_is_that_of_the_cluster(folder, monkeypatch, tmp_path):
    soa = record(ZONE, "ns.example.net. h.example.net. 1 7200 900 1209600 86400", kind="SOA")
    (tmp_path / "export.json").write_text(json.dumps({"ResourceRecordSets": [soa, *TWO_SITES]}))
    monkeypatch.chdir(folder.path)
    # The regions have their own health, so Route 53's checks are optional.
    assert f"config has {ZONE}" in gslb("zone", "import", "../export.json").output
    assert not Path("regions").exists()


def test_a_master_file_is_imported_too(folder, tmp_path):
    (tmp_path / "export").write_text(
        f"$ORIGIN {ZONE}.\n@ 60 SOA ns.example.net. h.example.net. 1 7200 900 1209600 60\n"
        f"@ 60 MX 10 mail\nmail 60 A 192.0.2.25\nns1 60 A 192.0.2.53\nwww 60 A {FRANKFURT}\n"
    )
    command = ("zone", "import", tmp_path / "export", "--into", folder.config)
    assert f"{WWW}: it is a service in gslb.yaml" in text_of(gslb(*command))
    assert gslb(*command, "--accept", WWW).exit_code == 0
    assert gslb("check", folder.config).exit_code == 0
    assert f"SOA    ns1.{ZONE}. " in (folder.config / f"{ZONE}.zone").read_text()


def test_a_configured_service_gets_the_primary_of_the_export(folder):
    folder.imports([alias(ZONE, WWW), *failover(WWW, ASHBURN, FRANKFURT)])
    assert folder.main.get(f"services/{WWW}/regions") == ["frankfurt", "ashburn"]
    assert [folder.answer(name, "Berlin") for name in (ZONE, WWW)] == [ASHBURN, ASHBURN]


def test_a_service_in_its_own_file_is_edited_there(folder):
    (folder.config / "services").mkdir()
    file = ConfigFile(folder.config / "services/www.yaml")
    file.write({"services": {WWW: folder.main.remove(f"services/{WWW}")}})
    folder.imports([alias(ZONE, WWW), *failover(WWW, ASHBURN, FRANKFURT)])
    assert "steering" in file.get(f"services/{WWW}")
    assert folder.answer(WWW, "Berlin") == ASHBURN


def test_a_configured_wildcard_service_is_steered_too(folder):
    folder.main.replace_text(f"  {WWW}:", f'  "*.{ZONE}":')
    folder.imports(failover(f"*.{ZONE}", ASHBURN, FRANKFURT))
    assert "failover" in str(folder.main.get(f"services/*.{ZONE}/steering"))


def test_two_sites_that_are_each_the_standby_of_the_other(folder):
    folder.imports(
        [
            *failover(f"eu.{ZONE}", FRANKFURT, ASHBURN),
            *failover(f"us.{ZONE}", ASHBURN, FRANKFURT),
            alias(SHOP, f"eu.{ZONE}", Region="eu-central-1"),
            alias(SHOP, f"us.{ZONE}", Region="us-east-1"),
        ]
    )
    assert [folder.answer(SHOP, city) for city in ("Berlin", "New York")] == [FRANKFURT, ASHBURN]


def test_a_new_name_gets_the_only_pool(folder):
    assert f"{SHOP}: its requests go to the only pool, web" in folder.imports(latency(SHOP))
    assert folder.main.get(f"services/{SHOP}/http/routes") == [{"match": {}, "pool": "web"}]


@pytest.mark.parametrize("part", ["http", "http/routes/0"])
def test_a_new_name_does_not_lead_around_an_access_rule(folder, part):
    for name in (ZONE, WWW):
        folder.main.update(f"services/{name}/{part}", allow=["203.0.113.0/24"])
    assert f"{SHOP}: it responds with 503 until" in folder.imports(latency(SHOP))
    assert folder.main.get(f"services/{SHOP}/http/routes/0/respond") == {"status": 503}


def test_routes_in_the_files_of_regions_serve_a_new_name(folder):
    for name in (ZONE, WWW):
        folder.main.remove(f"services/{name}/http")
    folder.imports(latency(SHOP))
    assert "http" not in folder.main.get(f"services/{SHOP}")


def test_other_balancers_keep_the_check_of_a_name(folder):
    for name in ("frankfurt", "ashburn"):
        file = ConfigFile(folder.config / f"{name}.yaml")
        keys = file.get()
        del keys["balancer"]
        file.write({"targets": keys.pop("addresses"), "check": {"type": "tcp"}, **keys})
    folder.main.set("services", {WWW: {"regions": ["frankfurt", "ashburn"]}})
    assert "0 new regions" in folder.imports(failover(API, ASHBURN, FRANKFURT))
    check = folder.main.get(f"services/{API}/check")
    assert (check["url"], check["path"]) == (f"http://{API}", "/healthz")


def test_geolocation_without_checks_keeps_its_clients_while_their_region_is_down(folder):
    europe = record(SHOP, FRANKFURT, GeoLocation={"ContinentCode": "EU"})
    folder.imports([europe, record(SHOP, ASHBURN, GeoLocation={"CountryCode": "*"})])
    assert folder.answer(SHOP, "Berlin", down="frankfurt") == FRANKFURT


def test_a_service_keeps_its_own_address_in_a_region_that_has_several(folder):
    ConfigFile(folder.config / "frankfurt.yaml").set("addresses", [FRANKFURT, ELSEWHERE])
    folder.imports(latency(SHOP, europe=ELSEWHERE))
    assert folder.answer(SHOP, "Berlin") == ELSEWHERE


def test_an_address_of_no_region_needs_a_choice(folder):
    output = folder.refuses([*latency(SHOP, europe=ELSEWHERE), *latency(API, europe=ELSEWHERE)])
    assert f"{ELSEWHERE} (of {SHOP} and 1 more) is in no region" in output
    assert "--region TARGET=REGION; there are ashburn, frankfurt" in output


def test_a_region_replaces_an_old_address(folder):
    folder.imports(latency(SHOP, europe=ELSEWHERE), "--region", "203.0.113.*=frankfurt")
    assert folder.answer(SHOP, "Berlin") == FRANKFURT


def test_a_region_replaces_a_load_balancer_whose_health_only_aws_knows(folder):
    records = [
        alias(SHOP, "lb.eu-central-1.elb.amazonaws.com", Region="eu-central-1"),
        record(SHOP, ASHBURN, Region="us-east-1"),
    ]
    output = folder.imports(records, "--region", "*.elb.amazonaws.com=frankfurt")
    assert "its regions' own health replaces Route 53's checks" in output
    assert folder.answer(SHOP, "Berlin") == FRANKFURT


@pytest.mark.parametrize("place", ["Paris", "48.85,2.35"])
def test_another_site_needs_a_location(folder, place):
    records = failover(API, FRANKFURT, ELSEWHERE)
    output = folder.refuses(records, "--new-region", ELSEWHERE)
    assert f"the location of {ELSEWHERE} is unknown" in output
    options = "--new-region", f"{ELSEWHERE}={place}"
    result = run_import(
        folder.path.parent, records, CHECKS, *options, into=folder.config, city=None
    )
    assert (result.exit_code, "allow_plaintext" in result.output) == (2, True)
    [new] = folder.config.glob("*-secondary.yaml")
    ConfigFile(new).add("allow_plaintext", True)
    assert gslb("check", folder.config).exit_code == 0
    config = Imported(folder.config).config
    assert round(config.regions[config.services[API].regions[1]].location.latitude) == 49
    assert folder.answer(API, "Berlin", down="frankfurt") == ELSEWHERE


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--region=192.0.2.1", "write it as"),
        ("--region=192.0.2.1=frankfort", "frankfurt"),
        ("--new-region=192.0.2.1=Atlantis", "Atlantis"),
        ("--new-region=192.0.2.1=91,0", "is not a location"),
    ],
)
def test_an_invalid_choice_is_refused(folder, option, message):
    assert message in folder.refuses(TWO_SITES, option)


@pytest.mark.parametrize(
    ("name", "records", "message"),
    [
        (ZONE, [record(ZONE, FRANKFURT)], "it is a service in gslb.yaml"),
        (WWW, [record(WWW, FRANKFURT, Weight=1)], "its records lead to frankfurt, but"),
        (f"ns1.{ZONE}", [record(f"ns1.{ZONE}", ELSEWHERE)], "it is an edge"),
        (SHOP, latency(SHOP, america=FRANKFURT), "one region for each location"),
    ],
)
def test_answers_that_would_differ_must_be_accepted(folder, name, records, message):
    records = [
        one | {"SetIdentifier": str(at)} if records[1:] else one for at, one in enumerate(records)
    ]
    assert message in folder.refuses(records)
    folder.imports(records, "--accept", name)


def test_a_record_that_is_switched_off_gets_no_clients_unless_that_is_accepted(folder):
    checks = [health_check(FRANKFURT, Disabled=True, Inverted=True), health_check(ASHBURN)]
    assert f"check of {FRANKFURT} is inverted" in folder.refuses(latency(SHOP), checks=checks)


def test_written_steering_is_never_replaced(folder):
    folder.main.update(f"services/{WWW}", steering=["failover"], failback="immediate")
    assert "it has `steering` in gslb.yaml" in folder.refuses(latency(WWW))
    folder.imports(latency(WWW), "--accept", WWW)
    assert folder.answer(WWW, "New York") == FRANKFURT


def test_a_second_import_is_refused(folder):
    folder.imports(TWO_SITES)
    assert "has a `file` already" in folder.refuses(TWO_SITES)


def test_a_full_disk_leaves_the_folder_as_it_was(folder, monkeypatch):
    write_bytes = Path.write_bytes

    def fail_at_the_last_file(path, data):
        if "gslb.yaml" in path.name:
            raise OSError(errno.ENOSPC, "No space left on device")
        return write_bytes(path, data)

    monkeypatch.setattr(Path, "write_bytes", fail_at_the_last_file)
    assert "No space left" in folder.refuses(TWO_SITES)


def test_in_a_new_folder_an_address_has_one_location(tmp_path):
    assert run_import(tmp_path, TWO_SITES, CHECKS, city=None).exit_code == 0
    regions = Imported(tmp_path / "regions").config.regions.values()
    countries = {(*region.targets, region.location.country) for region in regions}
    assert countries == {(FRANKFURT, "DE"), (ASHBURN, "US")}

"""A zone is imported into a folder that has a configuration already."""

import pytest

from gslb.config.load import load
from gslb.tools.migration.folder import read_folder
from tests.support.config.config_file import ConfigFile
from tests.support.config.config_files import FILES, write
from tests.support.dns.route53_exports import (
    WWW,
    assert_same_answers,
    health_check,
    record,
    run_import,
)

ONE = "192.0.2.1"
TWO = "192.0.2.2"
THREE = "192.0.2.3"
CHECKS = [health_check(address) for address in (ONE, TWO, THREE)]
SECOND = "example.org"


def failover(name, primary, secondary):
    roles = {"PRIMARY": primary, "SECONDARY": secondary}
    return [
        record(name, address, check=address, Failover=role) | {"SetIdentifier": role}
        for role, address in roles.items()
    ]


def contents(folder):
    return {path.name: path.read_text() for path in folder.iterdir()}


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "regions").mkdir()
    return tmp_path / "regions"


def test_a_second_zone_shares_the_name_servers_and_equal_regions(tmp_path, folder):
    first = failover(WWW, ONE, TWO)
    second = failover(f"www.{SECOND}", ONE, THREE)
    assert run_import(tmp_path, first, CHECKS, "--nameserver", "ns1=192.0.2.53").exit_code == 0
    result = run_import(tmp_path, second, CHECKS, zone=SECOND)
    assert result.exit_code == 0, result.output
    config = load(folder, environment=None)
    assert config.zones[SECOND].nameservers == {"ns1.example.com.": ()}
    assert config.services[f"www.{SECOND}"].regions == ("primary", "secondary-2")
    assert_same_answers(folder, [*first, *second], CHECKS, [WWW, f"www.{SECOND}"])


@pytest.mark.parametrize(
    "main",
    [
        FILES["gslb.yaml"] + "# the end",
        "cluster: a\nzones:  # all\n    a.example:\n# why\n        nameservers: {ns.: []}\n\n# next\nprobe: {}\n",
        "cluster: a\n",
    ],
    ids=["with services", "other indentation", "without zones"],
)
def test_every_line_of_a_handwritten_file_stays(tmp_path, folder, main):
    write(folder, {**FILES, "gslb.yaml": main})
    (folder / "gslb.yaml").chmod(0o640)
    records = [
        record(f"www.{SECOND}", address, Weight=1) | {"SetIdentifier": "west"}
        for address in (ONE, TWO)
    ]
    result = run_import(tmp_path, records, zone=SECOND)
    assert result.exit_code == 0, result.output
    after = contents(folder)
    remaining = iter(after["gslb.yaml"].splitlines())
    assert all(line in remaining for line in main.splitlines())
    assert after["west.yaml"] == FILES["west.yaml"]
    assert (folder / "gslb.yaml").stat().st_mode & 0o777 == 0o640
    assert load(folder, environment=None).services[f"www.{SECOND}"].regions == ("west-2", "west-3")


@pytest.mark.parametrize(
    ("more", "zone", "options", "message"),
    [
        ({}, "example.com", ("--nameserver", "ns1=192.0.2.53"), "has `nameservers` in gslb.yaml"),
        ({"example.org.zone": "mine"}, SECOND, (), "already exists"),
        ({}, SECOND, ("--nameserver", "ns1=nonsense"), "nothing was written"),
        (
            {"gslb.yaml": "cluster: a\nzones: {a.example: {nameservers: {ns.: []}}}\n"},
            SECOND,
            (),
            "on its own line",
        ),
        ({"gslb.yaml": "cluster: [\n"}, SECOND, (), "gslb.yaml:"),
    ],
)
def test_a_refused_import_changes_nothing(tmp_path, folder, more, zone, options, message):
    write(folder, {**FILES, **more})
    before = contents(folder)
    result = run_import(tmp_path, failover(f"new.{zone}", ONE, TWO), CHECKS, *options, zone=zone)
    assert (result.exit_code, message in result.stderr) == (2, True), result.output
    assert contents(folder) == before


def test_a_folder_with_other_files_is_refused(tmp_path, folder):
    (folder / "letter.txt").write_text("")
    assert "no gslb.yaml" in run_import(tmp_path, []).stderr


@pytest.mark.parametrize("secondaries", ["", "{addresses: [203.0.113.5]}"])
def test_inherited_name_servers_may_be_secondaries_of_the_first_zone(tmp_path, folder, secondaries):
    zone = f"{{nameservers: {{ns.: []}}, secondaries: [{secondaries}]}}"
    write(folder, {"gslb.yaml": f"cluster: a\nzones:\n  a.example: {zone}\n"})
    result = run_import(tmp_path, [record(f"www.{SECOND}", ONE)], zone=SECOND)
    assert result.exit_code == 0, result.output
    assert ("has secondaries" in result.output) == bool(secondaries)


@pytest.mark.parametrize("keys", [{}, {"check": {"type": "tcp"}}])
def test_a_mirror_is_not_reused(folder, keys):
    write(folder, FILES)
    location = {"latitude": 50, "longitude": 8}
    mirror = {"region": "m1", "location": location, "url": "http://m.example.net/pub"}
    ConfigFile(folder / "m1.yaml").write(mirror | {"targets": [ONE], **keys})
    assert read_folder(folder).regions["m1"] is None


@pytest.mark.parametrize(
    ("primary", "secondary", "is_exposed"),
    [("192.0.2.10", TWO, True), ("192.0.2.10", "10.0.0.2", False), (ONE, TWO, False)],
)
def test_a_new_region_that_would_get_https_requests_in_plain_text_is_left_to_fix(
    tmp_path, folder, primary, secondary, is_exposed
):
    tls = '{address: "0.0.0.0:443", tls: {certificates: [{certificate: a.pem, key: a.key}]}}'
    west = FILES["west.yaml"].replace('["127.0.0.1:8101"]', f'["127.0.0.1:8101", {tls}]')
    write(folder, {"gslb.yaml": "cluster: a\n", "west.yaml": west})
    records = [
        record(f"www.{SECOND}", address, Weight=1) | {"SetIdentifier": name}
        for name, address in (("one", primary), ("two", secondary))
    ]
    result = run_import(tmp_path, records, zone=SECOND)
    assert (result.exit_code, "allow_plaintext" in result.output) == (2 * is_exposed, is_exposed)
    assert load(folder, environment=None).regions["two"].url == f"http://{secondary}"

"""A record can hide a name from a wildcard service. `gslb plan` and `gslb check` say so."""

import json

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli

CLUSTER = """
cluster: t
zones: {app.example.com: {nameservers: {ns1: [192.0.2.53]}, records: [%s]}}
services: {"*.app.example.com": {regions: [eu]}, %s}
"""
REGION = """
region: eu
location: {latitude: 50, longitude: 8}
addresses: [192.0.2.10]
url: http://192.0.2.10
balancer: {listen: ['0.0.0.0:80'], pools: {web: {servers: ['10.0.0.1:80']}}}
"""
ACME = "acme.app.example.com"
VERIFY = "{name: _verify.acme, type: TXT, data: abc}"


def folder(path, records="", services=""):
    path.mkdir()
    (path / "gslb.yaml").write_text(CLUSTER % (records, services))
    (path / "eu.yaml").write_text(REGION)
    return str(path)


def gslb(*words):
    return CliRunner().invoke(cli, words, env={"COLUMNS": "300"}).stdout


def plan(old, new, *options):
    return gslb("plan", "--config", new, "--against", old, *options)


@pytest.mark.parametrize(
    ("record", "cause"),
    [(VERIFY, "_verify.acme"), ("{name: acme, type: MX, data: 10 a.net.}", "its MX record")],
)
def test_a_hidden_name_is_a_finding_and_a_note(tmp_path, record, cause):
    old, new = folder(tmp_path / "old"), folder(tmp_path / "new", record)
    output = plan(old, new)
    assert output.startswith(f"{ACME}: loses its addresses: {cause} hides the wildcard\n")
    assert f"--accept no-answer/{ACME}" in output
    assert f"note: {ACME}: it has no addresses" in gslb("check", new)
    assert json.loads(plan(new, new, "--json"))["changes"] is False


@pytest.mark.parametrize(
    "records",
    [
        "{name: _dmarc, type: TXT, data: abc}",
        "{name: s1._domainkey, type: TXT, data: abc}",
        f"{VERIFY}, {{name: acme, type: A, data: 192.0.2.1}}",
        f"{VERIFY}, {{name: acme, type: CNAME, data: a.net.}}",
        f'{VERIFY}, {{name: acme, type: ALIAS, data: "*.app.example.com."}}',
        "{name: acme, type: NS, data: a.net.}",
    ],
)
def test_records_that_hide_no_name_from_a_wildcard_service_get_no_note(tmp_path, records):
    old, new = folder(tmp_path / "old"), folder(tmp_path / "new", records)
    assert json.loads(plan(old, new, "--json"))["findings"] == []
    output = gslb("check", new)
    assert "is valid" in output and "wildcard" not in output


@pytest.mark.parametrize(
    ("records", "hidden"),
    [("", {ACME: "api.acme"}), ("{name: acme, type: A, data: 192.0.2.1}", {})],
)
def test_a_new_service_hides_only_a_name_without_addresses(tmp_path, records, hidden):
    old = folder(tmp_path / "old", records)
    new = folder(tmp_path / "new", records, f"api.{ACME}: {{regions: [eu]}}")
    assert json.loads(plan(old, new, "--json"))["hidden"] == hidden


def test_check_prints_a_note_once_and_plan_names_only_its_new_subject(tmp_path):
    def with_services(name, count):
        service = "s%d.app.example.com: {regions: [eu], addresses: {eu: [192.0.2.9]}}"
        return folder(tmp_path / name, services=", ".join(service % n for n in range(count)))

    old, new = with_services("old", 50), with_services("new", 51)
    output = gslb("check", new)
    assert output.count("nothing checks") == 1
    assert "and 48 more: nothing checks" in output
    assert "and 42 more, regions: eu" in output
    assert gslb("check", new, "--json").count("nothing checks") == 51
    [note] = json.loads(plan(old, new, "--json"))["notes"]
    assert note.startswith("s50.app.example.com: nothing checks")

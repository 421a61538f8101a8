"""`gslb dnssec` without nodes, and the checks of its files. The simulator tests the waits."""

import json
import shutil
import subprocess
import sys

import dns.dnssec
import dns.rdata
import pytest
from click.testing import CliRunner
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from gslb.cli.main import cli
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.control.dns.dnssec.rings import read_successor
from gslb.errors import ConfigError, GslbError
from gslb.model.public_keys import FOREIGN_KEYS_MAX
from gslb.tools import installation

ZONE = "example.com"
CHILD = "sub.example.com"
CONFIG = """
cluster: test
edge: {admin: {listen: "127.0.0.1:1"}}
zones:
  example.com: {nameservers: {ns1: [192.0.2.53]}, dnssec: true}
  example.org: {nameservers: {ns1: [192.0.2.53]}}
"""


@pytest.fixture
def keys(tmp_path, monkeypatch):
    (tmp_path / "gslb.yaml").write_text(CONFIG)
    monkeypatch.setenv("GSLB_CONFIG", str(tmp_path))
    return tmp_path / "dnssec"


def gslb(*arguments, exit_code=0):
    result = CliRunner().invoke(cli, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def test_the_records_are_those_that_dnspython_derives_from_the_private_key(keys):
    gslb("dnssec", "init", "Example.COM.")
    [file] = keys.glob("*.key")
    assert file.stat().st_mode & 0o777 == 0o600
    public = load_pem_private_key(file.read_bytes(), None).public_key()
    dnskey = dns.dnssec.make_dnskey(public, 13, 257)
    printed = json.loads(gslb("dnssec", "ds", ZONE, "--force", "--json"))
    assert dns.rdata.from_text("IN", "DNSKEY", printed["dnskey"]) == dnskey
    assert dns.rdata.from_text("IN", "DS", printed["ds"]) == dns.dnssec.make_ds(
        f"{ZONE}.", dnskey, "SHA256"
    )


@pytest.mark.slow
def test_two_commands_at_once_create_one_key(keys):
    command = sys.executable, "-m", "gslb", "dnssec", "init", ZONE
    processes = [subprocess.Popen(command) for _ in range(2)]
    assert [process.wait() for process in processes] == [0, 0]
    assert len(list(keys.glob("*.key"))) == 1


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda ring, key: key.chmod(0o644), "all accounts have access"),
        (lambda ring, key: key.unlink(), "can't read the private key"),
        (lambda ring, key: ring.unlink(), "gslb dnssec init example.com"),
        (lambda ring, key: ring.write_text("[" * 10_000), "damaged"),
        (
            lambda ring, key: ring.write_text(ring.read_text().replace("signed", "switched")),
            "damaged",
        ),
        (lambda ring, key: shutil.copy(ring.with_stem("example.org"), ring), "of 'example.org'"),
    ],
)
def test_check_names_a_bad_key_file(keys, damage, message):
    gslb("dnssec", "init", ZONE)
    [key] = keys.glob("*.key")
    key.chmod(0o640)
    gslb("dnssec", "init", "example.org")
    gslb("check")
    damage(keys / f"{ZONE}.json", key)
    assert message in gslb("check", exit_code=2)
    gslb("check", "--without-secrets")


def test_steps_need_their_stage_and_an_edge(keys):
    gslb("dnssec", "init", ZONE)
    assert "`signed`" in gslb("dnssec", "rollover", ZONE, "--step=switch", "--force", exit_code=2)
    gslb("dnssec", "unsign", ZONE)
    assert "no edge reports" in gslb("dnssec", "unsign", ZONE, "--step=finish", exit_code=2)
    assert "must have no DS" in gslb("dnssec", "ds", ZONE, exit_code=2)
    gslb("dnssec", "unsign", ZONE, "--step=cancel")
    gslb("dnssec", "rollover", ZONE)
    assert "`published`" in gslb("dnssec", "unsign", ZONE, exit_code=2)


def test_a_skipped_first_step_is_named(keys):
    gslb("dnssec", "init", ZONE)
    assert "--step start" in gslb("dnssec", "unsign", ZONE, "--step=finish", exit_code=2)


def test_check_notes_a_zone_that_edges_would_refuse_to_unsign(keys):
    gslb("dnssec", "init", ZONE)
    assert "refuse" not in gslb("check")
    keys.with_name("gslb.yaml").write_text(CONFIG.replace(", dnssec: true", ""))
    gslb("dnssec", "unsign", ZONE)
    assert "refuse" in gslb("check")
    gslb("dnssec", "unsign", ZONE, "--step=finish", "--force")
    assert "refuse" not in gslb("check")


def test_old_keys_from_dig_short_get_the_right_command(keys):
    file = keys.with_name("old.txt")
    file.write_text(f"256 3 13 {'A' * 86}==\n")
    assert "+noall +answer" in gslb("dnssec", "init", ZONE, "--old-keys", file, exit_code=2)


def test_an_edge_refuses_the_key_ring_from_a_backup(keys):
    gslb("dnssec", "init", ZONE)
    backup = KeyDirectory(shutil.copytree(keys, keys.with_name("backup")))
    gslb("dnssec", "rollover", ZONE)
    newer = read_successor(KeyDirectory(keys), ZONE, backup.read(ZONE))
    with pytest.raises(ConfigError, match="isn't newer"):
        read_successor(backup, ZONE, newer)


@pytest.mark.parametrize(
    ("owner", "algorithm", "count", "message"),
    [
        (ZONE, 13, FOREIGN_KEYS_MAX, "`moving`"),
        (ZONE, 13, FOREIGN_KEYS_MAX + 1, "must have 1 to 8"),
        (ZONE, 8, 1, "algorithm 13"),
        ("example.org", 13, 1, "DNSKEY records of example.com"),
    ],
)
def test_the_keys_of_the_old_provider(keys, owner, algorithm, count, message):
    file = keys.with_name("old.txt")
    lines = [f"{owner}. 60 IN DNSKEY 256 3 {algorithm} {n}{'A' * 85}==\n" for n in range(count)]
    file.write_text("".join(lines))
    is_valid = message == "`moving`"
    assert message in gslb(
        "dnssec", "init", ZONE, "--old-keys", file, exit_code=0 if is_valid else 2
    )
    assert keys.exists() == is_valid


def test_keys_are_installed_with_a_host_but_are_not_in_a_bundle(keys, tmp_path_factory):
    gslb("dnssec", "init", ZONE)
    texts = ConfigTexts(keys.parent)
    load(keys.parent, environment={}, texts=texts)
    assert list(texts.contents) == ["gslb.yaml"]
    [key] = keys.glob("*.key")
    name = f"dnssec/{key.name}"
    assert installation.file_mode(name, installation.read_folder(keys.parent)[name]) == 0o640
    keys.symlink_to(keys.rename(tmp_path_factory.mktemp("elsewhere")))
    with pytest.raises(GslbError, match="not a regular file"):
        installation.read_folder(keys.parent)


def add_child(keys, *, ds="", dnssec="true"):
    records = f"{{name: sub, type: DS, data: {ds}}}" if ds else ""
    parent = CONFIG.replace("dnssec: true", f"dnssec: true, records: [{records}]")
    child = f"  {CHILD}: {{nameservers: {{ns1: [192.0.2.53]}}, dnssec: {dnssec}}}\n"
    keys.with_name("gslb.yaml").write_text(parent + child)


def test_check_compares_the_ds_record_of_a_child_zone_with_its_keys(keys):
    add_child(keys)
    gslb("dnssec", "init", ZONE)
    gslb("dnssec", "init", CHILD)
    assert f"no resolver validates {CHILD}" in gslb("check")

    ds = json.loads(gslb("dnssec", "ds", CHILD, "--force", "--json"))["ds"]
    add_child(keys, ds=ds)
    for step in ("start", "switch", "finish"):
        assert "no resolver validates" not in gslb("check")
        gslb("dnssec", "rollover", CHILD, "--step", step, "--force")
    assert f"matches a key of {CHILD}" in gslb("check", "--without-secrets", exit_code=2)

    add_child(keys, ds=ds, dnssec="false")
    assert f"{CHILD}, which isn't signed" in gslb("check", exit_code=2)
    add_child(keys, ds="malformed")
    assert "write it as in a zone file" in gslb("check", exit_code=2)


@pytest.mark.parametrize("steps", [["start"], ["start", "switch"], ["start", "switch", "finish"]])
def test_a_rollover_changes_nothing_without_the_active_private_key(keys, steps):
    gslb("dnssec", "init", ZONE)
    for step in steps[:-1]:
        gslb("dnssec", "rollover", ZONE, "--step", step, "--force")
    directory = KeyDirectory(keys)
    directory.private_path(ZONE, directory.read(ZONE).active_key).unlink()
    before = {file: file.read_bytes() for file in keys.iterdir()}
    output = gslb("dnssec", "rollover", ZONE, "--step", steps[-1], "--force", exit_code=2)
    assert "this private key is missing" in output
    assert {file: file.read_bytes() for file in keys.iterdir()} == before


def test_a_zone_whose_key_is_lost_can_be_unsigned(keys):
    gslb("dnssec", "init", ZONE)
    next(keys.glob("*.key")).unlink()
    gslb("dnssec", "unsign", ZONE)
    assert "`released`" in gslb("dnssec", "unsign", ZONE, "--step=finish", "--force")

"""Nodes with equal configuration and keys have equal fingerprints, even if their hosts differ."""

import pytest

from gslb import __version__
from gslb.config.compile.fingerprints import fingerprints, users_fingerprint
from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.model.passwords import Users
from tests.support.clusters.sandbox import Sandbox
from tests.support.config.config_files import CLUSTER, FILES, WEST, loaded, write

SECRETS = {"CLUSTER": "a key of the tests: thirty-two characters", "COOKIE": "c" * 32}


@pytest.fixture
def sandbox(tmp_path):
    sandbox = Sandbox(tmp_path)
    sandbox.file("gslb.yaml").add(
        "secrets", {"cluster": {"env": "CLUSTER"}, "cookie": {"env": "COOKIE"}}
    )
    return sandbox


def fingerprints_of(sandbox, **secrets):
    return fingerprints(load(sandbox.config, environment=SECRETS | secrets), edge=True)


@pytest.mark.parametrize(
    ("file", "path", "value", "changed"),
    [
        ("gslb.yaml", "zones/example.com/ttl", "60m", set()),
        ("gslb.yaml", "state/redis", ["redis://near:6379/0"], set()),
        ("gslb.yaml", "edges/edge-1", {"workers": 2}, set()),
        ("gslb.yaml", "zones/example.com/ttl", "2h", {"configuration"}),
        ("gslb.yaml", "zones/example.com/records/type=MX/data", "20 mail", {"configuration"}),
        ("eu-west.yaml", "balancer/pools/web/servers/web-1/weight", 3, {"region eu-west"}),
    ],
)
def test_config_edit_changes_only_the_affected_fingerprints(sandbox, file, path, value, changed):
    before = fingerprints_of(sandbox)
    sandbox.file(file).set(path, value)
    after = fingerprints_of(sandbox)
    assert {key for key in before | after if before.get(key) != after.get(key)} == changed


def test_a_comment_changes_nothing(sandbox):
    before = fingerprints_of(sandbox)
    sandbox.file("gslb.yaml").replace_text("ttl: 1h", "ttl: 1h  # a comment")
    assert fingerprints_of(sandbox) == before


def test_keys_are_hashed_with_the_cluster_key_and_left_out_without_it(sandbox):
    before = fingerprints_of(sandbox)
    other = fingerprints_of(sandbox, COOKIE="d" * 32)
    assert {key for key in before if before[key] != other[key]} == {"cookie"}
    assert not set(before.values()) & set(
        fingerprints_of(sandbox, CLUSTER=SECRETS["CLUSTER"][::-1]).values()
    )
    sandbox.file("gslb.yaml").remove("secrets/cluster")
    assert set(fingerprints_of(sandbox)) == {
        "configuration",
        "region eu-west",
        "region us-east",
        "region ap-south",
    }


def test_every_value_of_the_configuration_counts(sandbox, monkeypatch):
    """A text with an address in memory would differ on each node."""
    texts = []
    from gslb.config.compile import fingerprints as module

    original = module._canonical
    monkeypatch.setattr(
        module, "_canonical", lambda value: texts.append(original(value)) or texts[-1]
    )
    fingerprints_of(sandbox)
    assert " at 0x" not in "".join(texts)
    assert "servers=" in "".join(texts)


PATHS = {
    "gslb.yaml": CLUSTER.replace("ttl: 1h", "file: zone")
    .replace("name: blog", "name: example.com")
    .replace("type: CNAME", "type: TXT")
    + "acme: {ca: ca.pem}\ngeo: {database: geo.mmdb, asn_database: asn.mmdb}\n",
    "west.yaml": WEST.replace(
        "  routes:",
        "  access_log: {file: access.log}\n"
        "  limits_redis: 'rediss://redis.test?ssl_ca_certs=ca.pem'\n"
        "  error_pages: {'503': page.html}\n"
        "  routes:",
    ).replace("      retries:", "      tls: {ca: ca.pem}\n      retries:"),
    "zone": "a A 192.0.2.1\na A 192.0.2.1\nother.test. A 192.0.2.1\n",
    "page.html": "",
}


def test_equal_files_in_other_folders_or_from_the_cache_are_equal(tmp_path):
    cache = ZoneCache(tmp_path)
    configs = []
    for name, zones in (("a", None), ("b", cache), ("c", cache)):
        (tmp_path / name).mkdir()
        folder = write(tmp_path / name, FILES | PATHS)
        configs.append(load(folder, environment={}, geo_files=False, zones=zones))
    assert configs[0].zone_notes and configs[0].tolerated
    first, *others = (fingerprints(config, edge=True) for config in configs)
    assert others == [first, first]


def test_fingerprints_change_only_with_the_version(tmp_path):
    """Nodes of one version compare them, so a new setting or format needs a new version."""
    released = {
        "0.3.0": {
            "configuration": "074bbea9058e",
            "region east": "224ffed82f01",
            "region west": "4ee5e3fe45b1",
        },
        "0.4.0": {
            "configuration": "cc6f654a369f",
            "region east": "224ffed82f01",
            "region west": "95edba4c9d80",
        },
    }
    current = fingerprints(loaded(tmp_path), edge=True)
    assert current == released.get(__version__, current)


def test_only_the_cluster_key_relates_a_fingerprint_to_passwords():
    old, new = Users({b"ada": b"{SHA}old"}), Users({b"ada": b"{SHA}new"})
    assert users_fingerprint(old, ["key"]) != users_fingerprint(new, ["key"])
    assert users_fingerprint(old, ["key"]) != users_fingerprint(old, ["another key"])
    assert (
        users_fingerprint(old, []) == users_fingerprint(new, []) != users_fingerprint(Users(), [])
    )

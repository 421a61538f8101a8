"""Nodes with equal files and keys have equal fingerprints, also if their hosts differ."""

import pytest

from gslb.config.compile.fingerprints import fingerprints
from gslb.config.load import load
from tests.support.sandbox import Sandbox

SECRETS = {"CLUSTER": "a key of the tests: thirty-two characters", "COOKIE": "c" * 32}


@pytest.fixture
def box(tmp_path):
    box = Sandbox(tmp_path)
    box.file("gslb.yaml").add(
        "secrets", {"cluster": {"env": "CLUSTER"}, "cookie": {"env": "COOKIE"}}
    )
    return box


def found(box, **secrets):
    return fingerprints(load(box.config, environment=SECRETS | secrets), edge=True)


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
def test_what_a_change_changes(box, file, path, value, changed):
    before = found(box)
    box.file(file).set(path, value)
    after = found(box)
    assert {what for what in before | after if before.get(what) != after.get(what)} == changed


def test_a_comment_changes_nothing(box):
    before = found(box)
    box.file("gslb.yaml").replace_text("ttl: 1h", "ttl: 1h  # a comment")
    assert found(box) == before


def test_keys_are_hashed_with_the_cluster_key_and_left_out_without_it(box):
    before, other = found(box), found(box, COOKIE="d" * 32)
    assert {what for what in before if before[what] != other[what]} == {"cookie"}
    assert not set(before.values()) & set(found(box, CLUSTER=SECRETS["CLUSTER"][::-1]).values())
    box.file("gslb.yaml").remove("secrets/cluster")
    assert set(found(box)) == {
        "configuration",
        "region eu-west",
        "region us-east",
        "region ap-south",
    }


def test_every_value_of_the_configuration_counts(box, monkeypatch):
    """A text with an address in memory would differ on each node."""
    texts = []
    from gslb.config.compile import fingerprints as module

    original = module._canonical
    monkeypatch.setattr(
        module, "_canonical", lambda value: texts.append(original(value)) or texts[-1]
    )
    found(box)
    assert " at 0x" not in "".join(texts)
    assert "servers=" in "".join(texts)

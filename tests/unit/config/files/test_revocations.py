"""A fallback to an older revision restores no key or token."""

import json

import pytest

from gslb.config.files.revocations import without_revoked
from gslb.config.files.texts import Revision

A = {"file": "a.key"}
B = {"file": "b.key"}


@pytest.mark.parametrize(
    ("section", "old", "new", "expected"),
    [
        ("admin", {"operators": {"eve": A}}, {"operators": {"ada": B}}, {"operators": {"ada": B}}),
        ("node_keys", {"a": ["1", "2"], "b": "3"}, {"a": "2", "c": "4"}, {"a": "2", "b": []}),
        ("state", {"require_signatures": False}, {}, {}),
        ("secrets", {"cluster": [A, B]}, {"cluster": B}, {"cluster": [B]}),
        ("secrets", {"cluster": A}, {"cluster": B}, {"cluster": B}),
        ("secrets", {"cluster": A}, {"cluster": [A, B], "cookie": B}, {"cluster": [A]}),
        ("secrets", {"admin_token": A, "node": A}, {"node": B}, {"node": B}),
        ("zones", {"z": {"updates": [A, B]}}, {"z": {"updates": [B]}}, {"z": {"updates": [B]}}),
        ("zones", {"z": {"secondaries": [A], "ttl": 1}}, {}, {"z": {"secondaries": [], "ttl": 1}}),
    ],
)
def test_credentials_stay_revoked(section, old, new, expected):
    older = Revision.of({"gslb.yaml": json.dumps({section: old}).encode()})
    newer = Revision.of({"gslb.yaml": json.dumps({section: new}).encode()})
    assert json.loads(without_revoked(older, newer).unpack()["gslb.yaml"])[section] == expected

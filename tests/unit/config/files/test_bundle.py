"""Signing and verifying bundles."""

from dataclasses import replace

import pytest

from gslb.config.files.bundle import (
    PACKED_BYTES_MAX,
    Manifest,
    digest_of,
    manifest_of,
    serialized,
    sign,
    verified,
)
from gslb.config.files.deploy_keys import DeployKey
from gslb.config.files.texts import Revision
from gslb.errors import InvalidBundle

KEY = DeployKey(bytes(range(32)))
OTHER_KEY = DeployKey(bytes(32))
TEXTS = {"gslb.yaml": b"cluster: test\n", "zones/example.zone": b"; \xff\n"}
PACKED = Revision.of(TEXTS).packed
MANIFEST = Manifest(
    cluster="test", version="20260102030405-0a1b2c", digest=digest_of(PACKED), author="Zoë"
)
BUNDLE = serialized(sign(MANIFEST, KEY, PACKED))


def test_a_bundle_of_any_trusted_key_has_its_texts_and_its_author():
    bundle = verified(BUNDLE, [OTHER_KEY.public, KEY.public], "test")
    assert bundle.unpack() == TEXTS
    assert bundle.version == MANIFEST.version
    assert manifest_of(bundle.manifest).author == "Zoë"


@pytest.mark.parametrize(
    "data",
    [
        serialized(sign(MANIFEST, OTHER_KEY, PACKED)),
        BUNDLE.replace(b'"preview"', b'"confirm"'),
        BUNDLE.replace(b'"accepted": []', b'"accepted": ["no-servers"]'),
        BUNDLE.replace(b"20260102", b"20270102"),
        BUNDLE.partition(b" ")[2],
        b"",
        b"\xff \xff\n\xff",
    ],
    ids=["other key", "action", "accept", "version", "no signature", "empty", "not ASCII"],
)
def test_a_forged_manifest_is_refused(data):
    with pytest.raises(InvalidBundle, match="isn't signed"):
        verified(data, [KEY.public], "test")


def test_other_texts_under_a_genuine_manifest_are_refused():
    other = Revision.of({"gslb.yaml": b"cluster: evil\n"}).packed
    with pytest.raises(InvalidBundle, match="was changed"):
        verified(BUNDLE.replace(PACKED.encode(), other.encode()), [KEY.public], "test")


def test_the_bundle_of_another_cluster_with_the_same_key_is_refused():
    with pytest.raises(InvalidBundle, match="for the cluster test, not production"):
        verified(BUNDLE, [KEY.public], "production")


def test_the_size_is_limited():
    packed = "A" * PACKED_BYTES_MAX
    largest = serialized(sign(replace(MANIFEST, digest=digest_of(packed)), KEY, packed))
    assert len(verified(largest, [KEY.public], "test").packed) == PACKED_BYTES_MAX
    with pytest.raises(InvalidBundle, match="larger than 7 MiB"):
        verified(largest + b"A", [KEY.public], "test")

"""The newest bundle of a node, and its deploy keys."""

from types import SimpleNamespace

import pytest

from gslb.config.files.bundle import Manifest, sign
from gslb.config.files.deploy_keys import DeployKey
from gslb.config.files.ledger_file import LedgerFile
from gslb.config.files.revisions import Revisions, Rollback
from gslb.control.rollout.decisions import supersedes
from gslb.control.rollout.source import ConfigSource
from gslb.store.directory import StateDirectory

KEY = DeployKey(bytes(range(32)))
OTHER_KEY = DeployKey(bytes(32))
START_OF_2026_S = 1_767_225_600


def bundle(year, replaces="", key=KEY):
    manifest = Manifest(cluster="test", version=f"{year}0601000000-0", replaces=replaces)
    return sign(manifest, "texts", key)


@pytest.fixture
def node(tmp_path):
    (tmp_path / "deploy.pub").write_text(KEY.public_text + OTHER_KEY.public_text)
    directory = StateDirectory(tmp_path, "edge-1")

    def start():
        ledger_file = LedgerFile(directory, {})
        source = ConfigSource(
            tmp_path, lambda: node.revisions, lambda: START_OF_2026_S, ledger_file
        )
        source.restore(directory)
        return source

    node = SimpleNamespace(revisions=Revisions(), directory=directory, start=start)
    yield node
    directory.close()


async def test_the_version_only_rises_also_across_a_restart(node):
    source = node.start()
    assert source.revision() is None
    source.offer(bundle(2024))
    await source.save(node.directory)
    source = node.start()
    source.offer(bundle(2023))
    assert source.revision() == bundle(2024)


async def test_an_outdated_state_file_does_not_lead_back(node):
    source = node.start()
    source.offer(bundle(2023))
    await source.save(node.directory)
    node.revisions = Revisions(bundle(2024))
    assert node.start().revision() == bundle(2024)


async def test_a_rollback_can_not_be_lifted_or_continued(node):
    source = node.start()
    source.offer(bundle(2024))
    node.revisions = Revisions(bundle(2023), bundle(2022), rollback=Rollback(bundle(2024).version))
    await source.save(node.directory)
    lifted = Rollback("", at_ms=1)
    assert not supersedes(lifted, node.revisions.rollback, source.newest.version)
    source = node.start()
    assert source.revision() == bundle(2023)
    assert not source.allows(bundle(2023).version)


def test_removing_a_key_admits_new_bundles_but_no_old_ones(node, tmp_path):
    source = node.start()
    source.offer(bundle(9999))
    (tmp_path / "deploy.pub").write_text(OTHER_KEY.public_text)
    source.read_keys()
    source.offer(bundle(2025, key=OTHER_KEY))
    assert (source.is_bundles, source.manifest) == (True, None)
    source.offer(bundle(2026, key=OTHER_KEY))
    assert source.revision() == bundle(2026, key=OTHER_KEY)


def test_a_bundle_that_has_reached_only_the_canary_is_no_target_for_a_rollback(node):
    node.revisions = Revisions(bundle(2023), bundle(2022))
    assert node.start().skips_active(bundle(2024, bundle(2022).version))
    assert not node.start().skips_active(bundle(2024, bundle(2023).version))

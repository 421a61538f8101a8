"""Which bundle a node uses, and the versions that `gslb apply` chooses."""

import pytest

from gslb.config.files.accepted import Accepted
from gslb.config.files.bundle import Manifest
from gslb.config.files.texts import PackedTexts
from gslb.control.bundles.decisions import BundleStep, next_serial, next_step, version_in_use
from gslb.errors import GslbError

FILES = "f00d"
NOW = "20260102030405"


def texts(version):
    return PackedTexts(version, "texts", "" if version in {FILES, ""} else "manifest")


@pytest.mark.parametrize(
    ("current", "previous", "replaces", "is_given_up", "step"),
    [
        ("4", "3", "4", False, BundleStep.TRY_NEWEST),
        (FILES, "", "4", False, BundleStep.TRY_NEWEST),
        ("5", "4", "4", True, BundleStep.NOTHING),
        ("5", "1", "4", True, BundleStep.KEEP_REPLACED),  # it has missed versions
        ("5", FILES, "", True, BundleStep.NOTHING),
        ("4", "3", "4", True, BundleStep.NOTHING),  # refused or rolled back
        ("1", FILES, "4", True, BundleStep.USE_REPLACED),
        (FILES, "", "4", True, BundleStep.USE_REPLACED),
        ("4", "3", "3", True, BundleStep.USE_REPLACED),  # 4 has reached only this node
        ("4", FILES, "", True, BundleStep.USE_REPLACED),
        ("4", "3", "2", True, BundleStep.NOTHING),  # never further back than the previous one
        ("4", "", "", True, BundleStep.NOTHING),
    ],
)
def test_the_step_towards_version_5(current, previous, replaces, is_given_up, step):
    newest = Manifest(cluster="test", version="5", replaces=replaces)
    accepted = Accepted(texts(current), texts(previous))
    assert next_step(newest, accepted, is_given_up=is_given_up) is step


@pytest.mark.parametrize(
    ("highest", "serial"),
    [
        ("", NOW),
        ("20250102030405-ffffff", NOW),
        (f"{NOW}-ffffff", "20260102030406"),
        ("20260601000000", "20260601000001"),
    ],
)
def test_a_serial_is_the_time_but_always_rises(highest, serial):
    assert next_serial(highest, NOW) == serial


@pytest.mark.parametrize("highest", ["99999999999998-0", "9", "9" * 5000, "x"])
def test_a_node_can_not_use_up_the_serials(highest):
    with pytest.raises(GslbError, match="replace the deploy key"):
        next_serial(highest, NOW)


def test_a_bundle_replaces_what_most_nodes_use_and_no_node_can_lower_that():
    during_canary = {"edge-1": "5", "edge-2": "4", "west/a": "4"}
    assert version_in_use([during_canary]) == "4"
    assert version_in_use([{"edge-1": "5", "edge-2": "4"}]) == "4"
    assert version_in_use([during_canary, dict.fromkeys("abcdefg", "1")]) == "4"


@pytest.mark.parametrize("claimed", ["", "1", "5"])
def test_one_edge_of_three_can_not_choose_the_target_of_a_rollback(claimed):
    honest = {"edge-1": "4", "edge-2": "4", "edge-3": claimed}
    assert version_in_use([honest, dict.fromkeys(honest, claimed), honest]) == "4"


@pytest.mark.parametrize("claimed", ["", "1", "5"])
def test_a_region_with_invented_nodes_can_not_choose_the_target_of_a_rollback(claimed):
    invented = {f"west/{number}": claimed for number in range(10)}
    assert version_in_use([{"edge-1": "4", "edge-2": "4", **invented}]) == "4"

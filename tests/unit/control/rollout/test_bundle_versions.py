"""Which bundle a node uses, and the versions that `gslb apply` chooses."""

import pytest

from gslb.config.files.bundle import Manifest
from gslb.config.files.revisions import Revisions
from gslb.config.files.texts import Revision
from gslb.control.rollout.bundle_versions import (
    BundleStep,
    is_out_of_reach,
    next_serial,
    next_step,
    version_in_use,
)
from gslb.errors import GslbError

FILES = "f00d"
NOW = "20260102030405"


def texts(version):
    return Revision(version, "texts", "" if version in {FILES, ""} else "manifest")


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
def test_next_step_depends_on_accepted_and_newest_bundle_versions(
    current, previous, replaces, is_given_up, step
):
    newest = Manifest(cluster="test", version="5", replaces=replaces)
    revisions = Revisions(texts(current), texts(previous))
    assert next_step(newest, revisions, is_given_up=is_given_up) is step


@pytest.mark.parametrize(
    ("current", "is_lost"), [("5", False), ("2", False), ("1", False), ("4", True)]
)
def test_a_node_between_the_replaced_bundle_and_the_newest_is_out_of_reach(current, is_lost):
    newest = Manifest(cluster="test", version="5", replaces="2")
    assert is_out_of_reach(newest, Revisions(texts(current))) is is_lost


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


def test_a_bundle_replaces_what_most_nodes_use():
    assert version_in_use(["5", "5", "4"]) == "5"
    assert version_in_use(["5", "4"]) == "4"

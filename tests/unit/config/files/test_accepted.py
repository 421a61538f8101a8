"""The versions of the configuration that a node remembers."""

import pytest

from gslb.config.files.accepted import STATE_FILE, Accepted
from gslb.config.files.texts import PackedTexts
from gslb.store.directory import StateDirectory

ONE, TWO = (PackedTexts.of({"gslb.yaml": text}) for text in (b"1", b"2"))


def test_previous_version_is_set_only_when_the_version_changes():
    accepted = Accepted().using(ONE)
    assert accepted.using(ONE) == accepted
    assert accepted.using(TWO) == Accepted(current=TWO, previous=ONE)


@pytest.mark.parametrize(
    "broken", [{}, {"current": 7}, {"current": ["1"]}, {"current": [], "previous": []}]
)
def test_the_state_directory_keeps_it_and_a_broken_file_is_nothing(tmp_path, broken):
    directory = StateDirectory(tmp_path, "edge-1")
    accepted = Accepted(current=TWO, previous=ONE)
    assert directory.save(STATE_FILE, accepted.to_json())
    assert Accepted.saved(directory) == accepted
    directory.save(STATE_FILE, broken)
    assert not Accepted.saved(directory).previous.version

"""Values that outlive a node: read whole and unchanged or not at all, from this user only, and never too many."""

import os

import pytest

from gslb.model import SharedBytes
from gslb.store.image_files import ImageFiles

IMAGE = SharedBytes(b"an image" * 100)


@pytest.fixture
def saved(tmp_path):
    """Files with IMAGE, and its file."""
    files = ImageFiles(tmp_path / "cache", "zone", 3)
    files.save("key", IMAGE)
    (file,) = (tmp_path / "cache").iterdir()
    return files, file


def test_what_was_saved_is_there_for_the_next_node(saved, tmp_path):
    assert ImageFiles(tmp_path / "cache", "zone", 3).load("key") == IMAGE
    assert saved[0].load("another") is None
    assert ImageFiles(tmp_path / "cache", "tables", 3).load("key") is None


DAMAGES = (lambda data: data[:-1], lambda data: b"", lambda data: data[:70] + b"x" + data[71:])


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_file_is_not_used_and_is_replaced(saved, damage):
    files, file = saved
    file.write_bytes(damage(file.read_bytes()))
    assert files.load("key") is None
    files.save("key", IMAGE)
    assert files.load("key") == IMAGE


def test_a_file_that_others_may_write_is_not_used(saved):
    files, file = saved
    assert file.stat().st_mode & 0o777 == 0o600
    file.chmod(0o660)  # as Kubernetes does
    assert files.load("key") is not None
    file.chmod(0o666)
    assert files.load("key") is None


@pytest.mark.needs("root")
def test_another_users_file_is_not_used(saved):
    files, file = saved
    os.chown(file, 12345, -1)
    assert files.load("key") is None


def test_the_number_of_image_files_is_bounded(saved, tmp_path):
    files, _ = saved
    (tmp_path / "cache" / "tables-of-another-kind").touch()
    for number in range(6):
        files.save(f"key {number}", IMAGE)
    assert len(list((tmp_path / "cache").glob("zone-*"))) == 3
    assert len(list((tmp_path / "cache").iterdir())) == 4
    assert files.load("key 5") == IMAGE


def test_a_folder_that_can_not_be_written_is_no_obstacle(tmp_path):
    (tmp_path / "file").write_text("in the way")
    files = ImageFiles(tmp_path / "file" / "cache", "zone", 3)
    files.save("key", IMAGE)
    assert files.load("key") is None

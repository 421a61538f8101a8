"""Who needs a password file, and what `gslb check` says about it."""

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.config.config_files import EAST, FILES, write
from tests.support.proxy.passwords import sha1_line

ROUTES = "  routes: [{pool: web, auth: {basic: {file: htpasswd}}}]\n"
NOW = 1_800_000_000.0


@pytest.fixture
def folder(tmp_path):
    return write(tmp_path, FILES | {"east.yaml": EAST + ROUTES})


def errors(folder, keys, *, strict=True):
    try:
        load(folder, environment={}, keys=keys, strict=strict)
    except ConfigError as error:
        return [str(one) for one in error.problems if "htpasswd" in str(one)]
    return []


def test_only_a_check_on_a_host_of_the_region_needs_the_file(folder):
    (error,) = errors(folder, KeyChecks("east", NOW), strict=False)
    assert "east.yaml:" in error
    assert f"can't read {folder}/htpasswd" in error
    assert not errors(folder, KeyChecks("west", NOW))
    assert not errors(folder, KeyChecks(None, NOW, files=False))
    assert not errors(folder, KeyChecks("east"))  # a node that starts


def test_a_bad_line_fails_the_check_but_stops_no_installation(folder):
    (folder / "htpasswd").write_bytes(sha1_line("ada", "secret") + b"eve:hunter2\n")
    (error,) = errors(folder, KeyChecks("east", NOW))
    assert error.startswith(f"{folder}/htpasswd:2: this password is not hashed")
    assert "hunter2" not in error
    assert not errors(folder, KeyChecks("east", NOW), strict=False)


def test_the_file_is_no_part_of_a_revision(folder):
    (folder / "htpasswd").write_bytes(sha1_line("ada", "secret"))
    texts = ConfigTexts(folder)
    config = load(folder, environment={}, keys=KeyChecks("east"), texts=texts)
    assert "htpasswd" not in texts.contents
    assert "{SHA}" not in repr(config)

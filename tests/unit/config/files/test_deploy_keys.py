"""The files of the deploy key, and the command that writes them."""

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.config.files.deploy_keys import PUBLIC_KEYS_MAX, DeployKey, read_public_keys
from gslb.errors import ConfigError, GslbError


def test_the_command_writes_a_private_pair_and_never_overwrites_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert CliRunner().invoke(cli, ["generate", "keys", "--deploy"]).exit_code == 0
    key = DeployKey.read(tmp_path / "deploy.key")
    assert read_public_keys(tmp_path) == (key.public,)
    assert (tmp_path / "deploy.key").stat().st_mode & 0o777 == 0o600
    again = CliRunner().invoke(cli, ["generate", "keys", "--deploy"])
    assert (again.exit_code, "exists already" in again.output) == (2, True)
    assert DeployKey.read(tmp_path / "deploy.key") == key


def test_a_lost_key_leads_to_the_documents(tmp_path):
    with pytest.raises(GslbError, match=r"docs/howto/apply\.md if it is lost"):
        DeployKey.read(tmp_path / "deploy.key")


def test_a_private_key_in_the_public_file_is_refused_without_showing_it(tmp_path):
    key = DeployKey.generate()
    (tmp_path / "deploy.pub").write_text(key.public_text + key.private_text)
    with pytest.raises(ConfigError, match=r"deploy\.pub:3: this is not a public") as error:
        read_public_keys(tmp_path)
    assert key.secret.hex() not in str(error.value)


def test_the_number_of_keys_is_limited(tmp_path):
    line = f"{DeployKey.generate().public}  # ada\n"
    (tmp_path / "deploy.pub").write_text(line * PUBLIC_KEYS_MAX)
    assert len(read_public_keys(tmp_path)) == PUBLIC_KEYS_MAX
    (tmp_path / "deploy.pub").write_text(line * (PUBLIC_KEYS_MAX + 1))
    with pytest.raises(ConfigError, match="more than"):
        read_public_keys(tmp_path)

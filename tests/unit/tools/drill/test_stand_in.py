"""The configuration of a local drill steers like the real one, and names nothing real."""

import json

import click
import pytest

from gslb.cli.drill import _run_local
from gslb.config.files.texts import ConfigTexts
from gslb.config.files.yaml_reader import read
from gslb.config.load import load, load_settings
from gslb.tools.drill.report import DrillSpec
from gslb.tools.drill.stand_in import StandIn
from tests.support.config.config_files import FILES, write
from tests.support.config.outside_contacts import OUTSIDE, write_with_outside_contacts


@pytest.fixture
def texts(tmp_path):
    return ConfigTexts(write_with_outside_contacts(tmp_path, 7777))


def written(config, texts, directory):
    StandIn(config, texts).write(directory)
    return "".join(file.read_text() for file in directory.glob("*.yaml"))


def test_no_peer_program_or_path_is_copied(texts, tmp_path):
    text = written(load_settings(texts), texts, tmp_path / "drill")
    for word in (OUTSIDE, " 7777", "outside", "exec", "auto", "MISSING", "west.example.com"):
        assert word not in text


def test_spillover_can_be_turned_off(texts, tmp_path):
    StandIn(load_settings(texts), texts).write(tmp_path / "drill", with_spillover=False)
    services = load(tmp_path / "drill", environment={}).services.values()
    assert {service.spillover for service in services} == {"off"}


def test_steering_and_timing_are_copied(texts, tmp_path):
    real = load_settings(texts)
    StandIn(real, texts).write(tmp_path / "drill")
    config = load(tmp_path / "drill", environment={})
    assert config.services["www.example.com"].steering == real.services["www.example.com"].steering
    assert config.probe.fall == 2
    assert config.balancers["west"].pools["web"].health.timeout_s == 5
    assert config.regions["west"].url.startswith("https://127.")


def test_a_future_setting_is_not_copied(texts, tmp_path):
    def extend(section, name=""):
        for key, value in section.items():
            if isinstance(value, dict) and key != "location":
                extend(value, key)
        if name != "services":  # its keys are names, not settings
            section["future"] = "leak"
        return section

    real = load_settings(texts)
    future = {
        name: json.dumps(extend(read(name, text).tree)).encode()
        for name, text in texts.contents.items()
    }
    assert "leak" not in written(real, ConfigTexts(texts.directory, future), tmp_path / "drill")


def test_a_mirror_has_no_local_drill(tmp_path):
    mirror = "region: m1\nlocation: {latitude: 50, longitude: 8}\nurl: http://m.example.net\n"
    write(tmp_path, FILES | {"m1.yaml": mirror})
    with pytest.raises(click.UsageError, match="m1 is a download mirror"):
        _run_local(tmp_path, DrillSpec("m1", "kill", 10, 0))


def test_a_server_in_its_short_form_is_one_server(tmp_path):
    east = FILES["east.yaml"].replace("[{host: backend.example.net, port: 80}]", "a.example:80")
    texts = ConfigTexts(write(tmp_path, FILES | {"east.yaml": east}))
    StandIn(load_settings(texts), texts).write(tmp_path / "drill")
    assert len(load(tmp_path / "drill", environment={}).balancers["east"].pools["web"].servers) == 1

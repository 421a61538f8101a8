"""Commands use the running nodes of their host: neither outdated files nor our sample."""

import json
import shutil

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.common.packaged_data import regions_directory
from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import running, until
from tests.support.measuring.imports import slow_imports

pytestmark = [pytest.mark.e2e, pytest.mark.slow]


def gslb(line):
    return CliRunner().invoke(cli, line.split(), catch_exceptions=False)


def test_commands_in_the_source_folder_reach_the_installed_node(small, tmp_path, monkeypatch):
    first_day = shutil.copytree(regions_directory(), tmp_path / "etc")  # it has other ports
    runtime = tmp_path / "systemd/gslb-region-us-east"
    runtime.mkdir(parents=True)
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(runtime))
    monkeypatch.setattr("gslb.admin.unix_socket.RUN_DIRECTORY", runtime.parent)
    monkeypatch.setattr("gslb.cli.options.INSTALLED_DIRECTORY", first_day)
    monkeypatch.chdir(regions_directory().parent)
    admin = small.admin_url("us-east")
    with running(small.cluster(), "us-east"):
        until(lambda: get(f"{admin}/healthz").status == 200, 30, "the node runs")
        assert gslb("config us-east.yaml").stdout == (small.config / "us-east.yaml").read_text()
        assert get(f"{admin}/v1/config").status == 403  # as any other account would ask
        assert list(json.loads(gslb("servers --json").stdout)) == ["us-east"]
        restart = gslb("restart")
        assert (restart.exit_code, restart.stderr.splitlines()[0]) == (0, "us-east: restarting")


def test_commands_do_not_load_the_files_that_a_node_has_loaded(small):
    with running(small.cluster(), "us-east"):
        admin = small.admin_url("us-east")
        until(lambda: get(f"{admin}/v1/admin-urls").status == 200, 30, "the node runs")
        for line in ("status", "explain www.example.com --client 81.2.69.142"):
            assert slow_imports("-m", "gslb", *line.split(), "--config", str(small.config)) == set()

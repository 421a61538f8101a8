"""The job of docs/howto/apply.md that checks new files before a merge, run as CI would: without any secret."""

import os
import re
import shutil
import subprocess

import pytest
from ruamel.yaml import YAML

from tests.e2e.support.forked_gslb import forked_gslb
from tests.support.clusters.sandbox import ROOT
from tests.support.config.config_file import ConfigFile

SECRETS = {"cluster": {"env": "CLUSTER_KEY"}, "cookie": {"file": "/run/secrets/cookie"}}


@pytest.fixture
def job(tmp_path):
    """Runs the job's steps up to the first that fails: how many succeeded, and what they printed."""
    page = (ROOT / "docs/howto/apply.md").read_text()
    shown = re.search(r"^```yaml\n(# \.github/.*?)^```", page, re.MULTILINE | re.DOTALL)[1]
    [steps] = [one["steps"] for one in YAML(typ="safe", pure=True).load(shown)["jobs"].values()]
    for folder in (tmp_path, tmp_path / "old"):
        shutil.copytree(ROOT / "regions", folder / "config", ignore=shutil.ignore_patterns(".*"))
        ConfigFile(folder / "config/gslb.yaml").add("secrets", SECRETS)

    def run():
        environment, output = {"PATH": f"{programs}:{os.environ['PATH']}"}, ""
        commands = [step["run"] for step in steps if "run" in step]
        for number, command in enumerate(commands):
            shell = ["bash", "-e", "-c", command]
            done = subprocess.run(
                shell, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
            )
            output += done.stdout + done.stderr
            if done.returncode:
                return number, output
        return len(commands), output

    with forked_gslb() as programs:
        yield run


def test_the_ci_job_tells_what_changes_and_fails_after_a_mistake(job, tmp_path):
    assert "no client moves" in job()[1]
    file = ConfigFile(tmp_path / "config/gslb.yaml")
    steering = [{"failover": {"order": ["us-east"]}}]
    file.update("services/www.example.com", steering=steering, failback="immediate")
    succeeded, output = job()
    assert succeeded == 2, output
    assert re.search(r"(?s)www\.example\.com: .*eu-west\s+→\s+us-east", output), output
    file.set("services/www.example.com/steering", ["nearst"])
    succeeded, output = job()
    assert succeeded == 0 and "did you mean 'nearest'?" in output, output

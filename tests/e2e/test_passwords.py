"""Follows docs/howto/passwords.md with a real node, htpasswd and curl."""

import re
import subprocess

import pytest

from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import ROOT, running, until
from tests.support.config.config_file import parse

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("curl", "htpasswd")]

PAGE = (ROOT / "docs/howto/passwords.md").read_text()
CREATE, ADD, REMOVE = re.findall(r"^htpasswd .*", PAGE, re.MULTILINE)
LIST = re.findall(r"^sed .*", PAGE, re.MULTILINE)[0].replace("secrets/", "")
SERVICE = "www.example.com"


def edit(box, command, password=""):
    """Runs a command of the guide on the host's own file."""
    words = command.replace("secrets/", "").split()
    options = ["-i"] if password else []
    subprocess.run(
        [words[0], *options, *words[1:]], input=password.encode(), cwd=box.config, check=True
    )


def status(box, path, login=""):
    url = f"http://127.0.0.1:{box.ports['8101']}{path}"
    options = ["-H", f"Host: {SERVICE}", "-o", "/dev/null", "-w", "%{http_code}"]
    options += ["--anyauth", "-u", login] if login else []  # it waits for the challenge
    return int(
        subprocess.run(["curl", "-s", *options, url], capture_output=True, check=False).stdout
    )


def problems(box):
    listed = get(f"{box.admin_url('eu-west')}/v1/cluster").json()["problems"]
    return [one for one in listed if "password" in str(one)]


def test_a_node_follows_its_password_file(small):
    service = parse(PAGE.split("```yaml\n")[1].split("```")[0])["services"][SERVICE]
    # With a second region, a login would fail over while the file is missing.
    small.file("gslb.yaml").update(f"services/{SERVICE}", regions=["eu-west"], http=service["http"])
    if "routes" in small.file("eu-west.yaml").get("balancer"):
        small.file("eu-west.yaml").remove("balancer/routes")
    for name in small.file("gslb.yaml").get("services").keys() - {SERVICE}:
        small.file("gslb.yaml").remove(f"services/{name}")
    assert "can't read" in small.gslb("check").stderr

    with running(small.cluster(), "eu-west", "eu-west-backends") as cluster:
        until(lambda: status(small, "/") == 200, 30, "a start without the file")
        assert status(small, "/admin", "ada:sécret") == 503
        until(lambda: problems(small), 10, "the problem")

        edit(small, CREATE, "sécret")
        until(lambda: status(small, "/admin", "ada:sécret") == 200, 10, "Ada's login")
        assert status(small, "/admin") == 401
        assert status(small, "/admin", "ada:guess") == 401
        assert small.gslb("check").returncode == 0

        edit(small, ADD, "correct horse")
        names = subprocess.check_output(["sh", "-c", LIST], cwd=small.config, text=True)
        assert names == "trust/user/ada,trust/user/bob\n"
        edit(small, REMOVE)
        with (small.config / "htpasswd").open("a") as file:
            file.write("eve:hunter2\n")
        until(lambda: status(small, "/admin", "ada:sécret") == 401, 10, "Ada's removal")
        assert status(small, "/admin/users", "bob:correct horse") == 200
        assert status(small, "/admin", "eve:hunter2") == 401
        checked = small.gslb("check").stderr
        assert "htpasswd:2: this password is not hashed" in checked
        until(lambda: "htpasswd:2" in str(problems(small)), 10, "the bad line")

        paths = ("/v1/status", "/v1/config", "/v1/cluster", "/metrics")
        shown = [get(small.admin_url("eu-west") + path).body.decode() for path in paths]
        for text in (*shown, checked, cluster.log_tail("eu-west", 1000)):
            assert not re.search(r"\$2y\$|hunter2|correct horse", text)

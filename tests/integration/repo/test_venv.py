"""`.ci/venv` and `.ci/install_pip.py` for a user without root: no ensurepip, no network, an interrupted installation.

The package index is a server on loopback. Its wheel of pip is made from the pip of this environment.
"""

import base64
import fcntl
import hashlib
import importlib.metadata
import io
import os
import re
import subprocess
import sys
import zipfile
from functools import cache
from pathlib import Path

import pytest

from tests.support.clusters.sandbox import free_port
from tests.support.http.http_stub import StubHandler, http_stub
from tests.support.repo.pythons import copy_scripts

WHEEL = f"pip-{importlib.metadata.version('pip')}-py3-none-any.whl"
LOGIN = "Basic " + base64.b64encode(b"ada:s/cret").decode()


@cache
def wheel() -> bytes:
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for file in importlib.metadata.files("pip"):
            if file.parts[0] != ".." and file.suffix != ".pyc":
                archive.write(file.locate(), str(file))
    return content.getvalue()


class Index(StubHandler):
    """A package index that needs a password, and has only pip."""

    def do_GET(self):
        files = {
            "/simple/pip/": f'<a href="../../files/{WHEEL}#sha256=0">pip</a>'.encode(),
            f"/files/{WHEEL}": wheel(),
        }
        if self.headers["Authorization"] != LOGIN or self.path not in files:
            self.send_error(404)
            return
        self.send_response(200)
        self.end_headers()
        self.wfile.write(files[self.path])


@pytest.fixture
def index():
    with http_stub(Index) as server:
        yield f"http://ada:s%2Fcret@127.0.0.1:{server.server_port}/simple"


class Checkout:
    """A copy of `.ci` that pins our wheel, and a Python without ensurepip."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.venv = folder / ".venv"
        copy_scripts(folder)
        self.pin("WHEEL", WHEEL)
        self.pin("SHA256", hashlib.sha256(wheel()).hexdigest())
        (folder / "debian").mkdir()
        (folder / "debian/ensurepip.py").write_text("raise ImportError\n")

    def pin(self, name: str, value: str) -> None:
        script = self.folder / ".ci/install_pip.py"
        script.write_text(re.sub(rf"(?m)^{name} = .*", f"{name} = {value!r}", script.read_text()))

    def install(self, *requirements: str, **variables: str) -> subprocess.CompletedProcess[str]:
        env = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.folder),
            "PYTHONPATH": str(self.folder / "debian"),
        }
        env |= {"PYTHON": sys.executable, "PIP_RETRIES": "0", **variables}
        command = [".ci/venv", ".venv", *requirements]
        return subprocess.run(
            command, cwd=self.folder, env=env, capture_output=True, text=True, check=False
        )

    def has_pip(self) -> bool:
        return bool([*self.venv.glob("lib/*/site-packages/pip")])


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


@pytest.mark.slow
def test_without_ensurepip_pip_comes_from_the_configured_index_and_survives_a_time_without_network(
    checkout, index
):
    (checkout.folder / ".config/pip").mkdir(parents=True)
    (checkout.folder / ".config/pip/pip.conf").write_text(f"[global]\nindex-url = {index}\n")
    done = checkout.install()
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert checkout.has_pip()

    (checkout.folder / "locked.txt").write_text(f"gslb-test-package==1 --hash=sha256:{'0' * 64}\n")
    offline = {
        "PIP_INDEX_URL": f"http://127.0.0.1:{free_port()}/simple",
        "PIP_CONFIG_FILE": os.devnull,
    }
    done = checkout.install("locked.txt", **offline | {"PIP_RETRIES": "1"})
    assert done.returncode == 1
    _, line = done.stderr.splitlines()
    assert line.startswith("The package index can't be reached")
    # nothing was changed, so it isn't made again
    assert checkout.install(**offline).returncode == 0


def test_a_wheel_with_another_hash_is_refused(checkout, index):
    checkout.pin("SHA256", "0" * 64)
    done = checkout.install(PIP_INDEX_URL=index)
    assert done.returncode == 1
    assert "has the wrong hash" in done.stderr and "cret" not in done.stderr
    assert not checkout.has_pip()


def test_without_network_it_says_so_in_one_line(checkout):
    done = checkout.install(PIP_INDEX_URL=f"http://ada:secret@127.0.0.1:{free_port()}/simple")
    assert done.returncode == 1
    [line] = done.stderr.splitlines()
    assert "can't be reached" in line and "secret" not in line


@pytest.mark.slow
def test_after_an_interrupted_installation_it_starts_from_scratch(checkout, index):
    (checkout.venv / "bin").mkdir(parents=True)
    # its pip works, and the script is killed while that installs
    python = checkout.venv / "bin/python"
    python.write_text(
        '#!/bin/sh\ncase "$*" in *install*) touch .venv/half-written; kill -KILL $PPID;; esac\n'
    )
    python.chmod(0o755)
    assert checkout.install("locked.txt").returncode == -9
    assert (checkout.venv / "half-written").exists()
    with_lock = os.open(checkout.venv, os.O_RDONLY)
    fcntl.flock(with_lock, fcntl.LOCK_EX)  # waits for the end of that "pip"
    fcntl.flock(with_lock, fcntl.LOCK_UN)
    os.close(with_lock)

    done = checkout.install(PIP_INDEX_URL=index)
    assert done.returncode == 0, done.stderr
    assert checkout.has_pip() and not (checkout.venv / "half-written").exists()


@pytest.mark.needs("flock")
def test_a_second_installation_leaves_the_first_alone(checkout):
    checkout.venv.mkdir()
    (checkout.venv / ".unfinished").touch()
    first = os.open(checkout.venv, os.O_RDONLY)
    try:
        fcntl.flock(first, fcntl.LOCK_EX)
        done = checkout.install()
    finally:
        os.close(first)
    assert done.returncode == 1
    assert (
        done.stderr
        == "Another installation into .venv is running: try again when it has finished.\n"
    )
    assert [path.name for path in checkout.venv.iterdir()] == [".unfinished"]

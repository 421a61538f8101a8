"""The image of deploy/Dockerfile is built by buildah, which needs no daemon, on a Debian by mmdebstrap, and answers.

Only `make -C tests/lab image` runs this: it takes some minutes.
"""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from gslb import __version__
from gslb.tools.demo.clients import query_dns
from tests.support.needs import FULL_PATH
from tests.support.sandbox import free_port, until

pytestmark = [pytest.mark.image, pytest.mark.timeout(1200)]

ROOT = Path(__file__).resolve().parents[3]
# of this machine, which may know authorities of its own
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
PACKAGES = "python3,libpython3-dev,python3-venv,python-is-python3,ca-certificates"
SOURCES = ("/etc/apt/sources.list.d/debian.sources", "/etc/apt/sources.list")


def run(*command: str, source: bytes = b"") -> str:
    done = subprocess.run(command, input=source, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()[-3000:]
    return done.stdout.decode().strip()


@pytest.fixture
def buildah(monkeypatch):
    """The command buildah, with a storage of its own."""
    # With the mark `needs`, `make test-all` would install these programs, too.
    monkeypatch.setenv("PATH", FULL_PATH)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        yield [
            "buildah",
            "--storage-driver",
            "vfs",
            "--root",
            f"{name}/root",
            "--runroot",
            f"{name}/run",
        ]


def base(buildah: list[str], folder: Path) -> str:
    """An image like python:3.11-slim, of this machine's release of Debian."""
    sources = next(Path(source) for source in SOURCES if Path(source).exists())
    hook = f"--customize-hook=copy-in {CERTIFICATES} /etc/ssl/certs"
    run(
        "mmdebstrap",
        "--variant=minbase",
        f"--include={PACKAGES}",
        hook,
        "",
        str(folder / "base.tar"),
        "-",
        source=sources.read_bytes(),
    )
    container = run(*buildah, "from", "scratch")
    run(*buildah, "add", container, str(folder / "base.tar"), "/")
    run(*buildah, "config", "--env", f"PIP_CERT={CERTIFICATES}", container)
    run(*buildah, "commit", "--rm", container, "localhost/python")
    (folder / "base.tar").unlink()
    return "localhost/python"


def test_the_image_is_built_and_answers(buildah, tmp_path):
    arguments = ["--isolation", "chroot", "--build-arg", f"PYTHON={base(buildah, tmp_path)}"]
    run(
        *buildah,
        "bud",
        *arguments,
        "--file",
        str(ROOT / "deploy/Dockerfile"),
        "--tag",
        "gslb",
        str(ROOT),
    )
    container = run(*buildah, "from", "localhost/gslb")
    inside = [
        *buildah,
        "run",
        "--isolation",
        "chroot",
        "--volume",
        f"{tmp_path}/regions:/etc/gslb:ro",
        container,
        "--",
    ]

    shutil.copytree(ROOT / "regions", tmp_path / "regions")
    main = tmp_path / "regions/gslb.yaml"
    port = free_port()
    text = main.read_text().replace("../data/gslb-geo.mmdb", "/opt/gslb/gslb-geo.mmdb")
    for default, wanted in (("5300", port), ("8080", free_port()), ("9470", free_port())):
        text = text.replace(f"127.0.0.1:{default}", f"127.0.0.1:{wanted}")
    main.write_text(text)
    for path in (tmp_path, *tmp_path.rglob("*")):  # the image has a user of its own
        path.chmod(0o755 if path.is_dir() else 0o644)

    assert run(*inside, "gslb", "--version").endswith(__version__)
    options = ["--name", "edge-1", "--config", "/etc/gslb", "--state-directory", "/var/lib/gslb"]
    edge = subprocess.Popen([*inside, "gslb", "edge", *options], start_new_session=True)
    try:
        server = ("127.0.0.1", port)
        berlin = "141.20.0.0/16"
        until(
            lambda: query_dns(server, "www.example.com", "A", berlin)[0] == ["192.0.2.10"],
            60,
            "an answer",
        )
    finally:
        os.killpg(edge.pid, signal.SIGTERM)
        edge.wait(30)

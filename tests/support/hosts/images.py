"""Builds the image of deploy/Dockerfile without a daemon or a registry, with buildah and mmdebstrap."""

import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.needs import FULL_PATH

ROOT = Path(__file__).resolve().parents[3]
BASE = "localhost/python"
# of this machine, which may know authorities of its own
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
PACKAGES = "ca-certificates"
SOURCES = ("/etc/apt/sources.list.d/debian.sources", "/etc/apt/sources.list")


def run(*command: str, source: bytes = b"") -> str:
    done = subprocess.run(command, input=source, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()[-3000:]
    return done.stdout.decode().strip()


def build_base(buildah: list[str]) -> None:
    """An image like python:slim, of this machine's release of Debian and a copy of this interpreter."""
    assert sys.base_prefix != "/usr", (
        "Python must have a folder of its own, as from conda-forge or uv"
    )
    sources = next(Path(source) for source in SOURCES if Path(source).exists())
    hook = f"--customize-hook=copy-in {CERTIFICATES} /etc/ssl/certs"
    options = ["--variant=minbase", f"--include={PACKAGES}", hook]
    container = run(*buildah, "from", "scratch")
    with tempfile.TemporaryDirectory() as folder:
        run("mmdebstrap", *options, "", f"{folder}/base.tar", "-", source=sources.read_bytes())
        run(*buildah, "add", container, f"{folder}/base.tar", "/")
    run(*buildah, "add", container, str(Path(sys.base_prefix).resolve()), "/opt/python")
    path = f"PATH={FULL_PATH}:/opt/python/bin"
    run(*buildah, "config", "--env", f"PIP_CERT={CERTIFICATES}", "--env", path, container)
    run(*buildah, "commit", "--rm", container, BASE)


def build(buildah: list[str], tag: str, dockerfile: Path, context: Path, *options: str) -> None:
    if BASE not in run(*buildah, "images"):
        build_base(buildah)
    arguments = ["--isolation=chroot", f"--build-arg=PYTHON={BASE}", f"--file={dockerfile}"]
    run(*buildah, "bud", *arguments, *options, f"--tag={tag}", str(context))

"""axe-core, which finds accessibility problems in a page. npm fetches it; it isn't committed."""

import os
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

VERSION = "4.14.1"


def axe_core() -> str:
    """The script; "" without npm."""
    if shutil.which("npm") is None:
        return ""
    folder = Path(sys.prefix, "share")  # of the virtual environment, so that the next run has it
    package = folder / f"axe-core-{VERSION}.tgz"
    if not package.exists():
        folder.mkdir(parents=True, exist_ok=True)
        # see tests/conftest.py
        trusting = dict(os.environ.items() - {("SSL_CERT_FILE", os.devnull)})
        command = ["npm", "pack", "--silent", f"axe-core@{VERSION}"]
        subprocess.run(command, cwd=folder, env=trusting, check=True, capture_output=True)
    with tarfile.open(package) as archive:
        script = archive.extractfile("package/axe.min.js")
        assert script is not None
        return script.read().decode()

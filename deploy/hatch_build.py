"""Compiles the optional C module of the DNS server, and writes the page for PyPI, while gslb is built.

Without a compiler or Python's headers, the result is a pure Python package, which works the same.
`CC=false` forces that. The module uses the stable ABI, so one wheel serves Python 3.15 and newer.
"""

import hashlib
import os
import re
import shlex
import subprocess
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

SOURCE = "gslb/edge/dns/_speedups.c"
BINARY = "gslb/edge/dns/_speedups.abi3.so"
# A link up to its target. With "!", it is a picture.
RELATIVE_LINK = re.compile(r"(!?)\[[^\]]*\]\((?![a-z]+:|#)")


def compile_module(source: Path, binary: Path, *flags: str) -> None:
    """Compile `source`. Raises OSError or CalledProcessError if that isn't possible."""
    command = [
        *shlex.split(os.environ.get("CC") or "cc"),
        *("-shared", "-fPIC", "-O2", "-fstack-protector-strong"),
        "-Werror=implicit-function-declaration",
        f"-I{sysconfig.get_path('include')}",
        # gslb/edge/dns/speedups.py refuses a binary that was compiled from another source.
        f'-DSOURCE_SHA256="{hashlib.sha256(source.read_bytes()).hexdigest()}"',
        *shlex.split(os.environ.get("CFLAGS", "")),
        *flags,
        *(str(source), "-o", str(binary)),
    ]
    # A running node may have mapped the old file, so it must not be overwritten.
    binary.unlink(missing_ok=True)
    subprocess.run(command, check=True)  # noqa: S603 - the compiler of the user who installs


class SpeedupsHook(BuildHookInterface):
    """Adds the module to a wheel, or to the checkout for an editable installation."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._folder = tempfile.TemporaryDirectory()
        is_editable = version == "editable"
        binary = Path(self.root, BINARY) if is_editable else Path(self._folder.name, "module.so")
        try:
            compile_module(Path(self.root, SOURCE), binary)
        except (OSError, subprocess.CalledProcessError) as error:
            self.app.display_warning(f"DNS will use the Python loop, without {SOURCE}: {error}")
            return

        if not is_editable:
            platform = sysconfig.get_platform().replace("-", "_").replace(".", "_")
            build_data["force_include"][str(binary)] = BINARY
            build_data["pure_python"] = False
            build_data["tag"] = f"cp315-abi3-{platform}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self._folder.cleanup()


class ReadmeHook(MetadataHookInterface):
    """Makes the README the description of the package.

    PyPI can't resolve relative links. The release workflow sets GSLB_REPOSITORY_URL, and they then
    lead to the files of this version on GitHub.
    """

    def update(self, metadata: dict[str, Any]) -> None:
        text = Path(self.root, "README.md").read_text(encoding="utf-8")
        if url := os.environ.get("GSLB_REPOSITORY_URL"):

            def absolute(link: re.Match[str]) -> str:
                return f"{link[0]}{url}/{'raw' if link[1] else 'blob'}/v{metadata['version']}/"

            text = RELATIVE_LINK.sub(absolute, text)
            metadata["urls"] = {"Source": url}
        metadata["readme"] = {"content-type": "text/markdown", "text": text}

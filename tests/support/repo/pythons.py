"""A copy of the installation scripts, with its own list of supported versions of Python."""

import shutil
import sys
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
MINOR = sys.version_info.minor


def copy_scripts(folder: Path, minors: Iterable[int] = (MINOR,)) -> None:
    for name in (".ci", "deploy"):
        shutil.copytree(ROOT / name, folder / name)
    lines = "".join(f'    "Programming Language :: Python :: 3.{minor}",\n' for minor in minors)
    (folder / "pyproject.toml").write_text(f"[project]\nclassifiers = [\n{lines}]\n")

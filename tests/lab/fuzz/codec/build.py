"""Builds the source release of ngh2, with the nghttp2 in it, for sanitizers and coverage. All goes to .cache/codec."""

import os
import re
import shutil
import subprocess
import sys
import tarfile
import zlib
from pathlib import Path

ROOT = Path(__file__).parents[4]
CACHE = ROOT / ".cache/codec"
PINNED = ("atheris==3.0.0", "cython==3.3.2", "cython-cmake==0.3.0", "scikit-build-core==1.2.1")
TOOLS = CACHE / f"tools-{zlib.crc32(repr((PINNED, sys.version)).encode()):x}"
# Not all of UBSan: it objects to `NULL + 0`, which Cython writes for each call without arguments.
FLAGS = (
    "-O1 -gline-tables-only -fno-omit-frame-pointer -fprofile-instr-generate -fcoverage-mapping "
    "-fsanitize=address,fuzzer-no-link,signed-integer-overflow,shift,array-bounds -fno-sanitize-recover=all"
)
# A fault for the fuzzer to find: the binding reads one byte too many of a body that needs a second frame.
PLANTED = (
    "src/ngh2/_core.pyx",
    "available = len(chunk) - body.offset\n",
    (
        "available = len(chunk) - body.offset\n"
        "        if body.offset:\n"
        "            memcpy(destination, PyBytes_AS_STRING(chunk) + len(chunk) + 1, 1)\n"
    ),
)


def _pip(*args: str, **environment: str) -> None:
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet", *args]
    subprocess.run(command, env=os.environ | environment, check=True)


def _fetch(locked: str, folder: Path) -> Path:
    """Unpacks the source release, whose hash is among those in requirements.txt."""
    (folder / "requirements.txt").write_text(locked)
    options = "--no-deps", "--no-binary=ngh2", "--no-build-isolation", "--require-hashes"
    _pip(
        "download",
        *options,
        f"--requirement={folder}/requirements.txt",
        f"--dest={folder}",
        PYTHONPATH=str(TOOLS),
    )
    [release] = folder.glob("*.tar.gz")
    with tarfile.open(release) as archive:
        archive.extractall(folder)  # noqa: S202 - its hash is locked
    return folder / release.name.removesuffix(".tar.gz")


def build(*, planted: bool) -> Path:
    """Returns the folder that has the package ngh2. It is built again only if something here or its lock changes."""
    [locked] = re.findall(
        r"^ngh2==.*\n(?: +--hash.*\n)+", (ROOT / "requirements.txt").read_text(), re.MULTILINE
    )
    folder = CACHE / ("planted" if planted else "released")
    stamp = folder / "recipe"
    recipe = repr((locked, PINNED, FLAGS, planted and PLANTED, sys.version))
    if stamp.exists() and stamp.read_text() == recipe:
        return folder
    print(f"building ngh2 in {folder.relative_to(ROOT)}; it takes some minutes", file=sys.stderr)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    if not TOOLS.exists():
        _pip("install", f"--target={TOOLS}", *PINNED)
    source = _fetch(locked, folder)
    if planted:
        name, old, new = PLANTED
        text = (source / name).read_text()
        assert text.count(old) == 1, f"this release of ngh2 needs another PLANTED in {__file__}"
        (source / name).write_text(text.replace(old, new))
    _pip(
        "install",
        "--no-deps",
        "--no-build-isolation",
        f"--target={folder}",
        str(source),
        PYTHONPATH=str(TOOLS),
        PATH=f"{TOOLS}/bin:{os.environ['PATH']}",
        CC="clang",
        CFLAGS=FLAGS,
        SKBUILD_CMAKE_BUILD_TYPE="None",
        SKBUILD_INSTALL_STRIP="false",
    )
    stamp.write_text(recipe)
    return folder

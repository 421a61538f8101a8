"""Installs pip into the virtual environment that runs this script, for a Python without ensurepip. It needs no root.

If a package index is configured for pip, it downloads the pinned wheel from there, and checks its hash. Otherwise it
takes Debian's wheel from the machine's apt sources, which apt checks by their signature: this repository names no
registry, and pip knows its default index itself.
"""

import base64
import configparser
import hashlib
import html
import http.client
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit

WHEEL = "pip-26.3.1-py3-none-any.whl"
SHA256 = "5a08f47025d7d2502ca1434017098ba9ad26ab253cbfde8065aa4accc0d22afb"
DEBIAN_PACKAGE = "python3-pip-whl"
TIMEOUT_S = 60
DOWNLOAD_MAX_BYTES = 32 << 20


def pip_setting(name: str) -> str:
    """An option of pip from the environment or its configuration files, where pip looks for it; "" if it isn't set."""
    if value := os.environ.get("PIP_" + name.upper().replace("-", "_")):
        return value
    own_file = os.environ.get("PIP_CONFIG_FILE", "")
    if own_file == os.devnull:
        return ""
    files = [
        Path(folder, "pip/pip.conf")
        for folder in os.environ.get("XDG_CONFIG_DIRS", "/etc/xdg").split(":")
    ]
    files += [Path("/etc/pip.conf"), Path.home() / ".pip/pip.conf"]
    files += [
        Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config", "pip/pip.conf"),
        Path(own_file),
    ]
    parser = configparser.RawConfigParser()
    parser.read(files)  # later ones win
    found = (
        parser.get(section, key, fallback="")
        for section in ("install", "global")
        for key in (name, name.replace("-", "_"))
    )
    return next(filter(None, found), "")


def without_password(url: str) -> str:
    """`url` without its user and password."""
    parts = urlsplit(url)
    return parts._replace(netloc=parts.netloc.rpartition("@")[2]).geturl()


def download(url: str, index: str) -> tuple[bytes, str]:
    """The content of `url`, and its address after redirects. Only the index's own host gets its password."""
    request = urllib.request.Request(url)  # noqa: S310 - the user's own index; the wheel's hash is checked
    login = urlsplit(index)
    if login.username and urlsplit(url)[:2] == urlsplit(without_password(index))[:2]:
        secret = f"{unquote(login.username)}:{unquote(login.password or '')}"
        request.add_unredirected_header(
            "Authorization", "Basic " + base64.b64encode(secret.encode()).decode()
        )
    context = ssl.create_default_context(cafile=pip_setting("cert") or None)
    with urllib.request.urlopen(request, timeout=TIMEOUT_S, context=context) as response:  # noqa: S310 - see above
        return response.read(DOWNLOAD_MAX_BYTES), response.url


def wheel_from_index(index: str, folder: Path) -> Path:
    """Downloads the pinned wheel by the simple repository API (PEP 503)."""
    shown = without_password(index).rstrip("/")
    try:
        page, address = download(f"{shown}/pip/", index)
        links = re.findall(r"""href=["']([^"'#]*)""", page.decode(errors="replace"))
        link = next((one for one in links if urlsplit(one).path.endswith(WHEEL)), None)
        if link is None:
            sys.exit(
                f"The package index {shown} doesn't have {WHEEL}: use another one, or install python3-venv."
            )
        content, _ = download(urljoin(address, html.unescape(link)), index)
    except (OSError, ValueError, http.client.HTTPException) as error:
        # the server may have chosen it
        reason = "".join(filter(str.isprintable, str(getattr(error, "reason", error))))
        sys.exit(
            f"The package index {shown} can't be reached ({reason}): check the network, and try again."
        )
    if hashlib.sha256(content).hexdigest() != SHA256:
        sys.exit(f"{WHEEL} from {shown} has the wrong hash, so it is not installed.")
    (folder / WHEEL).write_bytes(content)
    return folder / WHEEL


def wheel_from_apt(folder: Path) -> Path:
    """Downloads and unpacks Debian's wheel. With package lists of its own, apt needs no root."""
    if shutil.which("apt-get") is None:
        sys.exit(
            "This Python has no ensurepip: set PIP_INDEX_URL to a package index, from which pip is installed."
        )
    (folder / "lists/partial").mkdir(parents=True)
    apt = [
        "apt-get",
        "-qq",
        "-o",
        f"Dir::State::Lists={folder}/lists",
        "-o",
        f"Dir::Cache={folder}",
    ]
    apt += ["-o", "Acquire::Languages=none", "-o", "Acquire::Retries=1"]
    # one broken source fails `update`, but does no harm
    for words in (["update"], ["download", DEBIAN_PACKAGE]):
        subprocess.run([*apt, *words], cwd=folder, capture_output=True, check=False)  # noqa: S603 - fixed words
    package = next(folder.glob("*.deb"), None)
    if package is None:
        sys.exit(
            f"apt can't download pip ({DEBIAN_PACKAGE}): check the network or set PIP_INDEX_URL, and try again."
        )
    subprocess.run(["dpkg-deb", "--extract", package, folder / "files"], check=True)  # noqa: S603, S607 - as above
    return next((folder / "files").rglob("pip-*.whl"))


def main() -> int:
    """Gets a wheel of pip, which then installs itself."""
    # what an interruption leaves goes with the environment
    with tempfile.TemporaryDirectory(dir=sys.prefix) as folder:
        index = pip_setting("index-url")
        wheel = wheel_from_index(index, Path(folder)) if index else wheel_from_apt(Path(folder))
        options = [
            "--isolated",
            "--disable-pip-version-check",
            "--quiet",
            "install",
            "--no-index",
            wheel,
        ]
        return subprocess.run([sys.executable, wheel / "pip", *options], check=False).returncode  # noqa: S603 - checked


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)

"""Runs ``gslb install`` on another host, with ssh."""

import io
import secrets
import shlex
import subprocess
import tarfile
from collections.abc import Callable, Iterable, Mapping, Sequence

from gslb.errors import GslbError
from gslb.tools.init.host_folders import ClusterFolder


def install_hosts(
    folder: ClusterFolder,
    names: Iterable[str],
    user: str | None,
    report: Callable[..., object],
    accept: Sequence[str] = (),
) -> list[str]:
    """Install these hosts in turn, and return those that have failed. ``report`` is like `layout.echo`."""
    failed = []
    for name in names:
        host = folder.hosts[name]
        address = host.addresses[0]
        report(f"{' and '.join(host.nodes)} at {address}:")
        try:
            install_remotely(
                f"{user}@{address}" if user else address, folder.files_for(name), accept
            )
        except GslbError as error:  # a dead host must not keep new keys from the others
            report(error, err=True)
            failed.append(host.name)
    return failed


def install_remotely(
    destination: str, files: Mapping[str, bytes], accept: Sequence[str] = ()
) -> None:
    """Copy a host's files to it, install them, and remove the copy. Raises `GslbError`."""
    folder = f"gslb-install-{secrets.token_hex(4)}"
    # These are two sessions, because sudo may need a terminal, which would garble the archive.
    _ssh(destination, f"umask 077 && mkdir {folder} && tar -xmf - -C {folder}", data=_tar(files))
    cleanup = f"trap 'rm -r {folder}' EXIT; trap 'exit 1' HUP INT TERM"
    options = "".join(f" --accept {shlex.quote(names)}" for names in accept)
    _ssh("-t", destination, f"{cleanup}; sudo gslb install {folder}{options}")


def _tar(files: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return buffer.getvalue()


def _ssh(*arguments: str, data: bytes | None = None) -> None:
    command = ["ssh", *arguments]
    code = subprocess.run(command, input=data, check=False).returncode  # noqa: S603 - our own commands
    if code != 0:
        raise GslbError(f"ssh has exited with {code}")

"""Installs the folder of a host, and starts its systemd services.

On a running host, it updates the secrets. The configuration is then left to ``gslb apply``.
"""

import contextlib
import grp
import os
import shutil
import stat
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from gslb.admin import client
from gslb.admin.unix_socket import installed_sockets
from gslb.config.files.credentials import (
    added_credentials,
    added_users,
    credentials_of,
    trust_findings,
    users_in,
)
from gslb.config.files.deploy_keys import read_public_keys
from gslb.config.files.password_files import password_files
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import MAIN_FILE, SERVICES, ConfigTexts, settings_files
from gslb.config.load import load
from gslb.control.rollout.models import KEY_PREFIX
from gslb.errors import ConfigError, GslbError
from gslb.model.findings import accept_option, unaccepted
from gslb.model.passwords import parse_users
from gslb.tools.credentials import public_key_of
from gslb.tools.init import redis_files
from gslb.tools.init.host_folders import ADMIN_CERTIFICATE, NODE_KEY

# The units have these paths and this group.
PROGRAM = Path("/opt/gslb/bin/gslb")
CONFIG_DIRECTORY = Path("/etc/gslb")
GROUP = "gslb"
SYSTEMD_MARK = Path("/run/systemd/system")  # exists if systemd runs: sd_booted(3)
REDIS_UNIT = "gslb-redis.service"
REDIS_FILES = (*redis_files.SERVER_FILES, redis_files.CLIENT_FILE)

START_S = 120.0
POLL_S = 0.2
LOG_LINES = 15


@dataclass(frozen=True, slots=True)
class HostService:
    """A systemd service, with the role and the name of its node. Redis has neither."""

    unit: str
    role: str = ""
    name: str = ""

    @property
    def admin_url(self) -> str:
        """Its socket; "" while it has none. The files may name another port than the node uses."""
        return installed_sockets(self.role).get(self.name, "")


def services_of(folder: Path) -> list[HostService]:
    """Check a host's folder, and return its services. The folder's key identifies the nodes.

    Raises:
        GslbError: If the folder is invalid, or belongs to no node.
    """
    remedy = "name a folder that `gslb hosts export` has written"
    if not (folder / MAIN_FILE).is_file():
        raise GslbError(f"{folder} has no {MAIN_FILE}: {remedy}")
    config = load(folder, environment={})
    key = config.secrets.node and public_key_of(config.secrets.node)
    nodes = [name for name, keys in config.node_keys.items() if key in keys]
    if not nodes:
        raise GslbError(f"{folder} doesn't have the key of any node in `node_keys`: {remedy}")

    services = [HostService(REDIS_UNIT)] if (folder / redis_files.CONFIG_FILE).exists() else []
    for name in nodes:
        load(folder, environment={}, keys=KeyChecks(name, time.time()))
        role = "region" if name in config.balancers else "edge"
        services.append(HostService(f"gslb-{role}@{name}.service", role, name))
    return services


def install_host(
    folder: Path, report: Callable[[str], object], accepted: Sequence[str] = ()
) -> None:
    """Install a host's folder, start its services, and wait for them. ``report`` gets each step.

    ``accepted`` names the credentials that the folder may add or replace.

    Raises:
        GslbError: If a requirement is missing, in which case nothing has changed; or if a service
            doesn't start.
    """
    try:
        services = services_of(folder)
        files = read_folder(folder)
        _check_requirements(services)
        _refuse_other_host(files)

        nodes = [service for service in services if service.role]
        running = [node for node in nodes if _is_running(node)]
        if running == nodes:
            # Their reload would activate edits that nobody has applied.
            files = _without_configuration(folder, files)
        refuse_new_credentials(folder, files, accepted)
        if running != nodes:
            _remove_old_settings(files)
        has_new_redis = any(_differs(name, files) for name in REDIS_FILES)
        # An older folder looks like the removal of a key that was added since.
        for key in _installed_deploy_keys() - set(read_public_keys(folder)):
            report(f"revokes the deploy key {key[:KEY_PREFIX]}…, which this folder doesn't have")
        _install_files(files, _group_id())
        report(f"{CONFIG_DIRECTORY} has the current secrets")

        if has_new_redis and HostService(REDIS_UNIT) in services:
            _run("systemctl", "try-restart", REDIS_UNIT)
        for node in running:
            _reload(node)
        for service in services:
            _start(service)
            report(f"{service.unit} is running, and starts at boot")
    except OSError as error:
        raise GslbError(f"{error.filename or folder}: {error.strerror}") from None


def read_folder(folder: Path) -> dict[str, bytes]:
    """Return the files of a host's folder by name, or raise `GslbError`.

    Root reads them, and makes some copies public. So a link such as `x.pem` to /etc/shadow would
    reveal that file. And whoever can write to the folder can run programs with the nodes' secrets.
    """
    files = {}
    # With descriptors, a subfolder can't be replaced by a link while it is read.
    for root, folders, names, descriptor in os.fwalk(f"{folder}/"):
        _refuse_writable(Path(root), os.fstat(descriptor).st_mode)
        for name in sorted(folders + names):
            path = Path(root, name)
            mode = os.lstat(name, dir_fd=descriptor).st_mode
            if stat.S_ISDIR(mode):
                continue
            if not stat.S_ISREG(mode):
                raise GslbError(f"{path} is not a regular file: replace it with one, or remove it")
            _refuse_writable(path, mode)
            # It may have been replaced since the check.
            opened = os.open(name, os.O_RDONLY | os.O_NOFOLLOW, dir_fd=descriptor)
            with os.fdopen(opened, "rb") as file:
                files[str(path.relative_to(folder))] = file.read()
    return files


def _refuse_writable(path: Path, mode: int) -> None:
    if mode & stat.S_IWOTH:
        raise GslbError(
            f"every account can change {path}: copy the folder again, into your home directory"
        )


def _check_requirements(services: list[HostService]) -> None:
    if not SYSTEMD_MARK.is_dir():
        raise GslbError(
            "this host doesn't run systemd: docs/howto/init.md shows how to start the nodes"
        )
    if os.geteuid() != 0:
        raise GslbError("only root can install services: use sudo")
    if not PROGRAM.exists():
        raise GslbError(f"the services need {PROGRAM}: run `sudo deploy/install`")
    if HostService(REDIS_UNIT) in services and not shutil.which("redis-server"):
        raise GslbError("this host needs redis-server: run `sudo deploy/install --redis`")


def _differs(name: str, files: Mapping[str, bytes]) -> bool:
    """Return whether a file is installed with another content."""
    path = CONFIG_DIRECTORY / name
    return path.exists() and path.read_bytes() != files.get(name)


def _refuse_other_host(files: dict[str, bytes]) -> None:
    """Two files identify a host, so that either of them can be replaced."""
    if not _differs(MAIN_FILE, files) and not _differs(NODE_KEY, files):
        return
    for name in (NODE_KEY, ADMIN_CERTIFICATE):
        if (CONFIG_DIRECTORY / name).exists() and not _differs(name, files):
            return
    raise GslbError(
        f"{CONFIG_DIRECTORY} belongs to another host or cluster. To start over, run "
        "`sudo gslb-uninstall --purge`, and install the package again"
    )


def refuse_new_credentials(
    folder: Path, files: Mapping[str, bytes], accepted: Sequence[str]
) -> None:
    """Raise `GslbError` if these files of a folder would make the nodes trust something else.

    A file that the host doesn't have yet has no effect until an apply names it.
    """
    replaced = {
        name: (CONFIG_DIRECTORY / name).read_bytes() for name in files if _differs(name, files)
    }
    offered = load(folder, environment={})
    # The installed YAML files may be older than the last apply, and needn't name all secrets in use.
    names = {
        name
        for name, value in credentials_of(offered)
        for file, installed in replaced.items()
        if value.encode() in files[file] and value.encode() not in installed
    }
    for file, installed in replaced.items():  # only a password file has lines that are users
        names.update(added_users([parse_users(installed).users], [parse_users(files[file]).users]))
    if any(file.endswith(".yaml") for file in replaced):
        with contextlib.suppress(ConfigError):
            current = load(CONFIG_DIRECTORY, environment={})
            if MAIN_FILE in replaced:
                names.update(added_credentials(current, offered))
            old, new = (users_in(password_files(one)) for one in (current, offered))
            names.update(added_users(old, new))
    is_installed = (CONFIG_DIRECTORY / NODE_KEY).exists()
    if is_installed and {*read_public_keys(folder)} - _installed_deploy_keys():
        names.add("deploy-key")
    if findings := unaccepted(trust_findings(sorted(names)), accepted):
        raise GslbError(
            f"nothing was changed: {'; '.join(one.text for one in findings)}. If this folder is "
            f"the current one, repeat the command with {accept_option(findings, accepted)}"
        )


def _installed_deploy_keys() -> set[str]:
    try:
        return set(read_public_keys(CONFIG_DIRECTORY))
    except ConfigError:  # the installation repairs the file
        return set()


def _without_configuration(folder: Path, files: dict[str, bytes]) -> dict[str, bytes]:
    """Return the files that `gslb apply` doesn't send."""
    texts = ConfigTexts(folder)
    load(folder, environment={}, texts=texts)
    return {name: content for name, content in files.items() if name not in texts.contents}


def _remove_old_settings(files: dict[str, bytes]) -> None:
    """Remove the files of regions and services that the cluster no longer has."""
    for name in settings_files(CONFIG_DIRECTORY):
        if name not in files:
            (CONFIG_DIRECTORY / name).unlink()


def _is_running(node: HostService) -> bool:
    """Return whether a node responds, healthy or not. One in a crash loop doesn't."""
    if _main_process(node) == "0" or not node.admin_url:
        return False
    try:
        client.request_json(node.admin_url, "/status", timeout_s=START_S)
    except client.NodeUnreachable as error:
        return error.was_connected
    return True


def _reload(node: HostService) -> None:
    """Make a node read its secrets again. Unlike a signal, this tells whether it has."""
    try:
        client.request_json(
            node.admin_url, "/reload", method="POST", timeout_s=START_S, author=client.operator()
        )
    except GslbError as error:
        raise GslbError(f"{node.unit} may still use the old secrets: {error}") from None


def _group_id() -> int:
    """Return the ID of the nodes' group, which is created if necessary."""
    try:
        return grp.getgrnam(GROUP).gr_gid
    except KeyError:
        _run("groupadd", "--system", GROUP)
    return grp.getgrnam(GROUP).gr_gid


def _install_files(files: dict[str, bytes], group_id: int) -> None:
    """Write the files, each atomically. Only root and the nodes can read the secrets."""
    CONFIG_DIRECTORY.mkdir(exist_ok=True)
    CONFIG_DIRECTORY.chmod(0o755)
    for name, content in files.items():
        for parent in reversed(Path(name).parents[:-1]):
            (CONFIG_DIRECTORY / parent).mkdir(exist_ok=True)
            os.chown(CONFIG_DIRECTORY / parent, 0, group_id)
            (CONFIG_DIRECTORY / parent).chmod(0o755 if str(parent) == SERVICES else 0o750)
        with tempfile.NamedTemporaryFile(dir=CONFIG_DIRECTORY, prefix=".", delete=False) as file:
            file.write(content)
            os.fchown(file.fileno(), 0, group_id)
            os.fchmod(file.fileno(), file_mode(name, content))
        Path(file.name).replace(CONFIG_DIRECTORY / name)


def file_mode(name: str, content: bytes) -> int:
    """Return the mode of an installed file. A private key may have any name, as in privkey.pem."""
    if name == redis_files.KEY_FILE:
        return 0o600  # systemd passes it to Redis
    if content.startswith((b"#!", b"\x7fELF")):
        return 0o750  # the program of a check or a hook
    is_public = name.endswith((".yaml", ".pem", ".pub")) and b"PRIVATE KEY-----" not in content
    return 0o644 if is_public else 0o640


def _start(service: HostService) -> None:
    """Start a service, and wait until it works."""
    started = _run("systemctl", "enable", "--now", service.unit, check=False)
    deadline = time.monotonic() + START_S
    process = _main_process(service)
    missing = None
    while started.returncode == 0 and process != "0" and time.monotonic() < deadline:
        missing = _waiting_for(service.admin_url) if service.role else ""
        if missing == "":
            return
        time.sleep(POLL_S)
        if _main_process(service) != process:
            break  # it has failed, and systemd is restarting it
    _run("journalctl", "--sync", check=False)
    options = ("--no-pager", "--quiet", "--output=cat", f"--lines={LOG_LINES}")
    log = _run("journalctl", *options, f"--unit={service.unit}", check=False).stdout
    fault = f"is still waiting for {missing}" if missing else "doesn't start"
    raise GslbError(
        f"{service.unit} {fault}. Correct the cause, and repeat this command. Its log:\n"
        + (log or started.stderr).rstrip()
    )


def _main_process(service: HostService) -> str:
    """Return the ID of the service's process; "0" if it has none."""
    return _run("systemctl", "show", "--property=MainPID", "--value", service.unit).stdout.strip()


def _waiting_for(admin_url: str) -> str | None:
    """Return why a node isn't ready; "" if it is, and None if it doesn't say."""
    try:
        client.request_json(admin_url, "/readyz")
    except client.NodeRefused as error:
        return "; ".join(error.body.get("waiting_for", ())) or None
    except GslbError:
        return None
    return ""


def _run(*command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    result = subprocess.run(command, capture_output=True, text=True, check=False)  # noqa: S603 - our own commands
    if check and result.returncode != 0:
        raise GslbError(f"`{' '.join(command)}` has failed: {result.stderr.strip()}")
    return result

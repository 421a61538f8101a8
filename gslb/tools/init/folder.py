"""Generates the files of a new cluster, checks them, and writes them all or not at all."""

import json
import os
import secrets
import shutil
import ssl
import tempfile
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from gslb.admin.access_file import (
    ACCESS_FILE,
    Access,
    certificate_fingerprint,
    new_admin_certificate,
)
from gslb.admin.operators import fingerprint
from gslb.config.files.deploy_keys import PRIVATE_FILE, PUBLIC_FILE, DeployKey
from gslb.config.files.source import KeyChecks
from gslb.config.json_schema import FILES, json_schema
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, GslbError
from gslb.model.units import host_port
from gslb.tools.credentials import generate_key_pair, new_token, public_key_of
from gslb.tools.init import redis_files
from gslb.tools.init.host_folders import (
    ADMIN_CERTIFICATE,
    CONFIG,
    GITIGNORE,
    HOSTS,
    NODE_KEY,
    SECRETS,
    ClusterFolder,
    write_host_folder,
)
from gslb.tools.init.host_list import HOST_LIST, HostList, host_list_text
from gslb.tools.init.layout import ClusterLayout, Host
from gslb.tools.init.yaml_files import ADMIN_PORT, ALERTS_FILE, yaml_files

SCHEMA = "schema"
SECRET_ENTRIES = (PRIVATE_FILE, redis_files.AUTHORITY_KEY_FILE, ACCESS_FILE, SECRETS, HOSTS)
ENTRIES = (CONFIG, SCHEMA, GITIGNORE, PUBLIC_FILE, HOST_LIST, *SECRET_ENTRIES)


def refuse_existing(directory: Path) -> None:
    """Raise `GslbError` if writing into this directory would overwrite something."""
    existing = [name for name in ENTRIES if os.path.lexists(directory / name)]
    if existing:
        raise GslbError(
            f"{directory.absolute()} already has {', '.join(existing)}, and nothing is ever "
            "overwritten: name a new directory, as in `gslb init my-cluster`"
        )


def create_cluster(directory: Path, layout: ClusterLayout) -> Config:
    """Write the files of a cluster into a directory, and return its configuration.

    Raises:
        GslbError: If the result would be invalid, or can't be written. Nothing is left behind.
    """
    refuse_existing(directory)
    files = _generate_files(layout)
    try:
        with ExitStack() as undo:
            for path in reversed((directory, *directory.parents)):
                if not path.exists():
                    path.mkdir()
                    undo.callback(_remove_if_empty, path)
            with tempfile.TemporaryDirectory(prefix=".gslb-init-", dir=directory) as staging:
                write_files(Path(staging), files)
                config = _check(Path(staging))
                for name in ENTRIES:
                    if Path(staging, name).exists():
                        _move(Path(staging, name), directory / name, undo)
            undo.pop_all()
    except OSError as error:
        raise GslbError(f"nothing was written to {directory}: {error.strerror}") from None
    return config


def _generate_files(layout: ClusterLayout) -> dict[str, str]:
    """Return the text of each file by its path, with new secrets."""
    authority_key = redis_files.new_key()
    shared = new_shared_secrets() | redis_files.authority_file(authority_key)
    if layout.receiver:
        shared[ALERTS_FILE] = f"{layout.receiver.secret}\n"
    files = below(SECRETS, shared)

    public_keys: dict[str, list[str]] = {}
    listed: HostList = {}
    admin_urls: dict[str, str] = {}
    for host in layout.hosts:
        own = new_host_files(host, authority_key)
        files |= below(f"{HOSTS}/{host.new_folder}", own)
        for node in host.nodes:
            public_keys.setdefault(node, []).append(public_key_of(own[NODE_KEY].strip()))
        if host.edge:
            admin_urls |= admin_url(host, own[ADMIN_CERTIFICATE])
        if needs_listing(layout, host):
            listed.setdefault(host.region, {})[host.new_folder] = host.region_addresses
    if listed:
        files[HOST_LIST] = host_list_text(listed)

    deploy_key = DeployKey.generate()
    token = new_token()
    return files | {
        PRIVATE_FILE: deploy_key.private_text,
        PUBLIC_FILE: deploy_key.public_text,
        redis_files.AUTHORITY_KEY_FILE: authority_key,
        ACCESS_FILE: Access(admin_urls, token).text,
        GITIGNORE: _gitignore(SECRET_ENTRIES),
        **below(CONFIG, yaml_files(layout, public_keys, fingerprint(token))),
        **{f"{SCHEMA}/{kind}.json": json.dumps(json_schema(kind), indent=2) for kind in FILES},
    }


def needs_listing(layout: ClusterLayout, host: Host) -> bool:
    """Return whether the addresses of a region's host don't follow from the configuration."""
    if not host.region:
        return False
    return host.has_siblings or layout.regions[host.region].has_shared_address


def new_host_files(host: Host, authority_key: str) -> dict[str, str]:
    """Generate the files that only this host has."""
    admin = new_admin_certificate()
    files = {
        NODE_KEY: f"{generate_key_pair().private}\n",
        ADMIN_CERTIFICATE: admin.certificate,
        "admin.key": admin.key,
    }
    if host.edge:
        files |= redis_files.server_files(host.addresses, authority_key)
    return files


def admin_url(host: Host, certificate: str) -> dict[str, str]:
    """Return the entry of an edge in the access file."""
    url = f"https://{host_port(host.addresses[0], ADMIN_PORT)}"
    return {url: certificate_fingerprint(ssl.PEM_cert_to_DER_cert(certificate))}


def _gitignore(names: Iterable[str]) -> str:
    header = "# Secrets. Keep a copy of them in a safe place.\n"
    return header + "".join(f"/{name}\n" for name in names) + "*.key\n*key.pem\n"


def new_shared_secrets() -> dict[str, str]:
    """Return the secrets that all hosts share, by file name."""
    keys = {name: f"{secrets.token_hex(32)}\n" for name in ("cluster.key", "cookie.key")}
    return keys | redis_files.client_files()


def below(directory: str, files: Mapping[str, str]) -> dict[str, str]:
    """Put a directory before the name of each file."""
    return {f"{directory}/{name}": text for name, text in files.items()}


def write_files(directory: Path, files: Mapping[str, str]) -> None:
    """Write files. Only their owner can read the secrets."""
    for name, text in files.items():
        path = Path(name)
        is_secret = path.parts[0] in SECRET_ENTRIES
        for parent in reversed(path.parents):
            (directory / parent).mkdir(0o700 if is_secret else 0o777, exist_ok=True)
        (directory / path).touch(0o600 if is_secret else 0o666, exist_ok=False)
        (directory / path).write_text(text, encoding="utf-8")


def _check(directory: Path) -> Config:
    """Check the folder of each host as `gslb check` does there, and then the configuration."""
    now = time.time()
    try:
        folder = ClusterFolder(directory)
        for name, host in folder.hosts.items():
            derived = directory / f"check-{name}"
            write_host_folder(derived, folder.files_for(name))
            for node in host.nodes:
                load(derived, environment={}, keys=KeyChecks(node, now), strict=True)
    except ConfigError as error:
        reasons = (f"{one.path}: {one.message} ({one.remedy})" for one in error.problems)
        raise GslbError(f"nothing was written: {'; '.join(reasons)}") from None
    return folder.config


def _move(source: Path, target: Path, undo: ExitStack) -> None:
    """Move a file or a directory. A rename alone would replace one that was created meanwhile."""
    if source.is_dir():
        target.mkdir()
        undo.callback(shutil.rmtree, target)
    else:
        target.touch(exist_ok=False)
        undo.callback(target.unlink)
    source.replace(target)


def _remove_if_empty(directory: Path) -> None:
    with suppress(OSError):
        directory.rmdir()

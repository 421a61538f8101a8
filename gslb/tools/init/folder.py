"""Generates the files of a new cluster, checks them, and writes them all or not at all."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import tempfile
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from gslb.admin.access_file import ACCESS_FILE, Access, new_admin_certificate
from gslb.admin.operators import fingerprint
from gslb.config.compile.plan import compile_plan
from gslb.config.files.deploy_keys import PRIVATE_FILE, PUBLIC_FILE, DeployKey
from gslb.config.files.source import KeyChecks
from gslb.config.json_schema import FILES, json_schema
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, GslbError
from gslb.model.units import host_port
from gslb.tools.credentials import generate_key_pair, new_token
from gslb.tools.init.layout import ClusterLayout
from gslb.tools.init.redis_files import new_redis
from gslb.tools.init.yaml_files import ADMIN_PORT, redis_url_file, yaml_files

CONFIG = "config"
HOSTS = "hosts"
SCHEMA = "schema"
GITIGNORE = ".gitignore"
SECRET_ENTRIES = (PRIVATE_FILE, ACCESS_FILE, HOSTS)
ENTRIES = (CONFIG, SCHEMA, GITIGNORE, *SECRET_ENTRIES)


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
                _write_files(Path(staging), files)
                config = _check(Path(staging), layout)
                for name in ENTRIES:
                    _move(Path(staging, name), directory / name, undo)
            undo.pop_all()
    except OSError as error:
        raise GslbError(f"nothing was written to {directory}: {error.strerror}") from None
    return config


def _generate_files(layout: ClusterLayout) -> dict[str, str]:
    """Return the text of each file by its path, with new secrets."""
    hosts = layout.hosts
    node_keys = {host: generate_key_pair() for host in hosts}
    public_keys = {node: node_keys[host].public for host in hosts for node in host.nodes}
    redis = {edge: new_redis(addresses[0]) for edge, addresses in layout.edges.items()}
    certificates = {host: new_admin_certificate() for host in hosts}
    admin_urls = {
        f"https://{host_port(host.addresses[0], ADMIN_PORT)}": certificates[host].fingerprint
        for host in hosts
        if host.edge
    }
    deploy_key = DeployKey.generate()
    token = new_token()
    config = yaml_files(layout, public_keys, fingerprint(token))
    for_all_hosts = {
        **config,
        **{redis_url_file(edge): f"{server.url}\n" for edge, server in redis.items()},
        PUBLIC_FILE: deploy_key.public_text,
        "cluster.key": f"{secrets.token_hex(32)}\n",
        "cookie.key": f"{secrets.token_hex(32)}\n",
    }

    files = {
        PRIVATE_FILE: deploy_key.private_text,
        ACCESS_FILE: Access(admin_urls, token).text,
        GITIGNORE: _gitignore(SECRET_ENTRIES),
        **_below(CONFIG, config),
        **{f"{SCHEMA}/{kind}.json": json.dumps(json_schema(kind), indent=2) for kind in FILES},
    }
    for host in hosts:
        own = {
            "node.key": f"{node_keys[host].private}\n",
            "admin.pem": certificates[host].certificate,
            "admin.key": certificates[host].key,
        }
        if host.edge:
            own |= redis[host.edge].files
        files |= _below(f"{HOSTS}/{host.name}", for_all_hosts | own)
    return files


def _gitignore(names: Iterable[str]) -> str:
    header = "# Secrets. Keep a copy of them in a safe place.\n"
    return header + "".join(f"/{name}\n" for name in names)


def _below(directory: str, files: Mapping[str, str]) -> dict[str, str]:
    return {f"{directory}/{name}": text for name, text in files.items()}


def _write_files(directory: Path, files: Mapping[str, str]) -> None:
    """Write files. Only their owner can read the secrets, also after `scp` has copied them."""
    for name, text in files.items():
        path = Path(name)
        is_secret = path.parts[0] in SECRET_ENTRIES
        for parent in reversed(path.parents):
            (directory / parent).mkdir(0o700 if is_secret else 0o777, exist_ok=True)
        (directory / path).touch(0o600 if is_secret else 0o666, exist_ok=False)
        (directory / path).write_text(text, encoding="utf-8")


def _check(directory: Path, layout: ClusterLayout) -> Config:
    """Check the folder of each host as `gslb check` does there, and then the configuration."""
    now = time.time()
    try:
        config = load(directory / CONFIG, environment=None, keys=KeyChecks(None, now, files=False))
        for host in layout.hosts:
            for node in host.nodes:
                load(directory / HOSTS / host.name, environment={}, keys=KeyChecks(node, now))
    except ConfigError as error:
        reasons = (f"{one.path}: {one.message} ({one.remedy})" for one in error.problems)
        raise GslbError(f"nothing was written: {'; '.join(reasons)}") from None
    for region in (None, *config.balancers):
        compile_plan(config, generation=1, region=region, geo=None)
    return config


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

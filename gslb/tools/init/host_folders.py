"""Reads the folder of a cluster, and derives from it what each host needs."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from pathlib import Path

from gslb.config.compile.plan import compile_plan
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.config.schema.config import MAIN_FILE, Config
from gslb.errors import GslbError, UnknownName
from gslb.tools.credentials import public_key_of
from gslb.tools.init.layout import Host, nameserver_of

CONFIG = "config"
SECRETS = "secrets"
HOSTS = "hosts"
NODE_KEY = "node.key"
ADMIN_CERTIFICATE = "admin.pem"
GITIGNORE = ".gitignore"


def load_without_secrets(texts: ConfigTexts) -> Config:
    """Check a configuration as `gslb check config` does, and return it."""
    keys = KeyChecks(None, time.time(), files=False)
    config = load(texts.directory, environment=None, keys=keys, geo_files=False, texts=texts)
    for region in (None, *config.balancers):
        compile_plan(config, region=region)
    return config


class ClusterFolder:
    """The folder that `gslb init` has written, as it is now. Raises `GslbError` and `OSError`.

    Attributes:
        hosts: The hosts by the name of their folder. Its key tells which nodes a host runs.
    """

    def __init__(self, path: Path) -> None:
        if not all((path / name).is_dir() for name in (CONFIG, SECRETS, HOSTS)):
            raise GslbError(
                f"{path.absolute()} lacks {CONFIG}/, {SECRETS}/ or {HOSTS}/: run this in the "
                "folder that `gslb init` has written"
            )
        self.path = path
        self.texts = ConfigTexts(path / CONFIG)
        self.config = load_without_secrets(self.texts)
        keys = sorted(path.glob(f"{HOSTS}/*/{NODE_KEY}"))
        self.hosts = {key.parent.name: self._host_with(key) for key in keys}

    def _host_with(self, key_file: Path) -> Host:
        config = self.config
        try:
            key = public_key_of(key_file.read_text().strip())
        except ValueError:
            raise GslbError(f"{key_file} is damaged: restore it from your backup") from None
        nodes = [name for name, keys in config.node_keys.items() if key in keys]
        edge = next((name for name in nodes if name in config.edges), "")
        region = next((name for name in nodes if name in config.balancers), "")
        if edge:
            return Host(self.edge_addresses(edge), edge, region)
        if region:
            return Host(config.regions[region].addresses, region=region)
        raise GslbError(
            f"`node_keys` doesn't list the key in {key_file}: add {key} for the host's edge or "
            f"region, or remove {key_file.parent}"
        )

    @property
    def domain(self) -> str:
        """The zone with the addresses of the edges."""
        for name, zone in self.config.zones.items():
            if all(zone.nameservers.get(nameserver_of(edge)) for edge in self.config.edges):
                return name
        raise GslbError(
            f"{CONFIG}/{MAIN_FILE}: the addresses of the edges are unknown. One zone must have "
            "them in `nameservers`: ns1 for edge-1, ns2 for edge-2, and so on"
        )

    def edge_addresses(self, edge: str) -> tuple[str, ...]:
        return self.config.zones[self.domain].nameservers[nameserver_of(edge)]

    def host_of(self, node: str) -> str:
        """Return the name of the host that runs an edge or a region."""
        hosts = {node: name for name, host in self.hosts.items() for node in host.nodes}
        if node not in hosts:
            raise UnknownName("host", node, hosts)
        return hosts[node]

    def files_for(self, host: str) -> dict[str, bytes]:
        """Return the files of a host's /etc/gslb. Its own replace shared ones of the same name."""
        files = {PUBLIC_FILE: (self.path / PUBLIC_FILE).read_bytes()}
        for folder in (CONFIG, SECRETS, f"{HOSTS}/{host}"):
            files |= _read_tree(self.path / folder)
        if self.hosts[host].edge:
            return files
        dnssec = os.path.relpath(self.config.secrets.dnssec, self.path / CONFIG)
        return {name: data for name, data in files.items() if not Path(name).is_relative_to(dnssec)}


def _read_tree(directory: Path) -> dict[str, bytes]:
    """Read all files by relative path, except hidden ones such as .git. Links are followed."""
    files: dict[str, bytes] = {}
    for path in sorted(directory.iterdir()):
        if path.name.startswith("."):
            continue
        if path.is_dir():
            files |= {f"{path.name}/{name}": data for name, data in _read_tree(path).items()}
        else:
            files[path.name] = path.read_bytes()
    return files


def write_host_folder(directory: Path, files: Mapping[str, bytes]) -> None:
    """Write files into a new directory. Only their owner can read them, also in a copy.

    Git ignores the directory, since it has keys, and may be inside a repository.
    """
    directory.mkdir(0o700)
    for name, data in {GITIGNORE: b"*\n", **files}.items():
        path = directory / name
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_bytes(data)

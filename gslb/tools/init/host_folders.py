"""Reads the folder of a cluster, and derives from it what each host needs."""

import os
import time
from collections.abc import Mapping
from pathlib import Path

from gslb.config.compile.plan import compile_plan
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.config.schema.region import by_family
from gslb.errors import GslbError, UnknownName
from gslb.tools.credentials import public_key_of
from gslb.tools.init.host_list import HOST_LIST, read_host_list
from gslb.tools.init.layout import Host, nameserver_of

CONFIG = "config"
SECRETS = "secrets"
HOSTS = "hosts"
NODE_KEY = "node.key"
ADMIN_CERTIFICATE = "admin.pem"
GITIGNORE = ".gitignore"


def load_without_secrets(texts: ConfigTexts, *, strict: bool = False) -> Config:
    """Check a configuration, and return it. With ``strict``, this is `gslb check config`."""
    keys = KeyChecks(None, time.time(), files=False)
    config = load(
        texts.directory, environment=None, keys=keys, geo_files=False, texts=texts, strict=strict
    )
    for region in (None, *config.balancers):
        compile_plan(config, region=region)
    return config


class ClusterFolder:
    """The folder that `gslb init` has written, as it is now. Raises `GslbError` and `OSError`.

    Attributes:
        hosts: The hosts by the name of their folder. Its key tells which nodes a host runs.
        public_keys: The key of each host, by the name of its folder.
        listed: The content of hosts.yaml.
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
        self.listed = read_host_list(path)
        self.public_keys = _read_public_keys(path)
        self.hosts = {name: self._host(name) for name in self.public_keys}

    def _host(self, name: str) -> Host:
        config = self.config
        key = self.public_keys[name]
        nodes = [node for node, keys in config.node_keys.items() if key in keys]
        edge = next((node for node in nodes if node in config.edges), "")
        region = next((node for node in nodes if node in config.balancers), "")
        if not edge and not region:
            folder = self.path / HOSTS / name
            raise GslbError(
                f"`node_keys` doesn't list the key in {folder / NODE_KEY}: add {key} for the host's "
                f"edge or region, or remove {folder}"
            )
        if not region:
            return Host(self.edge_addresses(edge), edge)

        has_siblings = len({*config.node_keys[region]} & {*self.public_keys.values()}) > 1
        if name in self.listed.get(region, {}):
            own = self.listed[region][name]
        elif has_siblings or region in self.listed:
            raise GslbError(
                f"the address of the host in {HOSTS}/{name} is unknown: in {HOST_LIST}, write "
                f"`{name}: [ADDRESS]` below `{region}:`"
            )
        else:  # any further address of a family may be another host's
            ipv4, ipv6 = by_family(config.regions[region].addresses)
            own = (*ipv4[:1], *ipv6[:1])
        return Host(self.edge_addresses(edge) if edge else own, edge, region, own, has_siblings)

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

    def hosts_of(self, name: str) -> dict[str, Host]:
        """Return all hosts of an edge or a region, or the host with an address, by folder."""
        found = {
            folder: host
            for folder, host in self.hosts.items()
            if name in {*host.nodes, *host.addresses, *host.region_addresses}
        }
        if not found:
            known = {one for host in self.hosts.values() for one in (*host.nodes, host.name)}
            raise UnknownName("host", name, known)
        return found

    def files_for(self, host: str) -> dict[str, bytes]:
        """Return the files of a host's /etc/gslb. Its own replace shared ones of the same name."""
        files = {PUBLIC_FILE: (self.path / PUBLIC_FILE).read_bytes()}
        for folder in (CONFIG, SECRETS, f"{HOSTS}/{host}"):
            files |= _read_tree(self.path / folder)
        if self.hosts[host].edge:
            return files
        dnssec = os.path.relpath(self.config.secrets.dnssec, self.path / CONFIG)
        return {name: data for name, data in files.items() if not Path(name).is_relative_to(dnssec)}


def _read_public_keys(directory: Path) -> dict[str, str]:
    """Return the public key of each host, by the name of its folder."""
    owners: dict[str, str] = {}
    for file in sorted(directory.glob(f"{HOSTS}/*/{NODE_KEY}")):
        try:
            key = public_key_of(file.read_text("utf-8-sig").strip())
        except ValueError:
            raise GslbError(f"{file} is damaged: restore it from your backup") from None
        if key in owners:  # neither host could be removed without the other
            raise GslbError(
                f"{file} is also the key of {HOSTS}/{owners[key]}: give each host its own, with "
                "`gslb generate keys`, or remove the copied folder"
            )
        owners[key] = file.parent.name
    return {name: key for key, name in owners.items()}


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

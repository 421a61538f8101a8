"""Changes the folder of a cluster after a compromise, and records how far the recovery has got.

The record is written together with the files of each step. So after an interruption, no step is
lost or made twice. cli/recovery.py has the order of the steps.
"""

import contextlib
import json
import shutil
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from gslb.admin.access_file import (
    ACCESS_FILE,
    Access,
    certificate_fingerprint,
    token_from_environment,
)
from gslb.common import json_documents
from gslb.config.compile.certificate_names import automatic_names
from gslb.config.compile.plan import compile_plan
from gslb.config.files.credentials import added_credentials, trust_findings
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.config.files.texts import settings_files
from gslb.errors import GslbError, TlsError
from gslb.http.tls.pem import CERTIFICATES, find_blocks
from gslb.tools.credentials import new_token
from gslb.tools.init import redis_files
from gslb.tools.init.changes import (
    ClusterChange,
    delegation_steps,
    expected_findings,
    replace_files,
)
from gslb.tools.init.folder import below, new_shared_secrets
from gslb.tools.init.host_folders import (
    ADMIN_CERTIFICATE,
    CONFIG,
    HOSTS,
    NODE_KEY,
    SECRETS,
    ClusterFolder,
)
from gslb.tools.init.host_list import listed_folders, read_host_list

RECOVERY_FILE = f"{HOSTS}/recovery.json"  # Git ignores that folder
UNAPPLIED = f"{CONFIG}.unapplied"
# These are public, or useless once their host is removed.
_HARMLESS = {
    PUBLIC_FILE,
    NODE_KEY,
    ADMIN_CERTIFICATE,
    "admin.key",
    redis_files.AUTHORITY_FILE,
    *redis_files.SERVER_FILES,
}


@dataclass(frozen=True, slots=True)
class Recovery:
    """An unfinished recovery.

    Attributes:
        steps_done: The number of finished steps.
        names: What the operator has called the compromised hosts.
        nodes: The edges and regions that have no other host.
        addresses: Those of the compromised hosts, for each region that has others.
        tokens: The operator's new token, and those that nodes accept until they get the first change.
        edge_keys: The `secrets.node` of the compromised edges, which leads to their ACME accounts.
        certificates: The names whose automatic certificates these hosts had.
        accepted: The findings that the new token and the removal of the nodes may cause.
        delegation: What to change in the parent zones.
        tasks: What else only the operator can do.
    """

    steps_done: int = 0
    names: Sequence[str] = ()
    nodes: Sequence[str] = ()
    addresses: Mapping[str, Sequence[str]] = field(default_factory=dict)
    tokens: Sequence[str] = field(default=(), repr=False)
    edge_keys: Sequence[str] = field(default=(), repr=False)
    certificates: Sequence[str] = ()
    accepted: Sequence[str] = ()
    delegation: Sequence[str] = ()
    tasks: Sequence[str] = ()

    @classmethod
    def read(cls, directory: Path) -> Recovery:
        """Read the record of a folder; an empty one if it has none. Raises `GslbError`."""
        try:
            return json_documents.from_json(
                cls, json.loads((directory / RECOVERY_FILE).read_text())
            )
        except FileNotFoundError:
            return cls()
        except ValueError:  # don't show the error: it may quote a token
            raise GslbError(f"{RECOVERY_FILE} is damaged") from None

    @property
    def compromised(self) -> list[str]:
        """The names with which the command continues this recovery."""
        return list(dict.fromkeys([*self.nodes, *self.names]))

    @property
    def file(self) -> dict[str, str]:
        return {RECOVERY_FILE: json_documents.dumps(self, indent=2)}


def other_edges(directory: Path, names: Collection[str]) -> list[str]:
    """Return the admin URLs of the edges that are on none of the hosts with these names.

    Their certificates identify them, because `config/` may have edits with which it doesn't load.
    """
    hosts = directory / HOSTS
    listed = read_host_list(directory)
    excluded: set[str] = set()
    for name in names:
        if folders := listed_folders(listed, name):
            excluded.update(folders)
        elif (hosts / name).is_dir():
            excluded.add(name)
        else:
            excluded.update(ClusterFolder(directory).hosts_of(name))
    fingerprints: set[str] = set()
    for path in hosts.glob(f"*/{ADMIN_CERTIFICATE}"):
        if path.parent.name not in excluded:
            with contextlib.suppress(TlsError):
                blocks = find_blocks(path.read_bytes(), CERTIFICATES, "certificate")
                fingerprints.update(certificate_fingerprint(block.der) for block in blocks)
    urls = Access.read(directory / ACCESS_FILE).nodes
    return [url for url, fingerprint in urls.items() if fingerprint in fingerprints]


def set_edits_aside(directory: Path, confirmed: Mapping[str, bytes]) -> Path | None:
    """Give `config/` the confirmed texts. Return the folder that has its edits, if it had any."""
    config = directory / CONFIG
    names = {*confirmed, *settings_files(config)}
    current = {name: (config / name).read_bytes() for name in names if (config / name).exists()}
    if current == confirmed:
        return None
    copy = Path(tempfile.mkdtemp(prefix=f"{UNAPPLIED}-", dir=directory))
    shutil.copytree(config, copy, dirs_exist_ok=True)
    for name in current.keys() - confirmed.keys():
        (config / name).unlink()
    for name, content in confirmed.items():
        (config / name).parent.mkdir(parents=True, exist_ok=True)
        (config / name).write_bytes(content)
    return copy


def revoke(folder: ClusterFolder, recovery: Recovery, named: Sequence[str]) -> None:
    """Revoke the keys of the named hosts, and the tokens that they may know.

    An unfinished recovery begins again, because these hosts may have got its new secrets.
    """
    config = folder.config
    hosts = sorted({host for name in named for host in folder.hosts_of(name)})
    change = ClusterChange(folder)
    for host in hosts:
        change.revoke_host(host)
    nodes = [node for host in hosts for node in folder.hosts[host].nodes]
    edges = [host for host in hosts if folder.hosts[host].edge]
    surviving = {host.region for name, host in folder.hosts.items() if name not in hosts} - {""}
    addresses = dict(recovery.addresses)
    for lost in (folder.hosts[host] for host in hosts):
        addresses[lost.region] = [*addresses.get(lost.region, ()), *lost.region_addresses]

    # Commands and the dashboard send their tokens to the edges.
    token = Access.read(folder.path / ACCESS_FILE).token or token_from_environment()
    tokens = [new_token(), *recovery.tokens, token]
    holders = change.replace_token(tokens[1:], tokens[0], revokes_others=bool(edges))
    findings = trust_findings(added_credentials(config, change.check()))

    names = automatic_names(config, compile_plan(config))
    certificates = [name for name in names if edges or names[name].regions.intersection(nodes)]
    keys = [
        (folder.path / HOSTS / host / NODE_KEY).read_text("utf-8-sig").strip() for host in edges
    ]
    tasks = _tasks(folder, hosts, holders, has_edge=bool(edges))
    recovery = replace(
        recovery,
        steps_done=0,
        names=[*recovery.names, *named],
        nodes=[*recovery.nodes, *(node for node in dict.fromkeys(nodes) if node not in surviving)],
        addresses={name: one for name, one in addresses.items() if name in surviving},
        tokens=tokens,
        accepted=sorted({*recovery.accepted, *(finding.name for finding in findings)}),
        edge_keys=[*recovery.edge_keys, *(keys if names else ())],
        certificates=sorted({*recovery.certificates, *certificates}),
        tasks=list(dict.fromkeys([*recovery.tasks, *tasks])),
    )
    change.commit(recovery.file)


def _tasks(
    folder: ClusterFolder, hosts: Collection[str], holders: Sequence[str], *, has_edge: bool
) -> Iterator[str]:
    config = folder.config
    yield "Shut down the compromised hosts, and remove their access to your servers and networks."
    if any(folder.hosts[host].has_siblings for host in hosts):
        yield (
            "Take them out of any load balancer in front, and keep them from claiming a floating "
            "address. Remove the servers in `gslb servers` that you haven't added."
        )
    yield "Remove the overrides and silences in `gslb status` that you haven't set."
    yield f"Your token in {ACCESS_FILE} is new. Replace all copies and backups of this folder."
    if holders:
        yield f"These tokens are revoked: {', '.join(holders)}. Run `gslb generate token NAME` for new ones."

    files = {name for host in hosts for name in folder.files_for(host)}
    files -= {*_HARMLESS, *folder.texts.contents, *new_shared_secrets()}
    if files:
        yield (
            f"The attacker has these files: {', '.join(sorted(files))}. Replace the secrets in them, "
            "run `gslb hosts install`, and revoke your own certificates."
        )
    yield "Replace any secret in the YAML files or the environment, such as a Redis password."
    if not has_edge:
        return
    if any(zone.dnssec for zone in config.zones.values()):
        yield "Replace the DNSSEC keys and the DS records: see docs/reference/dnssec.md."
    if any(zone.secondaries for zone in config.zones.values()):
        yield "Remove the edge from the primaries of your secondary name servers."
    yield (
        "Look for certificates that you haven't ordered in the Certificate Transparency logs, and "
        "for forged dynamic records: see docs/concepts/state.md."
    )


# Each of these steps gets the record as it is to be saved with its files.


def remove_nodes(folder: ClusterFolder, recovery: Recovery) -> None:
    """Remove the compromised edges, regions and addresses, as `gslb hosts remove` does."""
    before = folder.config
    change = ClusterChange(folder)
    for node in recovery.nodes:
        if node in before.edges or node in before.regions:
            change.remove(node)
    for region, addresses in recovery.addresses.items():
        change.unpublish(region, addresses)
        change.set_node_count(region)
    after = change.check()
    accepted = {finding.name for finding in expected_findings(before, after)}
    # Clients inside a fence are better off without an answer than with the attacker.
    accepted |= {name.replace("clients-move/", "no-region/") for name in accepted}
    recovery = replace(
        recovery,
        accepted=sorted({*recovery.accepted, *accepted}),
        delegation=[*recovery.delegation, *delegation_steps("delete", before, after)],
    )
    change.commit(recovery.file)


def use_new_token(folder: ClusterFolder, recovery: Recovery) -> None:
    """Replace the token in the access file. Until the nodes had the new one, that would lock out."""
    access = replace(Access.read(folder.path / ACCESS_FILE), token=recovery.tokens[0])
    replace_files(folder.path, {ACCESS_FILE: access.text} | recovery.file, [])


def replace_shared_secrets(folder: ClusterFolder, recovery: Recovery) -> None:
    """Replace them without an overlap, which one unreachable host could prolong for all."""
    replace_files(folder.path, below(SECRETS, new_shared_secrets()) | recovery.file, [])


def save(folder: ClusterFolder, recovery: Recovery) -> None:
    """Record a step that changes no files."""
    replace_files(folder.path, recovery.file, [])

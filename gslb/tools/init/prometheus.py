"""Prepares a cluster's folder for Prometheus: its scrape configuration, and its access to the nodes.

The nodes keep their certificates, which name only localhost. Prometheus trusts exactly these, and
expects that name at every address.
"""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from gslb.admin.operators import fingerprint
from gslb.balancer.own_address import is_loopback
from gslb.common.text import some_names
from gslb.config.compile.plan import edge_settings
from gslb.config.files.documents import complete_documents
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, GslbError
from gslb.model.admin_access import REGION_ADMIN
from gslb.model.units import host_port, split_host_port
from gslb.tools.credentials import new_token
from gslb.tools.init.changes import replace_files
from gslb.tools.init.host_folders import (
    CONFIG,
    GITIGNORE,
    HOSTS,
    ClusterFolder,
    load_without_secrets,
)
from gslb.tools.init.yaml_edit import YamlText
from gslb.tools.yaml_values import flow

FOLDER = "prometheus"
SCRAPE_FILE = "gslb.scrape.yaml"
CERTIFICATES_FILE = "gslb.pem"
TOKEN_FILE = "gslb.token"  # noqa: S105 - the name of a file
OPERATOR = "prometheus"
INTERVAL = "15s"  # what Grafana assumes by default


@dataclass(frozen=True, slots=True)
class Target:
    """The admin address of a node, as Prometheus reaches it."""

    node: str
    address: str


@dataclass(frozen=True, slots=True)
class PrometheusSetup:
    """What `set_up_prometheus` has done.

    Attributes:
        files: The files for Prometheus, by their paths in the cluster's folder.
        targets: The nodes that it will scrape.
        has_new_token: Whether the operator `prometheus` was added to the configuration.
        opened_regions: The regions whose admin address was opened to other hosts.
        warnings: What may keep Prometheus from scraping a node.
    """

    files: list[str]
    targets: list[Target]
    has_new_token: bool
    opened_regions: list[str]
    warnings: list[str]


def set_up_prometheus(folder: ClusterFolder) -> PrometheusSetup:
    """Write the files for Prometheus, and add to the configuration what it lacks for them.

    Raises:
        GslbError, OSError: Nothing has changed.
    """
    files: dict[str, str] = {}  # for Prometheus
    edited: dict[str, str] = {}  # of the configuration
    if folder.config.admin.metrics != "open":
        files[TOKEN_FILE] = f"{_token(folder, edited)}\n"
    has_new_token = MAIN_FILE in edited
    opened_regions = list(_open_regions(folder, edited))
    config = _check(folder, edited)

    warnings: list[str] = []
    targets = [_target(*node, warnings) for node in _admin_addresses(folder, config)]
    warnings += _unreachable_nodes(config, targets)
    settings = [f"scrape_interval: {INTERVAL}"]
    if TOKEN_FILE in files:
        settings.append(f"authorization: {{credentials_file: {TOKEN_FILE}}}")
    if config.admin.tls is not None:
        settings += ["scheme: https", f"tls_config: {flow(_tls_config(folder, files, warnings))}"]
    elif TOKEN_FILE in files:
        warnings.append("the token is sent unencrypted: set `admin.tls`, and repeat this command")
    files[SCRAPE_FILE] = _scrape_file(settings, targets)

    written = {f"{FOLDER}/{name}": text for name, text in sorted(files.items())}
    ignored = folder.path / FOLDER / GITIGNORE
    lines = ignored.read_text().splitlines() if ignored.exists() else []
    others = {f"{CONFIG}/{name}": text for name, text in edited.items()}
    others[f"{FOLDER}/{GITIGNORE}"] = "\n".join(dict.fromkeys([*lines, TOKEN_FILE])) + "\n"
    replace_files(folder.path, written | others, [])
    if TOKEN_FILE in files:
        (folder.path / FOLDER / TOKEN_FILE).chmod(0o600)
    return PrometheusSetup(list(written), targets, has_new_token, opened_regions, warnings)


def _token(folder: ClusterFolder, edited: dict[str, str]) -> str:
    """Return the token from the last time if it is still valid, or else add a new one."""
    operators = folder.config.admin.operators
    file = folder.path / FOLDER / TOKEN_FILE
    token = file.read_text("utf-8-sig", "replace").strip() if file.exists() else ""
    if fingerprint(token) in {operator.token for operator in operators.values()}:
        return token
    if OPERATOR in operators:  # a Prometheus may be using its token
        raise GslbError(
            f"{CONFIG}/{MAIN_FILE} already has the operator {OPERATOR}: write its token to "
            f"{FOLDER}/{TOKEN_FILE}, or remove it from `admin.operators` to get a new one"
        )
    token = new_token()
    main = _text_of(folder, MAIN_FILE)
    main.put(["admin", "operators"], OPERATOR, f"{{token: {flow(fingerprint(token))}}}")
    edited[MAIN_FILE] = main.text
    return token


def _open_regions(folder: ClusterFolder, edited: dict[str, str]) -> Iterator[str]:
    """Let regions listen for other hosts, unless the operator has chosen their admin address."""
    _, port = split_host_port(REGION_ADMIN)
    _, regions = complete_documents(ConfigTexts(folder.texts.directory, folder.texts.contents))
    for file, region in regions.items():
        hosts = [host for host in folder.hosts.values() if host.region == region.tree["region"]]
        if not hosts or "admin" in region.tree["balancer"]:
            continue
        has_ipv4 = all(any(":" not in one for one in host.region_addresses) for host in hosts)
        listen = host_port("0.0.0.0" if has_ipv4 else "::", port)
        text = _text_of(folder, file)
        text.put(["balancer"], "admin", flow(listen))
        edited[file] = text.text
        yield hosts[0].region


def _text_of(folder: ClusterFolder, file: str) -> YamlText:
    return YamlText(f"{CONFIG}/{file}", folder.texts.contents[file].decode())


def _check(folder: ClusterFolder, edited: dict[str, str]) -> Config:
    """Return the configuration with the edited files."""
    if not edited:
        return folder.config
    contents = {**folder.texts.contents, **{name: text.encode() for name, text in edited.items()}}
    try:
        return load_without_secrets(ConfigTexts(folder.path / CONFIG, contents))
    except ConfigError as error:
        raise GslbError(
            f"nothing was changed, since the result would be invalid:\n{error}"
        ) from None


def _admin_addresses(
    folder: ClusterFolder, config: Config
) -> Iterator[tuple[str, str, tuple[str, ...]]]:
    """Yield each node, where it listens, and its host's own addresses, which no other host has."""
    for host in folder.hosts.values():
        if host.edge:
            yield host.edge, edge_settings(config, host.edge).admin, host.addresses
        if host.region:
            yield host.region, config.balancers[host.region].admin, host.region_addresses


def _target(node: str, listen: str, addresses: tuple[str, ...], warnings: list[str]) -> Target:
    host, port = split_host_port(listen)
    if host in {"0.0.0.0", "::"}:
        of_family = [one for one in addresses if (":" in one) == (":" in host)]
        if not of_family:
            other = host_port("0.0.0.0" if ":" in host else "::", port)
            warnings.append(
                f"the admin API of {node} listens on {listen}, and so not on {addresses[0]}: "
                f"change it to {other}, and run `gslb apply config`"
            )
        host = (of_family or addresses)[0]
    return Target(node, host_port(host, port))


def _unreachable_nodes(config: Config, targets: list[Target]) -> Iterator[str]:
    listed = {target.node for target in targets}
    if missing := [node for node in (*config.edges, *config.balancers) if node not in listed]:
        yield f"no folder in {HOSTS}/ has the key of {some_names(missing)}: add their targets yourself"
    local = {one.node for one in targets if is_loopback(split_host_port(one.address)[0])}
    if local:
        yield (
            f"the admin address of {some_names(sorted(local))} can't be reached from other hosts: "
            "unless Prometheus runs there, change it to 0.0.0.0, and repeat this command"
        )


def _tls_config(
    folder: ClusterFolder, files: dict[str, str], warnings: list[str]
) -> dict[str, str]:
    """Return the settings with which Prometheus verifies the nodes, and add the file they name."""
    certificates = list(_certificates(folder))
    settings = {}
    if any(one.issuer == one.subject for one in certificates):
        settings["ca_file"] = CERTIFICATES_FILE
        pems = (one.public_bytes(Encoding.PEM).decode() for one in certificates)
        files[CERTIFICATES_FILE] = "".join(dict.fromkeys(pems))
    else:  # these are renewed, so only their authority can be trusted
        warnings.append(
            "the nodes have your own certificates. If these are from a private authority, add "
            "its `ca_file` to the job's `tls_config`"
        )
    if certificates and (names := set.intersection(*map(_names_of, certificates))):
        settings["server_name"] = min(names).replace("*", "gslb")
    else:
        warnings.append(
            "no name is known that all certificates have, so each must cover the address of its "
            "node. Otherwise write the nodes' names as the job's targets"
        )
    return settings


def _certificates(folder: ClusterFolder) -> Iterator[x509.Certificate]:
    """Yield the admin certificate of each host, if it gets that from this folder."""
    tls = folder.config.admin.tls
    if tls is None or not tls.pairs:
        return
    name = os.path.relpath(tls.pairs[0].certificate, folder.path / CONFIG)
    for host in folder.hosts:
        if pem := folder.files_for(host).get(name):
            try:
                yield x509.load_pem_x509_certificate(pem)
            except ValueError:
                raise GslbError(
                    f"{Path(HOSTS, host, name)} is not a certificate: restore it from your backup"
                ) from None


def _names_of(certificate: x509.Certificate) -> set[str]:
    return {
        name
        for extension in certificate.extensions
        if isinstance(extension.value, x509.SubjectAlternativeName)
        for name in extension.value.get_values_for_type(x509.DNSName)
    }


def _scrape_file(settings: list[str], targets: list[Target]) -> str:
    lines = [
        "# Written by `gslb generate prometheus`. Repeat that after you add or remove a host.",
        "scrape_configs:",
        "  - job_name: gslb",
        *(f"    {setting}" for setting in settings),
        "    static_configs:",
        "      - targets:",
        *(f'          - "{target.address}"  # {target.node}' for target in targets),
    ]
    return "\n".join(lines) + "\n"

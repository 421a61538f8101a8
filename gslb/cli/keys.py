"""Commands that generate secrets: ``gslb generate keys`` for nodes and ``gslb generate token`` for operators."""

import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

import click
lazy from pydantic import TypeAdapter, ValidationError

from gslb.cli.layout import echo, verbatim
from gslb.cli.options import config_option, json_option
from gslb.config.files.deploy_keys import PRIVATE_FILE, PUBLIC_FILE, DeployKey
from gslb.errors import SECRET_PERMISSIONS, ConfigError, GslbError, UnknownName
from gslb.tools.credentials import NodeKeyPair, generate_key_pair, new_token
lazy from gslb.admin.operators import fingerprint
lazy from gslb.cli.cluster import current_texts
lazy from gslb.config.load import load_settings
lazy from gslb.config.schema.config import Config
lazy from gslb.model.types import HostPattern, Name


@dataclass(frozen=True, slots=True)
class GeneratedToken:
    """A new token: `secret` is for the operator, and its hash `token` for the configuration."""

    name: str
    secret: str
    token: str
    scope: str
    services: tuple[str, ...]


@click.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@click.option(
    "--deploy",
    is_flag=True,
    help="Write a new key for `gslb apply` to deploy.key and deploy.pub in this directory instead.",
)
@config_option
@json_option
def keys(names: tuple[str, ...], deploy: bool, directory: Path, as_json: bool) -> None:
    """Generate signing keys, so that no host can impersonate another.

    NAME is an edge or a region [default: all in the configuration]. Prints what to write into which
    file, and changes nothing. To keep a private key from leaving its host, run this command on that
    host with its NAME.

    The nodes of a region may share a key or have one each; in that case, list all of them. Two
    nodes on one host share its key: list it for both. docs/concepts/state.md explains what an attacker on
    one host can do with and without these keys.
    """
    if deploy:
        if names:
            raise click.UsageError("--deploy takes no NAME: the key is for the whole cluster")
        _write_deploy_key(as_json=as_json)
        return
    listed = _listed_keys(directory, names)
    generated = {name: generate_key_pair() for name in dict.fromkeys(names or listed)}
    if as_json:
        pairs = {name: asdict(pair) for name, pair in generated.items()}
        verbatim(json.dumps(pairs, indent=2))
    else:
        for line in _steps(generated, listed):
            (verbatim if line.startswith(" ") else echo)(line)
        echo(
            "In a cluster from `gslb init`, send gslb.yaml with `gslb apply`. Write each key to "
            "hosts/NAME/node.key, and send it with `gslb hosts install`. If a region has several "
            "hosts, do this for one at a time, because each needs its own key."
        )


def _write_deploy_key(*, as_json: bool) -> None:
    """Write a new key pair to the current directory. Raises `GslbError`, and never overwrites."""
    if Path("gslb.yaml").exists():
        raise GslbError("the deploy key must not be copied to hosts: run this outside this folder")
    for name in (PRIVATE_FILE, PUBLIC_FILE):
        if os.path.lexists(name):
            raise GslbError(f"{name} exists already: move it away, or run this in another folder")
    key = DeployKey.generate()
    try:
        _ignore_in_git(PRIVATE_FILE)
        key.write(Path(PRIVATE_FILE))
        Path(PUBLIC_FILE).write_text(key.public_text)
    except OSError as error:
        raise GslbError(f"can't write {error.filename}: {error.strerror}") from None
    if as_json:
        verbatim(json.dumps({"file": PRIVATE_FILE, "public": key.public}, indent=2))
        return
    echo(
        f"1. Keep {PRIVATE_FILE} secret, and never copy it to a node. It can run programs on all.\n"
        f"2. Run `gslb hosts install --accept trust/deploy-key`, "
        f"or copy {PUBLIC_FILE} beside gslb.yaml on all hosts and reload.\n"
        "3. From then on, change the configuration with `gslb apply`: see docs/howto/apply.md."
    )


def _ignore_in_git(name: str) -> None:
    gitignore = Path(".gitignore")
    lines = gitignore.read_bytes().splitlines() if gitignore.exists() else []
    if (entry := f"/{name}".encode()) not in lines:
        gitignore.write_bytes(b"\n".join([*lines, entry, b""]))


@click.command()
@click.argument("name")
@click.option(
    "--scope",
    type=click.Choice(["read", "operate", "domains"]),
    default="read",
    show_default=True,
    help=(
        "With operate, the token also permits changes, such as drain and reload. With domains, it "
        "only manages the domains of --service."
    ),
)
@click.option(
    "--service",
    "services",
    multiple=True,
    metavar="SERVICE",
    help="With --scope domains: a service whose domains it manages; repeatable.",
)
@json_option
def token(name: str, scope: str, services: tuple[str, ...], as_json: bool) -> None:
    """Generate a token for the admin API.

    NAME is the person or program that will use the token; the history records it as the author of
    changes. Prints the token and what to add to gslb.yaml, and changes nothing. The token is shown
    only once, since the configuration holds only its SHA-256 hash.
    """
    if bool(services) != (scope == "domains"):
        raise click.UsageError("--scope domains and --service need each other")
    try:
        TypeAdapter(Name).validate_python(name)
        services = TypeAdapter(tuple[HostPattern, ...]).validate_python(services)
    except ValidationError as error:
        raise click.UsageError(error.errors()[0]["msg"]) from None
    secret = new_token()
    generated = GeneratedToken(name, secret, fingerprint(secret), scope, services)
    if as_json:
        verbatim(json.dumps(asdict(generated), indent=2))
        return
    echo(
        f"1. Give this token to {name}. It is shown only now:\n  {secret}\n"
        f"2. Add this to gslb.yaml, and run `gslb apply config --accept trust/operator/{name}`, "
        "or else `gslb reload` on each host:"
    )
    keys = f'token: "{generated.token}", scope: {scope}'
    if services:
        keys += f", services: {json.dumps(services)}"
    verbatim(f"  admin:\n    operators:\n      {name}: {{{keys}}}")


def _listed_keys(directory: Path, names: Iterable[str]) -> Mapping[str, tuple[str, ...]]:
    """Return the configured public keys by edge and region.

    Raises:
        ConfigError: If no part of the configuration is usable.
        UnknownName: If one of ``names`` is not an edge or a region.
    """
    try:
        config = load_settings(current_texts(directory))
    except ConfigError as error:  # the only error may be the lack of the key to be generated
        if not isinstance(error.usable, Config):
            raise
        config = error.usable
    nodes = dict.fromkeys((*config.edges, *config.balancers, *config.node_keys))
    for name in names:
        if name not in nodes and (config.edges or name in config.regions):
            raise UnknownName("edge or region", name, nodes)
    return {name: config.node_keys.get(name, ()) for name in nodes}


def _steps(
    generated: Mapping[str, NodeKeyPair], listed: Mapping[str, tuple[str, ...]]
) -> list[str]:
    """Return installation steps, ordered so that nodes accept each other's reports throughout."""
    public_keys = {name: [*listed.get(name, ()), pair.public] for name, pair in generated.items()}
    private_lines = [f"  {name}: {pair.private}" for name, pair in generated.items()]
    write_key = (
        "On each host, write its private key to node.key beside gslb.yaml, and "
        f"{SECRET_PERMISSIONS}"
    )
    yaml = [
        "  node_keys:",
        *(f"    {name}: [{', '.join(node_keys)}]" for name, node_keys in public_keys.items()),
    ]
    if not any(listed.values()):
        return [
            f"1. {write_key}:",
            *private_lines,
            "2. Add this to gslb.yaml on all hosts, and run `gslb reload` on each:",
            "  secrets:",
            "    node: {file: node.key}",
            "3. When all of them have done it, add this, too, and run `gslb reload` on each again:",
            *yaml,
        ]
    steps = [
        "1. Change this in gslb.yaml on all hosts, and run `gslb reload` on each:",
        *yaml,
        f"2. {write_key}. Then run `gslb reload` there:",
        *private_lines,
    ]
    if any(len(node_keys) > 1 for node_keys in public_keys.values()):
        steps.append(
            "3. Remove the keys that are no longer used from node_keys, and reload all hosts again"
        )
    return steps

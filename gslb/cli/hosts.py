"""``gslb hosts``: adds, installs and removes the hosts of a cluster from ``gslb init``."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from gslb.admin.config_responses import AdminUrls
from gslb.cli.answers import EXIT_OK, request_first
from gslb.cli.cluster import find_access
from gslb.cli.init import add_hosts, format_ports, host_instructions, host_options, redis_notes
from gslb.cli.options import DIRECTORY, accept_findings_option, exit_on_signals
from gslb.cli.recovery import recover
from gslb.config.schema.config import Config
from gslb.errors import GslbError, UnknownName
from gslb.model.findings import accept_option, unaccepted
from gslb.tools.init import redis_files
from gslb.tools.init.changes import (
    ClusterChange,
    current_layout,
    delegation_steps,
    expected_findings,
)
from gslb.tools.init.host_folders import CONFIG, HOSTS, ClusterFolder, write_host_folder
from gslb.tools.init.remote import install_hosts

_user_option = click.option(
    "--user", help="The account for ssh [default: as in your ssh configuration]."
)


@click.group()
def hosts() -> None:
    """Add, install and remove edges and regions.

    Run these commands in the folder that gslb init has written. NAME is an edge or a region.
    """


@contextlib.contextmanager
def _cluster_folder() -> Iterator[ClusterFolder]:
    with _changing_files():
        yield ClusterFolder(Path())


@contextlib.contextmanager
def _changing_files() -> Iterator[None]:
    try:
        with exit_on_signals():
            yield
    except OSError as error:
        raise GslbError(f"{error.filename or Path.cwd()}: {error.strerror}") from None


@hosts.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@_user_option
@accept_findings_option
def install(names: Sequence[str], user: str | None, accept: Sequence[str]) -> None:
    """Set up hosts with ssh, or update their secrets.

    Sends each host its files, and runs `sudo gslb install` there. Without NAME, it does this for
    all hosts in turn. A running host loses no request.
    """
    with _cluster_folder() as folder:
        chosen = dict.fromkeys(map(folder.host_of, names)) or folder.hosts
        failed = install_hosts(folder, chosen, user, click.echo, accept)
        if not names and (skipped := _nodes_without_host(folder)):
            click.echo(
                f"warning: skipped {', '.join(skipped)}: part of the cluster, but missing in {HOSTS}/. "
                "Such a host keeps its old secrets: finish removing it, or restore its files",
                err=True,
            )
    if failed:
        raise GslbError(f"not all hosts are done: repeat `gslb hosts install {' '.join(failed)}`")


def _nodes_without_host(folder: ClusterFolder) -> list[str]:
    """Return the edges and regions of the files or of the running cluster that have no folder."""
    nodes = {*folder.config.edges, *folder.config.balancers}
    if access := find_access(folder.path / CONFIG):
        for active in request_first(access.urls, "/admin-urls", AdminUrls).received.values():
            nodes |= {node.name for node in active.nodes}
    return sorted(nodes - {node for host in folder.hosts.values() for node in host.nodes})


@hosts.command()
@click.argument("name")
@click.argument("directory", type=DIRECTORY)
def export(name: str, directory: Path) -> None:
    """Write the files of a host into a new directory.

    This is for hosts that you set up in another way, such as with Ansible or in a container.
    """
    with _cluster_folder() as folder:
        write_host_folder(directory, folder.files_for(folder.host_of(name)))


@hosts.command()
@host_options
def add(
    edges: Sequence[str],
    regions: Sequence[tuple[str, str, str]],
    balancers: Sequence[tuple[str, str]],
) -> None:
    """Add edges and regions to the files, and print the next steps.

    The options are those of gslb init. A region joins the services that have all other regions.
    """
    if not (edges or regions or balancers):
        raise click.UsageError("missing: --edge, --region or --balancer")
    with _cluster_folder() as folder:
        layout = current_layout(folder)
        add_hosts(layout, edges, regions, balancers)
        change = ClusterChange(folder)
        added = change.add(layout)
        config = change.check()
        change.commit()

    for name in sorted(config.regions.keys() - folder.config.regions.keys()):
        services = [key for key, service in config.services.items() if name in service.regions]
        click.echo(
            f"{CONFIG}/{name}.yaml is new, and serves {', '.join(services) or 'nothing yet'}."
        )
    if regions and any(balancer.routes for balancer in folder.config.balancers.values()):
        click.echo("note: other regions have `routes`. Copy them and their pools before you apply")
    for note in redis_notes([*folder.hosts.values(), *added]):
        click.echo(f"note: {note}")

    steps = [_apply_step(folder.config, config)]
    if added:
        ports = "\n".join(format_ports([host_instructions(host) for host in added]))
        names = " ".join(host.name for host in added)
        steps = [
            f"Open {redis_files.PORT}/tcp of all edges for each new host, and these ports:\n{ports}",
            *steps,
            f"Run `sudo deploy/install` on each new host, at an edge with --redis. Then:\n  gslb hosts install {names}",
        ]
    _print_steps([*steps, *delegation_steps("add", config, folder.config)])


@hosts.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--yes", "-y", is_flag=True, help="Don't ask before deleting files.")
@click.option(
    "--compromised",
    is_flag=True,
    help="An attacker has these hosts: lock them out now, and replace all that they knew.",
)
@_user_option
@accept_findings_option
def remove(
    names: Sequence[str], yes: bool, compromised: bool, user: str | None, accept: Sequence[str]
) -> int:
    """Remove an edge or a region from the files, and print the next steps.

    This deletes the region's file, and the keys of the host. The cluster doesn't change yet.

    With --compromised, it removes all nodes of the named hosts from the running cluster, without a
    canary, and replaces tokens, shared secrets and certificates. It never contacts these hosts. If
    it stops early, it exits with 1, and continues when you repeat it.
    """
    if compromised:
        with _changing_files():
            return recover(names, yes=yes, user=user, accept=accept)
    if len(names) > 1 or user or accept:
        raise click.UsageError("several names, --user and --accept are only for --compromised")
    _remove(names[0], yes=yes)
    return EXIT_OK


def _remove(name: str, *, yes: bool) -> None:
    with _cluster_folder() as folder:
        before = folder.config
        if name not in before.edges and name not in before.regions:
            raise UnknownName("edge or region", name, [*before.edges, *before.regions])
        change = ClusterChange(folder)
        change.remove(name)
        config = change.check()
        if change.removed and not yes:
            deleted = ", ".join(change.removed)
            click.confirm(f"Delete {deleted}? Git can't restore keys.", abort=True, err=True)
        change.commit()

    if name in before.edges:
        steps = [*delegation_steps("delete", before, config), "Wait for the TTL of these records."]
        units = f"gslb-edge@{name} gslb-redis"
    else:
        steps = [f"Move its clients:\n  gslb drain {name} --for 1d --wait 5m"]
        units = f"gslb-region@{name}"
    # A node that still ran after the apply would be ignored by the others, and send alerts.
    for host in folder.hosts.values():
        if name in host.nodes:
            command = f"ssh -t {host.addresses[0]} sudo systemctl disable --now {units}"
            steps.append(f"Stop it:\n  {command}")
    _print_steps([*steps, _apply_step(before, config)])


def _apply_step(before: Config, after: Config) -> str:
    """Return the step that applies a change. It accepts the effects of this change, and no others."""
    findings = expected_findings(before, after)
    option = f" {accept_option(unaccepted(findings, ()))}" if findings else ""
    return f"Apply the change:\n  gslb apply {CONFIG}{option}"


def _print_steps(steps: Sequence[str]) -> None:
    click.echo("The files are changed and checked. Next:")
    for number, step in enumerate(steps, 1):
        click.echo(f"\n{number}. {step}")

"""``gslb hosts``: adds, installs and removes the hosts of a cluster from ``gslb init``."""

import contextlib
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import click

from gslb.cli.answers import EXIT_OK
from gslb.cli.init import (
    HostOptions,
    add_hosts,
    format_ports,
    host_instructions,
    host_options,
    redis_notes,
    shared_address_note,
)
from gslb.cli.layout import echo
from gslb.cli.options import DIRECTORY, accept_findings_option, exit_on_signals
from gslb.cli.recovery import recover
from gslb.cli.skipped_hosts import skipped_hosts
from gslb.common.text import some_names
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load_settings
from gslb.config.schema.config import Config
from gslb.errors import ConfigError, GslbError, UnknownName
from gslb.model.findings import accept_option, unaccepted
from gslb.tools.init import redis_files
from gslb.tools.init.changes import (
    ClusterChange,
    current_layout,
    delegation_steps,
    expected_findings,
)
from gslb.tools.init.common_settings import CommonSettings
from gslb.tools.init.host_folders import CONFIG, ClusterFolder, write_host_folder
from gslb.tools.init.layout import Host, NewRegion
from gslb.tools.init.remote import install_hosts

_user_option = click.option(
    "--user", help="The account for ssh [default: as in your ssh configuration]."
)


@click.group()
def hosts() -> None:
    """Add, install and remove edges, regions and their hosts.

    Run these commands in the folder that gslb init has written. NAME is an edge, a region with all
    its hosts, or the address of one host.
    """


def start_advice(directory: Path, role: str, name: str) -> str:
    """Say how to start a node on its own host, instead of in the folder of `gslb init`."""
    folder = directory.resolve().parent
    lines = [f"gslb: this is the operator's folder. Each {role} runs on its own host, not here."]
    with contextlib.suppress(ConfigError):  # the next command reports it
        config = load_settings(ConfigTexts(directory))
        names = [*(config.edges if role == "edge" else config.balancers)]
        if names and name not in names:
            lines.append(f"The cluster has no {role} node {name}, but {some_names(names)}.")
            name = names[0]
    lines.append(f"To install and start {name} there with ssh:")
    if folder != Path.cwd():
        lines.append(f"  cd {shlex.quote(str(folder))}")
    lines += [
        f"  gslb hosts install {name}",
        "Or export its files:",
        f"  gslb hosts export {name} {name}-files",
        "Then copy that directory to the host, and run there:",
        f"  sudo gslb install {name}-files",
        "Or, without systemd:",
        f"  gslb {role} --name {name} --config {name}-files",
    ]
    return "\n".join(lines)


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
    all hosts in turn. A running host loses no request. It fails if the cluster has a host for which
    it has no files.
    """
    with _cluster_folder() as folder:
        named = [host for name in names for host in folder.hosts_of(name)]
        chosen = dict.fromkeys(named) or folder.hosts
        skipped = skipped_hosts(folder, accept, names)
        failed = install_hosts(folder, chosen, user, echo, accept)
    errors = [skipped] if skipped else []
    if failed:
        errors.append(f"not all hosts are done: repeat `gslb hosts install {' '.join(failed)}`")
    if errors:
        raise GslbError("\n".join(errors))


@hosts.command()
@click.argument("name")
@click.argument("directory", type=DIRECTORY)
def export(name: str, directory: Path) -> None:
    """Write the files of a host into a new directory.

    This is for hosts that you set up in another way, such as with Ansible or in a container.
    """
    with _cluster_folder() as folder:
        found = folder.hosts_of(name)
        if len(found) > 1:
            names = " or ".join(host.name for host in found.values())
            raise GslbError(f"{name} has several hosts, each with its own keys: name {names}")
        [host] = found
        write_host_folder(directory, folder.files_for(host))


@hosts.command()
@host_options
def add(**host_values: Any) -> None:
    """Add edges, regions and hosts to the files, and print the next steps.

    The options are those of gslb init. A region joins the services that have all other regions.
    It gets `balancer` of gslb.yaml, and a copy of what all other regions have in their own files.
    """
    options = HostOptions(**host_values)
    if options.is_empty:
        raise click.UsageError("missing: --edge, --region, --balancer or --host")
    with _cluster_folder() as folder:
        change = ClusterChange(folder)
        layout = current_layout(folder, change.common)
        add_hosts(layout, options)
        added = change.add(layout)
        config = change.check()
        change.commit()

    for name in sorted(config.regions.keys() - folder.config.regions.keys()):
        services = [key for key, service in config.services.items() if name in service.regions]
        echo(f"{CONFIG}/{name}.yaml is new, and serves {', '.join(services) or 'nothing yet'}.")
        if waiting := change.waiting_services.get(name):
            echo(
                f"note: {name} lacks the routes, pools, limits or listeners for "
                f"{some_names(waiting)}. Copy them from another region, and then add {name} to the "
                "`regions` of these services"
            )
        if layout.regions[name].has_shared_address:
            echo(f"note: {shared_address_note(layout.regions[name])}")
    if options.regions:
        for note in _copy_notes(change.common):
            echo(f"note: {note}")
    for note in redis_notes([*folder.hosts.values(), *added]):
        echo(f"note: {note}")

    steps = [_apply_step(folder.config, config)]
    if added:
        ports = "\n".join(format_ports([host_instructions(host) for host in added]))
        names = " ".join(host.name for host in added)
        steps = [
            f"Open {redis_files.PORT}/tcp of all edges for each new host, and these ports:\n{ports}",
            *steps,
            f"Run `sudo deploy/install` on each new host, at an edge with --redis. Then:\n  gslb hosts install {names}",
        ]
    for host in added:
        if host.region in folder.config.regions:
            steps.append(_traffic_step(layout.regions[host.region], host))
    steps += delegation_steps("add", config, folder.config)
    # Their remedies may belong in the new files, so these are written all the same.
    if errors := "".join(f"\n  {problem}" for problem in config.tolerated):
        steps.insert(0, f"Correct these errors, which stop `gslb check` and `gslb apply`:{errors}")
    _print_steps(steps)


def _copy_notes(common: CommonSettings) -> Iterator[str]:
    if copied := common.copied_keys:
        yield (
            f"copied what all other regions have in their files: {', '.join(copied)}. To write "
            "settings only once, move them to `balancer` in gslb.yaml"
        )
    if "routes" in common.left_out:
        yield "other regions have `routes`. Copy them and their pools before you apply"
    if others := [key for key in common.left_out if key != "routes"]:
        yield (
            f"not copied, since they differ between regions or belong to one: {', '.join(others)}. "
            "Write those that you need before you apply"
        )


def _traffic_step(region: NewRegion, host: Host) -> str:
    """Return the step that sends clients to a further host. Any earlier, their requests would fail."""
    addresses = ", ".join(host.region_addresses)
    if region.has_shared_address:
        return f"Add {addresses} to keepalived, or to the load balancer in front of {host.region}."
    return (
        f"Make sure that `addresses` in the file of {host.region} has {addresses}, or else an "
        f"address that its hosts share. Then:\n  gslb apply {CONFIG}"
    )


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
    """Remove an edge, a region or one of its hosts from the files, and print the next steps.

    This deletes the keys of the hosts, and the file of a whole region. The cluster doesn't change
    yet.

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
        change = ClusterChange(folder)
        if name in before.edges or name in before.regions:
            host = None
            change.remove(name)
        else:
            host = _one_of_several(folder, name)
            change.remove_host(host)
        config = change.check()
        if change.removed and not yes:
            deleted = ", ".join(change.removed)
            click.confirm(f"Delete {deleted}? Git can't restore keys.", abort=True, err=True)
        change.commit()

    if host is None:
        steps = _node_removal_steps(folder, name, config)
    else:
        steps = _host_removal_steps(folder.hosts[host], before)
    _print_steps([*steps, _apply_step(before, config)])


def _one_of_several(folder: ClusterFolder, address: str) -> str:
    """Return the folder of the host with this address, if its region has others."""
    for name, host in folder.hosts.items():
        if address in host.region_addresses:
            if not host.has_siblings:
                raise GslbError(
                    f"{address} is the only host of {host.region}: add another one first, or "
                    f"remove the whole region with `gslb hosts remove {host.region}`"
                )
            return name
    known = [*folder.config.edges, *folder.config.regions]
    known += [host.region_addresses[0] for host in folder.hosts.values() if host.has_siblings]
    raise UnknownName("edge or region", address, known)


def _host_removal_steps(host: Host, before: Config) -> list[str]:
    node = f"{host.region}/$(ssh {host.addresses[0]} hostname)"
    steps = [f"Move its clients to the other hosts:\n  gslb drain {node} --for 1d --wait 5m"]
    if set(host.region_addresses).isdisjoint(before.regions[host.region].addresses):
        steps.append("Take it out of keepalived, or of the load balancer in front.")
    return [*steps, _stop_step(host, f"gslb-region@{host.region}")]


def _node_removal_steps(folder: ClusterFolder, name: str, config: Config) -> list[str]:
    before = folder.config
    if name in before.edges:
        steps = [*delegation_steps("delete", before, config), "Wait for the TTL of these records."]
        units = f"gslb-edge@{name} gslb-redis"
    else:
        steps = [f"Move its clients:\n  gslb drain {name} --for 1d --wait 5m"]
        units = f"gslb-region@{name}"
    return steps + [_stop_step(host, units) for host in folder.hosts.values() if name in host.nodes]


def _stop_step(host: Host, units: str) -> str:
    """A node that still ran after the apply would be ignored by the others, and send alerts."""
    return f"Stop it:\n  ssh -t {host.addresses[0]} sudo systemctl disable --now {units}"


def _apply_step(before: Config, after: Config) -> str:
    """Return the step that applies a change. It accepts the effects of this change, and no others."""
    findings = expected_findings(before, after)
    option = f" {accept_option(unaccepted(findings, ()))}" if findings else ""
    return f"Apply the change:\n  gslb apply {CONFIG}{option}"


def _print_steps(steps: Sequence[str]) -> None:
    echo("The files are changed. Next:")
    for number, step in enumerate(steps, 1):
        echo(f"\n{number}. {step}")

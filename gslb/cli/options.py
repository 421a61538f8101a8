"""Options that several commands share."""

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import click
from click.core import ParameterSource

lazy from gslb.model.units import parse_duration  # keeps pydantic out of --help

DIRECTORY = click.Path(file_okay=False, path_type=Path)
FILE = click.Path(dir_okay=False, path_type=Path)


@contextlib.contextmanager
def exit_on_signals() -> Iterator[None]:
    """Make TERM and HUP end a command like Ctrl-C, so that it cleans up.

    Service managers, ``timeout`` and a closed terminal send these signals. As in the shell, the
    exit code is 128 plus the signal's number.
    """

    def handle(received: int, _: object) -> None:
        # The cleanup takes limited time, so don't let another signal interrupt it.
        for number in handled:
            signal.signal(number, signal.SIG_IGN)
        sys.exit(128 + received)

    handled = [
        number
        for number in (signal.SIGTERM, signal.SIGHUP)
        if signal.getsignal(number) is signal.SIG_DFL
    ]
    for number in handled:
        signal.signal(number, handle)
    try:
        yield
    finally:
        for number in handled:
            signal.signal(number, signal.SIG_DFL)


def together[F: Callable[..., int | None]](*options: Callable[[F], F]) -> Callable[[F], F]:
    """Combine several options into one decorator. --help lists them in this order."""

    def add(command: F) -> F:
        for option in reversed(options):
            command = option(command)
        return command

    return add


def has_subcommand() -> bool:
    """Return whether a group that is also a command was called with a subcommand.

    Raises:
        UsageError: If the group has got options, too. The subcommand would ignore them, and might
            change another cluster than the one that they name.
    """
    context = click.get_current_context()
    if context.invoked_subcommand is None:
        return False
    sources = map(context.get_parameter_source, context.params)
    if ParameterSource.COMMANDLINE in sources:  # GSLB_CONFIG applies to the subcommand, too
        command = f"gslb {context.info_name} {context.invoked_subcommand}"
        raise click.UsageError(f"put the options after the subcommand: {command} …")
    return True


def duration(_context: click.Context, option: click.Parameter, text: str | None) -> float | None:
    """Convert the value of an option to seconds. For use as a click callback."""
    try:
        return parse_duration(text) if text else None
    except ValueError as error:
        raise click.UsageError(f"{option.opts[0]}: {error}") from None


# The configuration directory

CLUSTER_DIRECTORY = Path("config")  # in the folder of `gslb init`
OWN_DIRECTORY = Path("regions")
INSTALLED_DIRECTORY = Path("/etc/gslb")  # that of the systemd units


def _has_config(directory: Path) -> bool:
    return os.access(directory / "gslb.yaml", os.F_OK)


def is_sample(directory: Path) -> bool:
    """Return whether this is the demo's configuration, in a copy of gslb's source."""
    return directory == OWN_DIRECTORY and os.access("gslb/__main__.py", os.F_OK)


def is_in_operator_folder(directory: Path) -> bool:
    """Return whether this is the configuration in the folder of `gslb init`, or in a clone of it."""
    directory = directory.resolve()
    has_entries = (
        os.access(directory.parent / name, os.F_OK)
        for name in ("deploy.pub", "schema/cluster.json")
    )
    return directory.name == CLUSTER_DIRECTORY.name and all(has_entries)


def _default_directory() -> Path:
    """Return the directory for a command without ``--config``. cluster.py continues from there."""
    if _has_config(CLUSTER_DIRECTORY) or os.access("access.json", os.F_OK):
        return CLUSTER_DIRECTORY
    if _has_config(OWN_DIRECTORY) and not is_sample(OWN_DIRECTORY):
        return OWN_DIRECTORY
    if _has_config(INSTALLED_DIRECTORY):
        return INSTALLED_DIRECTORY
    return OWN_DIRECTORY


config_option = click.option(
    "--config",
    "directory",
    type=DIRECTORY,
    envvar="GSLB_CONFIG",
    callback=lambda _, __, directory: directory or _default_directory(),
    help="The configuration directory [default: $GSLB_CONFIG, config/, regions/ or /etc/gslb].",
)

# Options of several commands

secrets_option = click.option(
    "--without-secrets",
    is_flag=True,
    help="Don't read secrets, certificates or keys; useful in CI.",
)
accept_findings_option = click.option(
    "--accept",
    multiple=True,
    metavar="FINDINGS",
    help="Accept these risky effects, whose names a refusal prints; see docs/howto/apply.md.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
node_option = click.option(
    "--node", metavar="URL", help="The node's admin URL, for example http://127.0.0.1:9470."
)
state_option = click.option(
    "--state-directory",
    type=DIRECTORY,
    default=None,
    help="The directory for the node's state [default: as configured].",
)
node_options = together(config_option, node_option, json_option)

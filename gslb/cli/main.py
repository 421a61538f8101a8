"""The ``gslb`` command, and the subcommands that start a node. The others have their own modules.

The exit code is 0 for success, 1 for a negative result (an alert is firing, no node is running),
and 2 for invalid arguments or configuration, or an error of the host.
"""

import atexit
import contextlib
import gc
import importlib
import io
import platform
import sys
from pathlib import Path
from typing import Any, Literal, NoReturn

import click

from gslb import __version__
from gslb.cli.layout import HelpFormatter, echo, verbatim
from gslb.cli.options import config_option, is_in_operator_folder, is_sample, state_option, together
from gslb.cli.process import normalize_process, prepare_node_process
from gslb.common.host_errors import describe_os_error, describe_shortage
from gslb.errors import ConfigError, GslbError, UnknownName
lazy from gslb.cli.hosts import start_advice
lazy from gslb.cli.sample import missing_servers_note
lazy from gslb.common import linux
lazy from gslb.node.start import run_node
lazy from gslb.node.watcher import run_watcher

# The default of 700 slows the start by a tenth: the collector keeps scanning imported modules.
GC_THRESHOLD = 10_000
# The name, module and summary of each command. With the summaries here, --help imports no command.
COMMANDS_BY_TASK = {
    "Get started": (
        ("demo", "demo", "Run a sample cluster on this host."),
        ("init", "init", "Create the configuration and secrets of a new cluster."),
        ("hosts", "hosts", "Add, install and remove edges and regions."),
        ("install", "install", "Install this host's folder, and start its services."),
        ("generate", "generate", "Generate keys, a token, files for Prometheus or a JSON Schema."),
    ),
    "Run a node": (
        ("edge", "main", "Run an edge: the DNS server and the HTTP front door."),
        ("region", "main", "Run the load balancer of a region."),
        ("watcher", "main", "Report the host names of a Kubernetes cluster."),
        ("restart", "reload", "Restart the nodes on this host without losing a request."),
    ),
    "Change the configuration": (
        ("config", "config", "Print the active configuration."),
        ("check", "check", "Check the files, certificates and keys."),
        ("plan", "plan", "Preview how a change affects clients."),
        ("apply", "apply", "Apply a configuration to the whole cluster."),
        ("rollback", "apply", "Undo the last apply."),
        ("reload", "reload", "Reload the files of the nodes on this host."),
    ),
    "Find out what is happening": (
        ("status", "status", "Show the impact on clients, problems, and what to do."),
        ("explain", "explain", "Show which region a client gets, and why."),
        ("alerts", "alerts", "Show and silence alerts."),
        ("history", "history", "Show past failures, overrides and events."),
        ("report", "report", "Show the availability of a month, and its error budgets."),
    ),
    "Move traffic": (
        ("drain", "overrides", "Send no new clients to a region or a server."),
        ("undrain", "overrides", "Let health checks decide again."),
        ("override", "overrides", "Force a region or server up or down, or change its weight."),
        ("pause", "pause", "Let a service's requests wait while a command runs."),
        ("maintenance", "maintenance", "Show a service's 503 page while you work on its servers."),
        ("servers", "servers", "List and change a region's servers, and show their scaling."),
        ("drill", "drill", "Take a region out, and measure what clients see."),
    ),
    "Manage zones and certificates": (
        ("zone", "zone", "Import a zone, verify its delegation, or list claimed names."),
        ("dnssec", "dnssec", "Create, replace and remove DNSSEC keys."),
        ("certificates", "certificates", "Show, renew and revoke automatic certificates."),
        ("domains", "domains", "List, add and remove customers' own domains."),
    ),
}
MODULES = {name: module for commands in COMMANDS_BY_TASK.values() for name, module, _ in commands}
# Commands that start nodes. `drill` does so only without --live, and checks the system itself.
START_NODES = {"demo", "edge", "region"}
# Commands whose own process is a node, or a watcher.
RUN_AS_NODE = {"edge", "region", "watcher"}

click.Context.formatter_class = HelpFormatter  # also for the subcommands


class Commands(click.Group):
    """A group of commands that return their exit code.

    A command's module is imported only when it runs, since importing all of them takes a second.
    """

    def list_commands(self, context: click.Context) -> list[str]:
        return sorted(MODULES)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        if name not in MODULES:
            return None
        module = importlib.import_module(f"gslb.cli.{MODULES[name]}")
        command: click.Command = getattr(module, name)
        return command

    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Accept `gslb version` and `gslb help [COMMAND]` for the options of these names."""
        if args[:1] in (["version"], ["help"]):
            args = [*args[1:], f"--{args[0]}"]
        return super().parse_args(context, args)

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Check the operating system before the command is imported and its options are parsed."""
        wants_help = not set(args).isdisjoint(context.help_option_names)
        is_completing = context.resilient_parsing
        if args[0] in START_NODES and not wants_help and not is_completing:
            linux.require_linux()
        try:
            return super().resolve_command(context, args)
        except click.NoSuchCommand as error:
            # Click suggests subcommands by itself, but doesn't know the ones that load lazily.
            raise UnknownName("command", error.command_name, MODULES) from None

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, MODULES))
        for task, commands in COMMANDS_BY_TASK.items():
            with formatter.section(task):
                formatter.write_dl([(name.ljust(width), summary) for name, _, summary in commands])

    def invoke(self, context: click.Context) -> Any:
        """Run a command. Print an error to standard error, and exit with 2."""
        try:
            code = super().invoke(context)
        except click.UsageError as error:
            error.show(usage := io.StringIO())
            echo(usage.getvalue(), err=True, nl=False)
            code = 2
        except GslbError as error:
            is_log = context.invoked_subcommand in RUN_AS_NODE and not sys.stderr.isatty()
            text = str(error) if isinstance(error, ConfigError) else f"gslb: {error}"
            (verbatim if is_log else echo)(text, err=True)
            code = 2
        context.exit(code or 0)


@click.group(
    cls=Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110}
)
@click.version_option(__version__, prog_name="gslb")
def cli() -> None:
    """A global server load balancer.

    Edges answer DNS queries and direct HTTP clients to a healthy region. Each region balances
    requests across its servers. To try it, run `gslb demo`. To set up a cluster, run
    `gslb init`. `gslb help COMMAND` describes a command, and `gslb version` prints the version.

    On a node's own host, commands work for root, the node's user and the group of its admin socket.
    Elsewhere, they need the file access.json that `gslb init` writes, or a token in the environment
    variable GSLB_ADMIN_TOKEN; see gslb generate token --help.
    """


start_options = together(
    config_option,
    click.option(
        "--node-id",
        default=None,
        help="A name that is unique among the nodes of a region or host [default: the host name].",
    ),
    state_option,
    click.option(
        "--redis",
        multiple=True,
        metavar="URL",
        help=(
            "The Redis for shared state [default: as configured]; repeatable. The URL is visible "
            "to every account on this host."
        ),
    ),
)


@click.command()
@click.option("--name", required=True, help="The name of this edge, for example edge-1.")
@start_options
def edge(**options: Any) -> int:
    """Run an edge node: an authoritative DNS server and an HTTP front door.

    Signals: HUP reloads the configuration, USR1 reopens the logs, USR2 restarts in place, TERM or
    QUIT drains and stops.
    """
    return _run_node("edge", **options)


@click.command()
@click.option("--name", required=True, help="The name of this region, for example eu-west.")
@start_options
def region(**options: Any) -> int:
    """Run a region node: a load balancer for the region's servers.

    Signals: HUP reloads the configuration, USR1 reopens the logs, USR2 restarts in place, TERM or
    QUIT drains and stops.
    """
    directory = options["directory"]
    if is_sample(directory) and (note := missing_servers_note(directory, options["name"])):
        echo(note, err=True)
    return _run_node("region", **options)


def _run_node(role: Literal["edge", "region"], **options: Any) -> int:
    """Run a node, unless it would join the cluster from the operator's own machine."""
    if is_in_operator_folder(options["directory"]):
        echo(start_advice(options["directory"], role, options["name"]), err=True)
        return 2

    return run_node(role, **options)


@click.command()
@click.option("--region", required=True, help="The region that this Kubernetes cluster is.")
@config_option
@click.option(
    "--node-id",
    default=platform.node,
    help="A name that is unique among the region's watchers [default: the host name].",
)
@click.option(
    "--readiness-port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Serve /readyz on this port, for a readiness probe [default: no port is opened].",
)
def watcher(**options: Any) -> int:
    """Run a Kubernetes watcher: it reports a cluster's host names to the edges.

    It uses the service account of its pod. Signals: HUP reloads the keys, TERM stops.
    """
    return run_watcher(**options)


def main() -> None:
    """Run the command line. This is the entry point of the console script."""
    gc.set_threshold(GC_THRESHOLD, 20, 50)
    atexit.register(gc.freeze)  # collecting the modules would take a sixth of a short command
    try:
        normalize_process()
        if RUN_AS_NODE.intersection(sys.argv[1:2]):
            prepare_node_process()
        cli(prog_name="gslb")
    except OSError as error:
        if isinstance(error, FileNotFoundError) and not _has_working_directory():
            _fail("the current directory has been deleted: change to another one")
        path = f"{error.filename}: " if error.filename else ""
        _fail(path + describe_os_error(error))
    except (MemoryError, RuntimeError) as error:
        if shortage := describe_shortage(error):
            _fail(shortage)
        raise


def _has_working_directory() -> bool:
    try:
        Path.cwd()
    except FileNotFoundError:
        return False
    return True


def _fail(reason: str) -> NoReturn:
    # The output itself may have failed. Python would then try it again at exit, and complain.
    with contextlib.suppress(OSError):
        sys.stdout.close()
    echo(f"gslb: {reason}", err=True)
    sys.exit(2)

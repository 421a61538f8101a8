"""The ``gslb`` command, and the subcommands that start a node. The others have their own modules.

The exit code is 0 for success, 1 for a negative result (an alert is firing, no node is running),
and 2 for invalid arguments or configuration.
"""

from __future__ import annotations

import ast
import gc
import importlib
import keyword
import platform
from pathlib import Path
from typing import Any

import click

from gslb import __version__
from gslb.cli.options import own_config_option, state_option, together
from gslb.common import linux
from gslb.errors import ConfigError, GslbError

# The default of 700 slows the start by a tenth: the collector keeps scanning imported modules.
GC_THRESHOLD = 10_000
MODULES = {  # the module of each command
    "alerts": "alerts",
    "apply": "apply",
    "certificates": "certificates",
    "check": "node",
    "claims": "claims",
    "delegation": "delegation",
    "demo": "demo",
    "dnssec": "dnssec",
    "drain": "overrides",
    "drill": "drill",
    "explain": "node",
    "force": "overrides",
    "geo": "geo",
    "history": "history",
    "import": "zone_import",
    "init": "init",
    "install": "install",
    "keys": "keys",
    "plan": "plan",
    "reload": "reload",
    "restart": "reload",
    "rollback": "apply",
    "scaling": "servers",
    "schema": "schema",
    "servers": "servers",
    "status": "status",
    "token": "keys",
    "undrain": "overrides",
    "weight": "overrides",
}
# Commands that start nodes. `drill` does so only without --node, and checks the system itself.
START_NODES = {"demo", "edge", "region"}


class Commands(click.Group):
    """A group of commands that return their exit code.

    A command's module is imported only when it runs, since importing all of them takes a second.
    """

    def list_commands(self, context: click.Context) -> list[str]:
        return sorted([*super().list_commands(context), *MODULES])

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        if name not in MODULES:
            return super().get_command(context, name)
        function = f"{name}_" if keyword.iskeyword(name) else name
        module = importlib.import_module(f"gslb.cli.{MODULES[name]}")
        command: click.Command = getattr(module, function)
        return command

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Check the operating system before the command is imported and its options are parsed."""
        wants_help = not set(args).isdisjoint(context.help_option_names)
        is_completing = context.resilient_parsing
        if args[0] in START_NODES and not wants_help and not is_completing:
            linux.require_linux()
        return super().resolve_command(context, args)

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands for --help, reading their docstrings without importing them."""
        summaries = {}
        for module in {"main", *MODULES.values()}:
            source = Path(__file__).with_name(f"{module}.py").read_text()
            for statement in ast.parse(source).body:
                if isinstance(statement, ast.FunctionDef):
                    docstring = ast.get_docstring(statement) or ""
                    summaries[statement.name.removesuffix("_")] = docstring.partition("\n")[0]
        with formatter.section("Commands"):
            formatter.write_dl([(name, summaries[name]) for name in self.list_commands(context)])

    def invoke(self, context: click.Context) -> Any:
        """Run a command. Print a `GslbError` to standard error, and exit with 2."""
        try:
            code = super().invoke(context)
        except GslbError as error:
            click.echo(str(error) if isinstance(error, ConfigError) else f"gslb: {error}", err=True)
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
    `gslb init`.

    On a node's own host, commands work for root, the node's user and the group of its admin socket.
    Elsewhere, they need the file access.json that `gslb init` writes, or a token in the environment
    variable GSLB_ADMIN_TOKEN; see gslb token --help.
    """


start_options = together(
    own_config_option,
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


@cli.command()
@click.option("--name", required=True, help="The name of this edge, for example edge-1.")
@start_options
def edge(**options: Any) -> int:
    """Run an edge node: an authoritative DNS server and an HTTP front door.

    Signals: HUP reloads the configuration, USR2 restarts in place, TERM drains and stops.
    """
    from gslb.node.start import run_node  # noqa: PLC0415 - other commands don't need it

    return run_node("edge", **options)


@cli.command()
@click.option("--name", required=True, help="The name of this region, for example eu-west.")
@start_options
@click.option(
    "--zone",
    help=(
        "The zone of this node, overriding `zone` in the configuration. The node prefers servers "
        "in its zone."
    ),
)
def region(**options: Any) -> int:
    """Run a region node: a load balancer for the region's servers.

    Signals: HUP reloads the configuration, USR2 restarts in place, TERM drains and stops.
    """
    from gslb.node.start import run_node  # noqa: PLC0415 - other commands don't need it

    return run_node("region", **options)


@cli.command()
@click.option("--region", required=True, help="The region that this Kubernetes cluster is.")
@own_config_option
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
    from gslb.node.watcher import run_watcher  # noqa: PLC0415 - other commands don't need it

    return run_watcher(**options)


def main() -> None:
    """Run the command line. This is the entry point of the console script."""
    gc.set_threshold(GC_THRESHOLD, 20, 50)
    cli(prog_name="gslb")

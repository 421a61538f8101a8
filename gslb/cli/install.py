"""``gslb install``: starts the services of a host from the folder that ``gslb init`` wrote."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from gslb.cli.options import DIRECTORY
from gslb.tools.installation import install_host


@click.command()
@click.argument("folder", type=DIRECTORY)
def install(folder: Path) -> None:
    """Install this host's folder from gslb init, and start its services.

    Copies FOLDER to /etc/gslb, and starts the host's edge, region node and Redis as systemd
    services, which also start at boot. Needs root. Never replaces another configuration.
    """
    install_host(folder, click.echo)
    click.echo(
        f"Remove the copy of the secrets with `rm -r {shlex.quote(str(folder))}`. "
        "`sudo gslb status` shows the cluster."
    )

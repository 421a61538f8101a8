"""``gslb install``: starts the services of a host from its folder, or updates their secrets."""

from collections.abc import Sequence
from pathlib import Path

import click

from gslb.cli.layout import echo
from gslb.cli.options import DIRECTORY, accept_findings_option
from gslb.model.findings import parse_names
from gslb.tools.installation import install_host


@click.command()
@click.argument("folder", type=DIRECTORY)
@accept_findings_option
def install(folder: Path, accept: Sequence[str]) -> None:
    """Install this host's folder, and start its services.

    `gslb hosts install` runs this for you; otherwise FOLDER is from `gslb hosts export`. Copies it
    to /etc/gslb, and starts the host's edge, region node and Redis as systemd services. Needs root.

    Running nodes get the new secrets without losing a request, and keep their configuration.
    """
    install_host(folder, echo, sorted(parse_names(",".join(accept))))

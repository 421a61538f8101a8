"""``gslb generate prometheus``: lets Prometheus scrape all nodes of a cluster from ``gslb init``."""

from collections.abc import Iterator
from pathlib import Path

import click

from gslb.cli.layout import echo, verbatim
from gslb.cli.options import exit_on_signals, json_option
from gslb.common.text import counted, some_names
lazy from gslb.common.json_documents import dumps
lazy from gslb.tools.init.host_folders import ClusterFolder
lazy from gslb.tools.init.prometheus import (
    FOLDER,
    OPERATOR,
    SCRAPE_FILE,
    PrometheusSetup,
    set_up_prometheus,
)


@click.command()
@json_option
def prometheus(as_json: bool) -> None:
    """Write the files with which Prometheus scrapes all nodes.

    Run this in the folder that gslb init has written, and again after you add or remove a host. It
    writes a scrape configuration, the nodes' certificates and a token to prometheus/. In config/, it
    adds that token, which may only read, and opens the admin address of regions that have the
    default one. The nodes change only with the next `gslb apply`.
    """
    with exit_on_signals():
        setup = set_up_prometheus(ClusterFolder(Path()))
    if as_json:
        verbatim(dumps(setup, indent=2))
        return
    echo(f"Wrote {', '.join(setup.files)} for {counted(len(setup.targets), 'node')}.")
    if setup.has_new_token:
        echo(f"Added the operator {OPERATOR} to config/, with a token that may only read.")
    if setup.opened_regions:
        echo(f"Opened `balancer.admin` to other hosts for {some_names(setup.opened_regions)}.")
    for number, step in enumerate(_steps(setup), 1):
        echo(f"{number}. {step}")
    for warning in setup.warnings:
        echo(f"warning: {warning}", err=True)


def _steps(setup: PrometheusSetup) -> Iterator[str]:
    ports = sorted({target.address.rpartition(":")[2] for target in setup.targets})
    yield f"In the firewalls, open TCP {some_names(ports)} for Prometheus, but not for the Internet."
    if setup.has_new_token:
        yield f"Run `gslb apply config --accept trust/operator/{OPERATOR}`."
    elif setup.opened_regions:
        yield "Run `gslb apply config`."
    yield (
        f"Copy the files in {FOLDER}/ beside the configuration of Prometheus, so that its user can "
        f"read them. Add the job in {SCRAPE_FILE} to its `scrape_configs`, and reload it."
    )

"""``gslb check``: validates the configuration files, certificates and keys."""

import os
import time
from functools import partial
from pathlib import Path

import click

from gslb.cli.answers import EXIT_ERROR, EXIT_OK, show
from gslb.cli.check_results import CheckErrors, CheckSummary, print_check_summary
from gslb.cli.cluster import current_texts, find_access
from gslb.cli.layout import echo
from gslb.cli.offline import open_databases
from gslb.cli.options import DIRECTORY, config_option, json_option, secrets_option
from gslb.common.remarks import as_remarks, grouped
from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.config.validate.acme import planned_certificates
from gslb.config.validate.notes import alert_notes, all_notes
from gslb.errors import GslbError


@click.command()
@click.argument("bundle", type=DIRECTORY, required=False, metavar="[DIR]")
@config_option
@click.option(
    "--for", "node", metavar="NAME", help="Check the certificates of this edge or region only."
)
@click.option(
    "--lenient",
    is_flag=True,
    help="Only warn of the errors with which a node still loads the files.",
)
@secrets_option
@json_option
def check(
    bundle: Path | None,
    directory: Path,
    node: str | None,
    lenient: bool,
    without_secrets: bool,
    as_json: bool,
) -> int:
    """Check the configuration files, certificates and keys.

    Prints every error with its file, its line and how to fix it. Exits with 0 if the configuration
    is valid, otherwise with 2.

    DIR is a configuration for gslb apply, whose secrets are only on the hosts. It is short for
    --config DIR --without-secrets, which is also the default in a cluster's folder.
    """
    if bundle is not None:
        directory = bundle
    if bundle is not None or find_access(directory):
        without_secrets = True
    try:
        config = load(
            directory,
            environment=None if without_secrets else dict(os.environ),
            keys=KeyChecks(node, time.time(), files=not without_secrets),
            geo_files=not without_secrets,
            texts=None if bundle else current_texts(directory),
            strict=not lenient,
        )
        if node is not None and node not in config.regions and config.edges:
            edge_settings(config, node)  # raises UnknownName
        plan = compile_plan(config)
        notes = as_remarks([*all_notes(config), *alert_notes(config)])  # compiles each balancer
        if not without_secrets:
            open_databases(config)
    except GslbError as error:
        message = str(error)
        show(CheckErrors.from_error(error), lambda _: echo(message, err=True), as_json=as_json)
        return EXIT_ERROR
    for problem in config.tolerated:
        echo(f"warning: {problem}", err=True)
    summary = CheckSummary(
        folder=str(directory),
        cluster=plan.cluster,
        zones=sorted(plan.zones),
        services=sorted(config.services),
        public_names=sorted(plan.aliases.keys() - config.services.keys()),
        region_names=sorted(plan.services.keys() - config.services.keys()),
        regions=sorted(plan.regions),
        automatic_certificates=planned_certificates(config, plan),
        notes=list(map(str, notes)),
        unchecked=["secrets", "certificates", "GeoIP databases"] if without_secrets else [],
    )
    show(summary, partial(print_check_summary, notes=grouped(notes)), as_json=as_json)
    return EXIT_OK

"""``gslb check`` and ``gslb explain``."""

from __future__ import annotations

import os
import time
from functools import partial
from pathlib import Path

import click

from gslb.admin import client
from gslb.admin.explanation import Explanation
from gslb.cli import render
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, request_any, show
from gslb.cli.check_results import CheckErrors, CheckSummary, print_check_summary
from gslb.cli.cluster import current_texts, edge_urls, find_access, load_settings
from gslb.cli.layout import echo
from gslb.cli.options import DIRECTORY, config_option, json_option, node_options, secrets_option
from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.config.validate.acme import planned_certificates
from gslb.config.validate.notes import alert_notes, notes
from gslb.control.status.explain import ExplainError, ExplainInput, parse_client
from gslb.control.status.explain import explain as explain_answer
from gslb.errors import GeoError, GslbError
from gslb.model import Status, World
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator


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
        for region in config.balancers:
            compile_plan(config, region=region)
        if not without_secrets:
            _open_databases(config)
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
        notes=[*notes(config), *alert_notes(config)],
        unchecked=["secrets", "certificates", "GeoIP databases"] if without_secrets else [],
    )
    show(summary, print_check_summary, as_json=as_json)
    return EXIT_OK


@click.command()
@click.argument("name")
@click.option(
    "--client",
    "client_text",
    required=True,
    metavar="IP",
    help="The client's address or subnet, such as 203.0.113.0/24.",
)
@click.option(
    "--verbose", is_flag=True, help="Also show the health evidence, and each step of the steering."
)
@node_options
def explain(
    name: str, client_text: str, verbose: bool, directory: Path, node: str | None, as_json: bool
) -> int:
    """Explain which regions a client gets for NAME, and why.

    Shows the answer and the client's location. Then, for each region: whether it is allowed and up,
    and the share of its clients that it serves.
    """
    try:
        explanation = _explain(directory, name, client_text, node)
    except (client.NodeRefused, ExplainError) as error:
        echo(f"gslb: {error}", err=True)
        return EXIT_FAILURE
    show(explanation, partial(render.print_explanation, verbose=verbose), as_json=as_json)
    return EXIT_OK


def _explain(directory: Path, name: str, client_text: str, node: str | None) -> Explanation:
    """Get the explanation from an edge, or else from a node on this host, or else from the files."""
    parse_client(client_text)
    urls = edge_urls(directory, node, or_this_host=True)
    try:
        return request_any(urls, "/explain", Explanation, name=name, client=client_text)
    except client.NodeUnreachable:
        # A cluster that is out of reach may use another configuration than these files.
        if node or find_access(directory):
            raise
    return _explain_offline(directory, name, client_text)


def _open_databases(config: Config) -> tuple[Database | None, AsnDatabase | None]:
    """Open the GeoIP databases of locations and of AS numbers, or raise `GeoError`."""
    locations = Database(config.geo.database) if config.geo.database else None
    asn = AsnDatabase(config.geo.asn_database) if config.geo.asn_database else None
    return locations, asn


def _explain_offline(directory: Path, name: str, client_text: str) -> Explanation:
    config = load_settings(current_texts(directory))
    edge = next(iter(config.edges), None)  # the edge that `_explain` queries first
    plan = compile_plan(config, edge=edge)
    try:
        database, asn = _open_databases(config)
    except GeoError as error:
        echo(f"gslb: {error}", err=True)
        database = None
        asn = None
    locator = Locator(database, plan.services, plan.corrections, asn)
    inputs = ExplainInput(World(plan, Status()), locator, offline=True)
    return explain_answer(inputs, name, client_text, time.time())

"""What ``gslb check`` and ``gslb explain`` do without a node, from the files alone."""

import time
from pathlib import Path

from gslb.admin.explanation import Explanation
from gslb.cli.cluster import current_texts
from gslb.cli.layout import echo
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load_settings
from gslb.config.schema.config import Config
from gslb.control.status.country_lookup import look_up
from gslb.control.status.explain import ExplainInput
from gslb.errors import GeoError
from gslb.model import Status, World
from gslb.steering.geo.database import AsnDatabase, Database
from gslb.steering.geo.locate import Locator


def open_databases(config: Config) -> tuple[Database | None, AsnDatabase | None]:
    """Open the GeoIP databases of locations and of AS numbers, or raise `GeoError`."""
    locations = Database(config.geo.database) if config.geo.database else None
    asn = AsnDatabase(config.geo.asn_database) if config.geo.asn_database else None
    return locations, asn


def explain_offline(directory: Path, name: str, client_text: str) -> Explanation:
    """Explain an answer without knowing health or overrides. Raises `GslbError`."""
    config = load_settings(current_texts(directory))
    edge = next(iter(config.edges), None)  # the edge that `gslb explain` queries first
    plan = compile_plan(config, edge=edge)
    try:
        database, asn = open_databases(config)
    except GeoError as error:
        echo(f"gslb: {error}", err=True)
        database = None
        asn = None
    locator = Locator(database, plan.services, plan.corrections, asn)
    inputs = ExplainInput(World(plan, Status()), locator, offline=True)
    return look_up(inputs, name, client_text, {}, time.time())

"""What ``gslb check`` and ``gslb explain`` do without a node, from the files alone."""

import time
from pathlib import Path

from gslb.cli.cluster import current_texts
from gslb.cli.layout import echo
from gslb.config.compile.plan import compile_plan
from gslb.config.load import load_settings
from gslb.config.schema.config import Config
from gslb.errors import GeoError
from gslb.model import Status, World
from gslb.steering.geo.database import AsnDatabase, Database
lazy from gslb.admin.explanation import Explanation
lazy from gslb.admin.request_explanation import UrlRequest
lazy from gslb.control.status.country_lookup import look_up
lazy from gslb.control.status.explain import ExplainInput
lazy from gslb.control.status.explain_request import RequestExplainer
lazy from gslb.steering.geo.locate import Locator


def open_databases(config: Config) -> tuple[Database | None, AsnDatabase | None]:
    """Open the GeoIP databases of locations and of AS numbers, or raise `GeoError`."""
    locations = Database(config.geo.database) if config.geo.database else None
    asn = AsnDatabase(config.geo.asn_database) if config.geo.asn_database else None
    return locations, asn


def explain_offline(directory: Path, subject: str | UrlRequest, client_text: str) -> Explanation:
    """Explain a name or a request without knowing health or overrides. Raises `GslbError`."""
    texts = current_texts(directory)
    config = load_settings(texts)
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
    if isinstance(subject, str):
        return look_up(inputs, subject, client_text, {}, time.time())
    steering = look_up(inputs, subject.name, client_text, {}, time.time())
    explainer = RequestExplainer(config, plan, lambda: texts.contents)
    return explainer.explain(steering, subject, {}, is_operator=True)

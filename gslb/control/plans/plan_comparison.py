"""Compares a new configuration or GeoIP database with the one in use, as `gslb plan` does.

A comparison takes up to a second, so callers run it in a thread. For that reason, these functions
open the GeoIP databases again instead of sharing them with the event loop.
"""

import contextlib
import logging
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from gslb.common.file_stamp import file_stamp
from gslb.common.text import some_names
from gslb.config.compile.plan import compile_plan
from gslb.config.schema.config import Config
from gslb.control.plans.comparison.answers import Recent, answers, sample_size
from gslb.control.plans.comparison.comparison import Comparison, compare_plans
from gslb.control.plans.geo_database_copy import FILES
from gslb.errors import GeoError
from gslb.model import GeoSource, Plan, Service
from gslb.model.answer_sample import AnswersResponse
from gslb.model.findings import ConfigFinding, accept_option, unaccepted
from gslb.steering.engine import policies
from gslb.steering.geo.database import AsnDatabase, Database, GeoFile
from gslb.steering.geo.locate import Locator
from gslb.steering.geo.subdivisions import search, subdivisions_named
from gslb.store.directory import StateDirectory

log = logging.getLogger("gslb.control")


def sample_answers(plan: Plan, recent: Recent) -> AnswersResponse:
    """Return what a sample of clients gets with `plan`, for the admin API. Raises GeoError."""
    return answers(
        plan,
        locator_of(plan),
        size=sample_size(plan.services.values()),
        services=plan.services,
        recent=recent,
    ).to_response()


def large_changes(old: Plan, config: Config, recent: Recent) -> list[ConfigFinding]:
    """Return what `config` changes so much for clients that it needs confirmation.

    The limit is that of the new configuration: an operator who raises it accepts more.
    """
    try:
        return list(compare_config(old, config, recent).large_changes(config.reload.moves_max))
    except GeoError as error:
        log.warning(
            "a reload is not compared with the configuration in use", extra={"reason": str(error)}
        )
        return []


def compare_config(old: Plan, config: Config, recent: Recent) -> Comparison:
    """Return what `config` changes for clients. Raises GeoError."""
    new = compile_plan(config, generation=old.generation, region=None, geo=None)
    new = replace(
        new,
        geo=_database_after_reload(Database, config.geo.database, old.geo),
        asn=_database_after_reload(AsnDatabase, config.geo.asn_database, old.asn),
    )
    return compare_plans(old, locator_of(old), new, locator_of(new), recent)


def with_saved_databases(plan: Plan, config: Config, state: StateDirectory) -> Plan:
    """Return the Plan of `config` with the GeoIP databases that a node has saved in `state`."""
    copies = {}
    for kind, path in ((Database, config.geo.database), (AsnDatabase, config.geo.asn_database)):
        copy = state.path / FILES[kind]
        if path is not None and copy.is_file():
            with contextlib.suppress(GeoError):
                copies[kind] = GeoSource(str(copy), kind(copy, mapped=True).stamp, mapped=True)
    return replace(plan, geo=copies.get(Database), asn=copies.get(AsnDatabase))


def refuse_database(old: Plan, moves_max: float, recent: Recent, database: GeoFile[Any]) -> None:
    """Raise GeoError if a GeoIP database that was replaced would move too many clients.

    It may not lose a subdivision that has a rule either, however few clients are there.
    """
    if isinstance(database, Database) and old.geo is not None:
        in_use = Database(old.geo.path, mapped=old.geo.mapped)
        if lost := lost_subdivisions(old.services.values(), in_use, database):
            raise GeoError(
                f"{database.path}: it has no subdivision {some_names(lost)}, whose rules would match "
                "no client; replace the file, or remove these rules"
            )
    source = GeoSource(str(database.path), database.stamp)
    new = replace(old, geo=source) if isinstance(database, Database) else replace(old, asn=source)
    comparison = compare_plans(old, locator_of(old), new, locator_of(new), recent)
    if findings := unaccepted(comparison.large_changes(moves_max), ()):
        raise GeoError(
            f"{database.path}: {findings[0].text}; if this is intended, run "
            f"`gslb reload {accept_option(findings)}`"
        )


def _database_after_reload(
    kind: type[Database | AsnDatabase], path: str | None, used: GeoSource | None
) -> GeoSource | None:
    """Return the database that a reload would use.

    That is the file at `path`, or `used` if the file is the same or can't be read.
    """
    if path is None:
        return None
    stamp = file_stamp(path)
    if used is not None and (stamp is None or used.stamp.startswith(f"{stamp[1]}-{stamp[2]}-")):
        return used
    try:
        return GeoSource(path, kind(path).stamp)
    except GeoError:
        return used


def locator_of(plan: Plan) -> Locator:
    """Open a separate Locator, for use in a thread. Raises GeoError."""
    geo = Database(plan.geo.path, mapped=plan.geo.mapped) if plan.geo is not None else None
    asn = AsnDatabase(plan.asn.path, mapped=plan.asn.mapped) if plan.asn is not None else None
    return Locator(geo, plan.services, plan.corrections, asn)


def lost_subdivisions(services: Iterable[Service], old: Database, new: Database) -> set[str]:
    """Return the subdivisions with rules that only the old database has. Raises GeoError."""
    named: set[str] = set()
    for service in services:
        named.update(*map(subdivisions_named, policies(service)))
        locations = (key.partition(" ") for key in service.chains_by_location)
        named.update(code for kind, _, code in locations if kind == "subdivision")
    missing = named - search(new, named)
    return missing & search(old, missing)

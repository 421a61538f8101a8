"""The notes of ``gslb check``: settings that are valid, but probably not intended."""

from collections.abc import Iterator

from gslb.common.remarks import Remark, as_remarks, grouped
from gslb.config.compile.plan import compile_plan
from gslb.config.requests.table import route_tables
from gslb.config.schema.config import Config
from gslb.config.validate.access_notes import access_notes
from gslb.config.validate.child_zones import missing_ds_notes
from gslb.config.validate.dns_notes import (
    note_address_hints,
    note_missing_targets,
    note_public_names,
    note_services_outside_zones,
    note_unshared_updates,
    note_unused_dnssec_keys,
)
from gslb.config.validate.failover_notes import failover_notes
from gslb.config.validate.guard_notes import guard_notes
from gslb.config.validate.headers import header_notes
from gslb.config.validate.http_notes import (
    note_https_records,
    note_unchecked_mirrors,
    note_unchecked_ports,
    note_wildcard_urls,
)
from gslb.config.validate.other_hosts import other_host_notes
from gslb.config.validate.region_notes import region_notes
from gslb.config.validate.route_differences import route_notes
from gslb.config.validate.service_routes import service_route_notes
from gslb.config.validate.steering_notes import (
    note_discarded_rankings,
    note_distant_locations,
    note_missing_families,
    note_missing_geo,
    note_shared_fences,
    note_spare_addresses,
)
from gslb.config.validate.urls import (
    forwarding_notes,
    frontdoor_timeout_notes,
    mode_notes,
    redirect_notes,
)
from gslb.config.validate.wildcards import hidden_name_notes


def alert_notes(config: Config) -> Iterator[str]:
    """Note that nobody would learn of an outage."""
    receivers = config.alerts.receivers.values()
    if all(receiver.level == "ticket" for receiver in receivers):
        yield (
            f"{'pages' if receivers else 'alerts'} go nowhere, unless Prometheus passes them on: "
            "add a receiver to `alerts.receivers`, see docs/howto/alerts.md"
        )


def notes(config: Config) -> list[str]:
    """Return each note about a configuration once, with its subjects."""
    return grouped(all_notes(config))


def all_notes(config: Config) -> list[Remark]:
    """Return the notes about each subject. One that can concern many must be a `Remark`."""
    external = sorted(config.regions.keys() - config.balancers.keys() - config.mirrors)
    plan = compile_plan(config)
    tables = route_tables(config, plan)
    result: list[Remark | str] = [
        *config.zone_notes,
        *note_unused_dnssec_keys(config),
        *missing_ds_notes(config),
        *note_distant_locations(config),
        *note_discarded_rankings(config),
        *note_unshared_updates(config),
        *note_https_records(config),
        *note_address_hints(config, plan),
        *note_missing_targets(config, plan),
        *hidden_name_notes(plan),
        *note_public_names(config, plan),
        *note_services_outside_zones(config),
        *note_missing_geo(config),
        *note_missing_families(config, plan),
        *note_spare_addresses(plan),
        *note_wildcard_urls(config),
        *note_unchecked_mirrors(config),
        *note_unchecked_ports(config),
        *guard_notes(config, tables),
        *access_notes(config, tables),
        *failover_notes(config, plan),
        *route_notes(config, tables),
        *region_notes(config),
        *service_route_notes(config),
        *header_notes(config),
        *other_host_notes(config, plan),
        *forwarding_notes(config),
        *mode_notes(config),
        *redirect_notes(config),
        *frontdoor_timeout_notes(config),
        *note_shared_fences(plan),
    ]

    if config.state.redis and config.secrets.cluster and not config.node_keys:
        result.append(
            "all nodes sign with the same key, so whoever takes over one host can sign for all of "
            "them. `gslb generate keys` makes one for each"
        )

    if (
        not config.state.redis
        and len(config.edges) > 1
        and any(zone.secondaries for zone in config.zones.values())
    ):
        result.append(
            "without state.redis, each edge has serials of its own, so secondaries may miss "
            "changes while an edge is down"
        )

    if external:
        result.append(
            f"{', '.join(external)}: the balancer there isn't gslb's. It can't forward requests "
            "to another region, keep log-ins during a drain, or report that it drains or has no "
            "servers: only `check` notices that"
        )
    return as_remarks(result)


def added_notes(old: Config, new: Config) -> list[Remark]:
    """Return the notes about `new` that `old` doesn't have for the same subject."""
    if old is new:
        return []
    known = set(all_notes(old))
    return [note for note in all_notes(new) if note not in known]

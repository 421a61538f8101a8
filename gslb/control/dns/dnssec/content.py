"""Collects what the signer needs to know about the signed zones of a Plan."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from gslb.control.dns.dnssec.rrsets import ZoneSource
from gslb.edge.dns.aliases import follow_alias
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import Sets
from gslb.edge.dns.zones import NO_UPDATES, Zones
from gslb.model import TTL_MAX_S, Plan, RegionAddresses, Zone, ZoneUpdates
from gslb.model.dnssec import DynamicContent, ZoneKeys


@dataclass(frozen=True, slots=True)
class ContentInputs:
    """The state of an edge from which the dynamic content of its signed zones follows.

    Attributes:
        keys: By zone.
        updates: By zone.
        aliases: The addresses of ALIAS targets outside our zones, by name.
        addresses: Those of the regions that have host names as targets, by region.
    """

    keys: Mapping[str, ZoneKeys] = field(default_factory=dict)
    updates: Mapping[str, ZoneUpdates] = field(default_factory=dict)
    aliases: Mapping[str, RegionAddresses] = field(default_factory=dict)
    addresses: Mapping[str, RegionAddresses] = field(default_factory=dict)


class SignedPlan:
    """The signed zones of one Plan.

    Attributes:
        sources: Their configuration, by name.
        alias_targets: The names outside our zones to which ALIAS records lead.
        regions: The regions that have host names as targets.
    """

    def __init__(self, plan: Plan) -> None:
        if any(zone.dnssec for zone in plan.zones.values()):
            self._zones = Zones(plan.zones.values(), plan.services.values())
        else:
            self._zones = Zones((), ())
        self.sources = {
            name: ZoneSource(
                version,
                plan.zones[name],
                self._zones.by_origin[wire_name(name)].services,
                self._zones.aliased_services(plan.zones[name]),
            )
            for name, version in self._zones.signed_versions.items()
        }
        self.alias_targets = set(self._zones.external_targets.values())
        self.regions = [region for region in plan.regions.values() if region.names]

    def contents(self, inputs: ContentInputs) -> dict[str, DynamicContent]:
        """Return the content of each signed zone that has keys, by name."""
        self._zones.update(inputs.updates)
        self._zones.set_external_addresses(inputs.aliases)
        # The TTL changes with every lookup, but doesn't matter for these signatures.
        addresses = {
            name: replace(resolved, ttl_s=TTL_MAX_S) for name, resolved in inputs.addresses.items()
        }

        contents = {}
        for name in self.sources.keys() & inputs.keys.keys():
            source = self.sources[name]
            updates = inputs.updates.get(name, NO_UPDATES)
            # During a reload, the view for secondaries is still that of the old configuration.
            if updates.view is not None and updates.view.signed_version != source.version:
                updates = replace(updates, view=None)
            is_steered = bool(source.services or source.alias_services)
            contents[name] = DynamicContent(
                inputs.keys[name],
                updates,
                self._alias_records(source.zone),
                addresses if is_steered else {},
            )
        return contents

    def _alias_records(self, zone: Zone) -> dict[bytes, Sets]:
        answers = {owner: follow_alias(self._zones, owner) for owner, _ in zone.aliases}
        return {
            owner: answer.sets
            for owner, answer in answers.items()
            if answer.service is None and not answer.has_failed
        }

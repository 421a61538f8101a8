"""Collects everything that the transfer of a zone depends on, so that its serial covers it.

Control does this, and sends the result to the workers together with the serial. A worker reads
nothing else that can change, so one serial never stands for two contents.
"""

import zlib
from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace

from gslb.edge.dns.aliases import follow_alias
from gslb.edge.dns.transfers.damper import TransferInputs
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import Zones
from gslb.model import Plan, SecondaryView, Service, Zone, ZoneUpdates
from gslb.model.identifiers import service_key
from gslb.model.steering import Claims


class SecondaryViews:
    """Builds the `SecondaryView` of each zone of a Plan that has secondaries.

    A view is a snapshot of the region states, addresses and ALIAS targets from which the zone's
    steered records are computed. Control calls `add_to` whenever any of these has changed.

    Attributes:
        zones: The zones with secondaries, by name.
        alias_targets: The names outside our zones to which their ALIAS records lead.
    """

    def __init__(self, plan: Plan) -> None:
        self._generation = plan.generation
        # Cached by name, because a service with many regions has a long repr.
        self._service_digests: dict[str, int] = {}
        self.zones = {name: zone for name, zone in plan.zones.items() if zone.secondaries}
        if self.zones:
            self._all_zones = Zones(plan.zones.values(), plan.services.values())
        else:
            self._all_zones = Zones((), ())
        owners = (owner for zone in self.zones.values() for owner, _ in zone.aliases)
        self.alias_targets = {
            self._all_zones.external_targets[owner]
            for owner in owners
            if owner in self._all_zones.external_targets
        }

    def set_claims(self, claims: Mapping[str, Claims]) -> None:
        """Set the claims for the next views."""
        self._all_zones.set_claims(claims)

    def add_to(
        self,
        updates: Mapping[str, ZoneUpdates],
        inputs: TransferInputs,
        looked_up: AbstractSet[str],
        signing_digests: Mapping[str, int] | None = None,
    ) -> dict[str, ZoneUpdates]:
        """Return `updates` with the view of each zone that has secondaries.

        Args:
            updates: The dynamic records of all zones.
            inputs: The health and addresses that the edges have agreed on.
            looked_up: The host names whose first lookup has ended, with or without success. Until
                then, the view of a zone that needs the name is None.
            signing_digests: For each signed zone, a number that changes when secondaries should
                fetch its keys and signatures again.
        """
        self._all_zones.update(updates)
        self._all_zones.set_external_addresses(
            {name: target.addresses for name, target in inputs.aliases.items()}
        )
        with_views = dict(updates)
        for name, zone in self.zones.items():
            view = self._build_view(zone, inputs, looked_up)
            if view is not None and zone.dnssec:
                digest = view.digest ^ (signing_digests or {}).get(name, 0)
                version = self._all_zones.signed_versions[name]
                view = replace(view, digest=digest, signed_version=version)
            with_views[name] = replace(updates.get(name) or ZoneUpdates(), view=view)
        return with_views

    def _build_view(
        self, zone: Zone, inputs: TransferInputs, looked_up: AbstractSet[str]
    ) -> SecondaryView | None:
        """Return the view of a zone, or None if it needs a host name that wasn't looked up yet."""
        answers = {owner: follow_alias(self._all_zones, owner) for owner, _ in zone.aliases}
        records = {owner: answer.sets for owner, answer in answers.items()}
        aliased = {owner: answer.service for owner, answer in answers.items() if answer.service}
        services = (
            *self._all_zones.by_origin[wire_name(zone.origin)].services.values(),
            *aliased.values(),
        )
        regions = {region.owner: region for service in services for region in service.regions}
        targets = {self._all_zones.external_targets.get(owner, "") for owner, _ in zone.aliases}
        unresolved = targets - inputs.aliases.keys() - {""}
        for name, region in regions.items():
            if name not in inputs.addresses:
                unresolved.update(region.names)
        if not unresolved <= looked_up:
            return None
        state_keys = {
            key
            for service in services
            for region in service.regions
            for key in (region.name, service_key(service.name, region.name))
        }
        states = {key: inputs.states[key] for key in sorted(state_keys & inputs.states.keys())}
        owners = {*regions, *(region.name for region in regions.values())}
        addresses = {
            name: inputs.addresses[name] for name in sorted(owners & inputs.addresses.keys())
        }
        # The service of an ALIAS may be in another zone, so the digest of this zone's configuration
        # doesn't cover it.
        service_digests = {
            owner: self._service_digest(service) for owner, service in aliased.items()
        }
        digest = zlib.crc32(repr((states, addresses, records, service_digests)).encode())
        service_names = {owner: service.name for owner, service in aliased.items()}
        claims = self._claims_in(zone, aliased)
        if claims:
            texts = {each: repr(each).encode() for each in set(claims.values())}
            digest = zlib.crc32(
                b"".join(name + texts[claims[name]] for name in sorted(claims)), digest
            )
        names = sorted(inputs.held.keys() & {service.name for service in services})
        held = {name: inputs.held[name] for name in names}
        if held:
            digest = zlib.crc32(repr(held).encode(), digest)
        return SecondaryView(
            self._generation,
            digest,
            states,
            addresses,
            records,
            service_names,
            claims=claims,
            held=held,
        )

    def _claims_in(self, zone: Zone, aliased: Mapping[bytes, Service]) -> dict[bytes, Claims]:
        """Return the claims for the names of a zone, and for the targets of its ALIAS records."""
        claimed = self._all_zones.by_origin[wire_name(zone.origin)].updates.claimed
        claims = {name: self._all_zones.claims[name] for name in claimed}
        return claims | {owner: each.claims for owner, each in aliased.items() if each.claims}

    def _service_digest(self, service: Service) -> int:
        if service.name not in self._service_digests:
            self._service_digests[service.name] = zlib.crc32(repr(service).encode())
        return self._service_digests[service.name]

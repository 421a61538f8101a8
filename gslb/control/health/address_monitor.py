"""Applies health/regions/address_view.py to the probes of a monitor, and logs the addresses that it omits."""

import logging
from collections.abc import Callable, Iterable, Mapping

from gslb.common.events import emit
from gslb.control.cluster.members import Members
from gslb.control.health.problems.addresses import owner_text
from gslb.health.regions.address_view import AddressHealth, OwnedAddress, VotesField
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.health.regions.targets import AddressSet, AddressState, Reach, Targets
from gslb.model import RegionAddresses, State
from gslb.model.problems import Subject

log = logging.getLogger("gslb.control")


class AddressMonitor:
    """The part of RegionMonitor and of ServiceMonitor that judges single addresses.

    Args:
        regions: The evidence about regions.
        members: Has the votes of the other nodes.
        report_field: Where the votes are shared.
        reach: What this node's probes of all kinds have reached.
        votes_changed: Called when the votes of another node have changed.
    """

    def __init__(
        self,
        regions: RegionHealth,
        members: Members,
        report_field: VotesField,
        reach: Reach,
        votes_changed: Callable[[], None],
    ) -> None:
        self.health = AddressHealth(regions, report_field)
        self.reach = reach
        self._members = members
        members.watch(lambda _: votes_changed(), report_field)
        self._announced: list[tuple[str, str, AddressState]] = []
        self._logged: set[OwnedAddress] = set()

    @property
    def targets(self) -> Mapping[str, Targets]:
        """This node's probes, by owner."""
        return self.health.targets

    def configure(self, sets: Mapping[str, AddressSet], probed: Mapping[str, ProbeOptions]) -> None:
        """Judge the addresses of these owners, of which this node checks those in `probed`."""
        regions = self.health.regions
        targets = {owner: self.targets.get(owner) or Targets(self.reach) for owner in probed}
        for owner, options in probed.items():
            is_own = sets[owner].region == regions.region
            is_on_this_host = is_own or regions.vantage in regions.shared_hosts.get(owner, ())
            targets[owner].configure(sets[owner], options, is_on_this_host=is_on_this_host)
        self.health.configure(sets, targets)

    def report(self) -> dict[str, object]:
        votes = self.health.own_votes()
        return {self.health.report_field.name: [list(vote) for vote in votes]} if votes else {}

    def evaluate(self, now: float) -> None:
        """Count the votes, and announce this node's if they have changed."""
        votes = self.health.own_votes()
        states = [(vote.owner, vote.address, vote.state) for vote in votes]
        if states != self._announced:
            self._announced = states
            self._members.own_changed.send()
        self.health.evaluate(votes, now)
        self._log_changes()

    def changed(self) -> dict[str, RegionAddresses]:
        """Return the addresses for answers, for each owner that doesn't get all its own."""
        sets = self.health.sets
        usable = self.health.usable()
        return {owner: one for owner, one in usable.items() if one != sets[owner].published}

    def states(self, owner: str) -> dict[str, State]:
        """Return the state of each address of an owner, for display. Without votes, it is unknown."""
        health = self.health
        addresses = health.sets[owner].all if owner in health.sets else ()
        if len(addresses) == 1:
            return self.targets[owner].states if owner in self.targets else {}
        return {address: health.state(OwnedAddress(owner, address)) for address in addresses}

    def _log_changes(self) -> None:
        # An address stays in the log as down if the others follow it, although it is then answered.
        down = set(self.down())
        for key, status in self.health.omitted():
            if key in down and key not in self._logged:
                self._logged.add(key)
                text = f"address {key.address} of {owner_text(key.owner)} is down"
                subject = Subject.of_target(key.owner, address=key.address)
                emit(
                    log,
                    "target",
                    subject.name,
                    "down",
                    text,
                    related=subject.names,
                    reason=status.reason,
                )
        for key in sorted(self._logged - down):
            self._logged.remove(key)
            text = f"address {key.address} of {owner_text(key.owner)} is no longer marked down"
            subject = Subject.of_target(key.owner, address=key.address)
            emit(log, "target", subject.name, "up", text, related=subject.names, level=logging.INFO)

    def omitted_text(self, owner: str) -> str:
        """Return a suffix for an owner's reason that lists the addresses omitted from answers."""
        return "".join(
            f"; {key.address} is excluded: {status.reason}"
            for key, status in self.health.omitted()
            if key.owner == owner
        )

    def restore(self, down: Iterable[OwnedAddress]) -> None:
        """Restore what `down` returned in this node's last run."""
        self.health.restored = set(down)

    def down(self) -> list[OwnedAddress]:
        """Return the addresses that are down."""
        faults = self.health.faults
        return sorted(key for key, status in faults.items() if status.state is State.DOWN)

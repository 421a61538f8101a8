"""Single addresses that are down, or that some observers can't reach."""

from collections.abc import Collection, Iterator

from gslb.common.text import quoted, some_names
from gslb.health.regions.address_view import AddressHealth
from gslb.health.regions.targets import AddressState
from gslb.model import State
from gslb.model.identifiers import OverrideTarget
from gslb.model.problems import Problem, Subject
from gslb.model.regions import family_of

_FAILING = (AddressState.DOWN, AddressState.UNCONFIRMED)


def owner_text(owner: str) -> str:
    """Describe the owner of an address: a region, or `service@region`."""
    target = OverrideTarget.parse(owner)
    return f"{target.service} in {target.region}" if target.service else f"region {owner}"


def address_problems(health: AddressHealth, ignored: Collection[str] = ()) -> Iterator[Problem]:
    """Report the failures of addresses whose owner has others that work, and isn't `ignored`."""
    usable = health.usable()
    for key, status in health.omitted():
        if status.state is not State.DOWN or key.owner in ignored:
            continue
        subject = Subject.of_target(key.owner, address=key.address)
        owner = owner_text(key.owner)
        family = family_of(key.address)
        if usable[key.owner].lost == family and key.address not in health.sets[key.owner].internal:
            owner = owner if subject.service else f"Region {subject.region}"
            headline = f"{owner} is down for IPv{family}"
            details = [f"{key.address}: {status.reason}"]
            if health.sets[key.owner].is_active_passive:
                details.append(
                    "it stays in the answers of services with a leader or a manual failback"
                )
            yield Problem("address_down", subject, headline, tuple(details), "page")
        else:
            headline = f"{key.address} of {owner} is down, and excluded from answers"
            yield Problem("address_down", subject, headline, (status.reason,))
    yield from _unreached_addresses(health, ignored)


def _unreached_addresses(health: AddressHealth, ignored: Collection[str]) -> Iterator[Problem]:
    """Report the addresses that stay in the answers, although some observers can't reach them."""
    # An observer that reaches no address of an owner has a problem with the owner itself.
    connected = {
        (key.owner, vantage)
        for key, votes in health.votes.items()
        for vantage, vote in votes.items()
        if vote.state not in _FAILING
    }
    lost = {(owner, addresses.lost) for owner, addresses in health.usable().items()}
    for key, votes in health.votes.items():
        if key in health.faults or key.owner in ignored:
            continue
        outside = [vantage for vantage in votes if vantage not in health.on_its_host(key)]
        failing = [vantage for vantage in outside if votes[vantage].state in _FAILING]
        observers = [vantage for vantage in failing if (key.owner, vantage) in connected]
        if not observers:
            continue
        subject = Subject.of_target(key.owner, address=key.address)
        if failing == outside:
            headline = (
                f"{some_names(failing)} can't reach {key.address} of {owner_text(key.owner)}, or "
                f"any other IPv{family_of(key.address)} address"
            )
            effect = "it stays in the answers, because the fault may be at either end"
            yield Problem("address_down", subject, headline, (effect, health.failure(key)), "page")
        # A region that has lost an address family has its own problem, and can't blame others.
        elif any((vantage, family_of(key.address)) not in lost for vantage in observers):
            reason = quoted(votes[observers[0]].reason)
            headline = (
                f"{some_names(observers)} can't reach {key.address} of {owner_text(key.owner)}"
            )
            yield Problem("health_uncertain", subject, headline, (f"{reason} (others can)",))

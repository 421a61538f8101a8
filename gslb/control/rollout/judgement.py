"""Decides whether a revision has raised a node's error rate. client_watch.py collects the facts.

A service's *level* is its error rate, averaged over client networks. A *vote* is what one network got
in one sample. health/passive/client_errors.py has the statistics. For example, www has clients in 40 networks,
and a level of 1 % before the trial:

- With the candidate, all networks get 404 for a third of their requests. The level has risen by over
  10 points, in at least five networks, and beyond chance. That is `more-errors/www.example.com`.
- If instead one crawler gets thousands of errors, the level rises by 2.5 points, and the trial passes.

A service with three networks can never show such a rise. For small services, it also counts if changed
routes or access rules refuse more than half of the networks that were served before.

If the errors are all due to new guards (balancer/routing/new_denials.py), each guard is a finding of
its own, such as `more-errors/www.example.com/admin/*`. Once that is accepted, only the refusals by that
guard are excused, and the service is still watched.

The result is a finding, like those before a reload, so an operator can accept it by name. At an
edge, DNS queries are no evidence, because anybody can forge them. Instead, the edge works out which
services it would answer with SERVFAIL.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from urllib.parse import unquote

from gslb.balancer.routing.pool_services import PoolServices
from gslb.common.text import counted
from gslb.config.files.revisions import Baseline
from gslb.config.schema.config import Config
from gslb.control.rollout.models import NAMES_MAX, TEXT_MAX
from gslb.health.passive.client_errors import (
    ALL_SERVICES,
    ErrorLevel,
    Votes,
    clear_rises,
    denied_networks,
    main_error,
    rise_of,
    without_guards,
)
from gslb.health.passive.score import NETWORKS_MIN
from gslb.model import Client, ClientNetwork, Plan, Status
from gslb.model.findings import ConfigFinding, is_accepted, path_parts, unaccepted
from gslb.steering.engine import decide, views

# A node with too few clients to tell is watched at most this long, for crashes and lost servers.
QUIET_S = 10.0
ISOLATED = "isolated"  # the name in `Baseline.problems` for an edge that sees no region up
MORE_ERRORS = "more-errors"
OTHER_NAMES = "other-names"  # in the name of a finding, for the requests without a service
# With these findings, an operator has accepted that the requests for a name fail.
_ABOUT_NAMES = frozenset({"no-route", "no-region", "no-answer", "no-claim", "alias-removed"})


def _finding(service: str, text: str) -> ConfigFinding:
    if service == ALL_SERVICES:
        return ConfigFinding.of(MORE_ERRORS, text=f"all services: {text}")
    subject = service or OTHER_NAMES
    return ConfigFinding.of(MORE_ERRORS, subject, text=f"{subject}: {text}")


def _guard_finding(service: str, path: str, text: str) -> ConfigFinding:
    subject = service or OTHER_NAMES
    text = f"{subject}: with the new guard of {path}, {text}"
    finding = ConfigFinding.of(MORE_ERRORS, subject, *path_parts(path), text=text)
    # A report would cut the name of a very long pattern, which then accepts nothing.
    is_too_long = len(finding.name) > TEXT_MAX
    return replace(finding, name=_finding(service, "").name) if is_too_long else finding


def subject_of(finding: ConfigFinding) -> str:
    """Return the name of a finding without the path of a guard."""
    return "/".join(finding.name.split("/")[:2])


def affects_clients(old: Plan, new: Plan) -> bool:
    """Return whether a node may answer requests differently. Otherwise no error is due to the change."""
    return replace(old, zones={}) != replace(new, zones={})


def levels_to_watch(
    levels: Mapping[str, ErrorLevel],
    confirmed: Collection[str],
    plan: Plan,
) -> dict[str, ErrorLevel]:
    """Return the levels of the services to watch: not those whose errors the operator has accepted.

    Args:
        levels: By service, before the revision.
        confirmed: The values of `--accept`, and the whole names of the findings that they cover.
        plan: Has the names and the region of the new revision.
    """
    region = plan.balancer.region if plan.balancer is not None else None
    excused = set[str]()
    for name in confirmed:
        match [unquote(part) for part in name.split("/")]:
            case ["no-route", _, other] if region not in {None, other}:
                pass
            case [kind, host, *_] if kind in _ABOUT_NAMES:
                excused.add(plan.service_of(host))
            case ["domain-removed", _, host]:
                excused.add(plan.service_of(host))
            case ["region-down", other] if other == region:
                excused.update(levels)
            case ["no-servers", other, pool] if other == region:
                excused.update(PoolServices.of(plan).by_pool.get(pool, ()), [""])
    return {
        service: level
        for service, level in levels.items()
        if service not in excused and not is_accepted(_finding(service, "").name, confirmed)
    }


def joined_services(old: Config, new: Config, region: str) -> dict[str, str]:
    """Return the services that a region joins, each with a region of gslb that already has it."""
    joined = {}
    for name in sorted(old.services.keys() & new.services.keys()):
        before = old.services[name].regions
        after = new.services[name].regions
        peers = [peer for peer in before if peer in old.balancers]
        if peers and region in after and region not in before:
            joined[name] = next((peer for peer in peers if peer in after), peers[0])
    return joined


def growing_services(old: Config, new: Config, region: str) -> set[str]:
    """Return the services of a region that other regions join."""
    joined = {name for other in new.balancers for name in joined_services(old, new, other)}
    return {name for name in joined if region in old.services[name].regions}


def has_enough_clients(levels: Mapping[str, ErrorLevel]) -> bool:
    """Whether a comparison with these levels can show anything."""
    return sum(level.networks for level in levels.values()) >= NETWORKS_MIN


def can_tell(baseline: Baseline, votes: Votes) -> bool:
    """Whether these votes could have shown a bad revision, if all their requests had failed.

    They couldn't if they are from too few networks, or if nearly all requests failed before, too.
    """
    rise = rise_of(baseline.errors, votes)
    return rise is not None and replace(rise, after=1.0, worse_networks=rise.networks).is_clear


def servfail_services(plan: Plan, status: Status) -> tuple[str, ...]:
    """Return the services for which a client of unknown location gets SERVFAIL; none at a region."""
    if plan.balancer is not None:
        return ()
    return tuple(
        name
        for name, service in plan.services.items()
        if decide(service, views(service, ClientNetwork()), Client(0), 4, status, 0.0).outcome
        in {"unresolved", "restricted"}
    )


def without_refusals(votes: Votes, services: Collection[str]) -> Votes:
    """Return the votes of an edge without the 4xx responses for services that get new guards.

    An edge can't tell which route of a region has refused a request. That region judges them.
    """
    return {
        service: [vote._replace(refused=0) for vote in own] if service in services else own
        for service, own in votes.items()
    }


def worse_services(
    baseline: Baseline,
    votes: Votes,
    servfail: Iterable[str],
    new_guards: Mapping[str, Sequence[str]] = frozendict(),
) -> list[ConfigFinding]:
    """Return the findings that speak against a revision at this moment.

    Args:
        baseline: What was known before it.
        votes: Those since it became active.
        servfail: The result of `servfail_services`.
        new_guards: The paths that the revision guards, by service.
    """

    @cache
    def is_excused(service: str, path: str) -> bool:
        return is_accepted(_guard_finding(service, path, "").name, baseline.accepted)

    votes = {name: without_guards(own, partial(is_excused, name)) for name, own in votes.items()}
    errors = dict(_errors(baseline, votes))
    unguarded = {name: without_guards(own, lambda _: True) for name, own in votes.items()}
    other_errors = dict(_errors(baseline, unguarded)) if errors else {}

    unanswered = (name for name in servfail if name in baseline.answered)
    findings = [_finding(name, "resolvers get SERVFAIL") for name in unanswered]
    findings += [_finding(name, text) for name, text in other_errors.items()]
    findings = unaccepted(findings, baseline.accepted)

    texts = {name: text for name, text in errors.items() if name not in other_errors}
    if text := texts.pop(ALL_SERVICES, None):
        texts = dict.fromkeys(sorted(baseline.errors.keys() & votes.keys()), text) | texts
    # `unaccepted` would give many of these the name that they have in common, which covers too much.
    guards = [
        _guard_finding(service, path, texts[service])
        for service, path in _guards_to_name({name: votes[name] for name in texts}, new_guards)
        if not is_excused(service, path)
    ]
    return findings + guards[:NAMES_MAX]


def _errors(baseline: Baseline, votes: Votes) -> Iterator[tuple[str, str]]:
    """Yield each service whose clients fare worse, or ALL_SERVICES, and what they get."""
    when = "in its other regions" if baseline.is_from_peers else "before"
    rises = clear_rises(baseline.errors, votes)
    for service, rise in rises.items():
        judged = baseline.errors.keys() if service == ALL_SERVICES else {service}
        error = main_error(vote for name in judged for vote in votes.get(name, ()))
        text = (
            f"{rise.after:.0%} of the requests from {rise.networks} client networks {error}, "
            f"compared with {rise.before:.0%} {when}"
        )
        yield service, text

    for service in sorted(baseline.served.keys() & votes.keys() - rises.keys()):
        # A crawler that was served once must not outvote the clients. A region that joins a
        # service has served nobody yet, so all count there.
        served = {vote.network for vote in votes[service]}
        if not baseline.is_from_peers:
            served.intersection_update(baseline.served[service])
        denied = served & denied_networks(votes[service])
        if 2 * len(denied) > len(served):
            text = (
                f"routes or access rules refuse {len(denied)} of "
                f"{counted(len(served), 'client network')} served {when}"
            )
            yield service, text


def _guards_to_name(votes: Votes, new_guards: Mapping[str, Sequence[str]]) -> list[tuple[str, str]]:
    """Return services and paths, beginning with the guard that has refused the most networks.

    The other new guards of these services follow, although nobody has asked for their paths here.
    Otherwise each could fail the next attempt, at this node or at a later one.
    """
    refusals = {
        (service, path, vote.network)
        for service, own in votes.items()
        for vote in own
        for path, _ in vote.guards
    }
    networks = Counter((service, path) for service, path, _ in refusals)
    for service in {service for service, _ in networks}:
        networks.update({(service, path): 0 for path in new_guards.get(service, ())})
    return sorted(networks, key=lambda guard: (-networks[guard], guard))

"""What users may rely on, as invariants over the ledger of a run (see trace.py).

1. A write is not sent once its client has given up, and not twice. One whose client doesn't wait
   for the response is delivered.
2. With a manual failback, a region whose clients have moved executes no more of their writes.
3. A lasting outage moves the users and pages somebody, with no all-clear while requests fail.
4. A short fault moves nobody, and pages nobody.
5. DNS answers leave a dead region. This one is in invariant_steering.py: `answers_leave_dead_regions`.
6. While nearly all requests would be answered, checks that time out and nodes that start late move
   nobody, and hold no region.

They never look into a node. Each kind of scenario says in its `Terms` what it has done to the cluster.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from tests.simulation.distances import travel_s
from tests.simulation.outcomes import between, chance_of, has_moved
from tests.simulation.topology import Topology
from tests.simulation.trace import Notification, Trace

# A client that leaves sooner after its request can't be told from one that never meant to wait.
WAITED_S = 1.0
NOTICE_S = 0.1  # for a node to see that a connection has ended
SPREAD_S = 1.5  # for a hold or an override to reach all nodes
# After a partition, connections to Redis wait for TCP's next retransmission, or for their timeout.
RECONNECT_S = 10.0
STRAGGLERS_MAX = 0.05  # some requests stay in a failing region, as evidence of its repair
HANDOVER_S = 2.0  # a page that replaces another one may come in the next message
FAILING_S = 10.0  # so long after an all-clear, most requests must not fail

Period = tuple[float, float]


@dataclass(frozen=True, slots=True)
class Outage:
    """A time in which a region fails most pages.

    Attributes:
        moved_s: From then on, its users must be served elsewhere; infinite if the settings keep them.
        paged_s: By then, somebody must have been paged.
        frees_reads: Whether a GET that was waiting must also have ended by `moved_s`, as it must
            at a front door whose region has stopped responding.
    """

    region: str
    from_s: float
    until_s: float
    moved_s: float = math.inf
    paged_s: float = math.inf
    frees_reads: bool = False


@dataclass(frozen=True, slots=True)
class Terms:
    """What the promises need to know of a scenario.

    Attributes:
        unmoved_until_s: Until then, nothing has happened that may move a user.
        unpaged_until_s: The same for a page.
        served: The region that would answer nearly all requests throughout the run; else "".
        primary: The first region of a service with a manual failback; else "".
        cut_off: When nodes were frozen or cut off, and so learned nothing.
        unreachable: When a write may have found no server within 3 s.
        proof_s: How long an edge that alone has lost the primary keeps its hold to itself.
    """

    topology: Topology
    outages: tuple[Outage, ...] = ()
    unmoved_until_s: float = 0.0
    unpaged_until_s: float = 0.0
    served: str = ""
    primary: str = ""
    cut_off: tuple[Period, ...] = ()
    unreachable: tuple[Period, ...] = ()
    proof_s: float = 0.0


def _overlaps(periods: Iterable[Period], from_s: float, until_s: float) -> bool:
    return any(begin_s <= until_s and from_s <= end_s for begin_s, end_s in periods)


def _pages(trace: Trace) -> list[Notification]:
    return [one for one in trace.notifications if (one.level, one.status) == ("page", "firing")]


def _open_pages(trace: Trace, at_s: float) -> list[Notification]:
    last = {one.fingerprint: one for one in trace.notifications if one.at_s <= at_s}
    return [one for one in last.values() if (one.level, one.status) == ("page", "firing")]


# Promise 1


def abandoned_writes_are_not_sent(terms: Terms, trace: Trace) -> Iterator[str]:
    """No node begins to send a write to a server after its client has waited and given up."""
    # The close may have to pass a front door and a second region, and may be retransmitted.
    delay_s = NOTICE_S + travel_s(terms.topology, round_trips=2)
    abandoned = {one.write: one for one in trace.requests if one.write and one.result == "timeout"}
    for execution in trace.executions:
        request = abandoned.get(execution.write)
        if request is None or request.until_s - request.sent_s < WAITED_S + delay_s:
            continue
        # A node that was cut off gets the request and the close at once, as from ffmpeg.
        is_known = not _overlaps(terms.cut_off, request.sent_s, request.until_s + delay_s)
        if is_known and execution.sent_s > request.until_s + delay_s:
            yield f"its client left at {request.until_s:.2f} s: {execution}"


def writes_are_executed_once(_: Terms, trace: Trace) -> Iterator[str]:
    """By default, no POST is sent twice. A client that repeats one gives it a new number."""
    for write, count in Counter(one.write for one in trace.executions).items():
        if count > 1:
            yield str([one for one in trace.executions if one.write == write])


def unattended_writes_are_delivered(terms: Terms, trace: Trace) -> Iterator[str]:
    """A client that closes right after its body hasn't given up."""
    executed = {one.write for one in trace.executions}
    for request in trace.requests:
        is_lost = request.result == "sent" and request.write not in executed
        if is_lost and not _overlaps(terms.unreachable, request.sent_s, request.sent_s):
            yield f"never executed: {request}"


# Promise 2


def a_former_primary_executes_no_writes(terms: Terms, trace: Trace) -> Iterator[str]:
    """Once another region has executed a write, this one gets none until an operator allows it.

    That also goes for a standby that has taken over, and is then replaced itself.
    """
    if not terms.primary:
        return
    delay_s = terms.proof_s + SPREAD_S + travel_s(terms.topology, round_trips=2)
    allowing = (one for one in trace.commands if {"undrain", "--sessions-until"} & {*one.arguments})
    allowed_s = min((one.at_s for one in allowing), default=math.inf)
    first_s = {terms.primary: -math.inf}
    for one in trace.executions:
        first_s[one.region] = min(one.at_s, first_s.get(one.region, math.inf))
    for one in trace.executions:
        moved_s = min((s for s in first_s.values() if s > first_s[one.region]), default=math.inf)
        is_late = moved_s + delay_s < one.sent_s < allowed_s
        if is_late and not _overlaps(terms.cut_off, one.sent_s - RECONNECT_S, one.sent_s):
            yield f"another region has executed writes since {moved_s:.2f} s: {one}"


def the_standby_serves_only_with_a_hold(terms: Terms, trace: Trace) -> Iterator[str]:
    """Unless an operator has moved the clients, the primary is held, and that pages (rule 34)."""
    has_served = any(one.served_by not in {"", terms.primary} for one in trace.requests)
    is_held = any(one.rule == "region_held" for one in trace.firing)
    if terms.primary and has_served and not (is_held or trace.commands):
        yield "the standby has served requests, but `region_held` isn't firing"


# Promise 3


def an_outage_moves_its_users(terms: Terms, trace: Trace) -> Iterator[str]:
    """After the documented time, another region serves each of their networks."""
    for outage in terms.outages:
        late = between(trace.requests, outage.moved_s, outage.until_s)
        requests = [one for one in late if one.is_measured and one.home == outage.region]
        groups = {"all clients": requests}
        for request in requests:  # one network that is left behind would hardly show in the total
            groups.setdefault(request.network, []).append(request)
        for name, group in groups.items():
            # A held region gets no users, even if it works again.
            stuck = sum(one.has_failed or one.served_by == terms.primary != "" for one in group)
            allowed = len(group) * (STRAGGLERS_MAX + chance_of(STRAGGLERS_MAX, len(group) or 1))
            # Among a hundred small samples, one has a few of the requests that stay as evidence.
            if stuck > max(allowed, 4):
                yield (
                    f"after {outage.moved_s:.0f} s, {stuck} of {len(group)} requests of {name} "
                    f"have failed or stayed in {outage.region}"
                )


def no_read_waits_for_a_lost_region(terms: Terms, trace: Trace) -> Iterator[str]:
    """A GET that a front door has sent to a silent region goes to the next one with the users."""
    for outage in terms.outages:
        if outage.frees_reads and outage.moved_s < outage.until_s:
            # Later ones may simply not have had their response yet.
            for one in between(trace.requests, outage.from_s, outage.moved_s - FAILING_S):
                if one.is_measured and not one.write and one.until_s > outage.moved_s:
                    yield f"still waiting at {outage.moved_s:.0f} s: {one}"


def an_outage_pages(terms: Terms, trace: Trace) -> Iterator[str]:
    for outage in terms.outages:
        is_paged = any(outage.from_s < one.at_s <= outage.paged_s for one in _pages(trace))
        was_paged = _open_pages(trace, outage.from_s)
        if outage.paged_s <= outage.until_s and not (is_paged or was_paged):
            yield f"nobody is paged from {outage.from_s:.0f} s to {outage.paged_s:.0f} s"


def no_all_clear_while_requests_fail(terms: Terms, trace: Trace) -> Iterator[str]:
    """The last page of an outage is resolved only when most requests succeed again."""
    for outage in terms.outages:
        for one in trace.notifications:
            is_during = outage.from_s < one.at_s < outage.until_s - FAILING_S
            if not is_during or (one.level, one.status) != ("page", "resolved"):
                continue
            later = between(trace.requests, one.at_s, one.at_s + FAILING_S)
            failed = [r.has_failed for r in later if r.is_measured and r.home == outage.region]
            if 2 * sum(failed) > len(failed) and not _open_pages(trace, one.at_s + HANDOVER_S):
                yield f"{sum(failed)} of the next {len(failed)} requests fail: {one}"


# Promise 4


def short_faults_move_nobody(terms: Terms, trace: Trace) -> Iterator[str]:
    """Neither DNS nor a forwarded request leaves a user's region."""
    for request in trace.requests:
        if has_moved(request) and request.until_s < terms.unmoved_until_s:
            yield f"moved without a reason: {request}"


def short_faults_page_nobody(terms: Terms, trace: Trace) -> Iterator[str]:
    for page in _pages(trace):
        if page.at_s < terms.unpaged_until_s:
            yield f"at {page.at_s:.0f} s: {page.rule}: {page.text}"


# Promise 6


def served_users_stay(terms: Terms, trace: Trace) -> Iterator[str]:
    """No edge names another region, no other region serves a user, and nothing is held."""
    if not terms.served:
        return
    for answer in trace.answers:
        if set(answer.regions) - {terms.served}:
            yield f"moved without a reason: {answer}"
    yield from (f"moved without a reason: {one}" for one in trace.requests if has_moved(one))
    yield from (str(one) for one in trace.notifications if one.rule == "region_held")


# No known limit may excuse these.
ABOUT_WRITES = (
    abandoned_writes_are_not_sent,
    writes_are_executed_once,
    unattended_writes_are_delivered,
    a_former_primary_executes_no_writes,
    the_standby_serves_only_with_a_hold,
)
PROMISES = (
    *ABOUT_WRITES,
    an_outage_moves_its_users,
    no_read_waits_for_a_lost_region,
    an_outage_pages,
    no_all_clear_while_requests_fail,
    short_faults_move_nobody,
    short_faults_page_nobody,
    served_users_stay,
)

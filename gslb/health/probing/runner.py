"""Probes many targets periodically, and reports every result.

The probe traffic is constant: the time from the start of one probe to the next doesn't depend on
the results, so it is the same when everything is down. Only a target whose state is changing is
probed at its fast interval. Identical probes of one address are sent once.

Every probe opens a new connection, because an existing one would hide that a server no longer
accepts new ones.

A target that `tolerates_slowness` may take many intervals to respond, and more requests would only
slow it further. So it gets fewer, and the probes in between only connect, which its kernel answers.
These count only if they fail. A slow target that dies is thus noticed as soon as a fast one.
"""

import asyncio
import math
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple
from weakref import WeakValueDictionary

from gslb.common.distance import TIMER_SLACK_S, RoundTrip, connect_timeout_s
from gslb.common.tasks import Contained, keep_running
from gslb.health.check import CHECKS, Check, PeerCertificate, ProbeResult
from gslb.health.checks.exec import ExecCheck
from gslb.health.probing.prober import COMMANDS_MAX, Prober
from gslb.health.probing.probes import ProbeTarget
from gslb.health.probing.timeout import DEFAULT_MAX_S
from gslb.health.regions.slow_probes import is_slow
from gslb.model import ServerTls

# At most this many probes are in flight.
CONCURRENT_MAX = 256
# One command runs at most this many times at once for a URL, whatever addresses its host has.
COMMANDS_PER_URL_MAX = 2
TARGETS_MAX = 50_000
# The interval varies randomly by this share, in both directions.
JITTER = 0.1
# A probe is late if it takes this many times as long as the previous one.
LATE_FACTOR = 2.0
# A slow target has at most this many requests to answer. That is enough for the default `fall`.
OVERLAP_MAX = 3
# After a slow response, requests are at least this far apart.
BACKOFF_S = 3.0
# The time between the first probes of new targets.
START_SPREAD_S = 0.001

SendProbe = Callable[[ProbeTarget], Awaitable[ProbeResult]]


@dataclass(slots=True)
class _ProbeGroup:
    """Targets that differ only in their intervals, so that one probe serves them all.

    Attributes:
        target: The probe to send.
        members: The targets that get its results, by key.
        task: The task that sends the probes, or None until it is started.
        certificate: The certificate in the last reply, if it had one.
        replied_at: When that reply arrived.
        last_result: The result of the last probe, which new members get at once.
        ended_at: When that probe ended.
        due_event: Is set when the next probe is due.
        first_address: The index of the address that the last probe tried first.
        round_trip: The distance of the target, by the TCP handshakes of the last probes.
        requests: The probes in flight, except those that only connect.
        requested_at: When the last such probe began.
        failed_at: When the last probe began that failed without being slow.
    """

    target: ProbeTarget
    members: dict[Hashable, ProbeTarget] = field(default_factory=dict)
    task: asyncio.Task[None] | None = None
    certificate: PeerCertificate | None = None
    replied_at: float = 0.0
    last_result: ProbeResult | None = None
    ended_at: float = 0.0
    due_event: asyncio.Event = field(default_factory=asyncio.Event)
    first_address: int = -1
    round_trip: RoundTrip = field(default_factory=RoundTrip)
    requests: set[asyncio.Task[None]] = field(default_factory=set)
    requested_at: float = -math.inf
    failed_at: float = -math.inf

    def next_target(self) -> ProbeTarget:
        """Return the target for the next probe.

        Each probe starts with the next address, so one that drops packets doesn't hide the others.
        """
        if (round_trip_s := self.round_trip.seconds) != self.target.round_trip_s:
            self.target = replace(self.target, round_trip_s=round_trip_s)
        addresses = self.target.addresses
        if len(addresses) <= 1:
            return self.target
        first = self.first_address = (self.first_address + 1) % len(addresses)
        return replace(self.target, addresses=addresses[first:] + addresses[:first])

    def is_slow(self, result: ProbeResult | None) -> bool:
        return self.target.tolerates_slowness and result is not None and is_slow(result)

    def only_connects(self, now: float) -> bool:
        """Whether the next probe must spare the target a request."""
        is_full = self.target.tolerates_slowness and len(self.requests) >= OVERLAP_MAX
        last = self.last_result
        has_passed_slowly = last is not None and last.ok and self.is_slow(last)
        return is_full or (has_passed_slowly and now - self.requested_at < BACKOFF_S)

    def late_after_s(self, *, only_connects: bool) -> float | None:
        """Return after how long the next probe starts without waiting for this one, if ever."""
        target, last = self.target, self.last_result
        if last is not None and last.has_stalled and not only_connects:
            return target.interval_s
        if self.is_slow(last):
            expected_s = self.round_trip.seconds or 0.0  # only the handshake can be on time
        elif last is not None and last.ok and target.overlapping:
            expected_s = last.took_s
        elif target.tolerates_slowness:
            # After a failure, only a probe that has been accepted is overlapped (rule 7).
            accepted_s = connect_timeout_s(self.round_trip.seconds) + TIMER_SLACK_S
            return max(target.interval_s, accepted_s)
        else:
            return None
        # At a distance, even a healthy probe may take longer than the interval.
        return max(target.fast_interval_s, min(LATE_FACTOR * expected_s, target.interval_s))


class _Watch(NamedTuple):
    """What belongs to the key of a target: its probes, and how many have passed and failed."""

    group: _ProbeGroup
    results: Counter[bool]


# The fields of a ProbeTarget that must be equal for targets to share a probe; see `set_targets`.
_GroupKey = tuple[Check, str, float | None, ServerTls | None, str, str, tuple[str, ...], bool]


class ProbeRunner:
    """Probes a set of targets periodically, until it is stopped.

    Call `set_targets` with a key for each target, and then `run`. The result of every probe is
    passed to `on_result` with that key. The targets can be replaced at any time. All methods must
    be called in the same event loop.

    Args:
        on_result: Is called with the key, the result, and the time at which the probe ended.
        changing: Says whether the state of a key's target is changing.
        clock: Returns the time in seconds; by default, that of the monotonic clock.
        rng: The source of the jitter.
        concurrent_max: The maximum number of probes in flight, apart from commands.
        rate_max: The maximum number of probes per second. Further probes wait for their turn.
        probe: Sends one probe; by default, from this process.
    """

    def __init__(
        self,
        on_result: Callable[[Hashable, ProbeResult, float], None],
        changing: Callable[[Hashable], bool],
        *,
        clock: Callable[[], float] | None = None,
        rng: random.Random | None = None,
        concurrent_max: int = CONCURRENT_MAX,
        rate_max: float = math.inf,
        probe: SendProbe | None = None,
    ) -> None:
        self._on_result = on_result
        self._clock = clock or time.monotonic
        self._rng = rng or random.Random()
        self._is_changing = changing
        self._groups: dict[_GroupKey, _ProbeGroup] = {}
        self._watches: dict[Hashable, _Watch] = {}
        self._slots = asyncio.Semaphore(concurrent_max)
        self._command_slots = asyncio.Semaphore(COMMANDS_MAX)
        self._url_slots = WeakValueDictionary[tuple[Check, str], asyncio.Semaphore]()
        self._spacing_s = 1.0 / rate_max
        self._next_turn = -math.inf
        self._is_running = False
        self._send_probe = probe or Prober().probe

    # What to probe

    def set_targets(self, targets: Mapping[Hashable, ProbeTarget]) -> None:
        """Probe exactly these targets from now on. Existing targets keep their schedule.

        A new target gets a result at once: from its first probe, or the last result of an identical
        target.

        Raises:
            ValueError: There are more than TARGETS_MAX targets.
        """
        if len(targets) > TARGETS_MAX:
            raise ValueError(
                f"{len(targets)} health check targets; at most {TARGETS_MAX} are probed by one node"
            )

        # Group the targets that need the same probe. Existing groups are reused with their tasks.
        groups: dict[_GroupKey, _ProbeGroup] = {}
        before = {group_key: frozenset(group.members) for group_key, group in self._groups.items()}
        for key, target in targets.items():
            options = (
                target.tls,
                target.server_name,
                target.proxy_protocol,
                target.addresses,
                target.inverted,
            )
            group_key = (target.check, target.url, target.timeout_s, *options)
            if group_key not in groups:
                groups[group_key] = self._groups.get(group_key) or _ProbeGroup(target)
                groups[group_key].target = target
                groups[group_key].members = {}
            groups[group_key].members[key] = target

        for group_key, group in self._groups.items():
            if group_key not in groups and group.task is not None:
                group.task.cancel()
        self._groups = groups
        old = self._watches
        self._watches = {
            key: _Watch(group, old[key].results if key in old else Counter())
            for group in groups.values()
            for key in group.members
        }
        if self._is_running:
            self._start_new_groups()

        # A target that has joined an existing group gets that group's last result at once.
        for group_key, group in groups.items():
            if group.last_result is not None:
                for key in group.members.keys() - before[group_key]:
                    self._report(key, group, group.last_result)

    def hurry(self, keys: Collection[Hashable]) -> None:
        """Probe these targets now, without waiting for their interval."""
        for group in self._groups.values():
            if not group.members.keys().isdisjoint(keys):
                group.requested_at = -math.inf
                group.due_event.set()

    async def probe_once(self, target: ProbeTarget) -> ProbeResult:
        """Send a probe whose result is neither counted nor reported."""
        return await self._send_probe(target)

    def _start_new_groups(self) -> None:
        """Start probing the new targets, one after another to avoid a burst."""
        waiting = [group for group in self._groups.values() if group.task is None]
        for number, group in enumerate(waiting):
            name = f"probes of {name_of(next(iter(group.members)))}"
            group.task = keep_running(
                name, partial(self._keep_probing, group, number * START_SPREAD_S)
            )

    async def run(self) -> None:
        """Start the probes, which continue in the background."""
        self._is_running = True
        self._start_new_groups()

    async def stop(self) -> None:
        """Cancel all probes. No result is reported after this."""
        self._is_running = False
        self._watches = {}
        tasks = [group.task for group in self._groups.values() if group.task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._groups = {}

    def result_counts(self) -> Iterator[tuple[Hashable, bool, int]]:
        """Yield each key, whether probes have passed, and how many of them."""
        for key, watch in self._watches.items():
            for ok, count in watch.results.items():
                yield key, ok, count

    def passing_since(self, keys: Iterable[Hashable], since: float) -> set[Hashable] | None:
        """Return the keys whose last probe passed; None unless all those began after `since`."""
        passing = set()
        for key in keys:
            group = self._watches[key].group
            if group.last_result is None or group.ended_at - group.last_result.took_s < since:
                return None
            if group.last_result.ok:
                passing.add(key)
        return passing

    def undecided(self) -> Iterator[str]:
        """Yield the names of the targets that have no result yet, or whose state is changing."""
        for group in self._groups.values():
            for key in group.members:
                if group.last_result is None or self._is_changing(key):
                    yield name_of(key)

    def certificates(self) -> Iterator[tuple[Hashable, PeerCertificate]]:
        """Yield each key, and its last certificate with the time that this has left now."""
        now = self._clock()
        for group in self._groups.values():
            if group.certificate is not None:
                expires_at = group.replied_at + group.certificate.expires_in_s
                certificate = replace(group.certificate, expires_in_s=expires_at - now)
                for key in group.members:
                    yield key, certificate

    def round_trips(self) -> Iterator[tuple[Hashable, float]]:
        """Yield each key whose round-trip time has been measured, and that time in seconds."""
        for group in self._groups.values():
            if group.round_trip.seconds is not None:
                for key in group.members:
                    yield key, group.round_trip.seconds

    # Probing

    async def _keep_probing(self, group: _ProbeGroup, delay_s: float) -> None:
        """Probe one address until cancelled, at the shortest interval of its targets."""
        await asyncio.sleep(delay_s)
        async with asyncio.TaskGroup() as probes:
            while True:
                release = await self._acquire_slot(group.target)

                # Run the probe as a task, so that a late one can go on while the next one starts.
                started = self._clock()
                only_connects = group.only_connects(started)
                if only_connects:
                    probe = probes.create_task(self._connect_and_report(group, started))
                else:
                    probe = probes.create_task(self._probe_and_report(group, started))
                    group.requested_at = started
                    group.requests.add(probe)
                    probe.add_done_callback(group.requests.discard)
                probe.add_done_callback(release)

                late_s = group.late_after_s(only_connects=only_connects)
                done, _ = await asyncio.wait({probe}, timeout=late_s)
                if done:
                    jitter = self._rng.uniform(1 - JITTER, 1 + JITTER)
                    interval_s = self._interval_s(group) * jitter
                else:
                    # The probe is late, so start the next one at once.
                    interval_s = 0.0

                # Measure the interval from the start of the probe, so that results don't affect the
                # rate.
                await _sleep_until_due(group.due_event, started + interval_s - self._clock())

    async def _acquire_slot(self, target: ProbeTarget) -> Callable[[asyncio.Task[None]], None]:
        """Wait until a probe may start. Return the callback for the end of its task.

        Commands have their own queue. If hundreds waited in the prober instead, they would count as
        late or lost, and take the slots of all other probes.
        """
        await self._wait_for_rate_limit()
        if not isinstance(target.check, ExecCheck):
            await self._slots.acquire()
            return lambda _: self._slots.release()

        key = target.check, target.url
        url_slots = self._url_slots.setdefault(key, asyncio.Semaphore(COMMANDS_PER_URL_MAX))
        await url_slots.acquire()
        try:
            await self._command_slots.acquire()
        except asyncio.CancelledError:
            url_slots.release()
            raise

        def release(probe: asyncio.Task[None]) -> None:
            self._command_slots.release()
            # A new address cancels the probe, but its command goes on in the prober process.
            delay_s = (target.timeout_s or DEFAULT_MAX_S) if probe.cancelled() else 0.0
            probe.get_loop().call_later(delay_s, url_slots.release)

        return release

    async def _wait_for_rate_limit(self) -> None:
        """Wait until `rate_max` allows the next probe."""
        now = self._clock()
        turn = max(now, self._next_turn)
        self._next_turn = turn + self._spacing_s
        if turn > now:
            await asyncio.sleep(turn - now)

    async def _probe_and_report(self, group: _ProbeGroup, started: float) -> None:
        self._finish(group, await self._send_probe(group.next_target()), started)

    async def _connect_and_report(self, group: _ProbeGroup, started: float) -> None:
        result = await self._send_probe(replace(group.next_target(), check=CHECKS.get("tcp")()))
        if not result.ok:
            self._finish(group, result, started)

    def _finish(self, group: _ProbeGroup, result: ProbeResult, started: float) -> None:
        """Report the result of a probe for all targets that share it."""
        now = self._clock()
        result = replace(result, took_s=now - started)
        if group.is_slow(result):
            if started < group.failed_at:
                return  # it would make a dead target seem alive, or interrupt its recovery
        elif not result.ok:
            group.failed_at = max(group.failed_at, started)

        if result.round_trip_s is not None:
            group.round_trip.add(result.round_trip_s)

        # A probe without a reply says nothing about the certificate, so keep what is known.
        if result.has_replied:
            group.replied_at = now
            group.certificate = result.certificate

        group.last_result = result
        group.ended_at = now
        for key in tuple(group.members):
            self._report(key, group, group.last_result)

    def _report(self, key: Hashable, group: _ProbeGroup, result: ProbeResult) -> None:
        """Report a result. If the callback raises, report a failure of this target instead."""
        # The target may have been removed or changed by an earlier callback, or during the probe:
        # a cancellation takes a turn of the event loop to get there, and the reply may come first.
        watch = self._watches.get(key)
        if watch is None or watch.group is not group:
            return

        watch.results[result.ok] += 1
        with Contained(f"the result of a probe of {name_of(key)}"):
            self._on_result(key, result, group.ended_at)
            return

        # This point is reached only if the callback has raised an exception.
        with Contained(f"the result of a probe of {name_of(key)}"):
            reason = "its reply can't be used: see this node's log"
            failure = replace(result, ok=False, reason=reason, excerpt=None)
            self._on_result(key, failure, group.ended_at)

    def _interval_s(self, group: _ProbeGroup) -> float:
        """Return the shortest interval that any of the targets needs now."""
        return min(
            (
                target.fast_interval_s if self._is_changing(key) else target.interval_s
                for key, target in group.members.items()
            ),
            default=group.target.interval_s,
        )


async def _sleep_until_due(due: asyncio.Event, seconds: float) -> None:
    """Sleep for `seconds`, or until `due` is set."""
    due.clear()
    timer = asyncio.get_running_loop().call_later(max(0.0, seconds), due.set)
    try:
        await due.wait()
    finally:
        timer.cancel()


def name_of(key: Hashable) -> str:
    """Return a target's name in metrics and alerts."""
    return "/".join(map(str, key)) if isinstance(key, tuple) else str(key)

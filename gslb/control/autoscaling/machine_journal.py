"""The journal of a pool's start requests, and of the machines that they started.

A machine is a server that the driver has started for this node. Control saves the journal before
every call to the driver, so machines that a slow driver or a crash leaves behind can be recovered:
the driver either lists them with the id of the request, or returns them when the request is
repeated with the same id. Only machines in the journal are ever terminated.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from gslb.control.autoscaling.models import (
    Machine,
    OfferedServer,
    PeerStartRequest,
    PoolServer,
    Refusal,
    SavedJournal,
    StartRequest,
)
from gslb.model.units import iso_time

REQUESTS_MAX = 100  # start requests that are kept for one pool
LATE_S = 600.0  # machines that the driver doesn't list this long after a request don't exist
FORGET_S = 3600.0  # machines that were never seen stop counting after this time
# A machine that is still listed this long after its termination is terminated again.
TERMINATED_S = 300.0
RETRY_S = 10.0  # the first delay after a failure of the driver
RETRY_MAX_S = 300.0  # the longest delay
TERMINATED_MAX = 1000  # terminated machines that are kept
UNKNOWN_MAX = 100  # listed servers that aren't in the journal


class MachineJournal:
    """Records which servers were requested from the driver for one pool, and what became of them.

    The journal does no I/O. Every modification sets `changed`, and the autoscaler then saves the
    result of `dump`. In all methods, `now` is the time in seconds on a monotonic clock.

    Args:
        name: The prefix of the ids of all calls.
        lists: Whether the driver can list its machines.

    Attributes:
        start_requests: The requests for new servers, by id, the oldest first.
        machines: The servers that these requests have started, by server id.
        unknown: The servers that the driver lists, but that aren't in this journal.
        changed: Whether the journal has changed since it was last saved.
    """

    def __init__(self, name: str, *, lists: bool) -> None:
        self.name = name
        self.lists = lists
        self.start_requests: dict[str, StartRequest] = {}
        self.machines: dict[str, Machine] = {}
        self.unknown: tuple[OfferedServer, ...] = ()
        self.changed = False
        # The (server id, request id) of each server that was unknown in the driver's last list.
        self._unknown_candidates: set[tuple[str, str]] = set()
        self._call_numbers = itertools.count(1)

    def new_id(self, at: float) -> str:
        """Return a new id for a call at the Unix time `at`."""
        return f"{self.name}/{iso_time(at)}/{next(self._call_numbers)}"

    # Queries

    def running(self) -> Iterator[Machine]:
        """Yield the machines that have not been terminated."""
        return (machine for machine in self.machines.values() if not machine.terminated)

    @property
    def expects_changes(self) -> bool:
        """Whether the next list may reveal more than the last one did."""
        # A server that was unknown in only one list has to be confirmed by the next one.
        unknown = len(self.unknown)
        if len(self._unknown_candidates) > unknown and unknown < UNKNOWN_MAX:
            return True

        # The machines that a finished call hasn't reported may still appear.
        return any(
            request.missing and not request.calling for request in self.start_requests.values()
        )

    def missing(self) -> int:
        """Return how many machines may exist that have not been seen yet."""
        return sum(request.missing for request in self.start_requests.values())

    def total(self, servers: Iterable[str]) -> int:
        """Return how many machines may exist, including all that the driver may have started.

        Args:
            servers: The ids of the pool's servers.
        """
        server_ids = {*servers, *(machine.server_id for machine in self.running())}
        return len(server_ids) + self.missing() + len(self.unknown)

    def open_request(self) -> StartRequest | None:
        """Return the request that no response has settled yet. There is at most one."""
        return next((request for request in self.start_requests.values() if request.is_open), None)

    def last_request(self) -> StartRequest | None:
        """Return the newest completed request whose servers are still needed."""
        running = {machine.request_id for machine in self.running() if not machine.terminating}
        for request in reversed(self.start_requests.values()):
            if not request.is_open and (request.missing or request.id in running):
                return request
        return None

    def replaced(self) -> set[str]:
        """Return the ids of the dead servers that have been replaced."""
        settled = (request for request in self.start_requests.values() if not request.is_open)
        return {server_id for request in settled for server_id in request.replaces}

    # Start requests

    def add_request(self, count: int, at: float, now: float) -> StartRequest:
        """Add a request for `count` servers at the Unix time `at`."""
        request = StartRequest(self.new_id(at), count, at, now)
        self.start_requests[request.id] = request

        # When the oldest request is dropped, the next one inherits its dead servers, so that they
        # aren't replaced a second time.
        if len(self.start_requests) > REQUESTS_MAX:
            oldest = self.start_requests.pop(next(iter(self.start_requests)))
            next(iter(self.start_requests.values())).replaces += oldest.replaces
        return request

    def begin(self, request: StartRequest, now: float) -> None:
        """Record that a request is being sent. From now on, its servers may exist."""
        request.missing = self.missing_during(request)
        request.at = now
        request.tries += 1
        request.listed = False
        request.calling = True
        self.changed = True

    def missing_during(self, request: StartRequest) -> int:
        """Return how many unseen machines may exist once the request is sent again.

        A driver that can list its machines is queried before each attempt. Any other driver may
        start new servers at each attempt.
        """
        return request.count - request.found if self.lists else request.missing + request.count

    def fail(self, request: StartRequest, now: float, *, ambiguous: bool) -> None:
        """Record a failed call. With `ambiguous`, the driver may still have started servers."""
        request.calling = False
        request.retry_at = now + backoff_s(request.tries)

        # After a definite failure, take back the machines that `begin` added for this attempt.
        if not ambiguous and not self.lists:
            request.missing = max(0, request.missing - request.count)
        self.changed = True

    def record_response(
        self,
        request: StartRequest,
        offered: Sequence[OfferedServer],
        pool: Mapping[str, PoolServer],
        refusal: Refusal,
    ) -> tuple[list[Machine], list[str]]:
        """Record the driver's successful response to a request.

        Args:
            request: The request.
            offered: The servers in the response.
            pool: The pool's current servers, by id.
            refusal: Checks the address of a new machine.

        Returns:
            The machines that the request started, and a message for each rejected server.
        """
        request.calling = False
        request.is_open = False

        started = []
        refused = []
        for server in offered:
            machine = self._find_machine(server)
            if machine is not None and machine.request_id == request.id and machine not in started:
                # An earlier attempt of this request has started the machine.
                machine.settings = dict(server.settings)
                started.append(machine)
                continue

            problem = self._rejection_reason(request, server, pool, refusal)
            problem = problem or self._surplus_reason(request)
            if problem:
                refused.append(f"{server} is not registered: {problem}")
            else:
                started.append(self.adopt(request, server))

        # A response that names servers is taken as complete. After an empty one, the servers are
        # expected to register themselves.
        request.missing = request.count - request.found
        if offered:
            self._stop_expecting_servers(request)
        self.changed = True
        return started, refused

    def _stop_expecting_servers(self, request: StartRequest) -> None:
        """Record that a request will produce no more servers."""
        if request.missing and not request.calling:
            request.missing = 0
            request.replaces = request.replaces[: request.found]
            self.changed = True

    def adopt(self, request: StartRequest, server: OfferedServer) -> Machine:
        """Add a server that a request has started to the journal."""
        machine = Machine(
            server.server_id, server.host, server.port, request.id, dict(server.settings)
        )
        self.machines[server.server_id] = machine
        request.found += 1
        request.missing = max(0, request.missing - 1)

        # A machine proves that the request has reached the driver, so it needn't be repeated. If a
        # call is in progress, its response settles the request.
        request.is_open = request.is_open and request.calling
        self.changed = True
        return machine

    def _rejection_reason(
        self,
        request: StartRequest,
        offered: OfferedServer,
        pool: Mapping[str, PoolServer],
        refusal: Refusal,
    ) -> str:
        """Return why the request can't have started this server; "" if it can have."""
        address = (offered.host, offered.port)
        for machine in self.running():
            if machine.server_id == offered.server_id or machine.address == address:
                return "it is already known"

        # A server that is older than the request can't be its result. Adopting it would allow gslb
        # to terminate a machine that it didn't start.
        for server in pool.values():
            if _is_same_server(offered, server) and server.created_at < request.created_at:
                return "it was in the pool before"

        return refusal(address)

    @staticmethod
    def _surplus_reason(request: StartRequest) -> str:
        """Return why a request can't have started another server; "" if it can have."""
        return f"only {request.count} were requested" if request.found >= request.count else ""

    # Other nodes of the region

    def learn(self, start_requests: Iterable[PeerStartRequest], now: float) -> None:
        """Add the requests of other nodes, to recognize their servers in the driver's list."""
        for request in start_requests:
            if request.id not in self.start_requests and len(self.start_requests) < REQUESTS_MAX:
                self.start_requests[request.id] = StartRequest(
                    request.id,
                    request.count,
                    request.created_at,
                    now,
                    is_open=False,
                    found=request.count - request.running,
                    missing=request.running,
                )
                self.changed = True

    def shared_requests(self) -> list[PeerStartRequest]:
        """Return the requests whose servers may be running, newest first, for other nodes."""
        machine_counts = Counter(machine.request_id for machine in self.running())
        shared = []
        for request in reversed(self.start_requests.values()):
            running = min(request.count, request.missing + machine_counts[request.id])
            if running:
                shared.append(
                    PeerStartRequest(request.id, request.count, request.created_at, running)
                )
        return shared

    def terminating(self) -> list[tuple[str, str]]:
        """Return (server id, request id) of each machine marked for removal, newest first."""
        return [
            (machine.server_id, machine.request_id)
            for machine in reversed(self.machines.values())
            if machine.terminating
        ]

    # The driver's list

    def record_list(
        self,
        servers: Sequence[OfferedServer],
        pool: Mapping[str, PoolServer],
        refusal: Refusal,
        *,
        began: float,
        now: float,
        is_follower: bool = False,
    ) -> list[Machine]:
        """Reconcile the journal with the driver's list of machines.

        An empty list proves nothing, because a driver without permissions also returns one.
        Machines that a request started in excess of its count are terminated. If a machine of the
        journal isn't listed, a new server of the same request may be that machine under another
        name, and counts as unknown.

        Args:
            servers: The servers that the driver lists.
            pool: The pool's current servers, by id.
            refusal: Checks the address of a new machine.
            began: When the list was requested.
            now: The current time.
            is_follower: Whether another node terminates the machines.

        Returns:
            The recovered machines, which the caller must register.
        """
        for request in self.start_requests.values():
            # A list allows a retry only if it was requested after the attempt and its backoff.
            request.listed = request.listed or (not request.calling and began >= request.retry_at)
            if servers and began >= request.at + LATE_S:
                self._stop_expecting_servers(request)

        if not servers:
            return []

        adopted = []
        unknown = []
        listed = set()
        ambiguous = self._requests_with_unlisted_machines(servers)
        for server in servers:
            machine = self._find_machine(server)
            if machine is not None:
                listed.add(machine.server_id)
                self._terminate_again(machine, now)
                continue

            # The server isn't in the journal. Adopt it if a known request has started it.
            origin = self.start_requests.get(server.request_id)
            if (
                origin is not None
                and origin.id not in ambiguous
                and not self._rejection_reason(origin, server, pool, refusal)
            ):
                surplus = self._surplus_reason(origin)
                machine = self.adopt(origin, server)
                listed.add(server.server_id)
                if surplus:
                    self.mark_terminating(machine, now)
                else:
                    adopted.append(machine)
            elif not any(_is_same_server(server, member) for member in pool.values()):
                unknown.append(server)

        # A server must be unknown in two consecutive lists: its request may not have arrived yet.
        previous = self._unknown_candidates
        self._unknown_candidates = {(server.server_id, server.request_id) for server in unknown}
        confirmed = [
            server for server in unknown if (server.server_id, server.request_id) in previous
        ]
        self.unknown = tuple(confirmed[:UNKNOWN_MAX])

        self._mark_unlisted_terminated(listed, now, is_follower=is_follower)
        return adopted

    def _requests_with_unlisted_machines(self, servers: Iterable[OfferedServer]) -> set[str]:
        """Return the ids of the requests that have a running machine outside `servers`."""
        machines = map(self._find_machine, servers)
        listed = {machine.server_id for machine in machines if machine is not None}
        return {machine.request_id for machine in self.running() if machine.server_id not in listed}

    def _find_machine(self, server: OfferedServer) -> Machine | None:
        """Return the machine in the journal that corresponds to a server of the driver."""
        address = (server.host, server.port)
        machine = self.machines.get(server.server_id)

        # An id may be reused, so the address or the request has to match as well.
        if machine is not None and (
            machine.address == address or machine.request_id == server.request_id
        ):
            return machine

        return next((machine for machine in self.running() if machine.address == address), None)

    def _terminate_again(self, machine: Machine, now: float) -> None:
        """Mark a machine as running again if the driver lists it long after its termination."""
        if machine.terminated and now >= machine.until + TERMINATED_S:
            machine.terminated = False
            self.changed = True

    def _mark_unlisted_terminated(self, listed: set[str], now: float, *, is_follower: bool) -> None:
        """Mark machines as terminated once the driver no longer lists them.

        This applies to those that another node terminates, or that the driver failed to terminate.
        """
        for machine in self.running():
            expected = machine.tries or (is_follower and machine.terminating)
            if expected and not machine.calling and machine.server_id not in listed:
                machine.terminated = True
                machine.until = now
                machine.tries = 0
                machine.reason = ""
                self.changed = True

    def expire(self, now: float) -> None:
        """Settle old requests, and drop machines that were terminated long ago."""
        for request in self.start_requests.values():
            if now >= request.at + FORGET_S:
                self._stop_expecting_servers(request)

        terminated = [machine for machine in self.machines.values() if machine.terminated]
        for position, machine in enumerate(reversed(terminated)):
            if now >= machine.until + FORGET_S or position >= TERMINATED_MAX:
                del self.machines[machine.server_id]
                self.changed = True

    # Removing machines

    def mark_terminating(self, machine: Machine, until: float, *, dismissed: bool = False) -> None:
        """Mark a machine for removal.

        Args:
            machine: The machine that is no longer needed.
            until: The deadline for its active requests.
            dismissed: Whether an operator removed it from the pool.
        """
        machine.dismissed = machine.dismissed or dismissed
        if not machine.terminating:
            machine.terminating = True
            machine.until = until
        self.changed = True

    def record_termination(self, machine: Machine, reason: str, now: float) -> None:
        """Record the result of a `terminate` call, which is repeated until it succeeds.

        `reason` is the error, or "" after a success.
        """
        machine.calling = False
        machine.reason = reason
        if reason:
            machine.tries += 1
            machine.retry_at = now + backoff_s(machine.tries)
        else:
            machine.terminated = True
            machine.until = now
            machine.tries = 0
        self.changed = True

    # Serialization

    def dump(self, now: float) -> SavedJournal:
        """Return a copy of the journal to save.

        Times are relative to `now`, because a reboot resets the monotonic clock.
        """
        return SavedJournal(
            tuple(request.shifted(-now) for request in self.start_requests.values()),
            tuple(machine.shifted(-now) for machine in self.machines.values()),
        )

    def restore(self, saved: SavedJournal, now: float) -> None:
        """Load the result of `dump`."""
        self.start_requests = {request.id: request.shifted(now) for request in saved.start_requests}
        self.machines = {machine.server_id: machine.shifted(now) for machine in saved.machines}


def _is_same_server(offered: OfferedServer, server: PoolServer) -> bool:
    """Return whether two servers have the same id or the same address."""
    if offered.server_id == server.server_id:
        return True
    return (offered.host, offered.port) == (server.host, server.port)


def backoff_s(tries: int) -> float:
    """Return the delay after `tries` consecutive failures."""
    return float(min(RETRY_S * 2 ** min(tries - 1, 10), RETRY_MAX_S))

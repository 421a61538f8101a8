"""The journal of a pool's start requests, and of the machines that they started. Core.

A machine is a server that the driver has started for this node. Control saves the journal before
every call to the driver, so machines that a slow driver or a crash leaves behind can be recovered:
the driver either lists them with the id of the request, or returns them when the request is
repeated with the same id. Only machines in the journal are ever terminated.

Identifiers and the saved JSON call a start request an "order".
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from gslb.control.autoscaling.models import (
    Machine,
    OfferedServer,
    PeerStartRequest,
    PoolServer,
    Refusal,
    StartRequest,
    from_row,
    to_row,
)
from gslb.model.units import iso_time

ORDERS_MAX = 100  # start requests that are kept for one pool
LATE_S = 600.0  # machines that the driver doesn't list this long after a request don't exist
FORGET_S = 3600.0  # machines that were never seen stop counting after this time
ENDED_S = 300.0  # a machine that is still listed this long after termination is terminated again
RETRY_S = 10.0  # the first delay after a failure of the driver
RETRY_MAX_S = 300.0  # the longest delay
ENDED_MAX = 1000  # terminated machines that are kept
UNKNOWN_MAX = 100  # listed servers that aren't in the journal


class MachineJournal:
    """The start requests and machines of one pool. `now` is in seconds on a monotonic clock.

    Args:
        name: The prefix of the ids of all calls.
        lists: Whether the driver can list its machines.
    """

    def __init__(self, name: str, *, lists: bool) -> None:
        self.name = name
        self.lists = lists
        self.orders: dict[str, StartRequest] = {}
        self.machines: dict[str, Machine] = {}
        self.unknown: tuple[OfferedServer, ...] = ()  # listed, but not in this journal
        self.changed = False  # since it was saved
        self._unknown_candidates: set[tuple[str, str]] = set()  # unknown in the last list
        self._serial = itertools.count(1)

    def new_id(self, at: float) -> str:
        """Returns a new id for a call at the Unix time `at`."""
        return f"{self.name}/{iso_time(at)}/{next(self._serial)}"

    # ------------------------------------------------------------ queries
    def running(self) -> Iterator[Machine]:
        """Yields the machines that have not been terminated."""
        return (machine for machine in self.machines.values() if not machine.ended)

    @property
    def expects(self) -> bool:
        """Whether the next list may reveal more than the last one did."""
        unknown = len(self.unknown)
        if len(self._unknown_candidates) > unknown and unknown < UNKNOWN_MAX:
            return True
        return any(order.missing and not order.calling for order in self.orders.values())

    def missing(self) -> int:
        """Returns how many machines may exist that have not been seen yet."""
        return sum(order.missing for order in self.orders.values())

    def total(self, servers: Iterable[str]) -> int:
        """Returns how many machines may exist, including all that the driver may have started.

        Args:
            servers: The ids of the pool's servers.
        """
        server_ids = {*servers, *(machine.server_id for machine in self.running())}
        return len(server_ids) + self.missing() + len(self.unknown)

    def open_order(self) -> StartRequest | None:
        """Returns the request that no response has settled yet. There is at most one."""
        return next((order for order in self.orders.values() if order.is_open), None)

    def last_order(self) -> StartRequest | None:
        """Returns the newest completed request whose servers are still needed."""
        running = {machine.order for machine in self.running() if not machine.leaving}
        for order in reversed(self.orders.values()):
            if not order.is_open and (order.missing or order.id in running):
                return order
        return None

    def replaced(self) -> set[str]:
        """Returns the ids of the dead servers that have been replaced."""
        settled = (order for order in self.orders.values() if not order.is_open)
        return {server_id for order in settled for server_id in order.replaces}

    # ------------------------------------------------------------ start requests
    def add_order(self, count: int, at: float, now: float) -> StartRequest:
        """Adds a request for `count` servers at the Unix time `at`."""
        order = StartRequest(self.new_id(at), count, at, now)
        self.orders[order.id] = order
        if len(self.orders) > ORDERS_MAX:
            oldest = self.orders.pop(next(iter(self.orders)))
            next(iter(self.orders.values())).replaces += oldest.replaces
        return order

    def begin(self, order: StartRequest, now: float) -> None:
        """Records that a request is being sent. From now on, its servers may exist."""
        order.missing = self.missing_during(order)
        order.at = now
        order.tries += 1
        order.listed = False
        order.calling = True
        self.changed = True

    def missing_during(self, order: StartRequest) -> int:
        """Returns how many unseen machines may exist once the request is sent again.

        A driver that can list its machines is queried before each attempt. Any other driver may
        start new servers at each attempt.
        """
        return order.count - order.found if self.lists else order.missing + order.count

    def fail(self, order: StartRequest, now: float, *, unclear: bool) -> None:
        """Records a failed call. With `unclear`, the driver may still have started servers."""
        order.calling = False
        order.retry_at = now + backoff_s(order.tries)
        if not unclear and not self.lists:
            order.missing = max(0, order.missing - order.count)
        self.changed = True

    def answer(
        self,
        order: StartRequest,
        offered: Sequence[OfferedServer],
        pool: Mapping[str, PoolServer],
        refusal: Refusal,
    ) -> tuple[list[Machine], list[str]]:
        """Records the driver's successful response to a request.

        Args:
            order: The request.
            offered: The servers in the response.
            pool: The pool's current servers, by id.
            refusal: Checks the address of a new machine.

        Returns:
            The machines that the request started, and a message for each rejected server.
        """
        order.calling = False
        order.is_open = False
        started = []
        refused = []
        for server in offered:
            machine = self._find_machine(server)
            if machine is not None and machine.order == order.id and machine not in started:
                # An earlier attempt of this request started it.
                machine.settings = dict(server.settings)
                started.append(machine)
            elif problem := self._rejection(order, server, pool, refusal) or self._surplus(order):
                refused.append(f"{server} is not registered: {problem}")
            else:
                started.append(self.adopt(order, server))
        # If the response has no servers, they will register themselves.
        order.missing = order.count - order.found
        if offered:
            self._settle(order)
        self.changed = True
        return started, refused

    def _settle(self, order: StartRequest) -> None:
        """Records that a request will produce no more servers."""
        if order.missing and not order.calling:
            order.missing = 0
            order.replaces = order.replaces[: order.found]
            self.changed = True

    def adopt(self, order: StartRequest, server: OfferedServer) -> Machine:
        """Adds a server that a request has started to the journal."""
        machine = Machine(
            server.server_id, server.host, server.port, order.id, dict(server.settings)
        )
        self.machines[server.server_id] = machine
        order.found += 1
        order.missing = max(0, order.missing - 1)
        order.is_open = order.is_open and order.calling
        self.changed = True
        return machine

    def _rejection(
        self,
        order: StartRequest,
        offered: OfferedServer,
        pool: Mapping[str, PoolServer],
        refusal: Refusal,
    ) -> str:
        """Returns why the request can't have started this server; "" if it can have."""
        address = (offered.host, offered.port)
        for machine in self.running():
            if machine.server_id == offered.server_id or machine.address == address:
                return "it is known already"
        for server in pool.values():
            if _is_same_server(offered, server) and server.created_at < order.created_at:
                return "it was in the pool before"
        return refusal(address)

    @staticmethod
    def _surplus(order: StartRequest) -> str:
        return f"only {order.count} were ordered" if order.found >= order.count else ""

    # ------------------------------------------------------------ other nodes of the region
    def learn(self, orders: Iterable[PeerStartRequest], now: float) -> None:
        """Adds the requests of other nodes, to recognize their servers in the driver's list."""
        for order in orders:
            if order.id not in self.orders and len(self.orders) < ORDERS_MAX:
                self.orders[order.id] = StartRequest(
                    order.id,
                    order.count,
                    order.created_at,
                    now,
                    is_open=False,
                    found=order.count - order.running,
                    missing=order.running,
                )
                self.changed = True

    def shared_orders(self) -> list[PeerStartRequest]:
        """Returns the requests whose servers may be running, newest first, for other nodes."""
        machine_counts = Counter(machine.order for machine in self.running())
        shared = []
        for order in reversed(self.orders.values()):
            running = min(order.count, order.missing + machine_counts[order.id])
            if running:
                shared.append(PeerStartRequest(order.id, order.count, order.created_at, running))
        return shared

    def leaving(self) -> list[tuple[str, str]]:
        """Returns (server id, request id) of each leaving or terminated machine, newest first."""
        return [
            (machine.server_id, machine.order)
            for machine in reversed(self.machines.values())
            if machine.leaving
        ]

    # ------------------------------------------------------------ the driver's list
    def take_list(
        self,
        servers: Sequence[OfferedServer],
        pool: Mapping[str, PoolServer],
        refusal: Refusal,
        *,
        began: float,
        now: float,
        follows: bool = False,
    ) -> list[Machine]:
        """Reconciles the journal with the driver's list of machines.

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
            follows: Whether another node terminates the machines.

        Returns:
            The recovered machines, which the caller must register.
        """
        for order in self.orders.values():
            order.listed = order.listed or (not order.calling and began >= order.retry_at)
            if servers and began >= order.at + LATE_S:
                self._settle(order)
        if not servers:
            return []
        adopted = []
        unknown = []
        listed = set()
        ambiguous = self._orders_with_unlisted_machines(servers)
        for server in servers:
            machine = self._find_machine(server)
            if machine is not None:
                listed.add(machine.server_id)
                self._end_again(machine, now)
                continue
            request = self.orders.get(server.order)
            if (
                request is not None
                and request.id not in ambiguous
                and not self._rejection(request, server, pool, refusal)
            ):
                surplus = self._surplus(request)
                machine = self.adopt(request, server)
                listed.add(server.server_id)
                if surplus:
                    self.leave(machine, now)
                else:
                    adopted.append(machine)
            elif not any(_is_same_server(server, member) for member in pool.values()):
                unknown.append(server)
        # A server must be unknown in two consecutive lists: its request may not have arrived yet.
        previous = self._unknown_candidates
        self._unknown_candidates = {(server.server_id, server.order) for server in unknown}
        confirmed = [server for server in unknown if (server.server_id, server.order) in previous]
        self.unknown = tuple(confirmed[:UNKNOWN_MAX])
        self._mark_unlisted_ended(listed, now, follows=follows)
        return adopted

    def _orders_with_unlisted_machines(self, servers: Iterable[OfferedServer]) -> set[str]:
        """Returns the ids of the requests that have a running machine outside `servers`."""
        machines = map(self._find_machine, servers)
        listed = {machine.server_id for machine in machines if machine is not None}
        return {machine.order for machine in self.running() if machine.server_id not in listed}

    def _find_machine(self, server: OfferedServer) -> Machine | None:
        """Returns the machine in the journal that corresponds to a server of the driver."""
        address = (server.host, server.port)
        machine = self.machines.get(server.server_id)
        if machine is not None and (machine.address == address or machine.order == server.order):
            return machine
        return next((machine for machine in self.running() if machine.address == address), None)

    def _end_again(self, machine: Machine, now: float) -> None:
        if machine.ended and now >= machine.until + ENDED_S:
            machine.ended = False
            self.changed = True

    def _mark_unlisted_ended(self, listed: set[str], now: float, *, follows: bool) -> None:
        """Marks machines as terminated once the driver no longer lists them.

        This applies to those that another node terminates, or that the driver failed to terminate.
        """
        for machine in self.running():
            expected = machine.tries or (follows and machine.leaving)
            if expected and not machine.calling and machine.server_id not in listed:
                machine.ended = True
                machine.until = now
                machine.tries = 0
                machine.reason = ""
                self.changed = True

    def expire(self, now: float) -> None:
        """Settles old requests, and drops machines that were terminated long ago."""
        for order in self.orders.values():
            if now >= order.at + FORGET_S:
                self._settle(order)
        ended = [machine for machine in self.machines.values() if machine.ended]
        for position, machine in enumerate(reversed(ended)):
            if now >= machine.until + FORGET_S or position >= ENDED_MAX:
                del self.machines[machine.server_id]
                self.changed = True

    # ------------------------------------------------------------ removing machines
    def leave(self, machine: Machine, until: float, *, dismissed: bool = False) -> None:
        """Marks a machine for removal.

        Args:
            machine: The machine that is no longer needed.
            until: The deadline for its active requests.
            dismissed: Whether an operator removed it from the pool.
        """
        machine.dismissed = machine.dismissed or dismissed
        if not machine.leaving:
            machine.leaving = True
            machine.until = until
        self.changed = True

    def end(self, machine: Machine, reason: str, now: float) -> None:
        """Records the result of an `end` call, which is repeated until it succeeds.

        `reason` is the error, or "" after a success.
        """
        machine.calling = False
        machine.reason = reason
        if reason:
            machine.tries += 1
            machine.retry_at = now + backoff_s(machine.tries)
        else:
            machine.ended = True
            machine.until = now
            machine.tries = 0
        self.changed = True

    # ------------------------------------------------------------ serialization
    def dump(self, now: float) -> dict[str, Any]:
        """Returns the journal as JSON.

        Times are relative to `now`, because a reboot resets the monotonic clock.
        """
        return {
            "orders": [to_row(order) | {"at": order.at - now} for order in self.orders.values()],
            "machines": [
                to_row(machine) | {"until": machine.until - now}
                for machine in self.machines.values()
            ],
        }

    def restore(self, state: Mapping[str, Any], now: float) -> None:
        """Loads the result of `dump`.

        Raises:
            TypeError, LookupError, ValueError: If `state` is malformed.
        """
        orders = [from_row(StartRequest, row) for row in state["orders"]]
        machines = [from_row(Machine, row) for row in state["machines"]]
        for order in orders:
            order.at += now
        for machine in machines:
            machine.until += now
        self.orders = {order.id: order for order in orders}
        self.machines = {machine.server_id: machine for machine in machines}

    def describe(self) -> dict[str, Any]:
        """Returns the running, missing and unknown machines, for `/scaling`."""
        fields = ("server_id", "host", "port", "order", "leaving")
        return {
            "machines": [
                {name: getattr(machine, name) for name in fields} for machine in self.running()
            ],
            "missing": self.missing(),
            "unknown": [
                {name: value for name, value in asdict(server).items() if name != "settings"}
                for server in self.unknown
            ],
        }


def _is_same_server(offered: OfferedServer, server: PoolServer) -> bool:
    """Returns whether two servers have the same id or the same address."""
    if offered.server_id == server.server_id:
        return True
    return (offered.host, offered.port) == (server.host, server.port)


def backoff_s(tries: int) -> float:
    """Returns the delay after `tries` consecutive failures."""
    return float(min(RETRY_S * 2 ** min(tries - 1, 10), RETRY_MAX_S))

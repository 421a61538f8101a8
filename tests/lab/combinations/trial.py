"""A running row, as promises and invariants use it: they send requests, and look at what was seen."""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, replace
from typing import Any

from tests.lab.combinations.client import Client, Request, Visit
from tests.lab.combinations.draft import Draft
from tests.lab.combinations.nodes import WAIT_S, Nodes
from tests.lab.combinations.resolver import Resolver
from tests.lab.combinations.servers import Arrival, Servers
from tests.lab.combinations.setting import Row
from tests.lab.combinations.site import ServerId
from tests.support.clusters.sandbox import until


@dataclass(frozen=True)
class Held:
    """A request that a server has received, and doesn't answer yet."""

    arrival: Arrival
    visit: Future[Visit]


class Trial:
    """The clients and servers run in `loop`, in another thread. `changes` of a request are its attributes.

    Attributes:
        across_the_change: Requests that began with the default settings, and ended with those of the row.
        visits: All requests since.
    """

    def __init__(self, row: Row, draft: Draft, loop: asyncio.AbstractEventLoop) -> None:
        self.row = row
        self.draft = draft
        self.nodes = Nodes(draft.site)
        self.resolver = Resolver(draft.site)
        self.across_the_change: list[Visit] = []
        self._loop = loop
        self._servers = Servers(draft.site)
        self._client = Client(draft, self._servers)
        self.visits = self._client.visits

    @property
    def home(self) -> str:
        """The region that serves the clients that come to eu."""
        has_left = self.row["drain"] == "region" and self.row["region_failover"] != "refuse"
        return "us" if has_left else "eu"

    def _submit[T](self, work: Coroutine[None, None, T]) -> Future[T]:
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def start_server(self, server: ServerId) -> None:
        self._submit(self._servers.start(server)).result()

    def stop_server(self, server: ServerId) -> None:
        self._submit(self._servers.stop(server)).result()

    # Sending

    def begin(self, request: Request, **changes: Any) -> Future[Visit]:
        return self._submit(self._client.send(replace(request, **changes)))

    def send(self, request: Request, **changes: Any) -> Visit:
        """Follow redirects to regions, and return the last visit."""
        return self.begin(request, **changes).result()

    def send_once(self, request: Request, **changes: Any) -> Visit:
        """Follow no redirect."""
        return self.send_in_session(replace(request, **changes))[0]

    def send_in_session(self, *requests: Request) -> list[Visit]:
        return self._submit(self._client.send_in_session(*requests)).result()

    @contextlib.contextmanager
    def holding(self, request: Request) -> Iterator[Held]:
        """Keep a request open at its server. It has ended after the block."""
        mark = f"held-{len(self._servers.arrivals)}"
        visit = self.begin(request, action="wait", fields={**request.fields, "x-held": mark})

        def arrivals() -> list[Arrival]:
            lists = list(self._servers.arrivals.values())
            marked = (one for found in lists for one in found if one.fields.get("x-held") == mark)
            return [one for one in marked if one.server.pool != "mirror"]

        self.wait(lambda: bool(arrivals()) or visit.done(), f"{request.name} reaches a server")
        assert arrivals(), f"{visit.result()} has reached no server"
        try:
            yield Held(arrivals()[0], visit)
        finally:
            self._servers.released.add(arrivals()[0].query["id"])
        visit.result()

    @staticmethod
    def wait(condition: Callable[[], bool], what: str) -> None:
        until(condition, WAIT_S, what)

    def collect[T](self, look: Callable[[int], T], count: int) -> set[T]:
        """Call `look` with 0, 1, 2, … until it has given `count` different results."""
        numbers = itertools.count()
        found = set()

        def has_enough() -> bool:
            found.update(look(next(numbers)) for _ in range(4))
            return len(found) >= count

        self.wait(has_enough, f"{count} different results")
        return found

    # What was seen

    @property
    def checks(self) -> list[Arrival]:
        """The checks of services that have reached a server."""
        return self._servers.arrivals["check"]

    def ends(self, *names: str) -> list[Visit]:
        """Return the visits with these names, or all, except those that were redirected to a region."""
        return [
            visit
            for visit in self.visits
            if (not names or visit.request.name in names)
            and visit.request.listener != "tcp"
            and not visit.redirected_to
        ]

    def served(self, *names: str) -> list[Visit]:
        """Like `ends`, but only those that a server has answered."""
        return [visit for visit in self.ends(*names) if visit.server]

    def arrivals(self) -> Iterator[tuple[Visit, Arrival]]:
        return ((visit, arrival) for visit in self.ends() for arrival in visit.arrivals)

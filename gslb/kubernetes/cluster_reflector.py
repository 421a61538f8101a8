"""Follows one kind of objects in all namespaces, and isolates the namespaces that flood.

Listing 100,000 objects takes a minute, during which a reflector applies no change. A namespace that
exceeds its limit must be listed again and again, to find the objects that fit by now. So it gets a
reflector of its own, until the next list of all namespaces. So does a namespace with an object that
the API server can list, but can't send in a watch, because its `managedFields` are nested too deeply,
and one whose changes take too much CPU time.
"""

import asyncio
from collections.abc import Callable, Iterator

from gslb.common.tasks import keep_running
from gslb.kubernetes.client import KubernetesClient
from gslb.kubernetes.objects import KubernetesObject, ObjectKind
from gslb.kubernetes.reflector import Reflector

ISOLATED_MAX = 16  # namespaces; each one needs a connection


class ClusterReflector[T: KubernetesObject]:
    """Iterates over the last known objects of one kind. `run` keeps them current."""

    def __init__(
        self, client: KubernetesClient, kind: ObjectKind[T], on_change: Callable[[], None]
    ) -> None:
        self.kind = kind
        self._on_change = on_change
        self._shared = Reflector(client, kind, self._changed, isolate=self._isolate)
        self._isolated: dict[str, Reflector[T]] = {}  # by namespace
        self._tasks: list[asyncio.Task[None]] = []

    def __iter__(self) -> Iterator[T]:
        for reflector in (self._shared, *self._isolated.values()):
            yield from reflector.objects

    @property
    def problem(self) -> str:
        """Why the objects may be outdated, or "". Nobody waits for an isolated namespace."""
        return self._shared.problem

    @property
    def missing_lists(self) -> int:
        """How many lists in a row have found an optional kind missing."""
        return self._shared.missing_lists

    @property
    def absence(self) -> str:
        """Why the kind counts as missing, or ""."""
        return self._shared.absence

    def isolated_problems(self) -> dict[str, str]:
        """Return why the objects of isolated namespaces may be outdated, by namespace."""
        return {name: each.problem for name, each in self._isolated.items() if each.problem}

    @property
    def truncated(self) -> set[str]:
        """The namespaces of which objects are missing."""
        return self._shared.objects.truncated.union(
            *(reflector.objects.truncated for reflector in self._isolated.values())
        )

    async def run(self) -> None:
        """Follow the objects until cancelled."""
        try:
            await self._shared.run()
        finally:
            self._stop_isolated()

    def _changed(self) -> None:
        shared = self._shared
        if not shared.excluded:  # its new list has their objects
            self._isolated.clear()
        # After a failure, their lists would only slow down the one that everybody waits for.
        if shared.problem or not shared.excluded:
            self._stop_isolated()
        if not shared.problem:
            for namespace in sorted(shared.objects.truncated):
                self._isolate(namespace)
        self._on_change()

    def _isolate(self, namespace: str) -> None:
        if len(self._isolated) >= ISOLATED_MAX:
            return
        reflector = self._isolated[namespace] = self._shared.split_off(namespace)
        title = f"the watch of {self.kind.plural} in {namespace}"
        self._tasks.append(keep_running(title, reflector.run))

    def _stop_isolated(self) -> None:
        while self._tasks:
            self._tasks.pop().cancel()

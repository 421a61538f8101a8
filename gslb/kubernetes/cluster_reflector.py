"""Follows one kind of objects in all namespaces, and isolates the namespaces that flood.

Listing 100,000 objects takes a minute, during which a reflector applies no change. A namespace that
exceeds its limit must be listed again and again, to find the objects that fit by now. So it gets a
reflector of its own, and the lists and watches for all others leave it out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Generic

from gslb.common.tasks import keep_running
from gslb.kubernetes.client import KubernetesClient
from gslb.kubernetes.objects import ObjectKind, T
from gslb.kubernetes.reflector import Reflector

ISOLATED_MAX = 16  # namespaces; each one needs a connection until the watcher is restarted


class ClusterReflector(Generic[T]):
    """Iterates over the last known objects of one kind. `run` keeps them current."""

    def __init__(
        self, client: KubernetesClient, kind: ObjectKind[T], on_change: Callable[[], None]
    ) -> None:
        self.kind = kind
        self._on_change = on_change
        self._shared = Reflector(client, kind, self._changed)
        self._isolated: dict[Reflector[T], asyncio.Task[None]] = {}

    def __iter__(self) -> Iterator[T]:
        for reflector in (self._shared, *self._isolated):
            yield from reflector.objects

    @property
    def problem(self) -> str:
        """Why the objects may be outdated, or "". Nobody waits for an isolated namespace."""
        return self._shared.problem

    @property
    def truncated(self) -> set[str]:
        """The namespaces of which objects are missing."""
        return self._shared.objects.truncated.union(
            *(reflector.objects.truncated for reflector in self._isolated)
        )

    async def run(self) -> None:
        """Follow the objects until cancelled. Then call `close`."""
        await self._shared.run()

    async def close(self) -> None:
        for task in self._isolated.values():
            task.cancel()
        await asyncio.gather(*self._isolated.values(), return_exceptions=True)

    def _changed(self) -> None:
        room = ISOLATED_MAX - len(self._isolated)
        for namespace in sorted(self._shared.objects.truncated)[:room]:
            reflector = self._shared.split_off(namespace)
            title = f"the watch of {self.kind.plural} in {namespace}"
            self._isolated[reflector] = keep_running(title, reflector.run)
        self._on_change()

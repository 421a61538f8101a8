"""Keeps a local copy of the objects of one kind, by listing and then watching them.

A list replaces the copy only when it is complete. Every failure leads to a new list: the server may
have been restored from a backup, and would then never send the events after the last known version.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus

from gslb.common.json_documents import JsonObject
from gslb.common.logs import is_repeat
from gslb.errors import KubernetesError
from gslb.kubernetes.client import WATCH_S, ApiServerError, KubernetesClient
from gslb.kubernetes.object_table import ObjectTable
from gslb.kubernetes.objects import KubernetesObject, ObjectKind

RETRY_MIN_S = 0.5
RETRY_MAX_S = 8.0
RELIST_S = 60.0  # between two lists that only look for objects beyond a namespace's limit
# A server that is starting may not know its custom resources and roles yet. A kind that had objects
# counts as missing only after so many lists in a row have failed, which takes about a minute.
MISSING_LISTS = 10
# A server that can't encode an event ends the watch without an error, at every attempt. One that
# shuts down does so only once.
STALLED_WATCHES = 2
# The changes of one namespace may take this much CPU time in one watch, before others would lag.
NAMESPACE_CPU_MAX_S = WATCH_S / 5
NOT_LISTED = "the list of objects is not complete yet"

log = logging.getLogger("gslb.kubernetes")


class Reflector[T: KubernetesObject]:
    """Follows the objects of one kind, in one namespace or in all.

    Args:
        isolate: Is called with a namespace that stalls or overloads the watch, and may `split_off` it.

    Attributes:
        objects: The last known objects.
        problem: Why they may be outdated; "" if they are current.
        missing_lists: How many lists in a row have found an optional kind missing.
        absence: Why the kind counts as missing, or "".
        excluded: The namespaces that it doesn't follow until its next list: see `split_off`.
    """

    def __init__(
        self,
        client: KubernetesClient,
        kind: ObjectKind[T],
        on_change: Callable[[], None],
        namespace: str = "",
        selector: str = "",
        isolate: Callable[[str], None] | None = None,
    ) -> None:
        self._client = client
        self.kind = kind
        self._on_change = on_change
        self._path = kind.path(namespace)
        self._selector = selector
        self._isolate = isolate
        self._version = ""  # from which the next watch begins; "" if a list is needed
        self._retry_s = RETRY_MIN_S
        self.missing_lists = 0
        self.absence = ""
        self._is_split_off = False
        self.objects: ObjectTable[T] = ObjectTable(kind.size_max)
        self.problem = NOT_LISTED
        self.excluded: set[str] = set()

    async def run(self) -> None:
        """Keep `objects` and `problem` current until cancelled."""
        while True:
            try:
                if not self._version:
                    await self.list()
                await self._watch()
            except KubernetesError as error:
                self._record_failure(error)
                asked_s = error.retry_after_s if isinstance(error, ApiServerError) else 0.0
                await asyncio.sleep(max(self._retry_s, asked_s))
                self._retry_s = min(2 * self._retry_s, RETRY_MAX_S)
            finally:
                self._version = ""

    def split_off(self, namespace: str) -> Reflector[T]:
        """Stop following a namespace, and return a reflector that continues with it."""
        other = Reflector(self._client, self.kind, self._on_change, namespace, self._selector)
        other.objects = self.objects.split_off(namespace)
        other.problem = ""
        other._version = self._version
        other._is_split_off = True
        self.excluded.add(namespace)
        return other

    async def list(self) -> None:
        """Replace all objects. Raises KubernetesError."""
        objects: ObjectTable[T] = ObjectTable(self.kind.size_max)

        def add(document: JsonObject) -> None:
            if self.problem:  # the last error is over, but a list may take a minute
                self._set_problem(NOT_LISTED)
            if (item := self._convert(document)) is not None:
                objects.add_listed(item)

        # It excludes no namespace: the server would be silent while it skips 100,000 objects.
        self._version = await self._client.list(self._path, {"labelSelector": self._selector}, add)
        objects.end_list()
        self.objects = objects
        self.excluded = set()
        self.problem = self.absence = ""
        self.missing_lists = 0
        self._on_change()

    async def _watch(self) -> None:
        """Apply changes until a new list is needed."""
        relist_at = time.monotonic() + RELIST_S
        stalled_watches = 0
        while not self.objects.needs_list or time.monotonic() < relist_at:
            started_at = time.monotonic()
            fields = (f"metadata.namespace!={namespace}" for namespace in sorted(self.excluded))
            selectors = {"labelSelector": self._selector, "fieldSelector": ",".join(fields)}
            version, cpu_s = await self._client.watch(
                self._path, selectors, self._version, self._apply, is_paced=self._is_split_off
            )
            has_stalled = version == self._version and time.monotonic() < started_at + WATCH_S / 2
            self._version = version
            self._retry_s = RETRY_MIN_S
            self._exclude_busy(cpu_s)

            stalled_watches = stalled_watches + 1 if has_stalled else 0
            if stalled_watches < STALLED_WATCHES:
                await asyncio.sleep(started_at + RETRY_MIN_S - time.monotonic())
            elif await self._exclude_next_change(selectors):
                stalled_watches = 0
            else:
                self._log_stall()
                return

    def _exclude_busy(self, cpu_s: Mapping[str, float]) -> None:
        """Try to isolate the namespaces whose changes delay those of the others."""
        for namespace, used_s in cpu_s.items():
            if used_s < NAMESPACE_CPU_MAX_S or namespace in self.excluded or self._isolate is None:
                continue
            self._isolate(namespace)
            if not is_repeat("busy", self.kind.plural, namespace):
                log.warning(
                    "changes of %s in the namespace %s exceed the limit of %g s of CPU time in %d s",
                    self.kind.plural,
                    namespace,
                    NAMESPACE_CPU_MAX_S,
                    WATCH_S,
                    extra={"is_isolated": namespace in self.excluded},
                )

    async def _exclude_next_change(self, selectors: Mapping[str, str]) -> bool:
        """Try to isolate the namespace that stalls the watch, and return whether that worked."""
        if self._isolate is None:
            return False
        namespace = await self._client.next_namespace(self._path, selectors, self._version)
        if not namespace or namespace in self.excluded:
            return False
        self._isolate(namespace)
        return namespace in self.excluded

    def _log_stall(self) -> None:
        if not is_repeat("stalled", self._path):
            log.warning(
                "the API server ends each watch of %s at once; listing the objects instead",
                self._path,
                extra={"remedy": "look for `unable to encode watch object` in its log"},
            )

    def _apply(self, event: str, document: JsonObject) -> None:
        metadata = document["metadata"]
        if metadata["namespace"] in self.excluded:  # since this watch has begun
            return
        item = None if event == "DELETED" else self._convert(document)
        if item is None:
            has_changed = self.objects.remove(metadata["namespace"], metadata["name"])
        else:
            has_changed = self.objects.put(item)
        if has_changed:
            self._on_change()

    def _convert(self, document: JsonObject) -> T | None:
        """Return what counts of an object. A malformed one must not hide all others."""
        try:
            return self.kind.convert(document)
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            metadata = document["metadata"]
            if not is_repeat("malformed", self.kind.plural, metadata["namespace"]):
                name = f"{self.kind.plural} {metadata['namespace']}/{metadata['name']}"
                log.warning("%s is malformed, and is ignored", name, extra={"reason": repr(error)})
            return None

    def _record_failure(self, error: KubernetesError) -> None:
        problem = str(error)
        is_missing = self.kind.is_optional and error.status == HTTPStatus.NOT_FOUND
        is_missing |= self.kind.may_be_forbidden and error.status == HTTPStatus.FORBIDDEN
        self.missing_lists = self.missing_lists + 1 if is_missing else 0
        has_objects = any(self.objects) or bool(self.excluded)
        if is_missing and (self.missing_lists >= MISSING_LISTS or not has_objects):
            self.objects = ObjectTable(self.kind.size_max)
            self.excluded = set()
            self.absence, problem = problem, ""
        self._set_problem(problem)

    def _set_problem(self, problem: str) -> None:
        if problem != self.problem:
            self.problem = problem
            self._on_change()

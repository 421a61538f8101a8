"""Holds the objects of one kind, with a limit for each namespace.

A namespace that exceeds its limit keeps its oldest objects. So a runaway script neither exhausts
the memory, nor displaces what has worked before.
"""

from collections import Counter
from collections.abc import Iterator

from gslb.kubernetes.objects import KubernetesObject


class ObjectTable[T: KubernetesObject]:
    """The objects of one kind. Fill it with `add_listed` and `end_list`, then apply the changes.

    Args:
        size_max: The limit for the total `size` of the objects in one namespace.

    Attributes:
        truncated: The namespaces of which objects are missing.
    """

    def __init__(self, size_max: int) -> None:
        self._size_max = size_max
        self._namespaces: dict[str, dict[str, T]] = {}
        self._sizes: Counter[str] = Counter()
        self.truncated: set[str] = set()
        self._with_room: set[str] = set()

    @property
    def needs_list(self) -> bool:
        """Whether missing objects may fit by now."""
        return bool(self._with_room)

    def __iter__(self) -> Iterator[T]:
        for objects in self._namespaces.values():
            yield from objects.values()

    def add_listed(self, item: T) -> None:
        """Add an object of a list, which is not in the order of age."""
        self._store(item)
        if self._sizes[item.namespace] > 1.25 * self._size_max:  # the margin makes sorting rare
            self._trim(item.namespace)

    def end_list(self) -> None:
        for namespace in list(self._namespaces):
            self._trim(namespace)

    def put(self, item: T) -> bool:
        """Add or replace an object if it fits, and return whether the table has changed."""
        old = self._namespaces.get(item.namespace, {}).get(item.name)
        if item == old:
            return False
        growth = item.size - (old.size if old else 0)
        fits = self._sizes[item.namespace] + growth <= self._size_max
        was_truncated = item.namespace in self.truncated
        if old and (not fits or (growth < 0 and was_truncated)):
            self._with_room.add(item.namespace)
        if not fits:
            self.truncated.add(item.namespace)
            return not was_truncated
        self._store(item)
        return True

    def remove(self, namespace: str, name: str) -> bool:
        """Remove an object, and return whether the table has changed."""
        if namespace in self.truncated:
            self._with_room.add(namespace)
        return self._discard(namespace, name)

    def split_off(self, namespace: str) -> ObjectTable[T]:
        """Move the objects of a namespace into a new table."""
        table: ObjectTable[T] = ObjectTable(self._size_max)
        table._namespaces[namespace] = self._namespaces.pop(namespace, {})
        table._sizes[namespace] = self._sizes.pop(namespace, 0)
        table.truncated = self.truncated & {namespace}
        self.truncated.discard(namespace)
        table._with_room = self._with_room & {namespace}
        self._with_room.discard(namespace)
        return table

    def _store(self, item: T) -> None:
        self._discard(item.namespace, item.name)
        self._namespaces.setdefault(item.namespace, {})[item.name] = item
        self._sizes[item.namespace] += item.size

    def _discard(self, namespace: str, name: str) -> bool:
        objects = self._namespaces.get(namespace, {})
        if name not in objects:
            return False
        self._sizes[namespace] -= objects.pop(name).size
        if not objects:
            del self._namespaces[namespace], self._sizes[namespace]
        return True

    def _trim(self, namespace: str) -> None:
        objects = self._namespaces[namespace].values()
        oldest_first = sorted(objects, key=lambda item: (item.created, item.name))
        while self._sizes[namespace] > self._size_max:
            self._discard(namespace, oldest_first.pop().name)
            self.truncated.add(namespace)

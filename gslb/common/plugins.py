"""A registry of plug-ins, such as policies, algorithms, checks and stores.

Each module in the registry's package decorates its class with ``@REGISTRY.register("name")``. The
registry imports all of these modules on first use, so adding a plug-in changes no other file.
Apart from these imports, the registry does no I/O.
"""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Callable
from typing import Generic, TypeVar

from gslb.errors import UnknownName

T = TypeVar("T")


class Registry(Generic[T]):
    """Maps names to the classes of one kind of plug-in.

    Args:
        kind: The term for error messages, such as "policy".
        package: The dotted name of the package whose modules register classes.
        base: A class from which they must inherit, because callers rely on its defaults.
    """

    def __init__(self, kind: str, package: str, base: type = object) -> None:
        self.kind = kind
        self._package = package
        self._base = base
        self._classes: dict[str, type[T]] = {}
        self._aliases: dict[str, type[T]] = {}
        self._loaded = False

    def register(self, name: str, *aliases: str) -> Callable[[type[T]], type[T]]:
        """Return a decorator that registers a class, and sets its ``name`` attribute."""

        def add(cls: type[T]) -> type[T]:
            if self._base not in cls.__mro__:  # `issubclass` refuses protocols
                base = f"{self._base.__module__}.{self._base.__name__}"
                raise TypeError(f"the {self.kind} {name!r} must inherit from {base}")
            for key in (name, *aliases):
                if key in self._classes or key in self._aliases:
                    raise ValueError(f"two classes register the {self.kind} {key!r}")
            cls.name = name  # type: ignore[attr-defined]  # the protocols declare it
            self._classes[name] = cls
            self._aliases |= dict.fromkeys(aliases, cls)
            return cls

        return add

    def known(self) -> dict[str, type[T]]:
        """Return all classes by name, in alphabetical order and without aliases."""
        if not self._loaded:
            package = importlib.import_module(self._package)
            for module in sorted(item.name for item in pkgutil.iter_modules(package.__path__)):
                importlib.import_module(f"{self._package}.{module}")
            self._loaded = True
        return dict(sorted(self._classes.items()))

    def aliases_of(self, name: str) -> list[str]:
        """Return the other names of a registered class."""
        cls = self.get(name)
        return [alias for alias, other in self._aliases.items() if other is cls]

    def get(self, name: str) -> type[T]:
        """Return the class with this name or alias, or raise `UnknownName`.

        Case is ignored and hyphens count as underscores, as in ``LEAST_REQUEST`` or ``least-conn``.
        """
        classes = self.known()
        key = name.lower().replace("-", "_")
        cls = classes.get(key) or self._aliases.get(key)
        if cls is None:
            raise UnknownName(self.kind, name, classes, self._aliases)
        return cls

"""A registry of plug-ins, which are policies, algorithms or checks.

A built-in plug-in is a module in the registry's package, which decorates its class with
``@REGISTRY.register("name")``. The registry imports all of these modules on first use.

An external plug-in is an entry point of an installed package, and its name is ``PACKAGE.NAME``
(docs/howto/plugins.md). So it can't clash with that of another package, or with a built-in one of a
later version. And there is nothing to search for: a package that the configuration doesn't name is
never read, and can neither slow down nor break a command.

Workers and the prober don't ask the registry. They import a class when they unpickle its instance.
"""

import importlib
import inspect
import pickle
import pkgutil
import re
import sys
from collections.abc import Callable, Iterable
from contextlib import redirect_stdout
from typing import Any
lazy from importlib import metadata  # slow to import, and rarely needed

from gslb.errors import PluginError, UnknownName

EXTERNAL_NAME = r"^[A-Za-z0-9][A-Za-z0-9_.-]*\.[A-Za-z0-9_-]+$"
GUIDE = "see docs/howto/plugins.md"


def is_external(name: str) -> bool:
    """Return whether the plug-in with this name comes from another package."""
    return "." in name


def require_methods(instance: object, methods: Iterable[Callable[..., object]]) -> None:
    """Raise `TypeError` if one of a protocol's `methods` is missing, only inherited, or async."""
    for method in methods:
        own = getattr(type(instance), method.__name__, method)
        if own is method:
            raise TypeError(f"{type(instance).__name__} doesn't define {method.__qualname__}")
        if inspect.iscoroutinefunction(own):
            raise TypeError(f"{own.__qualname__} must not be async")


class Registry[T]:
    """Maps names to the classes of one kind of plug-in.

    Args:
        kind: The term for error messages, such as "policy". Entry points are in ``gslb.KIND``.
        package: The dotted name of the package whose modules register classes.
        base: A class from which they must inherit, because callers rely on its defaults.
        verify: Raises an exception if an instance of an external class lacks the interface.

    Attributes:
        versions: The version of each package from which a class has been loaded.
    """

    def __init__(
        self,
        kind: str,
        package: str,
        base: type = object,
        verify: Callable[[T], None] = lambda _: None,
    ) -> None:
        self.kind = kind
        self.versions: dict[str, str] = {}
        self._group = f"gslb.{kind}"
        self._verify = verify
        self._package = package
        self._base = base
        self._classes: dict[str, type[T]] = {}
        self._aliases: dict[str, type[T]] = {}
        self._external: dict[str, type[T]] = {}
        self._loaded = False

    def register(self, name: str, *aliases: str) -> Callable[[type[T]], type[T]]:
        """Return a decorator that registers a class, and sets its ``name`` attribute."""

        def add(cls: type[T]) -> type[T]:
            self._require_base(name, cls)
            for key in (name, *aliases):
                if key in self._classes or key in self._aliases:
                    raise ValueError(f"two classes register the {self.kind} {key!r}")
            cls.name = name  # type: ignore[attr-defined]  # the protocols declare it
            self._classes[name] = cls
            self._aliases |= dict.fromkeys(aliases, cls)
            return cls

        return add

    def known(self) -> dict[str, type[T]]:
        """Return the built-in classes by name, in alphabetical order and without aliases."""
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
        """Return the class with this name or alias, or raise `UnknownName` or `PluginError`.

        In a built-in name, case is ignored and hyphens count as underscores, as in ``least-conn``.
        """
        if re.fullmatch(EXTERNAL_NAME, name):
            # Only a success is kept, so that a reload finds a package that was installed since.
            if name not in self._external:
                self._external[name] = self._load_external(name)
            return self._external[name]

        classes = self.known()
        key = name.lower().replace("-", "_")
        cls = classes.get(key) or self._aliases.get(key)
        if cls is None:
            raise UnknownName(self.kind, name, classes, self._aliases)
        return cls

    def verify(self, plugin: Any, reserved: Iterable[str] = ()) -> None:
        """Raise an exception if workers couldn't use this instance of an external class.

        `reserved` are the keys beside its options in the configuration, which it would never get.
        """
        for key in reserved:
            if key in plugin.__dataclass_fields__:
                raise TypeError(f"its option {key!r} has the name of a built-in key")
        self._verify(plugin)
        pickle.loads(pickle.dumps(plugin))  # noqa: S301 - our own bytes

    def broken(self, name: str, cause: BaseException) -> PluginError:
        """Return the error for an external plug-in that has raised `cause`."""
        package, _, entry = name.rpartition(".")
        reason = " ".join(f"{type(cause).__name__}: {cause}".split())
        return PluginError(
            f"the entry point {entry!r} in {self._group} of the package {package} is broken: {reason}",
            f"install a corrected package, and run `gslb restart`: {GUIDE}",
        )

    def _load_external(self, name: str) -> type[T]:
        package, _, entry = name.rpartition(".")
        try:
            distribution = metadata.distribution(package)
        except metadata.PackageNotFoundError:
            raise PluginError(
                f"the {self.kind} {name!r} needs the package {package}, which is not in {sys.prefix}",
                f"install it on every host, and where you run gslb: {GUIDE}",
            ) from None

        try:
            entries = distribution.entry_points.select(group=self._group)
            if entry in entries.names:
                self.versions[package] = distribution.version
                with redirect_stdout(sys.stderr):  # a `print` must not spoil the output of --json
                    return self._checked_class(name, entries[entry].load())
        except (Exception, SystemExit) as error:
            raise self.broken(name, error) from error
        raise PluginError(
            f"the package {package} has no entry point {entry!r} in {self._group}",
            f"it has: {', '.join(sorted(entries.names))}"
            if entries
            else f"declare it, and make the installed files readable for all users: {GUIDE}",
        )

    def _checked_class(self, name: str, cls: Any) -> type[T]:
        dataclass = getattr(cls, "__dataclass_params__", None)
        if not (isinstance(cls, type) and dataclass and dataclass.frozen):
            raise TypeError("it must be a frozen dataclass")
        self._require_base(name, cls)
        # If the registry set the name, a worker that imports the class by itself wouldn't have it.
        if (own := getattr(cls, "name", None)) != name:
            raise TypeError(
                f"its class must have `name = {name!r}`, as the configuration says, but has {own!r}"
            )
        return cls

    def _require_base(self, name: str, cls: type) -> None:
        if self._base not in cls.__mro__:  # `issubclass` refuses protocols
            base = f"{self._base.__module__}.{self._base.__name__}"
            raise TypeError(f"the {self.kind} {name!r} must inherit from {base}")

"""Makes frozen dataclasses cheaper to create. They would take a fifteenth of the simulator's time.

They keep their hashes, but no longer refuse assignments. mypy and all other tests still do.
"""

import dataclasses
from collections.abc import Callable
from functools import cache
from typing import Any

_standard_replace = dataclasses.replace


def install() -> None:
    """Change the classes that are defined from now on."""
    dataclasses._frozen_set_del_attr = lambda *_: None
    dataclasses._field_assign = lambda _frozen, name, value, owner: f"  {owner}.{name}={value}"
    dataclasses.replace = _replace
    dataclasses._dataclass_getstate = _get_state
    dataclasses._dataclass_setstate = _set_state


def _get_state(instance: Any) -> list[Any]:
    return [getattr(instance, name) for name in _names_of(type(instance))]


def _set_state(instance: Any, state: list[Any]) -> None:
    for name, value in zip(_names_of(type(instance)), state, strict=True):
        setattr(instance, name, value)


@cache
def _names_of(cls: type) -> tuple[str, ...]:
    return tuple(field.name for field in dataclasses.fields(cls))


def _replace(instance: Any, /, **changes: Any) -> Any:
    names, copy = _copier_of(type(instance))
    if copy is None or not names.issuperset(changes):
        return _standard_replace(instance, **changes)
    new = copy(instance)
    for name, value in changes.items():
        setattr(new, name, value)
    return new


@cache
def _copier_of(cls: type) -> tuple[frozenset[str], Callable[[Any], Any] | None]:
    """Return the fields, and a function that copies them if `__init__` does nothing else."""
    names = _names_of(cls)
    code = getattr(cls.__init__, "__code__", None)
    is_plain = code is not None and code.co_filename == "<string>" and code.co_names == names
    if not is_plain or cls.__setattr__ is not object.__setattr__:
        return frozenset(), None
    lines = ["def copy(old):", "new = create(cls)", *(f"new.{one} = old.{one}" for one in names)]
    namespace = {"create": object.__new__, "cls": cls}
    exec("\n    ".join([*lines, "return new"]), namespace)  # noqa: S102 - as dataclasses does
    return frozenset(names), namespace["copy"]

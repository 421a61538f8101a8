"""Makes frozen dataclasses cheaper to create. They would take a fifteenth of the simulator's time.

They keep their hashes, but no longer refuse assignments. mypy and all other tests still do.
"""

import dataclasses
from collections.abc import Callable
from functools import cache
from operator import attrgetter
from typing import Any

_standard_replace = dataclasses.replace


def install() -> None:
    """Change the classes that are defined from now on."""
    dataclasses._frozen_set_del_attr = lambda *_: None
    dataclasses._field_assign = lambda _frozen, name, value, owner: f"  {owner}.{name}={value}"
    dataclasses.replace = _replace


def _replace(instance: Any, /, **changes: Any) -> Any:
    cls = type(instance)
    positions, read = _arguments_of(cls)
    if read is None or not changes.keys() <= positions.keys():
        return _standard_replace(instance, **changes)
    values = [*read(instance)]
    for name, value in changes.items():
        values[positions[name]] = value
    return cls(*values)


@cache
def _arguments_of(cls: type) -> tuple[dict[str, int], Callable[[Any], tuple[Any, ...]] | None]:
    """Return each field's position and a reader for all, if they are just the arguments of `cls`."""
    names = tuple(field.name for field in dataclasses.fields(cls))
    code = getattr(cls.__init__, "__code__", None)
    if len(names) < 2 or code is None or code.co_varnames[1 : code.co_argcount] != names:
        return {}, None
    return {name: position for position, name in enumerate(names)}, attrgetter(*names)

"""How a setting is defined: its values, what it writes into the files, and what it promises."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from tests.lab.combinations.draft import Draft

if TYPE_CHECKING:
    from tests.lab.combinations.trial import Trial

UNSET = "no"  # a setting with this value writes nothing, and promises nothing

Row = Mapping[str, str]  # a value for each setting
# What was looked at, what was seen there, and what should have been seen.
Claims = Iterator[tuple[object, object, object]]
Configure = Callable[[Draft, str], None]


@dataclass
class Setting:
    """The first of its `values` is the default. `is_fixed`: nodes start with it, and the reload leaves it alone."""

    name: str
    values: tuple[str, ...]
    configure: Configure
    is_fixed: bool
    promises: list[Callable[[Trial, str], Claims]] = field(default_factory=list)

    def promise[Promise: Callable[[Trial, str], Claims]](self, promise: Promise) -> Promise:
        """Add what the setting does, whatever the others are. A promise that yields no claim has failed."""
        self.promises.append(promise)
        return promise


def setting(*values: str, is_fixed: bool = False) -> Callable[[Configure], Setting]:
    """Turn the function that writes a setting into a Setting of its name. By default, it is a switch."""
    return lambda configure: Setting(
        configure.__name__, values or (UNSET, "yes"), configure, is_fixed
    )

"""Finds the names in an export that may lack their last dot.

In a master file, `MX 1 mx.example.net` means mx.example.net.example.org. Some providers write just
that for mx.example.net, and nothing in the file says which is meant. So the user has to choose.
"""

from collections.abc import Collection
from typing import Literal, NamedTuple

from gslb.config.files.zone_names import could_be_absolute, inside
from gslb.edge.dns.wire import DNAME, NS, name_text
from gslb.edge.dns.zone_image import ZoneImage
from gslb.errors import ConfigError, ConfigProblem

LISTED_MAX = 20

Reading = Literal["absolute", "relative"]


class _Name(NamedTuple):
    """A name as it is written, in lower case, and the origin at its line."""

    text: str
    origin: str


class DotlessNames:
    """The names of one export that have two readings.

    A name that ends in the zone's own name always has two. Any other target has only one if the zone
    has that name, which is known only after all files are read. So pass each name to `read`, and
    then call `settle`. If that says so, pass all names to `read` again.

    Args:
        zone: The name of the zone.
        reading: The user's choice for all these names, if any.
    """

    def __init__(self, zone: str, reading: Reading | None) -> None:
        self._zone = zone
        self._reading = reading
        self._lines: dict[_Name, int] = {}  # the first line of each name
        self._absolute: Collection[_Name] = ()

    def read(self, text: str, origin: str, line: int, *, is_owner: bool = False) -> str:
        """Return a name as the master file should have it. `origin` has no last dot."""
        name = _Name(text.strip('"').lower(), origin)
        repeats_zone = inside(name.text, self._zone)
        if not origin or not (repeats_zone or (not is_owner and could_be_absolute(name.text))):
            return text
        if self._reading == "absolute" and (repeats_zone or name in self._absolute):
            return text.strip('"') + "."
        self._lines.setdefault(name, line)
        return text

    def settle(self, image: ZoneImage, file: str) -> bool:
        """Return whether more names are absolute, given the zone as it was read so far.

        Raises:
            ConfigError: Some names have two readings, and the user has chosen none.
        """
        if not self._lines or self._reading == "relative":
            return False
        types = {name_text(name).lower(): kinds for name, kinds in image.types()}
        lines = {
            name: line
            for name, line in self._lines.items()
            if inside(name.text, self._zone) or not _is_defined(name, types)
        }
        if lines and self._reading is None:
            raise ConfigError(_problems(lines, file))
        self._absolute = lines.keys()
        return bool(lines)


def _is_defined(name: _Name, types: dict[str, frozenset[int]]) -> bool:
    """Whether the relative reading has records, or is below a delegation, a DNAME or a wildcard.

    A wildcard directly below the origin doesn't count, since it matches all names.
    """
    if f"{name.text}.{name.origin}" in types:
        return True
    rest = name.text
    while rest := rest.partition(".")[2]:
        parent = f"{rest}.{name.origin}"
        if f"*.{parent}" in types or not {NS, DNAME}.isdisjoint(types.get(parent, ())):
            return True
    return False


def _problems(lines: dict[_Name, int], file: str) -> list[ConfigProblem]:
    problems = [
        ConfigProblem(
            file, line, "", f"{text} has no last dot, so it may be {text}. or {text}.{origin}."
        )
        for (text, origin), line in sorted(lines.items(), key=lambda item: item[1])[:LISTED_MAX]
    ]
    message = "nothing was written, since these names have two readings"
    if len(lines) > LISTED_MAX:
        message += f" ({len(lines):,} in total)"
    remedy = (
        "add `--dotless absolute` for the first, as some providers' exports mean it, or "
        "`--dotless relative` for the second, as BIND reads it; or write each name in full, with "
        "its last dot"
    )
    return [*problems, ConfigProblem(file, 0, "", message, remedy)]

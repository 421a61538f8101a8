"""The mappings and lists of a YAML file, which know their lines."""

from pathlib import PurePath
from typing import Any


class ForeignLine(int):
    """The line of a value that was merged into the tree of another file.

    In a message, it reads like "12 of gslb.yaml".
    """

    file: str

    @classmethod
    def of(cls, file: str, number: int) -> ForeignLine:
        line = cls(number)
        line.file = file
        return line

    def __str__(self) -> str:
        return f"{int(self)} of {PurePath(self.file).name}"


class YamlMapping(dict[str, Any]):
    """A mapping that knows its line and the line of each key."""

    __slots__ = ("line", "lines")

    def __init__(self, line: int) -> None:
        super().__init__()
        self.line = line
        self.lines: dict[str, int] = {}

    def put(self, key: str, value: Any, line: int) -> None:
        self[key] = value
        self.lines[key] = line

    def remove_at(self, part: str | int) -> None:
        del self[str(part)], self.lines[str(part)]


class YamlSequence(list[Any]):
    """A sequence that knows the line of each item."""

    __slots__ = ("lines",)

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[int] = []

    def remove_at(self, part: str | int) -> None:
        del self[int(part)], self.lines[int(part)]


def copied_from(file: str, value: Any) -> Any:
    """Return a copy of a value of this file, for the tree of another one."""
    if isinstance(value, YamlMapping):
        mapping = YamlMapping(ForeignLine.of(file, value.line))
        for key, item in value.items():
            mapping.put(key, copied_from(file, item), ForeignLine.of(file, value.lines[key]))
        return mapping
    if isinstance(value, YamlSequence):
        sequence = YamlSequence()
        sequence += (copied_from(file, item) for item in value)
        sequence.lines = [ForeignLine.of(file, line) for line in value.lines]
        return sequence
    return value

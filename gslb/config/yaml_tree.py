"""The mappings and lists of a YAML file, which know their lines."""

from typing import Any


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

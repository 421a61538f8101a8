"""Adds entries to a YAML text, and removes them. All other characters stay as the user wrote them.

ruamel.yaml's round trip would keep the comments, but change the indentation and the line breaks.
"""

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from ruamel.yaml.nodes import CollectionNode, MappingNode, Node

from gslb.config.files.yaml_reader import new_pure_parser
from gslb.errors import GslbError
from gslb.tools.yaml_values import flow

_COMMA = re.compile(r"(?P<before>(?:\s|#[^\n]*+)*+), *")


class _Entry(NamedTuple):
    """An entry of a mapping or a list. In a list, both nodes are the item."""

    key: Node
    value: Node

    @property
    def name(self) -> str:
        return str(self.key.value)


class YamlText:
    """The text of a valid YAML file. A path lists the keys that lead to a mapping or a list.

    A single value counts as a list of it.
    """

    def __init__(self, file: str, text: str) -> None:
        self._file = file
        self.text = text if text.endswith("\n") else f"{text}\n"
        self._root: Node | None = None  # of the current text, once it has been parsed

    def names(self, *path: str) -> list[str]:
        """Return the keys of a mapping, or the items of a list; none if it is missing."""
        return [entry.name for entry in _entries(self._find(path))]

    def append(self, path: Sequence[str], entry: str) -> None:
        """Add ``key: value`` to a mapping, or an item to a list. Raises `GslbError`."""
        node = self._find(path)
        if node is None:
            raise GslbError(f"{self._file} has no `{'.'.join(path)}`, to which {entry} belongs")
        entries = _entries(node)
        if not isinstance(node, CollectionNode):
            items = f"[{flow(node.value)}, {entry}]"
            self._replace(node.start_mark.index, node.end_mark.index, items)
        elif not entries:
            end = node.end_mark.index - 1
            self._replace(end, end, entry)
        elif node.flow_style:
            _, end = self._flow_span(entries[-1])
            self._replace(end, end, f", {entry}")
        else:
            start, end = self._block_span(entries[-1])
            indentation = self.text[start : entries[-1].key.start_mark.index]  # with a list's dash
            self._replace(end, end, f"{indentation}{entry}\n")

    def put(self, path: Sequence[str], key: str, value: str) -> None:
        """Set an entry of a mapping, which becomes its last one. A missing mapping is added."""
        if path and self._find(path) is None:
            self.put(path[:-1], path[-1], f"{{{flow(key)}: {value}}}")
            return
        is_replaced = key in self.names(*path)
        self.append(path, f"{flow(key)}: {value}")
        if is_replaced:
            self.remove(path, key.__eq__)

    def remove(self, path: Sequence[str], matches: Callable[[str], bool]) -> None:
        """Remove the first entry whose key or item matches, if there is one."""
        node = self._find(path)
        entries = _entries(node)
        entry = next((entry for entry in entries if matches(entry.name)), None)
        if node is None or entry is None:
            return
        if not isinstance(node, CollectionNode):
            self.remove(path[:-1], path[-1].__eq__)
            return
        if not node.flow_style:
            self._replace(*self._block_span(entry), "")
            if len(entries) == 1:  # the key alone would mean null
                self.remove(path[:-1], lambda key: key == path[-1])
            return

        start, end = self._flow_span(entry)
        if comma := _COMMA.match(self.text, end):
            self._replace(start, comma.end(), comma["before"])
        elif self.text.endswith(", ", 0, start):
            self._replace(start - 2, end, "")
        else:
            self._replace(start, end, "")  # YAML allows a comma after the last entry

    def _find(self, path: Sequence[str]) -> Node | None:
        if self._root is None:
            self._root = new_pure_parser().compose(self.text)
        node: Node | None = self._root
        for key in path:
            node = next((entry.value for entry in _entries(node) if entry.name == key), None)
        return None if node is None or node.tag == "tag:yaml.org,2002:null" else node

    def _flow_span(self, entry: _Entry) -> tuple[int, int]:
        start = entry.key.start_mark
        if entry.value.start_mark.index < start.index:  # an alias has the position of its anchor
            raise GslbError(f"{self._file}:{start.line + 1}: write each entry on its own line")
        return start.index, entry.value.end_mark.index

    def _block_span(self, entry: _Entry) -> tuple[int, int]:
        """Return the start and the end of an entry's lines, without the comments that follow."""
        start = entry.key.start_mark.index - entry.key.start_mark.column
        first, *others = self.text[start:].splitlines(keepends=True)
        end = position = start + len(first)
        for line in others:
            position += len(line)
            content = line.strip()
            if not content or content.startswith("#"):
                continue
            depth = _indentation(line) - _indentation(first)
            # The dashes of a list may be in the column of its key.
            is_item = entry.key is not entry.value and content.startswith("- ")
            if depth < 0 or (depth == 0 and not is_item and content[0] not in "]}"):
                break
            end = position
        return start, end

    def _replace(self, start: int, end: int, text: str) -> None:
        self.text = self.text[:start] + text + self.text[end:]
        self._root = None


def _entries(node: Node | None) -> list[_Entry]:
    if isinstance(node, MappingNode):
        return [_Entry(key, value) for key, value in node.value]
    if isinstance(node, CollectionNode):
        return [_Entry(item, item) for item in node.value]
    return [] if node is None else [_Entry(node, node)]


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip(" "))

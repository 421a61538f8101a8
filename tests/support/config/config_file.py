"""Changes a configuration file by the paths of its settings, such as `balancer/pools/web/algorithm`.

A path selects an item of a list by its index (`listen/0`), its id (`servers/web-1`) or its values
(`records/name=mail,type=A`). The empty path is the whole file. A path that doesn't exist is an error.

Each change replaces the file atomically, so nodes may be running. Comments are lost and aliases are
expanded; the order of keys is kept.
"""

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import yaml
from ruamel.yaml.resolver import VersionedResolver

from gslb.config.files.yaml_reader import read


class _Dumper(yaml.CSafeDumper):
    """libyaml, which is ten times as fast as ruamel.yaml. It quotes as YAML 1.2 needs it: `1e3`, but not `off`."""

    yaml_implicit_resolvers = VersionedResolver().versioned_resolver


def parse(text: str) -> dict[str, Any]:
    """The settings in a YAML text, as gslb reads them."""
    document = read("the text", text.encode())
    assert not document.problems, document.problems
    return _plain(document.tree)


def _plain(value: Any) -> Any:
    """A copy made of dicts and lists, in which no object occurs twice and file paths are text."""
    return json.loads(json.dumps(value, default=os.fspath))


class ConfigFile:
    def __init__(self, path: Path) -> None:
        self.path = path

    def get(self, path: str = "") -> Any:
        return self._find(parse(self.path.read_text()), path)

    def set(self, path: str, value: Any) -> None:
        """Replaces a value that exists."""
        parent, _, name = path.rpartition("/")
        with self._changing(parent) as container:
            container[self._key(container, name)] = value

    def add(self, path: str, value: Any) -> None:
        """Adds a key that doesn't exist yet, before the other keys of its mapping."""
        parent, _, name = path.rpartition("/")
        with self._changing(parent) as mapping:
            assert name not in mapping, f"{self.path.name} already has {path}"
            entries = {name: value} | mapping
            mapping.clear()
            mapping.update(entries)

    def update(self, path: str, /, **settings: Any) -> None:
        """Replaces or adds several keys of a mapping."""
        with self._changing(path) as mapping:
            mapping.update(settings)

    def set_spillover(self, value: str) -> None:
        """Set `spillover` of all services in gslb.yaml."""
        for service in self.get("services"):
            self.update(f"services/{service}", spillover=value)

    def prepend(self, path: str, item: Any) -> None:
        with self._changing(path) as items:
            items.insert(0, item)

    def append(self, path: str, item: Any) -> None:
        with self._changing(path) as items:
            items.append(item)

    def remove(self, path: str) -> Any:
        """Removes a key or an item, and returns its value."""
        parent, _, name = path.rpartition("/")
        with self._changing(parent) as container:
            return container.pop(self._key(container, name))

    def write(self, settings: dict[str, Any]) -> None:
        """Replaces or creates the whole file."""
        settings = _plain(settings)
        text = yaml.dump(settings, Dumper=_Dumper, sort_keys=False, allow_unicode=True)
        assert parse(text) == settings, "gslb would read other values"
        self._replace_file(text)

    def replace_text(self, old: str, new: str) -> None:
        """Replaces every occurrence of `old`. Only for tests of the text itself, such as of a comment."""
        text = self.path.read_text()
        assert old in text, f"{old!r} is not in {self.path.name}"
        self._replace_file(text.replace(old, new))

    @contextmanager
    def _changing(self, path: str) -> Iterator[Any]:
        settings = self.get()
        yield self._find(settings, path)
        self.write(settings)

    def _find(self, value: Any, path: str) -> Any:
        for name in path.split("/") if path else ():
            value = value[self._key(value, name)]
        return value

    def _key(self, container: Any, name: str) -> str | int:
        """The key or index that one part of a path selects."""
        keys: list[Any] = []
        if isinstance(container, dict):
            keys = [key for key in container if key == name]
        elif isinstance(container, list):
            keys = [at for at, item in enumerate(container) if _selects(name, at, item)]
        # Not a KeyError, which `until` takes for "not yet".
        assert len(keys) == 1, f"{self.path.name}: {len(keys)} matches for {name!r} in {container}"
        return keys[0]

    def _replace_file(self, text: str) -> None:
        scratch = self.path.with_name(f".{self.path.name}.new")  # gslb ignores hidden files
        scratch.write_text(text)
        scratch.replace(self.path)


def _selects(name: str, index: int, item: Any) -> bool:
    if name.isdigit():
        return int(name) == index
    wanted = [pair.split("=") for pair in name.split(",")] if "=" in name else [["id", name]]
    return isinstance(item, dict) and all(str(item.get(key)) == value for key, value in wanted)

"""What a version of gslb sends, stores and prints. See tests/recordings/README.md."""

import hashlib
import json
import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field, fields
from itertools import count
from pathlib import Path
from typing import Any, Self

RECORDINGS = Path(__file__).parents[1] / "recordings"
VERSIONS = sorted(path.name for path in RECORDINGS.glob("*") if path.is_dir())
CHECKSUMS = "SHA256SUMS"  # of all recorded files, in the format of `sha256sum`
LINE_MAX = 100  # of a file; longer lists and objects are split
ITEMS_MAX = 40  # a longer list is not a row, and only its first items are kept

_FIELD_NAME = re.compile(r"(?![0-9a-f]{16})[a-z_][a-z0-9_]*")  # but not a random id
_TYPES = {str: "string", bool: "boolean", int: "number", float: "number"}


@dataclass
class Recording:
    """Each attribute is a JSON file. The README describes them."""

    values: dict[str, list[Any]] = field(default_factory=dict)
    redis: dict[str, str] = field(default_factory=dict)
    state: dict[str, dict[str, Any]] = field(default_factory=dict)
    dnssec: dict[str, str] = field(default_factory=dict)
    bundle: list[str] = field(default_factory=list)
    responses: dict[str, list[Any]] = field(default_factory=dict)
    commands: dict[str, list[str]] = field(default_factory=dict)
    metrics: list[str] = field(default_factory=list)

    @classmethod
    def read(cls, version: str) -> Self:
        files = (RECORDINGS / version / f"{part.name}.json" for part in fields(cls))
        return cls(*(json.loads(file.read_text()) for file in files))

    def write(self, version: str, root: Path = RECORDINGS) -> Path:
        """Write a new folder, and freeze it. Later ones of a version are `VERSION+1`, and so on."""
        names = (f"{version}+{number}" if number else version for number in count())
        folder = next(root / name for name in names if not (root / name).exists())
        folder.mkdir()
        for name, content in vars(self).items():
            ordered = dict(sorted(content.items())) if isinstance(content, dict) else content
            (folder / f"{name}.json").write_text(_formatted(ordered) + "\n", "utf-8")
        with (root / CHECKSUMS).open("a") as file:
            file.writelines(f"{_checksum_line(path)}\n" for path in sorted(folder.iterdir()))
        return folder


def changed_files(root: Path = RECORDINGS) -> list[str]:
    """Return the recorded files that were edited, deleted or added since they were frozen."""
    frozen = set((root / CHECKSUMS).read_text().splitlines())
    present = set(map(_checksum_line, root.glob("*/*.json")))
    return sorted({line.split()[1] for line in frozen ^ present})


def _checksum_line(path: Path) -> str:
    return f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.parent.name}/{path.name}"


def _formatted(value: Any, indent: str = "") -> str:
    line = json.dumps(value, ensure_ascii=False)
    if len(line) <= LINE_MAX or not isinstance(value, dict | list):
        return line
    inner = indent + " "
    if isinstance(value, dict):
        items = [f"{json.dumps(key)}: {_formatted(item, inner)}" for key, item in value.items()]
    else:
        items = [_formatted(item, inner) for item in value]
    return f"{line[0]}\n{inner}" + f",\n{inner}".join(items) + f"\n{indent}{line[-1]}"


def fields_of(*documents: Any) -> set[str]:
    """Return the fields in JSON documents, such as `.regions[].state: string`.

    A key that can't be the name of a field, such as an address, becomes `*`.
    """
    lines = {line for document in documents for line in _fields(document, "")}
    return lines - _implied(lines)


def _fields(value: Any, path: str) -> Iterator[str]:
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _fields(item, f"{path}.{key if _FIELD_NAME.fullmatch(key) else '*'}")
    elif isinstance(value, list):
        for item in value:
            yield from _fields(item, f"{path}[]")
    if type(value) in _TYPES:
        yield f"{path}: {_TYPES[type(value)]}"
    elif not value:
        yield f"{path}:"  # it is null or empty, so only its name is known


def missing_fields(old: Iterable[str], new: Collection[str]) -> list[str]:
    """Return the results of `fields_of` that a later version lacks, or has with another type."""
    return sorted(set(old) - set(new) - _implied(new))


def _implied(lines: Iterable[str]) -> set[str]:
    """Return the names, without a type, of which these lines tell more."""
    return {f"{line[: end.start()]}:" for line in lines for end in re.finditer(r"[.[]|: ", line)}


def distinct(documents: Iterable[Any]) -> list[Any]:
    """Return a few documents that together have all fields, each with shortened lists."""
    by_fields: dict[frozenset[str], Any] = {}
    for document in documents:
        by_fields.setdefault(frozenset(fields_of(document)), document)
    kept: list[Any] = []
    for found in sorted(by_fields, key=lambda found: -sum(line[-1] != ":" for line in found)):
        if missing_fields(found, fields_of(*kept)):
            kept.append(_shortened(by_fields[found]))
    return kept


def _shortened(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _shortened(item) for key, item in value.items()}
    if isinstance(value, list) and all(isinstance(item, dict) for item in value):
        return distinct(value)
    if isinstance(value, list):
        return [_shortened(item) for item in (value[:3] if len(value) > ITEMS_MAX else value)]
    return value

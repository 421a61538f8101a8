"""Compares the files of two configurations, and describes each setting as the files write it."""

import json
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from gslb.config.files.documents import has_services, is_settings_file
from gslb.config.files.hidden_values import is_opaque, shown
from gslb.config.files.texts import MAIN_FILE
from gslb.config.files.yaml_reader import dotted, read
from gslb.config.schema.plugins import KeyPath

WHOLE_LIST_MAX = 4  # plain items; of longer lists, only the items that differ are shown
_SECTIONS = frozenset({"edges", "regions", "services", "zones"})  # their entries are the subjects
# Two items of a list with the same values for these keys are versions of one route, record or server.
_IDENTITY = ("match", "name", "type", "id", "address", "key")
_ABSENT: Any = object()


@dataclass(frozen=True, slots=True)
class SettingChange:
    """A setting that differs. Its values are YAML on one line, without secrets.

    Attributes:
        key: Such as `services.www.example.com.ttl.max`, or a file and a line. The file of a region
            is below `regions`. An index is that of the new list, unless the item was removed.
        old: None if it wasn't set. It equals `new` if only a hidden value has changed.
        new: None if it is no longer set. Both are None if the values are unknown.
        subject: The service, region, zone or edge in the key, if any.
        moved_from: The old index of an item that has changed its place in a list.
    """

    key: str
    old: str | None = None
    new: str | None = None
    subject: str = ""
    moved_from: int | None = None


def setting_changes(old: Mapping[str, bytes], new: Mapping[str, bytes]) -> list[SettingChange]:
    """Return the differences between the texts of two valid configurations, by relative path."""
    names = sorted(name for name in {*old, *new} if old.get(name) != new.get(name))
    settings = [name for name in names if is_settings_file(name)]
    changes = list(_differences(_tree(old, settings), _tree(new, settings), ()))
    for name in names:
        if name not in settings:  # a zone file or an error page
            changes += _line_changes(name, old.get(name), new.get(name))
    return changes


def _tree(texts: Mapping[str, bytes], names: Iterable[str]) -> dict[str, Any]:
    trees = {name: read(name, texts[name]).tree for name in names if name in texts}
    services: dict[str, Any] = {}
    regions = {}
    for name, tree in trees.items():
        if has_services(name, tree):
            services |= tree.get("services", {})
        else:
            regions[tree.get("region", name)] = tree
    return {**trees.get(MAIN_FILE, {}), "services": services, "regions": regions}


def _line_changes(name: str, old: bytes | None, new: bytes | None) -> Iterator[SettingChange]:
    if old is None or new is None:
        yield SettingChange(name)
        return
    before, after = (text.decode(errors="replace").splitlines() for text in (old, new))
    pairs = _pairs(enumerate(before), enumerate(after))
    changes = [
        SettingChange(f"{name}:{index + 1}", old=shown(before[index].expandtabs(1), ()))
        for index in _unpaired(before, pairs.values())
    ]
    changes += (
        SettingChange(f"{name}:{index + 1}", new=shown(after[index].expandtabs(1), ()))
        for index in _unpaired(after, pairs)
    )
    yield from changes or [SettingChange(name)]  # the order of lines matters after `$ORIGIN`


def _differences(old: Any, new: Any, path: KeyPath) -> Iterator[SettingChange]:
    if old == new:
        return
    if len(path) == 1 and path[0] in _SECTIONS:  # name each subject, even in a new section
        old, new = (one if isinstance(one, Mapping) else {} for one in (old, new))
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        if is_opaque(old) or is_opaque(new):
            yield _change(path, *_without_equal_keys(old, new))
            return
        for key in {**old, **new}:
            yield from _differences(old.get(key, _ABSENT), new.get(key, _ABSENT), (*path, key))
    elif _has_items(old, new):
        yield from _item_changes(*([] if one is _ABSENT else one for one in (old, new)), path=path)
    else:
        yield _change(path, old, new)


def _has_items(old: object, new: object) -> bool:
    """Return whether these are lists that are better compared item by item."""
    lists = [one for one in (old, new) if isinstance(one, list)]
    return len(lists) + (old, new).count(_ABSENT) == 2 and any(
        len(items) > WHOLE_LIST_MAX or any(isinstance(item, Mapping) for item in items)
        for items in lists
    )


def _change(path: KeyPath, old: Any, new: Any, moved_from: int | None = None) -> SettingChange:
    before, after = (None if one is _ABSENT else shown(one, path) for one in (old, new))
    subject = str(path[1]) if len(path) > 1 and path[0] in _SECTIONS else ""
    return SettingChange(dotted(path), before, after, subject, moved_from)


# Lists


def _item_changes(old: list[Any], new: list[Any], *, path: KeyPath) -> Iterator[SettingChange]:
    """Yield the items that are removed, added, edited or moved. The first route that matches wins."""
    pairs = _pairs(enumerate(map(_canonical, old)), enumerate(map(_canonical, new)))
    pairs |= _pairs(
        _identities(old, _unpaired(old, pairs.values())), _identities(new, _unpaired(new, pairs))
    )
    in_order = longest_rising([pairs[index] for index in sorted(pairs)])

    for index in _unpaired(old, pairs.values()):
        yield _change((*path, index), old[index], _ABSENT)
    for index, item in enumerate(new):
        source = pairs.get(index)
        if source is None:
            yield _change((*path, index), _ABSENT, item)
            continue
        if old[source] != item:
            yield _change((*path, index), *_without_equal_keys(old[source], item))
        if source not in in_order:
            yield _change((*path, index), item, item, moved_from=source)


def _canonical(value: object) -> str:
    return json.dumps(value, sort_keys=True)


def _identities(items: Sequence[Any], indexes: Iterable[int]) -> Iterator[tuple[int, str]]:
    for index in indexes:
        if isinstance(item := items[index], Mapping):
            yield index, _canonical([item.get(key) for key in _IDENTITY])


def _pairs(
    old: Iterable[tuple[int, Hashable]], new: Iterable[tuple[int, Hashable]]
) -> dict[int, int]:
    """Return the old index for each new one with an equal value. difflib would be quadratic."""
    waiting: defaultdict[Hashable, deque[int]] = defaultdict(deque)
    for index, value in old:
        waiting[value].append(index)
    return {index: waiting[value].popleft() for index, value in new if waiting.get(value)}


def _unpaired(items: Sequence[object], paired: Iterable[int]) -> list[int]:
    return sorted(set(range(len(items))).difference(paired))


def longest_rising(numbers: Sequence[int]) -> set[int]:
    """Return a longest increasing subsequence of distinct numbers: the items that haven't moved."""
    ends: list[int] = []  # the lowest last number of a subsequence of each length
    previous: dict[int, int | None] = {}
    for number in numbers:
        length = bisect_left(ends, number)
        previous[number] = ends[length - 1] if length else None
        ends[length : length + 1] = [number]
    rising = set()
    last = ends[-1] if ends else None
    while last is not None:
        rising.add(last)
        last = previous[last]
    return rising


def _without_equal_keys(old: Any, new: Any) -> tuple[Any, Any]:
    """Reduce two versions of a mapping to the keys that differ, and those that identify it."""
    if not (isinstance(old, Mapping) and isinstance(new, Mapping)):
        return old, new
    before, after = dict(old), dict(new)
    for key in old.keys() & new.keys():
        if old[key] != new[key]:
            before[key], after[key] = _without_equal_keys(old[key], new[key])
        elif key not in _IDENTITY:
            del before[key], after[key]
    return before, after

"""Generates any report that the declared fields allow, for a compromised host."""

from __future__ import annotations

import dataclasses
import enum
import json
import random
import types
import typing
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal, get_args, get_origin, get_type_hints

from gslb.common.report_fields import DECLARED_FIELDS, Row
from gslb.store.replay import FRESHNESS

PAYLOAD_MAX_BYTES = 60_000
TEXT_MAX = 300  # of a string without a declared limit
ENTRIES_MAX = 100  # of a container: more rarely fit into a report
_POSITIONAL = get_args(Row[int])[1]


class Forger:
    """Makes up values for annotated types. It prefers their limits, and names that mean something.

    Args:
        chance: The source of randomness.
        words: The names in the cluster.
        words_by_field: Likely values for the fields with these names, such as `rule`.
        unix_s: The present time.
    """

    def __init__(
        self,
        chance: random.Random,
        words: Sequence[str],
        words_by_field: Mapping[str, Sequence[object]],
        unix_s: float,
    ) -> None:
        self._chance = chance
        self._words = words
        self._words_by_field = words_by_field
        self._unix_s = unix_s

    def payload(self, *, only_from_any_region: bool) -> dict[str, Any]:
        """Return about half of all declared fields, as far as they fit into a report."""
        fields = [field for _, field in sorted(DECLARED_FIELDS.items()) if field is not FRESHNESS]
        self._chance.shuffle(fields)
        payload = {}
        size = 0
        for field in fields[: len(fields) // 2]:
            if only_from_any_region and not field.from_any_region:
                continue
            value = self.value(field.annotation, field.name)
            value_size = len(json.dumps(value))
            if size + value_size <= PAYLOAD_MAX_BYTES:
                payload[field.name] = value
                size += value_size
        return payload

    def value(self, annotation: Any, name: str = "", marks: Sequence[Any] = ()) -> Any:
        """Return JSON for a type. `name` is that of its field, and `marks` are its constraints."""
        chance = self._chance
        origin = get_origin(annotation)
        arguments = get_args(annotation)
        if name in self._words_by_field and chance.random() < 0.9:
            return chance.choice(self._words_by_field[name])
        if origin is Annotated:
            return self.value(arguments[0], marks=(*marks, *arguments[1:]))
        if origin in {typing.Union, types.UnionType}:
            return self.value(chance.choice(arguments), marks=marks)
        if origin is Literal:
            return chance.choice(arguments)
        if origin is tuple and arguments[-1] is not ...:
            return [self.value(argument) for argument in arguments]
        if origin is None:
            return self._instance(annotation, marks)
        entries = range(chance.choice((1, 2, min(ENTRIES_MAX, _length_max(marks, ENTRIES_MAX)))))
        if issubclass(origin, Mapping):
            return {self.value(arguments[0]): self.value(arguments[1]) for _ in entries}
        return [self.value(arguments[0]) for _ in entries]

    def _instance(self, kind: type, marks: Sequence[Any]) -> Any:
        chance = self._chance
        if kind is types.NoneType:
            return None
        if kind is bool:
            return chance.random() < 0.5
        if kind in {int, float}:
            return kind(self._number(marks))
        if kind is str:
            return self._text(_length_max(marks, TEXT_MAX))
        if issubclass(kind, enum.Enum):
            return chance.choice(list(kind)).value
        assert dataclasses.is_dataclass(kind) or issubclass(kind, tuple), f"can't forge {kind}"
        hints = get_type_hints(kind, include_extras=True)
        fields = {name: self.value(hint, name) for name, hint in hints.items()}
        return list(fields.values()) if _POSITIONAL in marks else fields

    def _number(self, marks: Sequence[Any]) -> float:
        low = next((mark.ge for mark in marks if hasattr(mark, "ge")), 0)
        high = next((mark.le for mark in marks if hasattr(mark, "le")), 10**9)
        usual = 1, self._chance.randint(2, 999), self._unix_s, self._unix_s * 1000
        return min(max(self._chance.choice((low, high, *usual)), low), high)

    def _text(self, length_max: int) -> str:
        chance = self._chance
        if chance.random() < 0.05:
            return chance.choice("xé") * length_max
        words = chance.choices(self._words, k=chance.choice((1, 1, 2)))
        return chance.choice("/ @").join(words)[:length_max]


def _length_max(marks: Sequence[Any], default: int) -> int:
    lengths = (getattr(mark, name, None) for mark in marks for name in ("max_length", "limit"))
    return min(filter(None, lengths), default=default)

"""Typed values are converted to JSON and back."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

import pytest
from pydantic import ValidationError

from gslb.common.json_documents import dumps, from_json, to_json
from gslb.model import State


@dataclass(frozen=True, slots=True)
class Health:
    state: State
    age_s: float | None = None


@dataclass(frozen=True, slots=True)
class Overview:
    regions: Mapping[str, Health]
    names: frozenset[str]


OVERVIEW = Overview(MappingProxyType({"eu": Health(State.UP)}), frozenset({"b", "a"}))
DOCUMENT = {"regions": {"eu": {"state": "up", "age_s": None}}, "names": ["a", "b"]}


def test_dataclasses_mappings_and_sets_become_json():
    assert to_json(OVERVIEW) == DOCUMENT


def test_a_value_without_a_representation_is_an_error():
    with pytest.raises(TypeError, match="bytes has no representation"):
        dumps({"key": b"x"})


def test_a_document_is_read_back_and_unknown_keys_are_ignored():
    assert from_json(Overview, DOCUMENT | {"added_later": 1}) == OVERVIEW


@pytest.mark.parametrize("document", [{}, {"state": "sideways"}, {"state": "up", "age_s": []}, []])
def test_a_document_of_another_type_is_refused(document):
    with pytest.raises(ValidationError):
        from_json(Health, document)

"""One definition of a configuration key gives its name, type, default and description."""

import re
from dataclasses import dataclass
from typing import Annotated

import pytest
from pydantic import TypeAdapter, ValidationError

from gslb.model.keys import IN_FILES, Internal, NullIs, doc, fields_of, fitting
from gslb.model.types import ShortTime


@dataclass(frozen=True, slots=True)
class Settings:
    __pydantic_config__ = IN_FILES

    pause_s: Annotated[ShortTime, doc("between two tries")] = 2.0
    least_s: Annotated[ShortTime, NullIs(0.0), doc("the shortest", name="min")] = 0.0
    word: Annotated[
        str,
        fitting(re.compile("[a-z]+").fullmatch, "is not a word", "write letters"),
        doc("a word"),
    ] = "a"
    epoch: Annotated[int, Internal()] = 0


def read(text: str) -> Settings:
    return TypeAdapter(Settings).validate_json(text)


def test_a_key_has_no_unit_or_its_own_name():
    assert read('{"pause": "3s", "min": "1s", "word": "b"}') == Settings(3.0, 1.0, "b")
    assert {key: field.description for key, field in fields_of(Settings | None).items()} == {
        "pause": "between two tries",
        "min": "the shortest",
        "word": "a word",
    }


def test_null_is_the_value_for_none():
    assert read('{"min": null}') == Settings()


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ('{"pause_s": "3s"}', "unexpected_keyword_argument"),
        ('{"pause": null}', "value_error"),
        ('{"epoch": 1}', "extra_forbidden"),
        ('{"word": "B"}', "gslb"),
    ],
)
def test_everything_else_is_refused(text, kind):
    with pytest.raises(ValidationError) as refused:
        read(text)
    assert [error["type"] for error in refused.value.errors()] == [kind]

import dataclasses
import re
from pathlib import Path
from typing import Any, get_args, get_type_hints

import annotated_types
import pytest

from gslb.errors import UnknownName
from gslb.steering.policy import POLICIES

PAGE = (Path(__file__).parents[3] / "docs/reference/steering.md").read_text()


def test_the_policies() -> None:
    assert set(POLICIES.known()) >= {"nearest", "geo", "failover", "weighted", "limit"}


def test_a_typo_names_what_is_known() -> None:
    with pytest.raises(
        UnknownName, match=r"unknown policy 'nearst'; did you mean 'nearest'\?.*failover, .*limit"
    ):
        POLICIES.get("nearst")


def bounds(hint: Any) -> str:
    """The bounds of an option as the page writes them: its own, or those of a dictionary's values."""
    for inner in (hint, *get_args(hint)):
        marks = getattr(inner, "__metadata__", ())
        low = [mark.ge for mark in marks if isinstance(mark, annotated_types.Ge)]
        high = [mark.le for mark in marks if isinstance(mark, annotated_types.Le)]
        if low and high:
            return f"{low[0]:.9g} to {high[0]:.9g}"  # typing may give an equal hint: 0 for 0.0
    choices = get_args(hint)
    return (
        ", ".join(choices) if choices and all(isinstance(choice, str) for choice in choices) else ""
    )


def default(field: dataclasses.Field[Any]) -> str:
    value = field.default if field.default is not dataclasses.MISSING else field.default_factory()
    return {"{}": "{}", "()": "[]"}.get(str(value), str(value))


@pytest.mark.parametrize("name", POLICIES.known())
def test_the_documentation_has_every_option_as_the_code_has_it(name: str) -> None:
    section = re.search(rf"^## `{name}`\n(.*?)(?=^## )", PAGE, re.MULTILINE | re.DOTALL)
    assert section, f"docs/reference/steering.md has no section of {name}"
    rows = [
        [cell.strip() for cell in row.split("|")[1:4]]
        for row in re.findall(r"^\| `.*", section[1], re.MULTILINE)
    ]
    cls = POLICIES.get(name)
    hints = get_type_hints(cls, include_extras=True)
    assert rows == [
        [f"`{field.name}`", f"`{default(field)}`", bounds(hints[field.name])]
        for field in dataclasses.fields(cls)
    ]

"""The request and the response of `POST /silence`. silences.py explains the fields."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import Strict

from gslb.health.overrides import TEXT_MAX
from gslb.model.keys import StrictModel, doc


class SilenceRequest(StrictModel):
    """A request to silence alerts."""

    rule: Annotated[
        str, MinLen(1), MaxLen(64), doc("the rule of the alerts; `*` is part of a name, or all")
    ] = "*"
    for_s: Annotated[
        float, Strict(False), Ge(0), Le(7 * 86_400), doc("seconds; 0 ends this silence")
    ] = 3600.0
    reason: Annotated[str, MaxLen(TEXT_MAX), doc("the reason, for others")] = ""
    author: Annotated[
        str,
        MaxLen(TEXT_MAX),
        doc("who wants it, if the token doesn't say that"),
    ] = "somebody"


@dataclass(frozen=True, slots=True)
class SilenceAnswer:
    """A silence."""

    silenced_until_ms: Annotated[int, doc("Unix time; 0 if the silence has ended")]
    rules: Annotated[Sequence[str], doc("the rules that it concerns")]

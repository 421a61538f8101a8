"""The requests and responses of `POST /silence` (see silences.py) and `POST /alerts/test`."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Annotated

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import Strict

from gslb.health.overrides.kinds import TEXT_MAX
from gslb.model.keys import StrictModel, doc


class SilenceRequest(StrictModel):
    """A request to silence alerts."""

    rule: Annotated[
        str, MinLen(1), MaxLen(64), doc("the name of a rule; may contain `*` and `?`")
    ] = "*"
    for_s: Annotated[
        float,
        Strict(False),
        Ge(0),
        Le(7 * 86_400),
        doc("the duration in seconds; 0 ends this silence"),
    ] = 3600.0
    reason: Annotated[str, MaxLen(TEXT_MAX), doc("the reason, shown with the silence")] = ""
    author: Annotated[
        str,
        MaxLen(TEXT_MAX),
        doc("the author, if the token doesn't identify one"),
    ] = "anonymous"


@dataclass(frozen=True, slots=True)
class SilenceResponse:
    """The result of setting or ending a silence."""

    silenced_until_ms: Annotated[int, doc("Unix time; 0 if the silence has ended")]
    rules: Annotated[Sequence[str], doc("the rules that it matches")]


class AlertTestRequest(StrictModel):
    """A request to send a test alert."""

    receiver: Annotated[
        Annotated[str, MaxLen(TEXT_MAX)] | None, doc("the name of a receiver; default: all")
    ] = None


@dataclass(frozen=True, slots=True)
class AlertTestResponse:
    """The result of a test alert from one node."""

    receivers: Annotated[Sequence[str], doc("the receivers to which it is sent")]
    errors: Annotated[Mapping[str, str], doc("by receiver, for those that didn't accept it")]

"""The JSON documents that the demo's processes exchange."""

from dataclasses import dataclass
from typing import Literal

ButtonAction = Literal["show", "kill", "start", "slow", "errors", "repair"]


@dataclass(frozen=True, slots=True, kw_only=True)
class EchoResponse:
    """The response of a sample server: its region and address, and the request that it received."""

    region: str
    server: str
    method: str
    path: str
    host: str
    forwarded_for: str
    request_id: str
    body_bytes: int


@dataclass(frozen=True, slots=True)
class ButtonRequest:
    """A request that an edge forwards from the dashboard. "show" changes nothing."""

    action: ButtonAction
    region: str | None


@dataclass(frozen=True, slots=True)
class ButtonError:
    """The response to a request for an unknown region."""

    error: str

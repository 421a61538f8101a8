"""The endpoints behind the buttons such as "Kill" and "Slow", on edges started by `gslb demo`.

The node kills nothing itself: it forwards the request to the demo (tools/demo/buttons.py). Like
every change, a click needs an operator's token and must come from the dashboard, so no other
website can trigger it (operators.py).
"""

import asyncio
import contextlib
import json
import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Literal

from gslb.admin.handlers import Function, Operations
from gslb.common.json_documents import from_json
from gslb.errors import ChangeRefused
from gslb.model.keys import doc

# The environment variable with the path of the demo's Unix socket.
DEMO_SOCKET = "GSLB_DEMO_SOCKET"
TIMEOUT_S = 30.0
ACTIONS = {
    "kill": "Kill all processes of a region",
    "start": "Restart a region",
    "slow": "Make its servers answer late",
    "errors": "Make them answer with 500",
    "repair": "End either fault",
}


@dataclass(frozen=True, slots=True)
class DemoRegion:
    """A region of the demo, and what DNS has done since its last kill or start."""

    name: str
    running: Annotated[bool, doc("whether its node and its servers are running")]
    fault: Annotated[
        Literal["slow", "errors"] | None, doc("how its servers fail while their checks pass")
    ] = None
    waiting_s: Annotated[
        float | None, doc("the time since the kill or start, until DNS answers change")
    ] = None
    took_s: Annotated[
        float | None, doc("the time until the DNS answers of all edges had changed")
    ] = None
    moved_to: Annotated[Sequence[str], doc("the regions to which its clients failed over")] = ()


@dataclass(frozen=True, slots=True)
class DemoState:
    """All regions of the demo."""

    service: Annotated[str, doc("the name whose DNS answers are measured")]
    regions: Sequence[DemoRegion]


def is_demo() -> bool:
    """Return whether `gslb demo` started this node."""
    return bool(os.environ.get(DEMO_SOCKET))


def add_routes(api: Operations) -> None:
    """Add the endpoints if this node belongs to a demo."""
    if is_demo():
        api.get("/demo", "The regions of the demo, and the measured failover times", _get_state)
        for action, summary in ACTIONS.items():
            path = f"/demo/{{region}}/{action}"
            api.change("POST", path, summary, _handler(action), preview=_handler("show"))


async def _get_state() -> DemoState:
    return await _send_to_demo("show", None)


def _handler(action: str) -> Function:
    async def handle(region: str) -> DemoState:
        return await _send_to_demo(action, region)

    return handle


async def _send_to_demo(action: str, region: str | None) -> DemoState:
    """Send a request to the demo. Raises ChangeRefused if it fails or is rejected."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_unix_connection(os.environ[DEMO_SOCKET])
            with contextlib.closing(writer):
                writer.write(json.dumps({"action": action, "region": region}).encode() + b"\n")
                response = json.loads(await reader.readline())
    except (OSError, ValueError) as error:
        raise ChangeRefused("the demo doesn't respond", 503) from error
    if "error" in response:
        raise ChangeRefused(response["error"], 404)
    return from_json(DemoState, response)

"""Events record what changed in a node, and when.

Code that changes a state or carries out an operator's request calls `emit`. Each event is logged,
and the node keeps the most recent ones. The control process also receives the supervisor's events,
and shares all of them with the other nodes (control/status/history/component.py). Nobody has to find
changes by comparing states or by parsing logs.
"""

import logging
import time
from collections import deque
from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass

EVENTS_MAX = 1000  # events that a node keeps in memory
# Limit for each text that is kept: a refused reload can list thousands of errors.
TEXT_MAX_CHARACTERS = 1_000
GAP_MIN_S = 2e-6  # the history identifies an event by its microsecond, even with a coarse clock
STOPPING = "stopping"  # the state of a node from the stop signal until it exits
RESTART_REFUSED = "restart refused"

# The recent events of the node for which the current task or callback runs: see
# NodeOptions.activate. Outside a node, events are only logged.
current_events: ContextVar[deque[Event] | None] = ContextVar("current_events", default=None)


@dataclass(frozen=True, slots=True)
class Event:
    """One change.

    Attributes:
        kind: The kind of thing that changed, such as "region", "server" or "configuration".
        subject: Its name.
        state: Its new state, or the operator's action.
        text: A sentence for operators. It omits the author and the reason, which each display
            adds in its own way. It names the node only if that is the subject.
        author: The operator who requested the change; "" if there is none.
        details: Further facts, such as `reason`.
        at_s: The time, on the monotonic clock of this host.
        related: The names of the regions, services, pools, servers and nodes that it also concerns.
    """

    kind: str
    subject: str
    state: str
    text: str
    author: str
    details: Mapping[str, str]
    at_s: float
    related: tuple[str, ...] = ()


def emit(
    log: logging.Logger,
    kind: str,
    subject: str,
    state: str,
    text: str = "",
    *,
    author: str = "",
    related: Iterable[str] = (),
    level: int = logging.WARNING,
    **details: object,
) -> None:
    """Write an event to `log`, and add it to the events of the current node.

    The arguments are the attributes of Event. `text` defaults to a sentence such as "region
    eu-west is down".
    """
    text = text or f"{kind} {subject} is {state}"
    extra = {"event": {"kind": kind, "subject": subject, "state": state}, **details}
    if author:
        extra["author"] = author
    log.log(level, "%s", text, extra=extra)

    events = current_events.get()
    if events is None:
        return
    short_text = text[:TEXT_MAX_CHARACTERS]
    short_details = {name: str(value)[:TEXT_MAX_CHARACTERS] for name, value in details.items()}
    at_s = time.monotonic()
    if events:
        at_s = max(at_s, events[-1].at_s + GAP_MIN_S)
    events.append(
        Event(kind, subject, state, short_text, author, short_details, at_s, tuple(related))
    )

"""Records in the history who has added and removed domains."""

import asyncio
import logging
from dataclasses import dataclass, field
from typing import Literal

from gslb.common.events import emit
from gslb.common.text import some_names

PERIOD_S = 60.0
SINGLE_MAX = 5  # changes in a period that get an event of their own

Action = Literal["added", "removed"]

log = logging.getLogger("gslb.domains")


@dataclass(slots=True)
class _Batch:
    names: set[str] = field(default_factory=set)
    authors: set[str] = field(default_factory=set)


class DomainEvents:
    """The history keeps a fixed number of events, which an import must not use up.

    So the further changes of a period become one event for each service and action, at its end.
    The log has a line for every change.
    """

    def __init__(self) -> None:
        self._count = 0
        self._batches: dict[tuple[str, Action], _Batch] = {}

    def record(self, name: str, service: str, action: Action, author: str) -> None:
        if not self._count:
            asyncio.get_running_loop().call_later(PERIOD_S, self.end_period)
        self._count += 1
        text = f"the domain {name} of {service} was {action}"
        if self._count <= SINGLE_MAX:
            _emit(name, service, action, text, author)
            return
        log.info("%s", text, extra={"author": author})
        batch = self._batches.setdefault((service, action), _Batch())
        batch.names.add(name)
        batch.authors.add(author)

    def end_period(self) -> None:
        for (service, action), batch in self._batches.items():
            text = f"more domains of {service} were {action}: {some_names(batch.names)}"
            _emit(service, service, action, text, some_names(batch.authors))
        self._batches.clear()
        self._count = 0


def _emit(subject: str, service: str, action: Action, text: str, author: str) -> None:
    emit(log, "domain", subject, action, text, author=author, related=[service], level=logging.INFO)

"""Retries saving the files that the state directory could not write, and reports them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Annotated

from gslb.model.keys import doc
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

RETRY_S = 10.0


@dataclass(frozen=True, slots=True)
class StateFilesStatus:
    """The state directory of a node."""

    unsaved: Annotated[
        Mapping[str, str], doc("the files that can't be saved, with the error for each")
    ] = field(default_factory=dict)


class StateFiles(Component):
    """Monitors the files in one node's state directory."""

    def __init__(self, context: NodeContext) -> None:
        self._node = context.node
        self._directory = context.directory

    async def run(self) -> None:
        while True:
            await asyncio.sleep(RETRY_S)
            self._directory.retry()

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        unsaved = self._directory.unsaved
        if unsaved:
            error = next(iter(unsaved.values()))
            text = (
                f"{self._node} can't save {', '.join(unsaved)} in {self._directory.path}: {error}"
            )
            yield Problem("state_unsaved", f"{self._node} disk", text)

    def describe(self) -> StateFilesStatus:
        return StateFilesStatus(dict(self._directory.unsaved))

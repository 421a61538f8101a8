"""Retries saving the files that the state directory could not write, and reports them."""

import asyncio
from collections.abc import Iterator

from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

RETRY_S = 10.0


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
            headline = f"{self._node} can't save {', '.join(unsaved)} in {self._directory.path}"
            # A full disk has the same subject, so that both are one problem.
            subject = Subject(node=self._node, aspect=f"disk {self._directory.path}")
            yield Problem("resource_shortage", subject, headline, (error,))

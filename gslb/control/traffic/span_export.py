"""Passes the spans of the workers to the exporter process, and reports if that fails.

Control only queues their bytes. While the collector is slow or down, the oldest ones are dropped.
"""

import asyncio
import contextlib
import json
import logging
from collections import deque
from collections.abc import Callable, Iterator

from gslb import __version__
from gslb.common.subprocesses import kill_process, start_helper
from gslb.common.text import quoted
from gslb.common.time_limit import TimeLimit
from gslb.model import Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import NewSpans
from gslb.runtime.publisher import Publisher

EXPORTER = "gslb.control.traffic.otlp_exporter"
QUEUE_BYTES_MAX = 8 << 20  # about 20,000 spans
EXPORT_BYTES_MAX = 1 << 20  # unless a single batch is larger; collectors accept at least 4 MiB
DELAY_S = 1.0  # how long spans are collected for one export
RETRY_S = 5.0
REPLY_MAX_S = 60.0
STOP_S = 2.0  # how long the last spans may delay the end of control

log = logging.getLogger("gslb.control")


class SpanExport(Component):
    """Exports the spans of one node. Without `tracing`, it has no process."""

    def __init__(self, context: NodeContext, publisher: Publisher) -> None:
        self._context = context
        self._url: str | None = None
        self._node: dict[str, str] = {}
        self._process: asyncio.subprocess.Process | None = None
        self._process_url: str | None = None  # the one that the process was started with
        self._queue: deque[NewSpans] = deque()
        self._queued_bytes = 0
        self._has_work = asyncio.Event()
        self._error = ""  # of the last export
        self._counts = {"exported": 0, "dropped": 0}
        publisher.on(NewSpans, lambda _, spans: self.add(spans))

    def configure(self, plan: Plan) -> None:
        context = self._context
        self._node = {
            "service.name": f"gslb-{context.role}",
            "service.namespace": plan.cluster,
            "service.instance.id": context.node,
            "service.version": __version__,
        }
        if context.region:
            self._node["gslb.region"] = context.region
        url = plan.tracing.url if plan.tracing else None
        if url != self._url:
            self._url = url
            self._error = ""
            self._has_work.set()

    def add(self, spans: NewSpans) -> None:
        self._counts["dropped"] += spans.dropped
        self._queue.append(spans)
        self._queued_bytes += len(spans.content)
        while self._queued_bytes > QUEUE_BYTES_MAX:
            self._counts["dropped"] += self._take().count
        self._has_work.set()

    def _take(self) -> NewSpans:
        spans = self._queue.popleft()
        self._queued_bytes -= len(spans.content)
        return spans

    async def run(self) -> None:
        while True:
            # After a failure or with a new URL, even an empty export shows whether all is well.
            if not (self._queue or self._error):
                await self._has_work.wait()
            if self._error or self._queued_bytes < EXPORT_BYTES_MAX:
                await asyncio.sleep(RETRY_S if self._error else DELAY_S)
            self._has_work.clear()
            await self.export()

    async def export(self) -> None:
        """Export the oldest spans. The exporter retries them for a while, and then they are lost."""
        url = self._url
        if url != self._process_url:
            await self._stop_process()
        if url is None:
            self._queue.clear()
            self._queued_bytes = 0
            return

        batches = [self._take()] if self._queue else []
        floor_bytes = self._queued_bytes - EXPORT_BYTES_MAX
        while self._queue and self._queued_bytes - len(self._queue[0].content) >= floor_bytes:
            batches.append(self._take())
        try:
            error = await self._ask(url, b"[%b]\n" % b",".join(one.content for one in batches))
        except OSError as failure:
            await self._stop_process()
            error = str(failure) or "the exporter process hangs"
        self._counts["dropped" if error else "exported"] += sum(one.count for one in batches)

        if url != self._url:
            return
        if error and not self._error:
            log.warning("spans can't be exported to %s: %s", url, quoted(error))
        elif self._error and not error:
            log.info("spans are exported to %s again", url)
        self._error = error

    async def _ask(self, url: str, request: bytes) -> str:
        if self._process is None:
            self._process = await start_helper(EXPORTER, url, json.dumps(self._node))
            self._process_url = url
        requests, replies = self._process.stdin, self._process.stdout
        assert requests is not None
        assert replies is not None
        requests.write(request)
        async with TimeLimit(REPLY_MAX_S):
            reply = await replies.readline()
        if not reply:
            raise ChildProcessError("the exporter process has ended")
        return str(json.loads(reply))

    async def _stop_process(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            await kill_process(process)

    async def stop(self) -> None:
        """Export the last spans. At the end of its input, the process finishes what it has got."""
        process = self._process
        if process is not None and not self._error:
            last = b"".join(b"[%b]\n" % spans.content for spans in self._queue)
            with contextlib.suppress(OSError):
                async with asyncio.timeout(STOP_S):
                    await process.communicate(last)
        await self._stop_process()

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._error:
            node = self._context.node
            headline = f"{node} can't export spans to {self._url}"
            yield Problem("tracing_failing", Subject(node=node), headline, (quoted(self._error),))

    def gauge(self, put: Callable[..., None]) -> None:
        if self._url is not None:
            for result, count in self._counts.items():
                put("gslb_spans_total", count, result=result)

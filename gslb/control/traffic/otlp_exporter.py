"""Exports spans with OpenTelemetry's packages, in a child process of control.

A thread wouldn't do: encoding spans holds the GIL, which would delay control's health checks. The
process has a low priority, so that a busy host loses spans instead of requests.

Its arguments are the collector's URL, and the attributes of the node as JSON. A request is a line
with a JSON array of Spans. The reply is a line with a JSON string: the error, or "" after a success.
The process ends when its input does, so it never outlives control.
"""

import contextlib
import json
import logging
import os
import sys

# They are an extra, and may be missing.
lazy from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
lazy from opentelemetry.sdk.resources import Resource
lazy from opentelemetry.sdk.trace import ReadableSpan
lazy from opentelemetry.sdk.trace.export import SpanExportResult
lazy from opentelemetry.sdk.util.instrumentation import InstrumentationScope
lazy from opentelemetry.trace import SpanContext, SpanKind, Status, StatusCode, TraceFlags

from gslb import __version__
from gslb.common.spans import Span

NICENESS = 10
TIMEOUT_S = 10.0  # of one export, with its retries


class _FirstError(logging.Handler):
    """Keeps the cause of a failure, which OpenTelemetry only logs. Its last line says "timeout"."""

    text = ""

    def emit(self, record: logging.LogRecord) -> None:
        if not self.text:
            causes = [one for one in record.args or () if isinstance(one, BaseException)]
            self.text = _innermost(causes[0]) if causes else record.getMessage()


def _innermost(error: BaseException) -> str:
    """Return a text like "Connection refused", without the layers of requests and urllib3."""
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return str(error)


class _Exporter:
    def __init__(self, url: str, node: dict[str, str]) -> None:
        self._otlp = OTLPSpanExporter(url, timeout=TIMEOUT_S)
        self._resource = Resource.create(node)
        self._scope = InstrumentationScope("gslb", __version__)

    def export(self, line: bytes) -> bool:
        spans = [self._convert(Span(*values)) for values in json.loads(line)]
        return self._otlp.export(spans) is SpanExportResult.SUCCESS

    def _convert(self, span: Span) -> ReadableSpan:
        """Build the SDK's form directly. A Tracer would choose IDs of its own."""
        trace_id = int(span.trace_id, 16)
        flags = TraceFlags(TraceFlags.SAMPLED)
        parent = None
        if span.parent_id:
            parent = SpanContext(trace_id, int(span.parent_id, 16), span.kind == "SERVER", flags)
        return ReadableSpan(
            span.name,
            SpanContext(trace_id, int(span.id, 16), False, flags),
            parent,
            self._resource,
            span.attributes,
            kind=SpanKind[span.kind],
            status=Status(
                StatusCode.ERROR if "error.type" in span.attributes else StatusCode.UNSET
            ),
            start_time=round(span.started_s * 1e9),
            end_time=round(span.ended_s * 1e9),
            instrumentation_scope=self._scope,
        )


def _serve(url: str, node: str) -> None:
    with contextlib.suppress(OSError):
        os.nice(NICENESS)
    first_error = _FirstError()
    logging.basicConfig(handlers=[first_error], force=True)
    exporter = None
    for line in sys.stdin.buffer:
        if not line.endswith(b"\n"):
            return  # control has ended
        first_error.text = ""
        try:
            exporter = exporter or _Exporter(url, json.loads(node))
            error = "" if exporter.export(line) else first_error.text or "the export has failed"
        except ImportError:
            error = "OpenTelemetry is missing: install gslb-server[tracing]"
        try:
            os.write(1, json.dumps(error[:300]).encode() + b"\n")
        except BrokenPipeError:
            return


if __name__ == "__main__":
    _serve(*sys.argv[1:])

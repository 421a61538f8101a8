"""Records the spans of sampled requests, and sends them to control in batches.

    GET /shop/*     SERVER, by traced_handler.py: from the request's head to the end of its response
    ├─ sign-on      INTERNAL, with its own tries
    │  └─ GET
    ├─ queue        INTERNAL, by traced_request.py: a wait for a free server, a primary or a failover
    ├─ GET          CLIENT, the same: a try, at a server or in another region
    └─ GET          the next try

The names of attributes are those of OpenTelemetry's semantic conventions for HTTP, or begin with `gslb.`.
A worker doesn't load OpenTelemetry's packages: see control/traffic/span_export.py.
"""

import json
import re
from collections.abc import Callable

from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.trace_context import TraceContext
from gslb.common.spans import Attributes, Span, SpanKind

# A full batch goes to control in a memory file, so it takes no room from the worker's small reports.
BATCH_SPANS = 512
TEXT_BYTES_MAX = 512  # of a value that a client has chosen

_METHODS = frozenset(b"CONNECT DELETE GET HEAD OPTIONS PATCH POST PUT QUERY TRACE".split())
# The query, and parameters of segments such as `;jsessionid=…`, may be credentials.
_remove_secrets = re.compile(rb"[?#].*|;[^/?#]*", re.DOTALL).sub
_to_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


def text_of(value: bytes) -> str:
    """Return the value of an attribute for any bytes of a request."""
    return value[:TEXT_BYTES_MAX].decode("utf-8", "replace")


def path_of(target: bytes) -> str:
    """Return the part of a request's target that a span may have."""
    return text_of(_remove_secrets(b"", target[:TEXT_BYTES_MAX]))


def method_attributes(method: bytes) -> tuple[str, Attributes]:
    """Return a span's name, and its first attributes. Collectors need a small set of names."""
    text = text_of(method)
    if method in _METHODS:
        return text, {"http.request.method": text}
    return "HTTP", {"http.request.method": "_OTHER", "http.request.method_original": text}


class SpanRecorder:
    """Collects the finished spans of one worker.

    Args:
        runtime: Has the clocks.
        send: See `ControlChannel.send_spans`.

    Attributes:
        share: `tracing.sample`.
    """

    def __init__(self, runtime: Runtime, send: Callable[[bytes, int, int], bool]) -> None:
        self.runtime = runtime
        self.share = 0.0
        self._send = send
        self._spans: list[Span] = []
        self._dropped = 0

    def add(self, span: Span) -> None:
        self._spans.append(span)
        if len(self._spans) >= BATCH_SPANS:
            self.flush()

    def flush(self) -> None:
        """Send the spans, or drop them if control doesn't keep up."""
        spans, self._spans = self._spans, []
        if spans:
            is_sent = self._send(_to_json(spans)[1:-1].encode(), len(spans), self._dropped)
            self._dropped = 0 if is_sent else self._dropped + len(spans)


class OpenSpan:
    """A span that has begun. `end` records it."""

    __slots__ = ("_epoch_s", "_recorder", "_started", "attributes", "context", "kind", "name")

    def __init__(
        self,
        recorder: SpanRecorder,
        context: TraceContext,
        name: str,
        kind: SpanKind,
        attributes: Attributes,
        epoch_s: float,
    ) -> None:
        self.context = context
        self.name = name
        self.kind = kind
        self.attributes = attributes
        self._recorder = recorder
        # Each sweep corrects the Runtime's. With this copy, a child can't begin before its parent.
        self._epoch_s = epoch_s
        self._started = recorder.runtime.clock()

    def child(self, name: str, kind: SpanKind, attributes: Attributes) -> OpenSpan:
        return OpenSpan(self._recorder, self.context.child(), name, kind, attributes, self._epoch_s)

    def end(self, error: str = "") -> None:
        """Record the span. `error` is a status or a reason, if it has failed."""
        if error:
            self.attributes["error.type"] = error
        context = self.context
        span = Span(
            context.trace_id.decode(),
            context.span_id.decode(),
            context.parent_id.decode(),
            self.name,
            self.kind,
            self._epoch_s + self._started,
            self._epoch_s + self._recorder.runtime.clock(),
            self.attributes,
        )
        self._recorder.add(span)

"""A receiver of OTLP over HTTP, which decodes with OpenTelemetry's own protobuf classes."""

import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from tests.support.http.http_stub import StubHandler, http_stub


class ReceivedSpan(NamedTuple):
    span: Span
    attributes: dict[str, str | int]
    resource: dict[str, str | int]


def _as_dict(attributes) -> dict[str, str | int]:
    return {one.key: getattr(one.value, one.value.WhichOneof("value")) for one in attributes}


class Collector:
    """Answers with `status`, and keeps the requests that it has accepted."""

    def __init__(self) -> None:
        self.endpoint = ""
        self.status = 200
        self.bodies: list[bytes] = []
        self.headers: dict[str, str] = {}  # of the last request

    def spans(self) -> list[ReceivedSpan]:
        return [
            ReceivedSpan(span, _as_dict(span.attributes), _as_dict(of_node.resource.attributes))
            for body in self.bodies
            for of_node in ExportTraceServiceRequest.FromString(body).resource_spans
            for scope in of_node.scope_spans
            for span in scope.spans
        ]


class _Handler(StubHandler):
    def do_POST(self) -> None:
        collector, body = self.server.collector, self.read_body()
        status = collector.status if self.path == "/v1/traces" else 404
        collector.headers = {name.lower(): value for name, value in self.headers.items()}
        if status == 200:
            collector.bodies.append(body)
        self.reply(status)


@contextlib.contextmanager
def otlp_collector() -> Iterator[Collector]:
    collector = Collector()
    with http_stub(_Handler, collector=collector) as server:
        collector.endpoint = f"http://127.0.0.1:{server.server_port}"
        yield collector

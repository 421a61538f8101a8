"""Control exports spans through a real exporter process, and reports if that fails."""

import json
import logging

import pytest
from opentelemetry.proto.trace.v1.trace_pb2 import Span as OtlpSpan
from opentelemetry.proto.trace.v1.trace_pb2 import Status as OtlpStatus

from gslb.common.spans import Span
from gslb.config.schema.alerts import RulesSection
from gslb.control.traffic.span_export import QUEUE_BYTES_MAX, SpanExport
from gslb.model import Plan, Status
from gslb.model.tracing import Tracing
from gslb.runtime.component import NodeSnapshot
from gslb.runtime.messages import NewSpans
from tests.support.services.otlp_collector import otlp_collector

pytestmark = pytest.mark.slow

FAILED = Span("5a" * 16, "7b" * 8, "9c" * 8, "GET", "CLIENT", 1.5, 2.0, {"error.type": "503"})


def batch(*spans, dropped=0):
    return NewSpans(json.dumps(spans)[1:-1].encode(), len(spans), dropped)


def plan_with(tracing):
    return Plan("shop", 1, {}, {}, {}, tracing=tracing)


def problems(export):
    snapshot = NodeSnapshot(plan_with(None), Status(), RulesSection(), 0.0)
    return " ".join(f"{one.headline} {one.details}" for one in export.find_problems(snapshot))


def counts(export):
    found = {}
    export.gauge(lambda _, count, result: found.update({result: count}))
    return found


@pytest.fixture
def collector():
    with otlp_collector() as running:
        yield running


@pytest.fixture
async def export(new_node, collector):
    node = new_node("eu-west/a")
    component = SpanExport(node.context, node.publisher)
    component.configure(plan_with(Tracing(collector.endpoint)))
    yield component
    await component.stop()


async def test_spans_reach_the_collector_as_otlp_until_control_stops(
    export, collector, monkeypatch
):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", "Authorization=Bearer%20TOKEN")
    export.add(batch(FAILED, dropped=3))
    export.add(batch(FAILED._replace(parent_id="", kind="SERVER", attributes={"server.port": 80})))
    await export.export()

    (failed, _, node), (root, attributes, _) = collector.spans()
    assert (failed.trace_id.hex(), failed.span_id.hex(), failed.parent_span_id.hex()) == FAILED[:3]
    assert (failed.start_time_unix_nano, failed.end_time_unix_nano) == (15 * 10**8, 2 * 10**9)
    assert (failed.kind, root.kind) == (OtlpSpan.SPAN_KIND_CLIENT, OtlpSpan.SPAN_KIND_SERVER)
    assert (failed.status.code, root.status.code) == (OtlpStatus.STATUS_CODE_ERROR, 0)
    assert (root.parent_span_id, attributes) == (b"", {"server.port": 80})
    assert (node["service.name"], node["service.namespace"]) == ("gslb-region", "shop")
    assert (node["service.instance.id"], node["gslb.region"]) == ("eu-west/a", "eu-west")
    assert collector.headers["authorization"] == "Bearer TOKEN"
    assert counts(export) == {"exported": 2, "dropped": 3}

    export.add(batch(FAILED))
    await export.stop()
    assert len(collector.spans()) == 3


async def test_a_failing_collector_is_a_problem_until_it_works_again(export, collector, caplog):
    collector.status = 401
    for _ in range(2):
        export.add(batch(FAILED))
        await export.export()
    assert f"eu-west/a can't export spans to {collector.endpoint}/v1/traces" in problems(export)
    assert "401" in problems(export)
    assert sum(record.levelno == logging.WARNING for record in caplog.records) == 1

    collector.status = 200
    await export.export()  # without any span
    assert not problems(export)
    assert counts(export) == {"exported": 0, "dropped": 2}


async def test_a_node_without_the_extra_says_what_to_install(export, tmp_path, monkeypatch):
    (tmp_path / "opentelemetry.py").write_text("")  # it hides the package
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    await export.export()
    assert "install gslb-server[tracing]" in problems(export)

    export.configure(plan_with(None))
    await export.export()
    assert not problems(export)


async def test_spans_that_cant_be_exported_take_bounded_memory(export):
    for _ in range(100):
        export.add(NewSpans(bytes(QUEUE_BYTES_MAX // 8), 1))
    assert counts(export)["dropped"] == 92

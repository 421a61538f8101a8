"""Follows docs/howto/tracing.md with a real edge, a real region and a collector."""

import json

import pytest

from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import ROOT, running, until
from tests.support.config.config_file import parse
from tests.support.repo.features import example
from tests.support.services.otlp_collector import otlp_collector

pytestmark = [pytest.mark.e2e, pytest.mark.slow]

PAGE = (ROOT / "docs/howto/tracing.md").read_text()
SETTING = parse(PAGE.split("```yaml\n")[1].split("```")[0])["tracing"]
EXAMPLE = parse(example("Tracing"))["tracing"]
SERVICE = "www.example.com"


def test_an_operator_follows_a_request_from_the_access_log_to_its_trace(small):
    log = small.folder / "access.log"
    small.file("eu-west.yaml").add("balancer/access_log", {"file": log})
    main = small.file("gslb.yaml")
    main.update("edge/frontdoor", mode="proxy")
    main.update(f"services/{SERVICE}", regions=["eu-west"])
    with otlp_collector() as collector:
        main.add("tracing", SETTING | EXAMPLE | {"endpoint": collector.endpoint, "sample": "100%"})
        with running(small.cluster(), "edge-1", "eu-west", "eu-west-backends"):
            until(lambda: get(f"{small.front}/", host=SERVICE).status == 200, 30, "a response")
            assert get(f"{small.front}/?token=secret", host=SERVICE).status == 200
            until(lambda: log.exists() and "secret" in log.read_text(), 10, "the log's line")
            line = json.loads(log.read_text().splitlines()[-1])

            def trace():
                return [
                    one for one in collector.spans() if one.span.trace_id.hex() == line["trace_id"]
                ]

            until(lambda: len(trace()) == 4, 30, "the spans of both nodes")
            until(lambda: small.metric('gslb_spans_total{result="exported"}') >= 2, 10, "the count")

    by_parent = {one.span.parent_span_id: one for one in trace()}
    chain = [by_parent[b""]]
    while child := by_parent.get(chain[-1].span.span_id):
        chain.append(child)
    assert [(one.resource["service.name"], one.attributes.get("gslb.server")) for one in chain] == [
        ("gslb-edge", None),
        ("gslb-edge", line["region"]),
        ("gslb-region", None),
        ("gslb-region", line["server"]),
    ]
    assert b"secret" not in b"".join(collector.bodies)

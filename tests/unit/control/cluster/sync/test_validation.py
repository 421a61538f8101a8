"""Incoming reports are validated once, and what is invalid is counted and logged."""

import json
import time
from typing import Annotated

import pytest

import gslb.node.control  # noqa: F401 - declares the fields of all features
from gslb.common.logs import LOG_INTERVAL_S
from gslb.common.report_fields import DECLARED_FIELDS, Count, Entries, ReportField
from gslb.control.cluster.sync import validation
from gslb.control.cluster.sync.validation import CACHE_S, LOGGED_NODES_MAX, ReportValidator
from gslb.health.services.reports import write_report
from gslb.model import State
from gslb.store.store import Report
from tests.support.reports import full_payload, nested

PORTS = ReportField("ports", Annotated[tuple[Count, ...], Entries(9)], default=())


@pytest.fixture
def validator():
    return ReportValidator({PORTS.name: PORTS})


def receive(validator, ports, now=0.0, node="edge-2"):
    report = Report("view", node, 1, 1, {"ports": ports, "unknown": 1})
    return validator.validate(report, now).get(PORTS)


def test_a_field_is_validated_again_only_if_it_has_changed(validator):
    first = receive(validator, [1, 80])
    assert receive(validator, [1, 80]) is first
    assert receive(validator, [True, 80]) == (80,)
    assert receive(validator, [443]) == (443,)


def test_a_field_that_is_too_deep_for_a_hash_is_validated_each_time(validator):
    assert receive(validator, [80, nested(5000)]) == (80,)
    assert receive(validator, [443, nested(5000)]) == (443,)


def test_the_cache_forgets_silent_nodes_and_has_a_limit(validator, monkeypatch):
    monkeypatch.setattr(validation, "SENDERS_MAX", 3)
    for node in "abcd":
        receive(validator, [80], node=node)
    assert [node for _, node in validator._cache] == ["b", "c", "d"]
    receive(validator, [80], CACHE_S + 1, node="c")
    assert [node for _, node in validator._cache] == ["c"]


def test_invalid_entries_are_counted_each_time_and_logged_once_a_minute(validator, caplog):
    for now in (0.0, 1.0, LOG_INTERVAL_S):
        receive(validator, [80, -1, "x"], now)
        receive(validator, [80], now, node="edge-3")
    assert validator.dropped == {"ports": 6}
    assert [(line.getMessage(), line.fields, line.entries) for line in caplog.records] == 2 * [
        ("ignoring invalid entries in the report of edge-2", "ports", 2)
    ]


def test_a_sender_with_many_names_does_not_flood_the_log(validator, caplog):
    for number in range(100):
        receive(validator, "x", node=f"edge-{number}")
    assert len(caplog.records) == LOGGED_NODES_MAX


def test_nothing_is_dropped_at_ten_times_the_target_size():
    """240 regions and 3,000 services. Senders cut the other lists to a fixed length."""
    regions = [f"region-{number}".ljust(63, "x") for number in range(240)]
    services = [f"service-{number}.example.com" for number in range(3000)]
    payload = full_payload(regions[1], regions, time.time())
    payload |= {
        "region_failures": dict.fromkeys(regions, "no connection"),
        "wanted_tables": regions,
        "service_checks": write_report(
            [((service, regions[-1]), State.DOWN, "status 503") for service in services], regions
        ),
        "scaling": {f"pool-{number}": {"load": [1e6, 1e7]} for number in range(1000)},
        "queries_per_s": 1e8,
    }
    payload["traffic"] |= {"requests_per_s": 1e8, "servers": 1_000_000}
    validator = ReportValidator(DECLARED_FIELDS)
    report = validator.validate(Report("region", "n", 1, 1, json.loads(json.dumps(payload))), 0.0)
    assert not validator.dropped
    assert services[-1] in report.fields["service_checks"].value.states

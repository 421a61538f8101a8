"""A node with a valid key can report anything: the whole control plane keeps working."""

import contextlib
import itertools
import json
import random
import time
from datetime import UTC, datetime

import aiohttp
import pytest

from gslb.common.report_fields import DECLARED_FIELDS
from gslb.common.tasks import Contained
from gslb.config.files.zone_cache import ZoneCache
from gslb.control.alerts.component import AlertManager
from gslb.control.cluster.sync.component import ReportSync
from gslb.control.cluster.sync.outbox import INLINE
from gslb.control.overrides.component import OverrideControl
from gslb.node import start
from gslb.node.control import Control
from gslb.runtime.context import CommandLineSettings, NodeOptions
from gslb.runtime.handover import unpack
from gslb.store.encoding import Heartbeat, value_id
from tests.support.clusters.sandbox import Sandbox
from tests.support.control.reports import HOSTILE_VALUES, full_payload, mutated, paths

REGIONS = ("ap-south", "eu-west", "us-east")
HONEST = "us-east"
HOSTILE = "eu-west"
# The other fields of a report are ignored or read differently if one of these is invalid or set.
ENVELOPE = ("region", "stopped_by")


class RunningControl:
    """The control plane of a real node, without workers."""

    def __init__(self, control, components, client):
        self.control = control
        self.sync = components[ReportSync]
        self.alerts = components[AlertManager]
        self.overrides = components[OverrideControl].overrides
        self._client = client
        self._sequence = itertools.count(1)

    def receive(self, payloads, ahead_ms=0):
        """Passes on the JSON of values by node, as if it had been verified and decoded."""
        inbox = self.sync.sync.inbox
        members = self.sync.members
        now = time.monotonic()
        members.wanted |= {(name, node) for name in DECLARED_FIELDS for node in payloads}
        inbox.refresh(now)
        for node, payload in payloads.items():
            inline = {name: payload[name] for name in INLINE if name in payload}
            versions = {value_id(name): 0 for name in payload if name not in INLINE}
            heartbeat = Heartbeat(node, next(self._sequence), 1, versions=versions, inline=inline)
            member = members.record_heartbeat(node, now, ahead_ms=ahead_ms, is_signed=True)
            inbox._update(inbox._follow(members, member, heartbeat, now), payload, now)

    def evaluate(self):
        """Does the periodic work that uses reports."""
        self.control.evaluator.evaluate()
        self.alerts.tick(time.monotonic())

    async def text(self, path):
        async with self._client.get(path) as response:
            assert response.status == 200, await response.text()
            return await response.text()

    async def get(self, path):
        """The response, which must be valid JSON and UTF-8."""
        answer = json.loads(await self.text(path))
        json.dumps(answer, allow_nan=False, ensure_ascii=False).encode()
        return answer


@contextlib.asynccontextmanager
async def running_control(folder, monkeypatch, role, name):
    box = Sandbox(folder)
    options = NodeOptions(
        role=role,
        name=name,
        node_id="here",
        config_directory=box.config,
        command_line=CommandLineSettings(state_directory=folder / "state"),
        environment={},
        zones=ZoneCache(folder / "state"),
    )
    inherited = unpack({})
    context = start.open_node(options, inherited)
    # Failures that control would only log fail the test.
    monkeypatch.setattr(Contained, "__exit__", lambda *_: False)
    # On a busy machine, a report must not expire before the test has looked at it.
    for constant in (
        "cluster.members.ALIVE_S",
        "status.component.REPORT_TIMEOUT_IF_DOWN_S",
    ):
        monkeypatch.setattr(f"gslb.control.{constant}", 3600.0)
    components = {}
    for component in (ReportSync, AlertManager, OverrideControl):

        def record(self, *args, original=component.__init__, **kwargs):
            components[type(self)] = self
            original(self, *args, **kwargs)

        monkeypatch.setattr(component, "__init__", record)

    control = Control(context, 0)
    host, port = context.sockets.admin[0].getsockname()
    await control.start()
    try:
        control.evaluator.update_status(force=True)
        async with aiohttp.ClientSession(f"http://{host}:{port}") as client:
            yield RunningControl(control, components, client)
    finally:
        control.stop()
        await control.stopped()
        context.sockets.close()
        context.directory.close()


@pytest.fixture
async def edge(tmp_path, monkeypatch):
    async with running_control(tmp_path, monkeypatch, "edge", "edge-1") as node:
        yield node


def payload_of(region):
    payload = full_payload(region, REGIONS, time.time())
    if region == HONEST:
        del payload["stopped_by"]
    return payload


def times_in(value):
    """All Unix times in a response."""
    if isinstance(value, list):
        for item in value:
            yield from times_in(item)
    elif isinstance(value, dict):
        for key, item in value.items():
            if key.endswith("unix_s") and item is not None:
                yield item
            yield from times_in(item)


async def assert_honest_report_counts(node):
    node.evaluate()
    status = await node.get("/v1/status")
    cluster = await node.get("/v1/cluster")
    alerts = await node.get("/v1/alerts")
    assert HONEST in [override["target"] for override in status["overrides"]]
    assert HONEST in [override["target"] for override in cluster["overrides"]]
    assert f"www.{HONEST}.test" in [row["service"] for row in cluster["failing"]]
    assert f"{HONEST}/web" in [alert["subject"] for alert in alerts["alerts"]]
    for unix_s in times_in(cluster):
        # The dashboard makes a Date of each, whose range includes that of datetime.
        datetime.fromtimestamp(unix_s, UTC)


async def test_a_problem_that_began_at_a_huge_integer_stops_no_alert(edge):
    hostile = mutated(payload_of(HOSTILE), ("problems", 0, 3), 10**400)
    edge.receive({f"{HOSTILE}/a": hostile, f"{HONEST}/a": payload_of(HONEST)})
    await assert_honest_report_counts(edge)


@pytest.mark.parametrize(
    ("expires_ms", "sender_clock_ms"),
    [(2**53 - 1, None), (10**13, 1)],
    ids=["as reported", "after the correction for the sender's clock"],
)
async def test_an_override_that_expires_in_the_far_future_does_not_blank_the_dashboard(
    edge, expires_ms, sender_clock_ms
):
    hostile = mutated(payload_of(HOSTILE), ("overrides", 0, "expires_ms"), expires_ms)
    ahead_ms = sender_clock_ms - int(time.time() * 1000) if sender_clock_ms else 0
    edge.receive({f"{HOSTILE}/a": hostile}, ahead_ms)
    edge.receive({f"{HONEST}/a": payload_of(HONEST)})
    await assert_honest_report_counts(edge)
    # Other nodes would call this one's report invalid if it passed on a later time.
    assert all(row["expires_ms"] <= 10**13 for row in edge.overrides.rows())


async def test_invalid_entries_are_counted_by_field_and_valid_ones_are_not(edge):
    async def dropped():
        lines = (await edge.text("/metrics")).splitlines()
        samples = [line.split() for line in lines if line.startswith("gslb_report_entries_dropped")]
        assert len(samples) == len(DECLARED_FIELDS)
        return {name: float(count) for name, count in samples if float(count)}

    valid = payload_of(HOSTILE)
    assert valid.keys() == DECLARED_FIELDS.keys(), "add the new field to full_payload"
    own = json.loads(json.dumps(edge.sync._report()))
    edge.receive({"edge-2": own})
    edge.receive({f"{HOSTILE}/a": valid})
    assert await dropped() == {}
    edge.receive({f"{HOSTILE}/a": mutated(valid, ("traffic", "requests_per_s"), -1)})
    assert await dropped() == {'gslb_report_entries_dropped_total{field="traffic"}': 1}


def distinct_mutations(name, sample):
    """Tries each hostile value at each path of a field, and returns one mutation for each result of the validation.

    The control plane sees only that result, and most hostile values have the same: an entry is dropped.
    """
    by_result = {}
    for path in paths(sample):
        for description, value in HOSTILE_VALUES.items():
            document = mutated(sample, path, value)
            result = repr(DECLARED_FIELDS[name].validate(document))
            by_result.setdefault(result, (f"{description} at {(name, *path)}", {name: document}))
    return list(by_result.values())


def hostile_changes(payload):
    """Returns lists of mutations that together have all distinct ones. A list changes each field at most once."""
    by_field = {name: distinct_mutations(name, sample) for name, sample in payload.items()}
    alone = [[mutation] for name in ENVELOPE for mutation in by_field.pop(name)]
    together = [[] for _ in range(max(map(len, by_field.values())))]
    # They are spread, so that most fields beside a changed one are valid.
    rng = random.Random(1)
    for mutations in by_field.values():
        for changes, mutation in zip(rng.sample(together, len(mutations)), mutations, strict=True):
            changes.append(mutation)
    return alone + together


@pytest.mark.slow
@pytest.mark.timeout(900)  # it tries each field of each shared value
@pytest.mark.parametrize(("role", "name"), [("edge", "edge-1"), ("region", HOSTILE)])
async def test_no_value_in_a_report_affects_the_reports_of_other_nodes(
    tmp_path, monkeypatch, role, name
):
    async with running_control(tmp_path, monkeypatch, role, name) as node:
        valid = payload_of(HOSTILE)
        all_changes = hostile_changes(valid)
        del valid["stopped_by"]
        for batch in itertools.batched(all_changes, 10, strict=False):
            for changes in batch:
                payload = valid.copy()
                for _, change in changes:
                    payload |= change
                print(*(description for description, _ in changes), sep=", ")
                # An override with a high stamp would hide those of the next reports.
                for key in [key for key in node.overrides.entries if key[0] != HONEST]:
                    del node.overrides.entries[key]
                node.receive({"edge-2": payload})
                node.receive({f"{HOSTILE}/a": payload, f"{HONEST}/a": payload_of(HONEST)})
                await assert_honest_report_counts(node)
            await node.get("/v1/nodes")
            await node.text("/metrics")

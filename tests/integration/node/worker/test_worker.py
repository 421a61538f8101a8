"""A worker and its link: Worlds are swapped whole and in order, gaps and overflows are asked for, a lost link too."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from gslb.common import tasks
from gslb.model import Plan, Status
from gslb.node.worker import dns_plane
from gslb.node.worker import worker as worker_module
from gslb.node.worker.data_plane import DataPlane
from gslb.node.worker.worker import Worker
from gslb.runtime.link import Link, report_failures
from gslb.runtime.messages import FailedTasks, FoundSessions, FullStatus, Hello, StatusChange
from gslb.runtime.plan_encoding import encode_plan
from gslb.runtime.shared_memory import DNS, PLAN_GENERATION, READY, STATUS_NUMBER, Scoreboard
from tests.support.clocks.async_wait import until


class Plane(DataPlane):
    """Stands in for a data plane: remembers the Worlds, and can refuse one."""

    active = 0

    def __init__(self, *_):
        self.worlds = []
        self.drained = False
        self.closed = False
        self.refuse = ""

    async def swap(self, world):
        if world.plan.cluster == self.refuse:
            raise ValueError("a zone that can't be served")
        self.worlds.append(world)

    def drain(self, grace_s, *, handover):
        self.drained = True

    def close(self):
        self.closed = True


def plan(generation, cluster="example"):
    return encode_plan(Plan(cluster, generation, {}, {}, {}))


@pytest.fixture
async def pair(monkeypatch):
    """A worker, its control's end of the link, and what each was told."""
    monkeypatch.setattr(dns_plane, "DnsPlane", Plane)
    scoreboard = Scoreboard(2, counter_cells=8, serves=[DNS])
    stop_requests = []
    links = []
    tasks.current_tasks.set(tasks.BackgroundTasks())  # the test inherits it, as a node would
    worker = Worker(
        SimpleNamespace(role="edge"), 0, scoreboard.rows[1], lambda: stop_requests.append(True)
    )

    async def link():
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        messages = []
        control = Link(ours, messages.append, lambda: None)
        links.append(control)
        worker.connect(theirs)
        await until(lambda: messages)
        return control, messages

    await worker.start()
    yield SimpleNamespace(
        worker=worker,
        plane=worker.plane,
        header=scoreboard.rows[1].header,
        asked=stop_requests,
        link=link,
    )
    worker.stop()
    await worker.stopped()
    for open_link in links:
        open_link.close()
    await asyncio.sleep(0.01)


async def test_worker_applies_statuses_in_order_and_ignores_an_older_plan(pair):
    control, messages = await pair.link()
    assert isinstance(messages[0], Hello)
    control.send(plan(2))
    control.send(FullStatus(7, Status(1)))
    control.send(StatusChange(8, {"generation": 2, "stale": True}))
    control.send(plan(1))
    control.send(StatusChange(9, {"generation": 3}))
    await until(lambda: pair.header[STATUS_NUMBER] == 9)
    assert [(world.plan.generation, world.status.generation) for world in pair.plane.worlds] == [
        (2, 1),
        (2, 2),
        (2, 3),
    ]
    assert pair.header[READY] == 1
    assert pair.header[PLAN_GENERATION] == 2


async def test_status_sequence_gap_requests_full_status_and_is_not_applied(pair):
    control, messages = await pair.link()
    control.send(plan(1))
    control.send(FullStatus(1, Status(1)))
    control.send(StatusChange(3, {"generation": 9}))
    await until(lambda: messages == [Hello(), Hello()])
    assert pair.plane.worlds[-1].status.generation == 1


async def test_a_plan_that_cannot_be_served_leaves_the_old_one(pair):
    control, _ = await pair.link()
    pair.plane.refuse = "broken"
    control.send(plan(1))
    control.send(FullStatus(1, Status(1)))
    control.send(plan(2, "broken"))
    control.send(StatusChange(2, {"generation": 2}))
    control.send(plan(3))
    await until(lambda: pair.header[PLAN_GENERATION] == 3)
    assert [(world.plan.generation, world.status.generation) for world in pair.plane.worlds] == [
        (1, 1),
        (1, 2),
        (3, 2),
    ]


async def test_replacing_the_control_link_does_not_request_another_link(pair):
    await pair.link()
    control, _ = await pair.link()
    control.send(plan(1))
    control.send(FullStatus(1, Status(1)))
    await until(lambda: pair.plane.worlds)
    assert pair.asked == []


async def test_a_lost_link_is_asked_for_once_and_the_worker_serves_on(pair):
    control, _ = await pair.link()
    control.send(plan(1))
    control.send(FullStatus(1, Status(1)))
    await until(lambda: pair.plane.worlds)
    control.close()
    await until(lambda: pair.asked)
    assert pair.asked == [True]
    control, _ = await pair.link()
    control.send(FullStatus(1, Status(5)))
    await until(lambda: pair.plane.worlds[-1].status.generation == 5)


async def test_message_queue_overflow_triggers_one_resync(pair):
    _, messages = await pair.link()
    for number in range(worker_module.MESSAGES_MAX + 5):
        pair.worker._receive(StatusChange(number, {"generation": number}))
    await until(lambda: sum(isinstance(message, Hello) for message in messages) >= 2)
    assert sum(isinstance(message, Hello) for message in messages) == 2


async def test_a_message_that_fails_does_not_end_the_worker_and_is_reported_to_control(pair):
    control, messages = await pair.link()
    swap = pair.plane.swap

    async def broken(*_):
        pair.plane.swap = swap
        raise RuntimeError("a bug")

    pair.plane.swap = broken
    control.send(plan(1))
    control.send(FullStatus(1, Status(1)))
    control.send(StatusChange(2, {"generation": 2}))
    await until(lambda: pair.header[STATUS_NUMBER] == 2)
    reports = asyncio.create_task(report_failures(pair.worker.send))
    await until(lambda: isinstance(messages[-1], FailedTasks))
    reports.cancel()
    assert [(failure.task, failure.error) for failure in messages[-1].tasks] == [
        ("messages from control", "RuntimeError: a bug")
    ]


async def test_stop_drains_and_closes_the_data_plane(pair):
    pair.worker.stop(1.0)
    async with asyncio.timeout(60):
        await pair.worker.stopped()
    assert pair.plane.drained
    assert pair.plane.closed


async def test_the_answer_to_a_lookup_does_not_wait_for_a_plan_that_is_being_prepared(pair):
    control, _ = await pair.link()
    control.send(plan(1))
    control.send(FullStatus(1, Status(1)))
    await until(lambda: pair.header[READY])
    taken, steps = [], []

    def prepare(_):
        while not taken:
            steps.append(None)
            yield

    pair.plane.prepare, pair.plane.take = prepare, taken.append
    control.send(plan(2))
    await until(lambda: steps)
    control.send(FoundSessions("web", ()))
    try:
        await until(lambda: pair.header[PLAN_GENERATION] == 2)
    finally:
        taken.append(None)

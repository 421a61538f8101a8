"""Several whole nodes in one process and one event loop."""

import asyncio
import contextlib
import gc
import time

import aiohttp
import pytest

from gslb.common.tasks import Contained, keep_thread, run_once, watch
from gslb.config.files.zone_cache import ZoneCache
from gslb.control.plans import prefix_table_builder
from gslb.control.plans.start_config import Starter
from gslb.control.problems.component import ProblemList
from gslb.node.start import open_node
from gslb.node.supervisor.single_process import serve
from gslb.runtime.context import CommandLineSettings, NodeOptions
from gslb.runtime.handover import Inherited
from tests.support.sandbox import Sandbox


@contextlib.asynccontextmanager
async def running_edge(box, name, on_ready):
    state = box.folder / "state"
    options = NodeOptions(
        role="edge",
        name=name,
        node_id="",
        config_directory=box.config,
        command_line=CommandLineSettings(state_directory=state),
        environment={},
        zones=ZoneCache(state),
    )
    context = open_node(options, Starter(options).choose(Inherited()), Inherited())
    stop = asyncio.Event()
    started = asyncio.get_running_loop().create_future()

    def ready(control):
        on_ready(control)
        started.set_result(control)

    task = asyncio.create_task(serve(context, stop, ready))
    try:
        await asyncio.wait([task, started], return_when=asyncio.FIRST_COMPLETED)
        yield started.result()
    finally:
        stop.set()
        await task
        await asyncio.gather(*context.tasks.running, return_exceptions=True)
        context.sockets.close()
        context.directory.close()


@pytest.fixture
def box(tmp_path, monkeypatch):
    monkeypatch.setattr(prefix_table_builder, "TIMEOUT_S", 0)  # the tables take a CPU second
    monkeypatch.setattr(gc, "freeze", lambda: None)  # it would affect all later tests
    box = Sandbox(tmp_path)
    box.add_edge("edge-2")
    box.edit("gslb.yaml", "workers: 1", "workers: 0")
    return box


def failed_tasks(control):
    return {task.error for task in control.components.view.status()["failed_tasks"]}


def reported_tasks(control):
    """The tasks for which this node has the problem `task_failed`."""
    [problems] = (
        component for component in control.components.all if isinstance(component, ProblemList)
    )
    found = problems.update(time.monotonic())
    return {problem.component for problem in found if problem.rule == "task_failed"}


async def test_the_events_and_failures_of_two_nodes_stay_apart(box):
    loop = asyncio.get_running_loop()
    watch(loop)

    def sabotage(control):
        """Fails in a task, a callback and a thread of this node."""
        name = control.context.node

        def fail(where):
            raise RuntimeError(f"{where} of {name}")

        async def task():
            fail("task")

        def thread():
            with Contained("thread"):
                fail("thread")

        run_once(name, task())
        loop.call_soon(fail, "callback")
        keep_thread("thread", thread).join()

    async with (
        running_edge(box, "edge-1", sabotage) as first,
        running_edge(box, "edge-2", sabotage) as second,
    ):
        for control, region in ((first, "us-east"), (second, "ap-south")):
            connector = aiohttp.UnixConnector(control.context.sockets.admin_path)
            async with aiohttp.ClientSession(connector=connector) as client:
                body = {"target": region, "action": "up"}
                async with client.post("http://localhost/v1/overrides", json=body) as response:
                    assert response.status == 200, await response.text()

        for control, region in ((first, "us-east"), (second, "ap-south")):
            name = control.context.node
            events = control.context.events
            assert [event.subject for event in events if event.kind == "override"] == [region]
            errors = {
                f"RuntimeError: {where} of {name}" for where in ("task", "callback", "thread")
            }
            assert failed_tasks(control) == errors
            assert reported_tasks(control) == {name, "thread", "the event loop"}

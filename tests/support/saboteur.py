"""Runs a node with `workers: 0`, and throws an exception into each of its tasks: `saboteur.py FILE ARGUMENTS`.

Then it writes to FILE, as JSON, what each task did: true if it failed, was started again and waits for work as before.
"""

import asyncio
import json
import sys
import time
from collections import Counter
from pathlib import Path

from gslb.cli.main import main
from gslb.common import tasks
from gslb.node.supervisor import single_process

SETTLED_S = 3.0  # after the start, so that the tasks wait for work
# a task that isn't there for so long has done its work, as one that builds tables has
GONE_S = 2 * tasks.PAUSE_MAX_S
FINITE = "the tables of client subnets"  # this task may be done soon after its new start


class Sabotage(Exception):
    """Nobody expects it."""


def running():
    return tasks.current_tasks.get().running


def count(name):
    """How often tasks of this name have failed."""
    return sum(
        failure.count
        for failure in tasks.current_tasks.get().failures.recent()
        if failure.task == name
    )


async def throw_into(name, hit):
    """Makes a task of this name fail that isn't in `hit`: each worker has its own. Returns False if it has ended.

    If its owner has just failed, too, it is soon there again. What is being sent may fail without its task: then the
    task gets another exception.
    """
    before = count(name)
    seen = time.monotonic()
    while count(name) == before:
        waits = task = next((task for task in running() - hit if task.get_name() == name), None)
        if task is not None:
            seen = time.monotonic()
        elif time.monotonic() - seen > GONE_S:
            return False
        while isinstance(waits, asyncio.Task):
            waits = waits._fut_waiter
        if waits is not None and not waits.done():
            waits.set_exception(Sabotage("boo"))
            await asyncio.sleep(0.1)
            if count(name) > before:
                hit.add(task)
        await asyncio.sleep(0.01)  # the owner of the next one may just end it
    return True


async def spoil(file):
    await asyncio.sleep(SETTLED_S)
    hit = set()
    victims = [
        name for name in [task.get_name() for task in running()] if await throw_into(name, hit)
    ]
    await asyncio.sleep(4 * tasks.PAUSE_MIN_S + 1.0)
    failed = {
        failure.task
        for failure in tasks.current_tasks.get().failures.recent()
        if failure.error == "Sabotage: boo"
    }
    alive = Counter([*(task.get_name() for task in running()), FINITE])
    results = {
        name: name in failed and alive[name] >= count for name, count in Counter(victims).items()
    }
    Path(f"{file}.new").write_text(json.dumps(results))
    Path(f"{file}.new").replace(file)


if __name__ == "__main__":
    file = sys.argv.pop(1)
    serve = single_process.serve

    async def serve_badly(context, stop, on_ready=None):
        sabotage = asyncio.create_task(spoil(file))
        await serve(context, stop, on_ready)
        await sabotage

    single_process.serve = serve_badly
    main()

"""A web server with a limited capacity: `python application.py CITY FAULT_FILE`. Each response names the city.

A request for WORK_PATH occupies one of its workers. Other requests, such as health checks, wait in the same queue, but
take no time. If the queue is full, the response is 503. A request for PAGE_PATH takes longer, and doesn't count towards
that limit: any number of them wait, as in gunicorn, even after their clients have left.

FAULT_FILE has a delay in seconds and a percentage of errors, such as `8 0`. Both apply only to WORK_PATH.
"""

import asyncio
import random
import sys
from pathlib import Path

from aiohttp import web

PORT = 8000
WORK_PATH = "/?work=1"  # the tutorial's server ignores the query
PAGE_PATH = "/page"
BROKEN_PATH = "/broken"  # always gets a 500
CAPACITY_PER_S = 50
PAGES_PER_S = 20
WORKERS = 8
QUEUE_MAX = 2 * CAPACITY_PER_S  # two seconds of work


class Application:
    def __init__(self, city: str, fault_file: Path) -> None:
        self._text = f"{city}\n"
        self._fault_file = fault_file
        self._workers = asyncio.Semaphore(WORKERS)
        self._unfinished = 0

    async def respond(self, request: web.Request) -> web.Response:
        if self._unfinished >= WORKERS + QUEUE_MAX:
            return web.Response(status=503, text=self._text)
        if request.path == BROKEN_PATH:
            return web.Response(status=500, text=self._text)
        if request.path == PAGE_PATH:
            async with self._workers:
                await asyncio.sleep(WORKERS / PAGES_PER_S)
            return web.Response(text=self._text)
        is_work = request.path_qs == WORK_PATH
        self._unfinished += 1
        async with self._workers:
            await asyncio.sleep(WORKERS / CAPACITY_PER_S if is_work else 0)
        self._unfinished -= 1

        if is_work:
            delay_s, error_percent = map(float, self._fault_file.read_text().split())
            await asyncio.sleep(delay_s)
            if 100 * random.random() < error_percent:
                return web.Response(status=500, text=self._text)
        return web.Response(text=self._text)


if __name__ == "__main__":
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", Application(sys.argv[1], Path(sys.argv[2])).respond)
    web.run_app(app, host="127.0.0.1", port=PORT, access_log=None)

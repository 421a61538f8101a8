"""Sample backend servers for the regions of the demo.

Usage: `python -m gslb.tools.demo.backends eu-west 127.0.0.1:9001 …`

Each address is one server. `/health` responds with "ok". Any other path returns the region, the
server, and the request as the server received it, unless server_faults.py interferes.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from aiohttp import web

from gslb.common.json_documents import dumps
from gslb.model.units import host_port, split_host_port
from gslb.tools.demo.models import EchoResponse
from gslb.tools.demo.scaler import FOLDER, LIFE
from gslb.tools.demo.server_faults import DELAY_S, current_fault

LIFE_CHECK_S = 1.0


def make_app(region: str, folder: Path | None) -> web.Application:
    """Create the application of a region's sample servers. `folder` has the cluster's faults."""

    async def health(_: web.Request) -> web.Response:
        return web.Response(text="ok\n")

    async def echo(request: web.Request) -> web.Response:
        size = 0
        async for chunk in request.content.iter_any():
            size += len(chunk)
        assert request.transport is not None
        server = host_port(*request.transport.get_extra_info("sockname")[:2])
        response = EchoResponse(
            region=region,
            server=server,
            method=request.method,
            path=request.raw_path,
            host=request.headers.get("Host", ""),
            forwarded_for=request.headers.get("X-Forwarded-For", ""),
            request_id=request.headers.get("X-Request-Id", ""),
            body_bytes=size,
        )
        fault = current_fault(folder, region) if folder else None
        if fault == "slow":
            await asyncio.sleep(DELAY_S)
        status = 500 if fault == "errors" else 200
        return web.json_response(response, status=status, dumps=dumps, headers={"X-Server": server})

    app = web.Application()
    app.router.add_get("/health", health)
    app.router.add_route("*", "/{path:.*}", echo)
    return app


def _is_running(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()


async def _wait_for_end(pid: int, stop: asyncio.Event) -> None:
    """Set `stop` when the process `pid` has exited."""
    while _is_running(pid):
        await asyncio.sleep(LIFE_CHECK_S)
    stop.set()


async def serve(region: str, listens: Sequence[str], folder: Path | None, owner_pid: int) -> None:
    """Serve until SIGTERM or SIGINT, or until the process `owner_pid` has exited, if given."""
    stop = asyncio.Event()
    watcher = asyncio.create_task(_wait_for_end(owner_pid, stop)) if owner_pid else None
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(signal_number, stop.set)
    runner = web.AppRunner(make_app(region, folder), access_log=None)
    await runner.setup()
    for listen in listens:
        await web.TCPSite(runner, *split_host_port(listen), reuse_address=True).start()
    await stop.wait()
    if watcher is not None:
        watcher.cancel()
    await runner.cleanup()


def main() -> None:
    """Run the servers. The arguments are the region and the addresses."""
    folder = Path(os.environ[FOLDER]) if FOLDER in os.environ else None
    asyncio.run(serve(sys.argv[1], sys.argv[2:], folder, int(os.environ.get(LIFE, "0"))))


if __name__ == "__main__":
    main()

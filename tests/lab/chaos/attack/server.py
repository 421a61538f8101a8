"""The server of the pool with few slots: `python -m tests.lab.chaos.attack.server PORT`.

It reads a body before it answers.
"""

import sys

from aiohttp import web

LARGE_BODY = bytes(600_000)  # more than the proxy buffers for a client of HTTP/2


async def answer(request: web.Request) -> web.Response:
    try:
        await request.read()
    except ConnectionError:  # the proxy has ended a stalled upload
        return web.Response(status=400)
    return web.Response(body=LARGE_BODY if request.path.endswith("/large") else b"ok")


if __name__ == "__main__":
    application = web.Application()
    application.router.add_route("*", "/{path:.*}", answer)
    web.run_app(application, host="127.0.0.1", port=int(sys.argv[1]), print=None, access_log=None)

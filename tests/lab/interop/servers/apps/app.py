"""The application, for WSGI and ASGI. The others in this folder do the same.

`/` is a page of 100 kB, which the health checks get. `/work?ms=N` takes N ms, after it has appended
the request's body, if there is one, to the file $WRITES. Asynchronous servers block their event loop
if N is above 1,000. All but PHP take 2 s to load.
"""

import asyncio
import os
import time
from pathlib import Path

PAGE = b"x" * 100_000
time.sleep(2)


def record(body):
    if body:
        with Path(os.environ["WRITES"]).open("ab") as file:
            file.write(body + b"\n")


class Response(list):
    def close(self):
        """Django closes its database connection here, after the last byte of the response."""
        time.sleep(0.002)


def wsgi(environ, start_response):
    record(environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0)))
    time.sleep(int(environ.get("QUERY_STRING", "").removeprefix("ms=") or 0) / 1000)
    body = PAGE if environ["PATH_INFO"] == "/" else b"ok"
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return Response([body])


async def asgi(scope, receive, send):
    record((await receive()).get("body"))
    work_s = int(scope["query_string"].removeprefix(b"ms=") or 0) / 1000
    if work_s > 1:
        time.sleep(work_s)
    else:
        await asyncio.sleep(work_s)
    body = PAGE if scope["path"] == "/" else b"ok"
    headers = [(b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": body})

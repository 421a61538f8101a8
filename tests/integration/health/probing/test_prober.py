"""What a single probe sends."""

import asyncio

from gslb.health.checks.http import HttpCheck
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget


async def test_a_check_sends_its_fields_and_those_of_a_client():
    requests = []

    async def serve(reader, writer):
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    check = HttpCheck("/up", host="app.example", headers=("X-Probe: 1",))
    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/base/"
        result = await Prober().probe(ProbeTarget(check, url, 1, 1, 60, client_scheme="https"))

    assert (result.ok, result.reason) == (True, "status 204")
    assert b"".join(requests) == (
        b"GET /base/up HTTP/1.1\r\nHost: app.example\r\nUser-Agent: gslb-health\r\nX-Probe: 1\r\n"
        b"Connection: close\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: app.example\r\n"
        b"Forwarded: host=app.example;proto=https\r\n\r\n"
    )

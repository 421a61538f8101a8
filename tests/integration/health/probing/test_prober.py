"""What a single probe sends, and what it says about a reply that doesn't come."""

import asyncio

import pytest

from gslb.health.checks.http import HttpCheck
from gslb.health.probing import probes
from gslb.health.probing.prober import Prober
from gslb.health.probing.probes import ProbeTarget


async def probe(response, timeout_s):
    """Probe a server that sends `response`, and then waits. Return the result and its request."""
    request = asyncio.get_running_loop().create_future()

    async def serve(reader, writer):
        writer.write(response)
        try:
            request.set_result(await reader.readuntil(b"\r\n\r\n"))
            await reader.read()
        finally:
            writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/base/"
        check = HttpCheck("/up", host="app.example", headers=("X-Probe: 1",))
        result = await Prober().probe(
            ProbeTarget(check, url, 1, 1, timeout_s, client_scheme="https")
        )
        return result, await request


async def test_a_check_sends_its_fields_and_those_of_a_client():
    result, request = await probe(b"HTTP/1.1 204 No Content\r\n\r\n", timeout_s=60)
    assert (result.ok, result.reason) == (True, "status 204")
    assert request == (
        b"GET /base/up HTTP/1.1\r\nHost: app.example\r\nUser-Agent: gslb-health\r\nX-Probe: 1\r\n"
        b"Connection: close\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: app.example\r\n"
        b"Forwarded: host=app.example;proto=https\r\n\r\n"
    )


@pytest.mark.parametrize("has_gap", [False, True])
async def test_a_timeout_names_the_path_mtu_if_only_later_packets_arrived(monkeypatch, has_gap):
    if has_gap:  # loopback loses no packets
        monkeypatch.setattr(probes, "_has_gap", lambda transport: not transport.is_closing())
    result, _ = await probe(b"", timeout_s=0.2)
    cause = "large packets are dropped (check the path MTU): " if has_gap else ""
    assert result.reason == f"{cause}no answer within 0.2 s"

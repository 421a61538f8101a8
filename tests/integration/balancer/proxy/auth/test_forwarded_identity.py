"""Another balancer gets no identity field of a client, whichever node forwards the request."""

import asyncio

import pytest

from gslb.model import State
from tests.integration.balancer.proxy.frontdoor_cluster import Cluster, request, states
from tests.support.proxy.proxy_harness import OK, one_response

FORWARD = {"pool": "web", "path": "/auth", "headers": ["X-User", "Authorization"]}
GUARDED = {"auth": {"forward": FORWARD}, "request_headers": {"set": {"X-Copy": "{header:X-User}"}}}
ROUTES = {
    "service": {"service": {"http": {"routes": [{"match": {}, "pool": "web"}], **GUARDED}}},
    "region": {"balancer": {"routes": [{"match": {}, "pool": "web", **GUARDED}]}},
    "unmatched": {"balancer": {"routes": [{"match": {"method": "PUT"}, "pool": "web", **GUARDED}]}},
}
FIELDS = "X-User: forged", "x_user: forged", "X-Copy: forged", "Authorization: Bearer own"
CHUNKS = b"2\r\nhi\r\n0\r\nX-User: forged\r\nX-Sum: 1\r\n\r\n"


@pytest.fixture
async def forwarded(tmp_path, backend):
    """Return the bytes that another balancer gets in the place of the region ap."""
    cluster, received = Cluster(tmp_path, backend), asyncio.Queue()

    async def balance(reader, writer):
        data = await reader.readuntil(b"\r\n\r\n")
        if b"chunked" in data:
            data += await reader.readuntil(b"\r\n\r\n")
        received.put_nowait(data)
        writer.write(OK)
        writer.close()

    other = await asyncio.start_server(balance, "127.0.0.1", 0)

    async def run(node, routes, first, rest=b""):
        urls = {"ap": f"http://127.0.0.1:{other.sockets[0].getsockname()[1]}"}
        await cluster.run(urls=urls, door={"mode": "proxy"}, **ROUTES[routes])
        cluster.edge_sees(states(2, eu=State.DOWN))
        cluster.region_sees("eu", draining=True)
        reader, writer = await asyncio.open_connection("127.0.0.1", cluster.ports[node])
        writer.write(first)
        if rest:
            assert (await one_response(reader))[0] == 100
            writer.write(rest)
        assert (await one_response(reader))[0] == 200
        writer.close()
        return received.get_nowait()

    yield run
    other.close()
    for stop in cluster.stops:
        stop()


@pytest.mark.parametrize("routes", ROUTES)
@pytest.mark.parametrize("node", ["edge", "eu"])
async def test_only_the_clients_credentials_are_forwarded(forwarded, node, routes):
    data = await forwarded(node, routes, request("GET", *FIELDS))
    assert b"forged" not in data
    assert b"Authorization: Bearer own" in data


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("node", ["edge", "eu"])
async def test_trailers_name_no_user_either(forwarded, node, is_late):
    head = request("POST", "Transfer-Encoding: chunked", *["Expect: 100-continue"] * is_late)
    data = await forwarded(node, "service", *((head, CHUNKS) if is_late else (head + CHUNKS,)))
    assert b"forged" not in data
    assert b"hi" in data.partition(b"\r\n\r\n")[2]

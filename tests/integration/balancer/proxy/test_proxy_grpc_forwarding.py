"""gRPC calls from the front door to a region, and between regions: they share HTTP/2 connections where they can."""

import asyncio
import ssl
from functools import partial

import pytest

from gslb.http.listeners.http2_connection import Http2Connection
from gslb.http.tls.material import TlsSecrets
from gslb.model import State
from tests.integration.balancer.proxy.grpc_cluster import CALL, GrpcCluster
from tests.support.clusters.sandbox import free_port
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.reference_proxies import nginx_at
from tests.support.tls.certificates import Authority


@pytest.fixture
async def cluster(tmp_path, backend):
    new_cluster = GrpcCluster(tmp_path, backend)
    yield new_cluster
    for stop in (*new_cluster.stops, *(sock.close for sock in new_cluster.sockets.values())):
        stop()
    await asyncio.sleep(0.01)


async def test_calls_through_the_front_door_share_a_connection_and_other_requests_do_not(cluster):
    await cluster.start()
    assert await cluster.call(100) == {"eu"}
    assert len(cluster.accepted["eu"]) == 1
    assert (await cluster.ask("POST", body=b"a"))[::2] == (200, b"a")
    assert len(cluster.accepted["eu"]) == 2
    assert not cluster.accepted["eu"][1].socket.is_stream


async def test_calls_that_a_region_without_servers_forwards_share_a_connection(cluster):
    await cluster.start()
    cluster.region_sees("eu", servers={"web/s": State.DOWN})
    assert await cluster.call(20, at="eu") == {"ap"}
    assert len(cluster.accepted["ap"]) == 1


async def test_a_region_without_http_2_gets_http_1_and_is_asked_only_once(cluster):
    cluster.http2 = ("edge",)
    await cluster.start()
    for _ in range(2):  # one call at a time: how many connects of a burst share a turn is chance
        assert await cluster.call(1) == {"eu"}
    assert len(cluster.accepted["eu"]) == 1 + 2


async def test_a_worker_that_hands_over_still_serves_the_call_of_a_new_connection(cluster):
    """Over HTTP/2 it begins with a GOAWAY."""
    await cluster.start()
    cluster.regions["eu"][0].drain(60.0, handover=True)
    assert await cluster.call() == {"eu"}


async def test_a_call_goes_to_the_next_region_if_one_is_unreachable(cluster):
    await cluster.start()
    cluster.kill("eu")
    assert await cluster.call(5) == {"ap"}


async def test_a_call_goes_to_the_next_region_if_one_has_no_server(cluster):
    await cluster.start(balancer={"region_failover": "refuse"})
    cluster.region_sees("eu", servers={"web/s": State.DOWN})
    async with Http2Client(cluster.ports["edge"]) as client:
        client.h2.send_headers(1, CALL)
        client.h2.send_data(1, b"a", end_stream=True)
        client.flush()
        assert (await client.reply(1)).fields["x-region"] == "ap"


async def test_a_node_may_ask_for_a_host_that_has_another_certificate(cluster):
    """It connects to the region's URL. Browsers get 421 for such a host."""
    port = free_port()
    await cluster.start(urls={"eu": f"http://127.0.0.1:{port}"})
    serve = partial(cluster.regions["eu"][0].protocol, b"https", "")
    loop = asyncio.get_running_loop()
    listener = await loop.create_server(
        lambda: Http2Connection(serve, lambda _: False), "127.0.0.1", port
    )
    cluster.stops.append(listener.close)
    assert await cluster.call() == {"eu"}


async def test_with_tls_the_handshake_says_whether_a_region_speaks_http_2(cluster, tmp_path):
    authority = Authority(tmp_path / "keys")
    port = free_port()
    issued = authority.issue("127.0.0.1")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.certificate, issued.key)
    context.set_alpn_protocols(["h2", "http/1.1"])
    await start_with_tls(cluster, authority, port)
    serve = partial(cluster.regions["eu"][0].protocol, b"https", "")
    accepted = []
    listener = await asyncio.get_running_loop().create_server(
        lambda: accepted.append(1) or Http2Connection(serve), "127.0.0.1", port, ssl=context
    )
    cluster.stops.append(listener.close)
    assert await cluster.call(100) == {"eu"}
    assert len(accepted) == 1


@pytest.mark.needs("nginx")
async def test_another_balancer_that_refuses_http_2_in_the_handshake_gets_http_1(cluster, tmp_path):
    authority = Authority(tmp_path / "keys")
    port = free_port()
    issued = authority.issue("127.0.0.1")
    await start_with_tls(cluster, authority, port)
    config = f"""server {{ listen 127.0.0.1:{port} ssl; return 200 $server_protocol;
        ssl_certificate {issued.certificate}; ssl_certificate_key {issued.key}; }}"""
    with nginx_at(tmp_path / "keys", config, "127.0.0.1", port):
        async with Http2Client(cluster.ports["edge"]) as client:
            client.h2.send_headers(1, CALL, end_stream=True)
            client.flush()
            assert (await client.reply(1)).body == b"HTTP/1.1"


async def start_with_tls(cluster: GrpcCluster, authority: Authority, port: int) -> None:
    """The edge reaches eu by TLS at this port."""
    await cluster.start(
        urls={"eu": f"https://127.0.0.1:{port}"}, top={"probe": {"ca": str(authority.file)}}
    )
    cluster.door.proxy.certify(TlsSecrets({}, {str(authority.file): authority.file.read_bytes()}))

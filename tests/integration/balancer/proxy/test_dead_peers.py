"""The kernel ends connections to a region that has vanished, but not to one that is slow."""

import subprocess
import sys

import pytest

# In a network of its own. The slow connections begin first, so they would also end first.
PROGRAM = """
import asyncio, socket, subprocess, uvloop
from gslb.balancer.proxy import dead_peers

dead_peers.SILENT_S = 2
detector = dead_peers.DeadPeerDetector()
ended = []

async def connect(name, address, port):
    class Connection(asyncio.Protocol):
        def connection_lost(self, error):
            ended.append(name)

    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_connection(Connection, address, port, local_addr=("127.0.0.1", 0))
    detector.watch(transport)
    return transport

async def sweep_until_ended(name):
    while name not in ended:
        detector.sweep(asyncio.get_running_loop().time())
        await asyncio.sleep(0.05)

async def main():
    subprocess.run("ip link set lo up", shell=True, check=True)
    region = socket.create_server(("0.0.0.0", 0))
    _, port = region.getsockname()
    (await connect("slow-response", "127.0.0.1", port)).write(b"GET")
    (await connect("slow-upload", "127.0.0.1", port)).write(bytes(20_000_000))
    for name, data in (("waiting", b""), ("sending", b"GET")):
        subprocess.run("ip address add 192.0.2.1 dev lo", shell=True, check=True)
        transport = await connect(name, "192.0.2.1", port)
        drop = "table ip t { chain c { type filter hook input priority 0; ip daddr 192.0.2.1 drop; }; }"
        subprocess.run(["nft", drop], check=True)
        transport.write(data)
        await sweep_until_ended(name)
        subprocess.run("nft delete table ip t && ip address del 192.0.2.1/32 dev lo", shell=True, check=True)
    detector.sweep(float("inf"))
    print(*ended, len(detector._retransmitting))

uvloop.run(main())
"""


@pytest.mark.needs("namespaces", "unshare", "ip", "nft")
def test_only_the_connections_to_a_silent_host_end():
    command = ["unshare", "--net", sys.executable, "-c", PROGRAM]
    done = subprocess.run(command, capture_output=True, check=False, timeout=60)
    assert done.stdout == b"waiting sending 2\n", done.stderr

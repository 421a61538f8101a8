"""A timeout at the end of a TLS handshake, as with a distant Redis, is not a failure of gslb."""

import asyncio
import ssl

import uvloop

from gslb.common import tasks
from tests.support.certificates import Authority


def test_a_tls_connection_can_be_cancelled_at_any_step(tmp_path):
    authority = Authority(tmp_path)
    issued = authority.issue("127.0.0.1")
    server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_tls.load_cert_chain(issued.certificate, issued.key)
    client_tls = ssl.create_default_context(cafile=authority.file)
    background = tasks.BackgroundTasks()

    async def main():
        loop = asyncio.get_running_loop()
        tasks.current_tasks.set(background)
        tasks.watch(loop)
        server = await loop.create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=server_tls)
        address = server.sockets[0].getsockname()
        for steps in range(1, 20):
            task = loop.create_task(
                loop.create_connection(asyncio.Protocol, *address, ssl=client_tls)
            )
            for _ in range(steps):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()[0].abort()
        server.close()
        for _ in range(20):  # the server closes its connections
            await asyncio.sleep(0)

    uvloop.run(main())
    assert background.failures.recent() == ()

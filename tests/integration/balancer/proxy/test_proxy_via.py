"""nginx compresses behind gslb, as behind nginx and HAProxy; but not if it gets Via (`gzip_proxied off`)."""

from __future__ import annotations

import gzip

import pytest

from tests.support.proxy_harness import parsed, plan_of, pool_of, talk
from tests.support.reference_proxies import nginx_at
from tests.support.sandbox import free_port

REQUEST = b"GET /page.html HTTP/1.1\r\nHost: a.example\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n"
PAGE = b"<p>hello</p>" * 5_000


@pytest.mark.needs("nginx")
@pytest.mark.parametrize("via", [False, True])
async def test_nginx_compresses_unless_it_gets_via(via, start, tmp_path):
    port = free_port()
    (tmp_path / "page.html").write_bytes(PAGE)
    site = f"types {{ text/html html; }} gzip on; server {{ listen 127.0.0.1:{port}; root {tmp_path}; }}"
    with nginx_at(tmp_path, site, "127.0.0.1", port):
        running = await start(plan_of(pool_of([port]), via=via))
        answer = parsed(await talk(running.port, REQUEST))
    assert (answer.status, answer.getheader("Content-Encoding")) == (200, None if via else "gzip")
    assert (answer.whole if via else gzip.decompress(answer.whole)) == PAGE
    assert via or len(answer.whole) < 1_000

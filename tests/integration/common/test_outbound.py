"""Webhooks, ACME and Redis follow one policy for TLS and proxies."""

import asyncio
import re
import socket
import ssl
import subprocess
from pathlib import Path

import pytest
from aiohttp import web

import gslb
from gslb.common.outbound import proxy_for
from gslb.config.schema.acme import AcmeSection
from gslb.control.certificates.acme.client import AcmeClient
from gslb.control.certificates.acme.models import OrderError
from gslb.control.hooks import HookFailed, call
from gslb.model import Hook
from gslb.store.redis import RedisStore, Round
from gslb.tools.init.redis_files import new_key
from tests.support.clusters.sandbox import free_port, until
from tests.support.services.redis_topologies import RedisServers

HOST = "0.0.0.0"  # reaches the loopback interface, but isn't exempt from the proxy


@pytest.fixture(autouse=True)
def without_proxies(monkeypatch):
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)


@pytest.fixture
def ca(tmp_path):
    """A CA as most tutorials make it, which Python's default context refuses."""
    request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    for options in (
        "-subj /CN=ca -out ca.pem -keyout ca.key",
        "-subj /CN=server -out server.pem -keyout server.key -CA ca.pem -CAkey ca.key",
    ):
        command = f"{request} {options} -addext subjectAltName=IP:{HOST}"
        subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    return str(tmp_path / "ca.pem")


@pytest.fixture
async def url(ca, tmp_path):
    """An HTTPS server that passes for a webhook, and for the directory of a CA."""

    async def respond(request):
        assert "Proxy-Authorization" not in request.headers
        response = web.json_response({})
        response.force_close()
        return response

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    runner = web.ServerRunner(web.Server(respond))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    yield f"https://{HOST}:{runner.addresses[0][1]}/"
    await runner.cleanup()


@pytest.fixture
def proxy(tmp_path):
    def is_listening():
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    port = free_port()
    config = tmp_path / "tinyproxy.conf"
    config.write_text(f"Listen 127.0.0.1\nPort {port}\nTimeout 60\nBasicAuth ada secret\n")
    with subprocess.Popen(["tinyproxy", "-d", "-c", config]) as process:
        try:
            until(is_listening, 30, "the proxy listens")
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()


async def webhook(url, ca):
    await call(Hook(webhook=url, ca=ca), {}, Path())


async def acme(url, ca):
    settings = AcmeSection.model_construct(directory=url, ca=ca)
    await asyncio.to_thread(AcmeClient, settings, new_key())


@pytest.mark.needs("openssl", "tinyproxy")
@pytest.mark.parametrize("connect", [webhook, acme])
async def test_https_goes_through_the_proxy_and_is_verified(connect, url, ca, proxy, monkeypatch):
    async def fails(reason, ca=ca):
        with pytest.raises((HookFailed, OrderError), match=reason) as error:
            await connect(url, ca)
        assert "guess" not in str(error.value)

    monkeypatch.setenv("HTTPS_PROXY", f"http://ada:secret@{proxy}")
    await connect(url, ca)
    await fails("certificate verify failed", ca="")

    monkeypatch.setenv("HTTPS_PROXY", f"http://ada:guess/@{proxy}")
    await fails("HTTPS_PROXY is invalid")
    monkeypatch.setenv("HTTPS_PROXY", f"http://ada:guess@{proxy}")
    await fails(" 40[17]")

    monkeypatch.setenv("NO_PROXY", f"{HOST}/8")
    await connect(url, ca)
    await fails("certificate verify failed", ca="")


@pytest.mark.needs("openssl", "redis-server")
async def test_redis_accepts_a_plain_ca_and_uses_no_proxy(ca, tmp_path, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    servers = RedisServers(tmp_path)
    port = free_port()
    files = f"tls-cert-file {tmp_path}/server.pem", f"tls-key-file {tmp_path}/server.key"
    servers.start("redis", port, "port 0", f"tls-port {port}", "tls-auth-clients no", *files)
    store = RedisStore(f"rediss://{HOST}:{port}?ssl_ca_certs={ca}", "test")
    try:
        assert (await store.exchange(Round("edge-1"))).heartbeats == []
    finally:
        await store.close()
        servers.stop()


@pytest.mark.parametrize(
    ("target", "no_proxy", "is_direct"),
    [
        ("http://a.test", "", False),
        ("https://a.test", "", True),
        ("http://localhost:9093", "", True),
        ("http://[::1]", "", True),
        ("http://a.test", "*", True),
        ("http://www.a.test", "b.test, .A.test", True),
        ("http://aa.test", "a.test", False),
        ("http://a.test", "a.test:80", True),
        ("http://a.test", "a.test:81", False),
        ("http://10.1.2.3", "10.0.0.0/8", True),
        ("http://10.1.2.3", "10.2.0.0/16,fd00::/8", False),
        ("http://[fd00::1]", "fd00::/8", True),
    ],
)
def test_which_urls_bypass_the_proxy(monkeypatch, target, no_proxy, is_direct):
    monkeypatch.setenv("http_proxy", "proxy.test:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    assert proxy_for(target) == (None if is_direct else "http://proxy.test:3128")


def test_no_module_relies_on_the_defaults_of_python_for_tls_or_proxies():
    for path in Path(gslb.__file__).parent.rglob("*.py"):
        assert not re.search(r"(create_default_context|urlopen)\(", path.read_text()), path

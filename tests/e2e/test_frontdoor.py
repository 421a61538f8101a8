"""Real clients through the front door of a real edge, while a region is lost. One of the regions is an nginx."""

import asyncio
import contextlib
import hashlib
import json
import subprocess

import pytest
from aiohttp import web

from tests.support.clusters.constants import NO_PREFIX_TABLES
from tests.support.clusters.sandbox import ADMIN_PORTS, Sandbox, free_port, running, until
from tests.support.http.browser import Browser
from tests.support.proxy.reference_proxies import nginx_at
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.needs("nginx", "curl")]

API, SHOP, CLIENT = "api.example.com", "shop.example.com", "127.0.0.77"
UPLOAD = bytes(at % 251 for at in range(1_000_000))
CORS = {
    "Access-Control-Allow-Headers": "authorization, content-type",
    "Access-Control-Max-Age": "0",
    "Timing-Allow-Origin": "*",
}
NGINX = """map $http_upgrade $option {{ default upgrade; "" ""; }}
server {{ listen 127.0.0.2:{port} ssl; ssl_certificate {pair.certificate}; ssl_certificate_key {pair.key};
  client_max_body_size 0; set_real_ip_from 127.0.0.1;
  location / {{ proxy_pass http://127.0.0.1:{server}; proxy_http_version 1.1; proxy_buffering off;
    proxy_set_header Host $http_host; proxy_set_header X-Real-IP $remote_addr;
    proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $option; }} }}"""
# What an application does: its streams connect again when they end. `calls` returns who has answered, and what.
PAGE = """<!doctype html><script>
const api = new URLSearchParams(location.search).get("api"), heard = {events: [], socket: []};
const call = (path, options) => fetch(api + path, options).then(response => response.json());
const calls = () => Promise.all([
  call("/get", {headers: {Authorization: "Bearer secret"}}),
  call("/post", {method: "POST", headers: {"Content-Type": "application/json"}, body: '{"a": 1}'}),
  call("/upload", {method: "POST", body: new Blob([Uint8Array.from({length: 1e6}, (_, at) => at % 251)])}),
]).catch(String);
function protocol() { return performance.getEntriesByName(api + "/get")[0].nextHopProtocol; }
const hear = (list, text) => list.includes(text) || list.push(text);
new EventSource(api + "/events").onmessage = event => hear(heard.events, event.data);
function connect() {
  const socket = new WebSocket(api.replace("http", "ws") + "/socket");
  socket.onopen = () => socket.send("hello");
  socket.onmessage = event => hear(heard.socket, event.data);
  socket.onclose = () => setTimeout(connect, 100);
}
</script>"""


async def serve(region: str, port: int) -> web.AppRunner:
    """The application in one region."""

    async def answer(request: web.Request) -> web.StreamResponse:
        cors = {**CORS, "Access-Control-Allow-Origin": request.headers.get("Origin", "*")}
        if request.path == "/":
            frames = "".join(
                f'<iframe src="/page?api={one}"></iframe>' for one in request.query.getall("api")
            )
            return web.Response(text=frames, content_type="text/html")
        if request.path == "/page":
            return web.Response(text=PAGE, content_type="text/html")
        if request.path == "/socket":
            socket = web.WebSocketResponse()
            await socket.prepare(request)
            async for message in socket:
                await socket.send_str(f"{message.data} from {region}")
            return socket
        if request.path == "/events":
            stream = web.StreamResponse(headers={**cors, "Content-Type": "text/event-stream"})
            await stream.prepare(request)
            await stream.write(f"retry: 100\ndata: {region}\n\n".encode())
            await asyncio.Event().wait()
        seen = {
            name: request.headers.get(name)
            for name in ("Authorization", "Host", "X-Real-IP", "X-Forwarded-Proto")
        }
        body = hashlib.sha256(await request.read()).hexdigest()
        return web.json_response({"region": region, "body": body, **seen}, headers=cors)

    application = web.Application(client_max_size=2 * len(UPLOAD))
    application.router.add_route("*", "/{path:.*}", answer)
    runner = web.AppRunner(application, handler_cancellation=True, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    return runner


class Deployment:
    """An edge with three listeners, our region `eu`, and `us` with nginx; both are reached by TLS."""

    def __init__(self, folder):
        self.authority = Authority(folder / "authority")
        self.pair = self.authority.issue("*.example.com", "127.0.0.1", "127.0.0.2")
        names = (
            "http",
            "https",
            "h2",
            "dns",
            "admin",
            "eu",
            "eu admin",
            "eu server",
            "us",
            "us server",
        )
        self.ports = ports = {name: free_port() for name in names}
        self.box = Sandbox(folder, files=folder / "none")
        self.box.ports[ADMIN_PORTS["edge-1"]] = ports["admin"]
        tls = f"certificates: [{self.pair.listen}]"
        steered = (
            "regions: [eu, us], steering: [{failover: {order: [eu, us]}}], failback: immediate"
        )
        (folder / "key").write_text("s" * 32)
        files = {
            "gslb": f"""
cluster: test
geo: {{database: null}}
secrets: {{cookie: {{file: "{folder}/key"}}}}
probe: {{ca: "{self.authority.file}", timeout: 2s, interval: 2s, rise: 1}}
alerts: {{rules: {{edge_overloaded: {{for: 0s}}}}}}
edge:
  workers: 1
  dns: {{listen: ["127.0.0.1:{ports["dns"]}"]}}
  admin: {{listen: "127.0.0.1:{ports["admin"]}"}}
  frontdoor:
    max_rate: 10000
    listen:
      - 127.0.0.1:{ports["http"]}
      - {{address: "127.0.0.1:{ports["https"]}", tls: {{{tls}}}}}
      - {{address: "127.0.0.1:{ports["h2"]}", tls: {{{tls}}}, http2: true}}
zones: {{example.com: {{nameservers: {{ns1: [192.0.2.53]}}}}}}
services:
  {API}: {{{steered}}}
  {SHOP}: {{{steered}, frontdoor: {{mode: proxy}}}}
""",
            "eu": f"""
region: eu
location: {{latitude: 53, longitude: -6}}
addresses: [192.0.2.10]
url: https://127.0.0.1:{ports["eu"]}
balancer:
  workers: 1
  listen: [{{address: "127.0.0.1:{ports["eu"]}", tls: {{{tls}}}}}]
  admin: 127.0.0.1:{ports["eu admin"]}
  pools: {{web: {{servers: [{{id: a, host: 127.0.0.1, port: {ports["eu server"]}}}]}}}}
""",
            "us": f"""
region: us
location: {{latitude: 39, longitude: -77}}
targets: [127.0.0.2]
url: https://127.0.0.2:{ports["us"]}
check: {{type: tcp}}
""",
        }
        for name, text in files.items():
            (self.box.config / f"{name}.yaml").write_text(text)

    def url(self, listener, host=API):
        return f"{'http' if listener == 'http' else 'https'}://{host}:{self.ports[listener]}"

    async def curl(self, listener, *words, host=API):
        command = [
            "curl",
            "-sS",
            "--noproxy",
            "*",
            "--cacert",
            str(self.authority.file),
            "--interface",
            CLIENT,
            "--connect-to",
            "::127.0.0.1:",
            *words,
            self.url(listener, host) + "/a",
        ]
        return (
            await asyncio.to_thread(
                subprocess.run, command, capture_output=True, text=True, check=True
            )
        ).stdout

    async def wait(self, condition, what):
        await asyncio.to_thread(until, condition, 30, what)


@pytest.fixture
async def deployment(tmp_path):
    made = Deployment(tmp_path)
    ports = made.ports
    nginx = NGINX.format(port=ports["us"], pair=made.pair, server=ports["us server"])
    async with contextlib.AsyncExitStack() as stack:
        for name in ("eu", "us"):
            stack.push_async_callback((await serve(name, ports[f"{name} server"])).cleanup)
        stack.enter_context(nginx_at(tmp_path, nginx, "127.0.0.2", ports["us"]))
        made.box.constants |= NO_PREFIX_TABLES
        made.cluster = stack.enter_context(running(made.box.cluster(), "eu", "edge-1"))
        await made.wait(
            lambda: [one["state"] for one in made.box.status()["regions"].values()] == ["up"] * 2,
            "up",
        )
        yield made


@pytest.mark.needs("chromium")
async def test_a_page_in_a_browser_works_on_while_its_region_is_lost(deployment, tmp_path):
    """The page has one frame for each listener, which calls another origin there."""
    listeners = "http", "https", "h2"
    bodies = [hashlib.sha256(one).hexdigest() for one in (b"", b'{"a": 1}', UPLOAD)]
    flags = (
        "--host-resolver-rules=MAP *.example.com 127.0.0.1",
        "--ignore-certificate-errors",
        "--no-proxy-server",
    )
    apis = "&".join(f"api={deployment.url(one)}" for one in listeners)
    async with Browser(tmp_path / "browser", flags=flags) as browser:

        async def shows(expression, expected):
            async with asyncio.timeout(120):
                while await browser.look(expression) != expected:
                    await asyncio.sleep(0.05)

        async def is_served_by(*regions):
            for at in range(len(listeners)):
                answers = await browser.look(f"frames[{at}].eval('calls()')")
                assert isinstance(answers, list), (listeners[at], answers, browser.errors)
                assert [(one["region"], one["body"]) for one in answers] == [
                    (regions[-1], body) for body in bodies
                ]
                assert answers[0]["Authorization"] == "Bearer secret"
            heard = {"events": list(regions), "socket": [f"hello from {one}" for one in regions]}
            await shows("Array.from(frames, one => one.eval('heard'))", [heard] * len(listeners))

        await browser.open(deployment.url("http", SHOP) + "/?" + apis)
        await shows(
            "Array.from(frames, one => one.eval('typeof calls'))", ["function"] * len(listeners)
        )
        # If a frame opens a WebSocket while it loads, Chromium sometimes drops it without sending it.
        await browser.look("Array.from(frames, one => one.connect())")
        await is_served_by("eu")
        assert browser.errors == []
        assert await browser.look("Array.from(frames, one => one.protocol())") == [
            "http/1.1",
            "http/1.1",
            "h2",
        ]
        deployment.cluster.kill("eu")
        await is_served_by("eu", "us")
        assert await browser.look("location.hostname") == SHOP, "the name stays in the address bar"


async def test_curl_keeps_its_authorization_and_an_operator_sees_the_limit(deployment):
    async def seen(listener, *words):
        found = json.loads(
            await deployment.curl(listener, "-H", "Authorization: Bearer secret", *words)
        )
        return [
            found[key]
            for key in ("region", "Authorization", "X-Real-IP", "X-Forwarded-Proto", "Host")
        ]

    async def is_served_by(region):
        for listener, version in (("http", "--http1.1"), ("https", "--http1.1"), ("h2", "--http2")):
            scheme, _, host = deployment.url(listener).partition("://")
            assert await seen(listener, version) == [region, "Bearer secret", CLIENT, scheme, host]
            sent = json.loads(
                await deployment.curl(
                    listener, version, "-H", "Expect:", "--data-binary", f"@{upload}"
                )
            )
            assert sent["body"] == hashlib.sha256(UPLOAD).hexdigest()

    box, upload = deployment.box, deployment.box.folder / "upload"
    upload.write_bytes(UPLOAD)
    assert await deployment.curl("h2", "-w", "%{http_version} %{http_code}") == "2 302"
    await is_served_by("eu")
    explained = await asyncio.to_thread(box.gslb, "explain", SHOP, "--client", "192.0.2.7")
    assert (
        f"front door https://127.0.0.1:{deployment.ports['eu']}  (steered; forward)"
        in explained.stdout
    )
    deployment.cluster.kill("eu")
    await is_served_by("us")
    box.file("gslb.yaml").set("edge/frontdoor/max_rate", 1)
    assert (await asyncio.to_thread(box.gslb, "reload")).returncode in {0, 1}, "eu doesn't answer"
    async with asyncio.timeout(120):
        while "302" not in await deployment.curl(
            "http", "-o", "/dev/null", "-w", "%{http_code}", host=SHOP
        ):
            pass
    await deployment.wait(
        lambda: "gets more requests than" in box.gslb("status").stdout,
        "the status says it",
    )
    assert "ERROR worker" not in deployment.cluster.log_tail("edge-1", 1000)

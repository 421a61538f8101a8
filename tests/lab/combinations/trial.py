"""Starts the nodes of a combination, and uses them as clients do. HAProxy plays the servers, and curl the clients."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from gslb.admin.client import request_json
from gslb.tools.demo.clients import get
from gslb.tools.demo.cluster import Cluster
from tests.lab.combinations.curl import curl_command, options_for
from tests.lab.combinations.promises import Promises
from tests.lab.combinations.settings import EDGE, MORE_SERVERS, REGIONS, WWW, Files, server_address
from tests.support.constants import NO_PREFIX_TABLES
from tests.support.sandbox import Sandbox, until

READY_S = 10.0
REDIRECTS_MAX = 4
SERVING = b"\0\0\0\0\2\x08\1"  # a gRPC message: HealthCheckResponse(status=SERVING)
# The buffer holds a whole upload. Otherwise HAProxy responds early, and resets the connection.
HAPROXY = """\
global
  tune.bufsize 131072
defaults
  timeout connect 5s
  timeout client 1m
  timeout server 1m
"""
SERVER = """\
frontend server-{name}
  mode http
  option http-buffer-request
  bind {address}:{server}
  bind {tls}:{server} ssl crt {folder}/server.pem alpn h2,http/1.1
  bind {proxied}:{server} accept-proxy
  bind {proxied_tls}:{server} accept-proxy ssl crt {folder}/server.pem alpn h2,http/1.1
  http-request return content-type application/grpc file {folder}/serving hdr grpc-status 0 if {{ path_beg /grpc. }}
  http-request return status 500 if {{ path_end /500 }}
  http-request return status {status} hdr x-server {name} content-type text/plain lf-string "{name} %[req.body]"
"""
PROXY = """\
listen proxy-{name}
  mode tcp
  bind {address}:{main}
  server node {node}
"""


@contextlib.contextmanager
def haproxy(files: Files) -> Iterator[None]:
    """The servers of both regions, and the proxies before their nodes, if they have any."""
    site = files.site
    text = HAPROXY
    (site.folder / "serving").write_bytes(SERVING)
    (site.folder / "server.pem").write_bytes(
        site.of_all.certificate.read_bytes() + site.of_all.key.read_bytes()
    )
    kinds = {
        "address": "",
        "tls": "tls",
        "proxied": "proxy_protocol",
        "proxied_tls": "tls, proxy_protocol",
    }
    for name, address in REGIONS.items():
        placeholders = {
            key: server_address(address, kind) for key, kind in kinds.items()
        } | site.ports
        text += SERVER.format(name=name, folder=site.folder, status=200, **placeholders)
        for server, status in MORE_SERVERS.items():
            own = placeholders | {"server": site.ports[server]}
            text += SERVER.format(name=f"{name}-{server}", folder=site.folder, status=status, **own)
        if "behind a proxy" in files.chosen["listener"]:
            node = files.region_listeners(name)[0]["address"]
            node = (
                node.replace("unix:", "unix@")
                if node.startswith("unix:")
                else f"{node} send-proxy-v2"
            )
            text += PROXY.format(name=name, node=node, **placeholders)
    (site.folder / "haproxy.cfg").write_text(text)
    with subprocess.Popen(["haproxy", "-db", "-f", site.folder / "haproxy.cfg"]) as process:
        try:
            until(
                lambda: get(f"http://{REGIONS['us']}:{site.ports['server']}/").status == 200,
                READY_S,
                "HAProxy",
            )
            yield
        finally:
            process.kill()


class Client:
    """Follows redirects and keeps cookies. For it, the service's name leads to the node with these `listeners`."""

    def __init__(self, files: Files, listeners: list[dict[str, Any]]) -> None:
        self._files = files
        self._listeners = listeners
        self._cookies = files.site.folder / "cookies"
        self._cookies.unlink(missing_ok=True)

    def request(self, listener: dict[str, Any], body: str) -> str:
        """The last response to a GET, or with a `body` to a POST. It begins at this listener, as it wants it."""
        url = f"{'https' if 'tls' in listener else 'http'}://{WWW}/page?a=1"
        options = options_for(listener)
        for _ in range(REDIRECTS_MAX):
            answer, status, url = self._curl(url, *options, *(["--data", body] if body else []))
            if not url:
                return answer if status == "200" else f"{status} {answer}"
            options = self._options_after_redirect(url)
        return f"too many redirects, the last to {url}"

    def _options_after_redirect(self, url: str) -> list[str]:
        parts = urlsplit(url)
        host = parts.hostname or ""
        region = next(
            (name for name, address in REGIONS.items() if host == address or host.startswith(name)),
            None,
        )
        if parts.port is None:  # the listener with TLS stands for port 443
            listeners = self._listeners if region is None else self._files.region_listeners(region)
            return options_for(next(listener for listener in listeners if "tls" in listener))
        return ["--connect-to", f"::{REGIONS[region or 'eu']}:"]

    def _curl(self, url: str, *options: str) -> tuple[str, str, str]:
        site = self._files.site
        done = subprocess.run(
            [
                *curl_command(site),
                "-b",
                self._cookies,
                "-c",
                self._cookies,
                "-w",
                "\n%{http_code}\n%{redirect_url}",
                *options,
                url,
            ],
            capture_output=True,
            text=True,
            check=False,
        )
        answer, status, location = done.stdout.rsplit("\n", 2)
        return (answer or done.stderr).strip(), status, location


class Trial:
    """One combination with real nodes."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._site = files.site

    def run(self) -> None:
        """Raises AssertionError with what doesn't work."""
        self.serve()

        box = self._sandbox()
        promises = Promises(self._files, box)
        promises.write()
        with haproxy(self._files), self._nodes(box, "eu") as cluster:
            promises.check(cluster)

    def serve(self) -> None:
        """Only check that the whole cluster serves requests."""
        with haproxy(self._files), self._nodes(self._sandbox(), *REGIONS, "edge-1"):
            self._use()

    def _sandbox(self) -> Sandbox:
        folder = self._site.folder / "trial"
        shutil.rmtree(folder, ignore_errors=True)
        box = Sandbox(folder, files=folder / "none")
        box.constants |= NO_PREFIX_TABLES
        self._files.write(box.config)
        return box

    @staticmethod
    @contextlib.contextmanager
    def _nodes(box: Sandbox, *names: str) -> Iterator[Cluster]:
        cluster = box.cluster()
        try:
            cluster.start(*names)
            yield cluster
        finally:
            for name in names:
                cluster.kill(name)
        for name in names:
            assert "Traceback" not in (log := cluster.log_tail(name, 1000)), log

    def _use(self) -> None:
        files = self._files
        chosen = self._files.chosen
        self._expect("the states at the edge", lambda: self._not_up(EDGE), [])
        for name, address in REGIONS.items():  # a server gets requests before its check has failed
            self._expect(f"the servers of {name}", partial(self._server_states, address), {"up"})
        region = files.region_listeners("eu")
        door = files.door_listeners()
        direct = files.direct_listeners("eu")
        for listener in direct:
            self._expect_served(f"at {listener['address']}", region, listener, "eu")
        self._expect_served("through the front door", door, door[0], "eu")
        # up until one has failed
        self._expect("the checks of the service", lambda: self._not_up(EDGE), [])
        if chosen["region_failover"] != "refuse":
            self._expect("the states in eu", lambda: self._not_up(REGIONS["eu"]), [])
            drain = {"target": "eu", "action": "drain", "sessions_until": "0s"}
            request_json(self._admin(REGIONS["eu"]), "/overrides", method="POST", body=drain)
            self._expect_served("while eu drains", region, direct[0], "us")
            self._expect_served("through the front door while eu drains", door, door[0], "us")

    def _expect_served(
        self, where: str, node: list[dict[str, Any]], listener: dict[str, Any], region: str
    ) -> None:
        def answers() -> list[str]:
            client = Client(self._files, node)
            return [client.request(listener, body) for body in ("", "posted")]

        self._expect(f"a GET and a POST {where}", answers, [region, f"{region} posted"])

    @staticmethod
    def _expect(description: str, look: Callable[[], object], expected: object) -> None:
        """Waits, since workers get each state later than the admin API shows it."""
        seen: list[object] = [None]
        try:
            until(lambda: seen.append(look()) or seen[-1] == expected, READY_S, description)
        except AssertionError as error:
            raise AssertionError(f"{error}: {seen[-1]}") from None

    def _admin(self, address: str) -> str:
        return f"http://{address}:{self._site.ports['admin']}"

    def _not_up(self, address: str) -> list[str]:
        """The regions and services that a node doesn't see up, with the reasons."""
        status = get(f"{self._admin(address)}/v1/status").json()
        states = {
            name: status["regions"][name] for name in REGIONS if REGIONS[name] != address
        } | status["services"]
        return [
            f"{name}: {region['reason']}"
            for name, region in states.items()
            if region["state"] != "up"
        ]

    def _server_states(self, address: str) -> set[str]:
        return {
            server["state"]
            for server in get(f"{self._admin(address)}/v1/servers").json()["servers"]
        }

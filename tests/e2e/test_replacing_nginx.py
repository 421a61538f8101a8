"""docs/howto/replacing-nginx.md, with a real nginx, nftables and the nodes of `gslb init`, in network namespaces.

The hosts have no systemd. So the test starts the nodes from `gslb hosts export`, and in place of `systemctl` it
starts nginx, or stops it gracefully. `pytest -s` prints the number of requests.
"""

import contextlib
import http.client
import re
import shlex
import shutil
import signal
import socket
import ssl
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from tests.support.clusters.constants import NO_PREFIX_TABLES, constants_environment
from tests.support.clusters.sandbox import ROOT, until
from tests.support.config.config_file import ConfigFile, parse
from tests.support.hosts.network import Network, inside
from tests.support.proxy.reference_proxies import nginx_of
from tests.support.tls.certificates import Authority

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.needs("nginx", "nft", "ip", "curl", "redis-server"),
]

PAGE = (ROOT / "docs/howto/replacing-nginx.md").read_text()
HOST, CLIENT = "192.0.2.80", "203.0.113.7"
PAUSE_S = 0.01  # between the requests of a client


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)


BESIDE, BOTH = (parse(block)["balancer"]["listen"] for block in blocks("yaml"))
TRY, SWITCH, SWITCH_BACK, TAKE_PORTS, RETURN_PORTS, CLEAN_UP = blocks("console")

APPLICATION = """
map $http_x_proxy $proxy { nginx nginx; default gslb; }
server { listen 127.0.0.1:8000; return 200 "$proxy $http_x_forwarded_for"; }"""
OLD_PROXY = """
server { listen 80; return 308 https://$host$request_uri; }
server {
    listen 443 ssl; ssl_certificate %s; ssl_certificate_key %s;
    location / {
        proxy_pass http://127.0.0.1:8000;
        proxy_set_header X-Proxy nginx;
        proxy_set_header X-Forwarded-For $remote_addr;
    }
}"""


class Site:
    """One host with an application, the nginx in front of it, an edge and a region."""

    def __init__(self, network, folder):
        self.network = network
        self.cluster = folder / "cluster"
        self.authority = Authority(folder / "ca")
        self.tls = ssl.create_default_context(cafile=self.authority.file)
        issued = self.authority.issue("example.com", "*.example.com")

        self._old_proxy = OLD_PROXY % (issued.certificate, issued.key)
        self._start_nginx("application", APPLICATION)
        self._start_nginx("nginx", self._old_proxy)
        until(self.responder, 20, "nginx responds")

        options = f"--domain example.com --edge {HOST} --region Frankfurt {HOST} 127.0.0.1:8000"
        self._gslb(f"init {self.cluster} {options} --agree-to-terms")
        shutil.copy(issued.certificate, self.cluster / "secrets/www.pem")
        shutil.copy(issued.key, self.cluster / "secrets/www.key")
        (self.cluster / "takeover.nft").write_text(*blocks("nft"))
        main = ConfigFile(self.cluster / "config/gslb.yaml")
        main.update("", reload={"canary": "0s"}, probe={"timeout": "5s", "rise": 2})
        main.update("edge", workers=1)
        self.region = ConfigFile(self.cluster / "config/frankfurt.yaml")
        self.region.update("balancer", workers=1)
        main.update("balancer/pools/web/health", timeout="5s")

    def _start_nginx(self, name, servers):
        folder = self.network.folder / name
        folder.mkdir(exist_ok=True)
        self.network.start(name, "host", *nginx_of(folder, servers))

    def _gslb(self, command):
        result = CliRunner().invoke(cli, command)
        assert result.exit_code == 0, result.output

    def install(self):
        files = self.network.folder / "etc"
        with contextlib.chdir(self.cluster):
            self._gslb(f"hosts export edge-1 {files}")
        self.network.start("redis", "host", "redis-server", "redis.conf", folder=files)
        env = {"SSL_CERT_FILE": str(self.authority.file), **constants_environment(NO_PREFIX_TABLES)}
        for kind, name in (("edge", "edge-1"), ("region", "frankfurt")):
            options = "--name", name, "--config", ".", "--state-directory", f"../{name}"
            self.network.start(
                name, "host", sys.executable, "-m", "gslb", kind, *options, folder=files, env=env
            )
        until(lambda: self.responder(8443) == "gslb", 60, "gslb responds")
        until(lambda: "2 of 2 nodes" in self.run("gslb status").stdout, 60, "both nodes report")

    def run(self, command, host="client"):
        words = "env", f"CURL_CA_BUNDLE={self.authority.file}", *shlex.split(command)
        return self.network.run(host, *words, folder=self.cluster, timeout_s=200)

    def follow(self, block):
        for line in block.splitlines():
            command = line.removeprefix("$ ").removeprefix("sudo ")
            if line.startswith("#"):
                host = "host" if line == "# on the host" else "client"
            elif command.startswith("ss "):
                until(partial(self._prints_nothing, command), 20, "nginx has no connections")
            elif command == "systemctl disable --now nginx":
                self.network.stop("nginx", signal.SIGQUIT)
            elif command == "systemctl enable --now nginx":
                self._start_nginx("nginx", self._old_proxy)
                until(self._nginx_listens, 20, "nginx listens")
            else:
                result = self.run(command, host)
                assert result.returncode == 0, (command, result.stdout, result.stderr)

    def _prints_nothing(self, command):
        result = self.run(command, "host")
        result.check_returncode()
        return not result.stdout

    def _nginx_listens(self):
        return ":443 " in self.run("ss -ltn", "host").stdout

    def connect(self, port=443):
        with inside(self.network.namespace("client")):
            plain = socket.create_connection((HOST, port), 30)
        connection = http.client.HTTPConnection("example.com")
        connection.auto_open = False
        connection.sock = self.tls.wrap_socket(plain, server_hostname="example.com")
        return contextlib.closing(connection)

    def responder(self, port=443):
        with self.connect(port) as connection:
            return responder_of(connection)

    @contextlib.contextmanager
    def clients(self):
        """Two clients keep connecting. The result counts their responders and errors at the end."""
        outcomes = Counter()
        done = threading.Event()

        def visit():
            seen = []
            while not done.wait(PAUSE_S):
                try:
                    seen.append(self.responder())
                except (OSError, http.client.HTTPException) as error:
                    seen.append(f"{time.strftime('%X')} {error!r}")
            return seen

        with ThreadPoolExecutor() as threads:
            visits = [threads.submit(visit) for _ in range(2)]
            try:
                yield outcomes
            finally:
                done.set()
        for one in visits:
            outcomes.update(one.result())


def responder_of(connection):
    """Return the proxy that a request has passed, if the application has seen the client's address."""
    connection.request("GET", "/")
    response = connection.getresponse()
    body = response.read().decode()
    return body.removesuffix(f" {CLIENT}") if response.status == 200 else str(response.status)


@pytest.fixture
def site(tmp_path):
    with Network(tmp_path, {"host": HOST, "client": CLIENT}, {}) as network:
        try:
            yield Site(network, tmp_path)
        finally:
            print(network.logs())


def test_no_request_fails_on_the_way_in_or_back(site):
    site.region.update("balancer", listen=BESIDE)
    site.install()
    site.follow(TRY)

    with site.clients() as outcomes:
        with site.connect() as with_nginx:
            site.follow(SWITCH)
            assert (site.responder(), responder_of(with_nginx)) == ("gslb", "nginx")
        redirect = site.run(f"curl -si --connect-to ::{HOST}: http://example.com/a").stdout
        assert "location: https://example.com/a\n" in redirect.lower()
        with site.connect() as with_gslb:
            site.follow(SWITCH_BACK)
            assert (site.responder(), responder_of(with_gslb)) == ("nginx", "gslb")

        site.follow(SWITCH)
        site.region.update("balancer", listen=BOTH)
        site.follow(TAKE_PORTS)
        assert site.responder() == "gslb"

        site.region.update("balancer", listen=BESIDE)
        site.follow(RETURN_PORTS)
        assert site.responder() == "nginx"

    print(outcomes)
    assert outcomes.keys() == {"nginx", "gslb"}
    site.follow(CLEAN_UP)

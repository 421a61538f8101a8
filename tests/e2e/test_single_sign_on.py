"""Runs docs/howto/single-sign-on.md with oauth2-proxy in two regions, on loopback and without TLS."""

import contextlib
import http.client
import os
import re
import shlex
import subprocess
from urllib.parse import urlsplit

import pytest

from tests.support.clusters.sandbox import ROOT, free_port, running, until
from tests.support.config.config_file import parse
from tests.support.http.http_stub import StubHandler, http_stub
from tests.support.services.oidc_provider import EMAIL, oidc_provider

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("oauth2-proxy")]

PAGE = (ROOT / "docs/howto/single-sign-on.md").read_text()
COMMAND, POOL, SERVICE = re.findall(r"```\w[^\n]*\n(.*?)```", PAGE, re.DOTALL)
ALIAS = "shop.example.org"
REGIONS = "eu-west", "us-east"
SECRETS = {"OAUTH2_PROXY_CLIENT_SECRET": "secret", "OAUTH2_PROXY_COOKIE_SECRET": "s" * 32}


class Application(StubHandler):
    def do_GET(self):
        user = self.headers.get("X-Auth-Request-Email")
        body = f"{self.server.region} {user} {self.path}".encode()
        self.reply(200, body, {"Cache-Control": "public, max-age=60"})


class Browser:
    """Reaches the site at one port and by one name, and keeps the cookies of that name."""

    def __init__(self, port, host="www.example.com"):
        self.port = port
        self.host = host
        self.cookies = {}

    def get(self, url, **headers):
        parts = urlsplit(url)
        connection = http.client.HTTPConnection("127.0.0.1", parts.port or self.port, timeout=30)
        headers["Host"] = parts.netloc or self.host
        if headers["Host"] == self.host:
            headers["Cookie"] = "; ".join(map("=".join, self.cookies.items()))
        with contextlib.closing(connection):
            connection.request("GET", parts._replace(scheme="", netloc="").geturl(), None, headers)
            response = connection.getresponse()
            response.text = response.read().decode()
        for cookie in response.headers.get_all("Set-Cookie", ()):
            name, _, value = cookie.partition(";")[0].partition("=")
            self.cookies[name] = value
        return response

    def visit(self, url):
        for _ in range(6):
            response = self.get(url, Accept="text/html")
            if not (url := response.getheader("Location")):
                break
        return response


@contextlib.contextmanager
def oauth2_proxy(address, issuer, log):
    command = COMMAND.replace("\\\n", "").replace("10.0.1.9:4180", address)
    command = command.replace("https://id.example.com", issuer).replace("https:", "http:")
    words = [*shlex.split(command.replace("=1h", "=2s")), "--cookie-secure=false"]
    environment = {"PATH": os.environ["PATH"], **SECRETS}
    with (
        log.open("w") as output,
        subprocess.Popen(words, env=environment, stdout=output, stderr=output) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def test_a_visitor_logs_in_and_stays_logged_in(small, tmp_path):
    with contextlib.ExitStack() as stack:
        provider = stack.enter_context(oidc_provider("www"))
        sign_on = {}
        for region in REGIONS:
            address = f"127.0.0.1:{free_port()}"
            proxy = oauth2_proxy(address, provider.issuer, tmp_path / f"{region}-sso.log")
            sign_on[region] = stack.enter_context(proxy)
            application = stack.enter_context(http_stub(Application, region=region))
            pools = parse(POOL.replace("10.0.1.9:4180", address))["balancer"]["pools"]
            pools["web"] = {"servers": [f"127.0.0.1:{application.server_port}"]}
            small.file(f"{region}.yaml").update("balancer", pools=pools, routes=[], workers=0)
        key = small.config / "cookie.key"
        key.touch(mode=0o600)
        key.write_text("0123456789abcdef" * 4)
        small.file("gslb.yaml").add("secrets", {"cookie": {"file": key}})
        services = parse(SERVICE)["services"]
        services["www.example.com"]["aliases"] = [ALIAS]
        small.file("gslb.yaml").set("services", services)
        stack.enter_context(running(small.cluster(), "edge-1", *REGIONS))
        small.wait_ready()
        for region in REGIONS:
            until(
                lambda region=region: (
                    {one["state"] for one in small.status(region)["servers"].values()} == {"up"}
                ),
                30,
                "oauth2-proxy passes its check",
            )

        browser = Browser(small.ports["8080"])  # the front door
        assert browser.get("/api", **{"X-Auth-Request-Email": "root"}).status == 401
        target = "/reports/a%20b?from=1&to=%2F2"
        assert browser.visit(target).text.endswith(f" {EMAIL} {target}")
        assert provider.grants == ["authorization_code"]
        assert Browser(browser.port, ALIAS).visit("/shop").text.endswith(f" {EMAIL} /shop")

        browser.port = small.ports["8101"]  # eu-west
        first_cookie = browser.cookies["_oauth2_proxy"]
        responses = []

        def is_renewed():
            responses.append(browser.get("/", X_Auth_Request_Email="root"))
            return browser.cookies["_oauth2_proxy"] != first_cookie

        until(is_renewed, 30, "the cookie is renewed")
        assert {response.text for response in responses} == {f"eu-west {EMAIL} /"}
        assert responses[-1].getheader("Cache-Control") == "private, max-age=60"
        assert "refresh_token" in provider.grants

        assert "admits everybody" not in small.gslb("status").stdout
        forward = "services/www.example.com/http/auth/forward"
        for wrong in ({"path": "/oauth2/sign_in"}, {"pool": "web"}):
            small.file("gslb.yaml").set("services", services)
            small.file("gslb.yaml").update(forward, **wrong)
            node = f"http://127.0.0.1:{small.ports['9471']}"
            refused = small.gslb("reload", "--node", node, "--accept", "weaker-access")
            assert "sign-on-open/eu-west/www.example.com" in refused.stdout + refused.stderr

        sign_on["eu-west"].kill()
        sign_on["eu-west"].wait()
        assert browser.get("/").text == f"us-east {EMAIL} /"
        assert Browser(browser.port).get("/").status == 401
        assert Browser(browser.port).visit("/new").text == f"us-east {EMAIL} /new"

"""Runs docs/howto/recipes.md, and the API call of servers.md, with other addresses and paths."""

import contextlib
import http.client
import json
import re
import subprocess
from pathlib import Path

import pytest

from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import ROOT, free_port, running, until
from tests.support.config.config_file import parse
from tests.support.proxy.reference_proxies import nginx_at
from tests.support.repo.features import example
from tests.support.services.redis_server import RedisServer

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.needs("nginx")]

PAGE = (ROOT / "docs/howto/recipes.md").read_text()
REGION, FRONT_DOOR = "8101", "8080"  # their ports in the sample
APPLICATIONS = """
server {
    listen 10.0.1.1:8000;
    add_header Vary Cookie;
    location / { return 200 "web $request_uri"; }
    location = /ready { return 503; }
}
server {
    listen 10.0.2.1:8000;
    absolute_redirect off;
    location / { return 200 "app $request_uri"; }
    location = /private { return 302 /login; }
}
server {
    listen 10.0.4.1:8000;
    listen 10.0.4.2:8000;
    location / {
        if ($server_addr = 10.0.4.1) { return 429; }
        return 200;
    }
    location = /v1/endless {
        default_type text/event-stream;
        limit_rate_after 1k;
        limit_rate 1;
        return 200 "$server_addr $http_prompt";
    }
}
"""


def block(page, heading, language):
    return page.split(f"# {heading}\n")[1].split(f"```{language}\n")[1].split("```")[0]


@pytest.fixture(scope="module")
def localize(tmp_path_factory):
    """Runs the servers of all recipes, and returns a function that puts them into a text."""
    port = free_port()
    new = {"10.0.": "127.0.", "8000": port}

    def replace(text):
        return re.sub("|".join(map(re.escape, new)), lambda old: str(new[old[0]]), text)

    with nginx_at(tmp_path_factory.mktemp("nginx"), replace(APPLICATIONS), "127.0.1.1", port):
        yield replace


@pytest.fixture
def start(small, localize):
    """Returns a function that starts eu-west with the recipe below a heading, and other nodes."""
    with contextlib.ExitStack() as stack:

        def start_recipe(heading, *nodes, redis=()):
            recipe = parse(localize(block(PAGE, heading, "yaml")))
            settings = recipe["balancer"]
            if "pools" not in settings:  # it is for gslb.yaml
                small.file("gslb.yaml").add("balancer", settings)
                settings = parse(
                    localize("pools: {web: {servers: [{host: 10.0.1.1, port: 8000}]}}")
                )
            settings["pools"]["web"]["servers"][0]["id"] = "web-1"
            small.file("eu-west.yaml").update("balancer", workers=0, **settings)
            if "services" in recipe:
                small.serve_only(recipe["services"], "eu-west")
            key = small.config / "cookie.key"
            key.touch(mode=0o600)
            key.write_text("0123456789abcdef" * 4)
            small.file("gslb.yaml").add("secrets", {"cookie": {"file": key}})
            stack.enter_context(running(small.cluster(*redis), "eu-west", *nodes))
            until(lambda: states(small) == {"up"}, 30, "the servers pass their checks")

        yield start_recipe


def states(box):
    return {server["state"] for server in box.status("eu-west")["servers"].values()}


def send(box, target, method="GET", *, client="127.0.0.1", port=REGION, **headers):
    connection = http.client.HTTPConnection(
        "127.0.0.1", box.ports[port], timeout=30, source_address=(client, 0)
    )
    with contextlib.closing(connection):
        connection.request(method, target, headers={"Host": "www.example.com"} | headers)
        response = connection.getresponse()
        response.text = response.read().decode()
        return response


def test_a_tenth_of_the_users_get_the_new_version_and_keep_it(small, start):
    start("A 90/10 split")
    visits = [send(small, "/") for _ in range(50)]
    assert [visit.text for visit in visits].count("app /") == 5
    for visit in visits:
        cookie = visit.getheader("Set-Cookie").partition(";")[0]
        assert send(small, "/", Cookie=cookie).text == visit.text


def test_an_application_is_served_below_a_path(small, start):
    start("An application below a path")
    redirects = {"/app": "/app/", "/app?a=b": "/app/?a=b", "/app/private": "/app/login"}
    assert {path: send(small, path).getheader("Location") for path in redirects} == redirects
    pages = {"/app/": "app /", "/app/users?a=b": "app /users?a=b", "/apple": "web /apple"}
    assert {path: send(small, path).text for path in pages} == pages


def test_a_server_gets_a_stream_before_its_end(small, start):
    start("Streams, resumable uploads and large videos")
    for path in ("/files/1", "/live/1"):
        assert send(small, path, "PUT", **{"Transfer-Encoding": "chunked"}).text == f"app {path}"


def test_inference_servers_take_over_refused_posts_and_all_get_a_stream(small, start):
    start("Long requests and inference servers")
    assert [send(small, "/v1/chat", "POST").status for _ in range(4)] == [200] * 4

    headers = {"Host": "www.example.com", "Accept": "text/event-stream", "Prompt": "x" * 4000}
    servers = set()
    with contextlib.ExitStack() as stack:
        for _ in range(2):
            connection = http.client.HTTPConnection("127.0.0.1", small.ports["8101"], timeout=30)
            stack.callback(connection.close)
            connection.request("POST", "/v1/endless", headers=headers)
            servers.add(connection.getresponse().read(len("127.0.4.1")))
    assert servers == {b"127.0.4.1", b"127.0.4.2"}


def start_with_front_door(box, start, heading, *redis):
    box.file("gslb.yaml").set("edge/frontdoor/mode", "proxy")
    start(heading, "edge-1", redis=redis)
    until(lambda: send(box, "/health", port=FRONT_DOOR).status == 200, 30, "the edge forwards")


def test_a_blocked_address_is_also_refused_behind_the_front_door(small, start):
    start_with_front_door(small, start, "Blocking an address")
    forged = {"X-Forwarded-For": "127.0.9.8"}
    for port in (REGION, FRONT_DOOR):
        for client, status in {"127.0.9.7": 403, "127.0.8.20": 403, "127.0.9.8": 200}.items():
            assert send(small, "/", client=client, port=port, **forged).status == status


@pytest.fixture
def redis_url():
    with RedisServer() as redis:
        yield redis.url


@pytest.mark.needs("redis-server")
def test_only_operators_get_past_the_maintenance_page(small, redis_url, start):
    """tests/simulated/overrides/test_maintenance.py has the alerts and the failover."""
    start_with_front_door(small, start, "Blocking an address", redis_url)
    command = "maintenance", "www.example.com", "--for", "30m", "--except", "127.0.9.0/24"
    # The edge must first listen for other nodes. us-east doesn't run, and so never confirms.
    until(lambda: "not confirmed by" in small.gslb(*command).stderr, 30, "the edge knows all nodes")
    for port in (REGION, FRONT_DOOR):
        for method in ("GET", "POST") * 5:  # enough to open a circuit breaker
            page = send(small, "/cart", method, port=port)
            assert (page.status, page.getheader("X-Gslb-Error")) == (503, "maintenance")
            assert 0 < int(page.getheader("Retry-After")) <= 1801
        assert send(small, "/", client="127.0.9.8", port=port).text == "web /"
        assert send(small, "/", client="127.0.9.7", port=port).status == 403


@pytest.mark.needs("curl")
def test_a_server_gets_its_own_health_check(small, start):
    start("Blocking an address")
    command = block(
        (ROOT / "docs/howto/servers.md").read_text(), "Settings of a single server", "sh"
    )
    version = json.loads(get(f"{small.admin_url('eu-west')}/version").body)
    output = subprocess.check_output(
        ["/bin/sh", "-c", command.replace("/run/gslb-region-eu-west", ".")],
        cwd=Path(version["socket"]["path"]).parent,
    )
    assert (
        json.loads(example("A server's check and protocol")).items() <= json.loads(output).items()
    )
    until(lambda: states(small) == {"down"}, 30, "/ready fails")

"""Redirects to URLs with a path, and with either scheme, from the files to the response."""

import asyncio
import re
import time

import pytest
import uvloop

from gslb.config.compile.plan import compile_plan
from gslb.config.load import load
from gslb.config.validate.notes import notes
from gslb.edge.frontdoor.frontdoor import FrontDoor
from gslb.errors import ConfigError
from gslb.model import RegionAddresses, Status, World
from gslb.steering.geo.locate import Locator
from tests.support.config.config_file import ConfigFile
from tests.support.measuring.counters import local_counters

NAME = "dl.example.org"
PLAIN = {"url": "http://plain.example.net"}
SECURE = {"url": "https://secure.example.net/Pub/"}
BOTH = {"url": "https://both.example.net", "keep_scheme": True}
EXTERNAL = {"url": "https://lb.example.net", "targets": ["192.0.2.1"], "check": {"type": "tcp"}}
REDIRECT = {"frontdoor": {"mode": "redirect"}}
OWN = {
    "url": "http://own.example.net",
    "addresses": ["192.0.2.2"],
    "balancer": {
        "listen": ["0.0.0.0:80"],
        "pools": {"web": {"servers": [{"host": "192.0.2.3", "port": 80}]}},
    },
}


@pytest.fixture
def plan_of(tmp_path):
    """Returns a function that compiles a service with the regions m0, m1, …, in this order."""

    def compile_files(*mirrors, cluster=None, **service):
        regions = {f"m{number}": mirror for number, mirror in enumerate(mirrors)}
        services = {
            NAME: {"regions": list(regions), "steering": ["failover"], **service},
            "app.example.org": {"regions": ["app"], "frontdoor": {"mode": "proxy"}},
        }
        regions["app"] = EXTERNAL | {"url": "http://127.0.0.1:1"}
        for name, region in regions.items():
            common = {"region": name, "location": {"latitude": 50, "longitude": 8}}
            ConfigFile(tmp_path / f"{name}.yaml").write(common | region)
        settings = {
            "cluster": "test",
            "geo": {"corrections": {"127.0.0.0/8": {"country": "DE"}}},
            "edge": {"frontdoor": {"listen": ["127.0.0.1:8080"]}},
            "services": services,
        }
        ConfigFile(tmp_path / "gslb.yaml").write(settings | (cluster or {}))
        return compile_plan(load(tmp_path, environment={}))

    return compile_files


@pytest.fixture(params=["new connection", "after a forwarded request"])
def redirect(request):
    """Returns a function that sends a request, and returns its Location or else its status."""

    async def send(plan, scheme, target):
        locator = Locator(None, plan.services, plan.corrections)
        door = FrontDoor(World(plan, Status()), locator, local_counters(plan), clock=time.monotonic)
        protocol = door.protocol if request.param == "new connection" else door.proxy.protocol
        loop = asyncio.get_running_loop()
        async with await loop.create_server(lambda: protocol(scheme), "127.0.0.1", 0) as server:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            writer.write(f"GET {target} HTTP/1.1\r\nHost: {NAME}\r\n\r\n".encode())
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            writer.close()
            door.close()
        return head.partition("Location: ")[2].partition("\r")[0] or int(head.split()[1])

    return lambda plan, scheme=b"https", target="/f": uvloop.run(send(plan, scheme, target))


@pytest.mark.parametrize(
    ("mirrors", "by_http", "by_https"),
    [
        ([SECURE], "https://secure.example.net/Pub/f", "https://secure.example.net/Pub/f"),
        ([BOTH], "http://both.example.net/f", "https://both.example.net/f"),
        ([PLAIN, BOTH], "http://plain.example.net/f", "https://both.example.net/f"),
        ([PLAIN, EXTERNAL], "http://plain.example.net/f", "https://lb.example.net/f"),
        ([PLAIN], "http://plain.example.net/f", 503),
    ],
)
def test_schemes(plan_of, redirect, mirrors, by_http, by_https):
    plan = plan_of(*mirrors, **REDIRECT)
    assert (redirect(plan, b"http"), redirect(plan, b"https")) == (by_http, by_https)


@pytest.mark.parametrize(
    ("fence", "expected"), [(["m0"], 503), (["m0", "m2"], "https://both.example.net/f")]
)
def test_an_https_client_stays_within_its_fence(plan_of, redirect, fence, expected):
    steering = [{"fence": {"countries": {"DE": fence}}}, "failover"]
    assert redirect(plan_of(PLAIN, SECURE, BOTH, steering=steering)) == expected


def test_an_https_client_is_not_sent_to_a_standby(plan_of, redirect):
    assert redirect(plan_of(PLAIN, SECURE, failback="manual")) == 503


def test_no_target_leads_above_the_path(plan_of, redirect):
    plan = plan_of(SECURE)
    for target in (
        *("/..", "/../x", "/a/../../x", "/..?x", "/..;/x", "/..\\x", "/..#"),
        *("/%2e%2E/x", "/.%2e%2fx", "/%252e%252e/x", "/.%09./x", "/..%5cx"),
        *(f"https://{NAME}/../x", "@evil.example/", "-private/x"),
    ):
        assert redirect(plan, target=target) == 400, target


def test_other_targets_are_appended_unchanged(plan_of, redirect):
    plan = plan_of(SECURE)
    for target in ("//evil.example/", "/./a..b/..c", "/a%3Ab/c++%2B~.rpm", "/100%25", "/?to=/../"):
        assert redirect(plan, target=target) == f"https://secure.example.net/Pub{target}"


def test_a_path_in_the_urls_of_a_service_allows_only_redirects(plan_of, redirect):
    plan = plan_of(EXTERNAL, urls={"m0": "https://lb.example.net/files/"}, **REDIRECT)
    assert redirect(plan) == "https://lb.example.net/files/f"
    assert plan.forwarding.mode_of(NAME) == "redirect"
    resolved = Status(addresses={"m0": RegionAddresses(("192.0.2.1",))})
    assert resolved.with_addresses(plan.services[NAME].regions[0]).ipv4 == ()


INTERNAL = {"networks": ["10.0.0.0/8"], "addresses": ["10.0.0.1"]}
ZONES = {"zones": {"example.org": {"nameservers": {"ns1": ["192.0.2.53"]}}}}


@pytest.mark.parametrize(
    ("region", "settings", "message"),
    [
        *(
            ({"url": f"https://m.example.net/{path}"}, {}, "is not a plain path")
            for path in ("a?b", "a#b", "a b", "*", "a/%2e%2e", "a\\b", "a\rb")
        ),
        ({"url": f"https://{NAME}/pub"}, {}, "is a service"),
        (OWN | SECURE, {}, "can't have a path"),
        (OWN, {"urls": {"m0": SECURE["url"]}}, "can't have a path"),
        (BOTH | PLAIN, {}, "needs a URL with https"),
        (BOTH, {"urls": {"m0": "https://m.example.net:8443"}}, "without a port"),
        (SECURE, {"frontdoor": {"mode": "auto"}}, "gets only redirects"),
        (SECURE, {"addresses": {"m0": ["192.0.2.9"]}}, "DNS never answers"),
        (SECURE, {"cluster": ZONES}, "nobody to the front door"),
        (EXTERNAL | SECURE, {}, "because its URL has a path"),
        (EXTERNAL, {"urls": {"m0": SECURE["url"]}}, "because its URL has a path"),
        (SECURE | {"answer": "cname"}, {}, "DNS never answers"),
        (SECURE | {"internal": INTERNAL}, {}, "DNS never answers"),
        (OWN | BOTH, {}, "'keep_scheme' can't be combined"),
        (SECURE, {"cluster": ZONES | {"edge": {}}}, "no edge has a front door"),
    ],
)
def test_invalid_settings(plan_of, region, settings, message):
    with pytest.raises(ConfigError, match=message):
        plan_of(region, **settings)


@pytest.mark.parametrize("other", [OWN, EXTERNAL])
@pytest.mark.parametrize(
    ("region", "remedy"),
    [
        (PLAIN, "add one of them"),
        (PLAIN | {"check": {"type": "tcp"}}, "add one of them"),
        (EXTERNAL | {"url": "https://lb2.example.net/healthz"}, "remove the path"),
    ],
)
def test_a_region_does_not_become_a_mirror_by_mistake(plan_of, other, region, remedy):
    with pytest.raises(ConfigError, match=f"{remedy}; otherwise write `frontdoor"):
        plan_of(other, region)
    with pytest.raises(ConfigError, match=f"{remedy}; otherwise rename"):
        plan_of(other, region, cluster=ZONES, **REDIRECT)
    assert plan_of(other, region, **REDIRECT).services[NAME].regions[1].is_redirect_only


def test_a_name_in_our_zones_can_be_an_alias(plan_of, redirect):
    records = [{"name": "dl", "type": "A", "data": "192.0.2.53"}]
    zones = {"example.org": ZONES["zones"]["example.org"] | {"records": records}}
    services = {"mirrors.invalid": {"regions": ["m0"], "aliases": [NAME]}}
    plan = plan_of(BOTH, cluster={"zones": zones, "services": services})
    assert redirect(plan) == "https://both.example.net/f"


FILE_CHECK = {"check": {"type": "http", "path": "/TIME"}}


@pytest.mark.parametrize(
    ("regions", "service", "count"),
    [
        ([SECURE, BOTH], {}, 1),
        ([SECURE | FILE_CHECK, BOTH], {}, 1),
        ([SECURE], {"check": {"type": "tcp"}}, 1),
        ([SECURE], FILE_CHECK, 0),
        ([SECURE], {"check": {"type": "exec", "command": ["/bin/true"]}}, 0),
        ([SECURE | FILE_CHECK], {}, 0),
    ],
)
def test_mirrors_without_a_check_of_a_file_are_noted(plan_of, tmp_path, regions, service, count):
    plan_of(*regions, **service)
    assert str(notes(load(tmp_path, environment={}))).count("Check a file") == count


HTTP_CHECK = {"check": {"type": "http", "url": "http://both.example.net"}}


@pytest.mark.parametrize(
    ("region", "service", "ports"),
    [
        (BOTH, {}, ["80"]),
        (BOTH | FILE_CHECK, FILE_CHECK, ["80"]),
        (BOTH | HTTP_CHECK, {}, ["443"]),
        (BOTH | HTTP_CHECK, FILE_CHECK, []),
        (BOTH, HTTP_CHECK, []),
        (SECURE, {}, []),
        (PLAIN, {}, []),
    ],
)
def test_an_unchecked_port_of_a_mirror_is_noted(plan_of, tmp_path, region, service, ports):
    plan_of(region, **service)
    text = str(notes(load(tmp_path, environment={})))
    assert re.findall(r"no check uses port (\d+) of m0", text) == ports

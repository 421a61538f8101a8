"""Services are checked by the way that their clients take, and equal checks are made once."""

import pytest

from gslb.health.check import CheckRule, ProbeReply, Result
from gslb.health.checks.grpc import GrpcCheck
from gslb.health.checks.http import HttpCheck
from gslb.health.checks.tcp import TcpCheck
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.services.probes import NO_SERVER, listener_address, service_probe, shared
from gslb.model import Listener, Location, Region, Service


def probe(
    check,
    name="api.example.com",
    url="https://eu.example.com",
    service_url=None,
    check_url=None,
    **rule,
):
    region = Region("eu", Location(0, 0), (), (), url)
    service = Service(name, (region,), (), urls={"eu": service_url} if service_url else {})
    return service_probe(service, region, CheckRule(check, check_url, **rule), ProbeOptions(), "")


@pytest.mark.parametrize(
    ("urls", "connects", "host", "server_name"),
    [
        ({"url": "https://eu.test"}, "https://eu.test:443", "api.example.com", "api.example.com"),
        ({"url": "http://192.0.2.1:81"}, "http://192.0.2.1:81", "api.example.com:81", ""),
        ({"url": "http://[2001:db8::1]"}, "http://[2001:db8::1]:80", "api.example.com", ""),
        (
            {"service_url": "https://api.eu.test"},
            "https://api.eu.test:443",
            "api.eu.test",
            "api.eu.test",
        ),
        (
            {"url": "http://eu.test", "check_url": "https://x.test:444"},
            "https://eu.test:444",
            "x.test:444",
            "x.test",
        ),
    ],
)
def test_the_connection_goes_to_the_region_and_names_the_service(urls, connects, host, server_name):
    built = probe(HttpCheck("/up"), **urls)
    assert (built.url, built.check.host, built.server_name) == (connects, host, server_name)


def test_a_host_that_the_check_names_stays():
    assert probe(HttpCheck(host="www.example.com")).check.host == "www.example.com"
    assert probe(GrpcCheck()).check.authority == "api.example.com"


def test_a_check_trusts_its_own_authorities_or_else_those_of_the_regions():
    region = Region("eu", Location(0, 0), (), (), "https://eu.test")
    service = Service("api.test", (region,), ())
    for own, expected in (("own.pem", "own.pem"), ("", "all.pem")):
        rule = CheckRule(HttpCheck(), ca=own)
        assert service_probe(service, region, rule, ProbeOptions(), "all.pem").ca == expected


@pytest.mark.parametrize(
    ("name", "aliases", "host"),
    [
        (
            "www.gslb.example.com",
            ("*.shop.test", "www.example.com", "shop.test"),
            "www.example.com",
        ),
        ("www.example.com", ("blog.example.com", "example.com"), "www.example.com"),
    ],
)
def test_a_check_asks_for_the_name_that_clients_use(name, aliases, host):
    region = Region("eu", Location(0, 0), (), (), "https://eu.test")
    service = Service(name, (region,), (), aliases=aliases)
    built = service_probe(service, region, CheckRule(HttpCheck()), ProbeOptions(), "")
    assert (built.check.host, built.server_name) == (host, host)


def test_the_options_of_the_check_go_before_those_of_regions():
    options = probe(TcpCheck(), interval_s=10.0, fall=2).options
    assert (options.interval_s, options.fall, options.rise) == (10.0, 2, ProbeOptions().rise)


def test_equal_checks_are_made_once():
    names = ("a", "b", "c")
    connect = {(name, "eu"): probe(TcpCheck(), name) for name in names}
    assert shared(connect) == dict.fromkeys(connect, ("a", "eu"))
    by_host = {(name, "eu"): probe(HttpCheck(), name) for name in names}
    assert shared(by_host) == {pair: pair for pair in by_host}
    one_host = {
        (name, "eu"): probe(HttpCheck(host="up.test"), name, "http://eu.test") for name in names
    }
    assert set(shared(one_host).values()) == {("a", "eu")}


def test_the_region_must_serve_the_check_itself():
    check = probe(HttpCheck("/up", headers=("X-Probe: gslb",))).check
    assert check.request().headers == {
        "Host": "api.example.com",
        "X-Probe": "gslb",
        "x-gslb-hop": "check",
    }
    assert check.evaluate(ProbeReply(421)) == Result(
        False, "status 421: the region has no server for it", NO_SERVER
    )
    assert check.evaluate(ProbeReply(204)).ok


@pytest.mark.parametrize(
    ("url", "listeners", "address"),
    [
        ("http://eu.test", [Listener("0.0.0.0:80"), Listener("[::]:80")], "127.0.0.1"),
        ("http://eu.test", [Listener("[::]:80")], "::1"),
        ("https://eu.test", [Listener("10.0.0.1:443", pool="web")], "10.0.0.1"),
        ("http://eu.test", [Listener("10.0.0.1:80"), Listener("10.0.0.2:80")], None),
        ("http://eu.test", [Listener("0.0.0.0:8080"), Listener("unix:/run/http.sock")], None),
        ("http://eu.test", [Listener("0.0.0.0:80", proxy_networks=("10.0.0.0/8",))], None),
        ("https://eu.test", [Listener("0.0.0.0:443")], None),
    ],
)
def test_a_node_checks_its_own_listener_only_if_clients_reach_it_directly(url, listeners, address):
    assert listener_address(url, listeners) == address

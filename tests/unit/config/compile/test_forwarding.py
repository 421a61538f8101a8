"""Compiling the proxy of a front door from the configuration."""

from gslb.balancer.routing.router import Router
from gslb.config.compile.forwarding import MARGIN_S
from gslb.config.compile.plan import compile_plan, edge_settings
from gslb.config.load import load
from gslb.config.validate.notes import notes
from gslb.model import Route
from tests.support.config.config_files import write

CLUSTER = """
cluster: test
edge: {frontdoor: {listen: [%s], %s}}
zones: {example.com: {nameservers: {ns1: [192.0.2.53]}}}
services:
  "*.example.com": {regions: [west], urls: {west: "https://*.west.example.com:8443"}}
  "*.shop.example.com": {regions: [west, other], frontdoor: {mode: proxy}, aliases: [shop.test]}
  old.example.com: {regions: [west], frontdoor: {mode: redirect}}
"""
WEST = """
region: west
location: {latitude: 1, longitude: 1}
addresses: [192.0.2.1]
url: https://west.example.com
balancer:
  listen: ["127.0.0.1:8101"]
  admin: 127.0.0.1:9471
  upgrades: [spdy/3.1]
  timeouts: {first_byte: 5m, worker_shutdown: 2h}
  pools: {web: {servers: [{id: a, host: 127.0.0.1, port: 9001}]}}
"""
OTHER = """
region: other
location: {latitude: 2, longitude: 2}
targets: [192.0.2.2]
url: http://other.test
check: {type: tcp}
"""


def config(folder, frontdoor="", listen='"0.0.0.0:80"', more=""):
    files = {
        "gslb.yaml": CLUSTER % (listen, frontdoor) + more,
        "west.yaml": WEST,
        "other.yaml": OTHER,
    }
    return load(write(folder, files), environment={"KEY": "s" * 32})


def forwarding(folder, *args):
    return compile_plan(config(folder, *args), generation=1, region=None, geo=None).forwarding


def test_a_service_has_its_own_mode_or_that_of_the_edge(tmp_path):
    assert forwarding(tmp_path).modes == {"*.example.com": "auto", "*.shop.example.com": "proxy"}
    assert forwarding(tmp_path, "mode: redirect").modes == {"*.shop.example.com": "proxy"}
    assert forwarding(tmp_path, "", "").modes == {}, "there is no front door"


def test_the_servers_are_where_a_redirect_would_lead_and_no_region_name_is_resolved(tmp_path):
    pools = forwarding(tmp_path).balancer.pools
    endpoints = {
        name: [(server.host, server.port, server.addresses) for server in pool.servers]
        for name, pool in pools.items()
    }
    assert endpoints == {
        "@*.example.com": [("any.west.example.com", 8443, ("192.0.2.1",))],
        "@*.shop.example.com": [("west.example.com", 443, ("192.0.2.1",)), ("other.test", 80, ())],
    }


def test_routes_find_the_closest_service(tmp_path):
    routes = forwarding(tmp_path).balancer.routes
    router = Router[Route](routes, routes)
    pools = [
        router.find(host, "/").pool
        for host in ("a.example.com", "a.shop.example.com:80", "shop.test")
    ]
    assert pools == ["@*.example.com", "@*.shop.example.com", "@*.shop.example.com"]


def test_the_edge_allows_what_a_region_allows(tmp_path):
    balancer = forwarding(tmp_path).balancer
    assert (balancer.timeouts.first_byte_s, balancer.upgrades) == (
        300 + MARGIN_S,
        ("websocket", "spdy/3.1"),
    )
    assert edge_settings(config(tmp_path), "edge").old_workers_s == 7200
    assert forwarding(tmp_path, "timeouts: {first_byte: 1s}").balancer.timeouts.first_byte_s == 1


def test_check_says_what_is_lost_on_the_way(tmp_path):
    def about(*args):
        return [
            note.partition(":")[0]
            for note in notes(config(tmp_path, *args))
            if "requests that" in note
        ]

    key = "secrets: {cookie: {env: KEY}}"
    assert about() == ["west"], "it sees the edge as its client"
    assert about("", '"0.0.0.0:80"', key) == about("", '"127.0.0.1:80"') == []

"""HTTPS requests must not be forwarded over the Internet without TLS, unless the file allows it."""

from pathlib import Path

import pytest

from tests.support.config.config_files import CLUSTER, EAST, WEST, tolerated

TLS = '{address: "0.0.0.0:443", tls: {certificates: [{certificate: a.pem, key: a.key}]}}'
SECURE_WEST = WEST.replace('["127.0.0.1:8101"]', f'["127.0.0.1:8101", {TLS}]')
SECURE_DOOR = CLUSTER.replace('"127.0.0.1:8080"', TLS)
URL = "http://east.example.net"
OTHER_BALANCER = EAST.partition("addresses")[0] + f"url: {URL}\ncheck: {{type: tcp}}\n"


@pytest.fixture
def errors(tmp_path):
    def run(east=EAST, west=SECURE_WEST, cluster=CLUSTER):
        return tolerated(tmp_path, {"east.yaml": east, "west.yaml": west, "gslb.yaml": cluster})

    return run


@pytest.mark.parametrize(
    "east",
    [
        EAST,
        EAST.replace(URL, "http://198.51.100.10"),
        EAST.replace(URL, "http://[2001:db8::1]"),
        EAST.replace('"198.51.100.10"', '"10.0.0.1", "198.51.100.10"'),
        OTHER_BALANCER + "targets: [lb.example.net]\n",
    ],
)
def test_a_public_url_with_http_is_an_error_until_it_is_allowed(errors, east):
    [error] = errors(east)
    assert (Path(error.file).name, error.path) == ("east.yaml", "url")
    assert error.message.startswith("west would forward HTTPS requests")
    assert error.remedy_version == "0.5.0"
    line = error.remedy.split("`")[-2]
    assert errors(f"{east}{line}\n") == []


@pytest.mark.parametrize(
    "east",
    [
        OTHER_BALANCER.replace("http:", "https:") + "targets: [198.51.100.10]\n",
        EAST.replace(URL, "http://10.0.0.1"),
        EAST.replace(URL, "http://[fd00::1]"),
        EAST.replace(URL, "http://east.localhost"),
        EAST.replace("198.51.100.10", "10.0.0.1"),
        OTHER_BALANCER + "targets: [10.0.0.1]\n",
    ],
)
def test_encrypted_and_private_urls_are_accepted(errors, east):
    assert errors(east) == errors(east, cluster=SECURE_DOOR) == []


def test_only_requests_that_arrive_with_tls_and_can_move_count(errors):
    assert errors(west=WEST) == []
    assert errors(west=SECURE_WEST + "  region_failover: refuse\n") == []
    assert errors(cluster=CLUSTER.replace("[west, east]", "[west]")) == []
    downloads = """\
cluster: test
edge: {frontdoor: {listen: ["127.0.0.1:8080"]}}
services: {mirrors.invalid: {regions: [west, east], aliases: [a.test], frontdoor: {mode: redirect}}}
"""
    assert errors(OTHER_BALANCER, cluster=downloads) == []  # a mirror gets only redirects
    named = SECURE_WEST.replace('443",', '443", name: staff,')
    staying = named.replace("/api/*", "/api/*, listener: staff").replace("{}", "{listener: staff}")
    assert errors(west=staying) == []
    refusal = "    - {match: {}, respond: {status: 404}}\n  pools:"
    assert errors(west=staying.replace("  pools:", refusal)) == []


def test_a_region_behind_a_proxy_that_ends_tls_has_https_requests(errors):
    west = WEST.replace("http://127.0.0.1:8101", "https://west.example.net")
    [error] = errors(west=west + "  trusted_proxies: [10.0.0.5]\n")
    assert error.message.startswith("west would forward")


def test_a_front_door_with_tls(errors):
    [error] = errors(west=WEST, cluster=SECURE_DOOR)
    assert (error.path, error.message[:14]) == ("url", "the front door")
    assert len(errors(cluster=SECURE_DOOR)) == 1
    assert errors(west=WEST, cluster=SECURE_DOOR.replace("mode: auto", "mode: redirect")) == []


def test_a_front_door_uses_the_url_of_the_service(errors):
    cluster = SECURE_DOOR.replace("[east]", "[east]\n    urls: {east: 'http://198.51.100.7'}")
    east = EAST.replace(URL, "http://10.0.0.1")
    [error] = errors(east, cluster=cluster)
    assert error.path == "services.api.example.com.urls.east"
    assert errors(east + "allow_plaintext: true\n", cluster=cluster) == []

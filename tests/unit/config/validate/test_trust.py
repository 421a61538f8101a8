"""Settings that would trust strangers are errors, until the file says what is meant."""

import json

import pytest

from tests.support.config.config_files import CLUSTER, EAST, tolerated


@pytest.mark.parametrize(
    ("address", "senders", "is_error"),
    [
        ("0.0.0.0:81", True, True),
        ("[::]:81", True, True),
        ("198.51.100.10:81", True, True),
        ("0.0.0.0:81", ["10.0.0.5"], False),
        ("0.0.0.0:81", ["0.0.0.0/0", "::/0"], False),
        ("10.0.0.9:81", True, False),
        ("127.0.0.1:81", True, False),
        ("unix:/run/gslb.sock", True, False),
    ],
)
@pytest.mark.parametrize("owner", ["balancer", "edge.frontdoor", "edges.edge-1.frontdoor"])
def test_proxy_headers_from_anyone(tmp_path, owner, address, senders, is_error):
    def errors(value):
        listener = f'{{address: "{address}", proxy_protocol: {value}}}'
        own_door = f"edge-1: {{frontdoor: {{listen: [{listener}]}}}}"
        files = {
            "balancer": {
                "east.yaml": EAST.replace('["0.0.0.0:80"]', f'[{listener}, "0.0.0.0:80"]')
            },
            "edge.frontdoor": {"gslb.yaml": CLUSTER.replace('"127.0.0.1:8080"', listener)},
            "edges.edge-1.frontdoor": {"gslb.yaml": CLUSTER.replace("edge-1: {}", own_door)},
        }
        return tolerated(tmp_path, files[owner])

    found = errors(json.dumps(senders))
    assert [error.path for error in found] == [f"{owner}.listen[0].proxy_protocol"] * is_error
    for error in found:
        assert errors(error.remedy.split("`")[1]) == []


@pytest.mark.parametrize(
    "servers", ["servers: [{host: 10.0.0.2, port: 25}]", "discover: {name: mx.test, port: 587}"]
)
def test_mail_servers_that_do_not_see_their_clients(tmp_path, servers):
    east = EAST.replace('"0.0.0.0:80"', '"0.0.0.0:80", {address: "0.0.0.0:25", tcp: mail}')
    east = east.replace("  pools:", "  routes: [{pool: web}]\n  pools:")
    east += f"    mail:\n      {servers}\n"
    [error] = tolerated(tmp_path, {"east.yaml": east})
    assert error.path == "balancer.pools.mail"
    for choice in error.remedy.split("`")[1::2]:
        assert tolerated(tmp_path, {"east.yaml": f"{east}      {choice}\n"}) == []
    other_port = east.replace("port: 25", "port: 993").replace("port: 587", "port: 993")
    assert tolerated(tmp_path, {"east.yaml": other_port}) == []


def test_a_proxy_that_ends_tls_is_not_taken_for_the_client(tmp_path):
    def errors(east):
        return tolerated(tmp_path, {"east.yaml": east})

    east = EAST.replace("http://", "https://")
    [error] = errors(east)
    assert (error.path, "trusted_proxies" in error.remedy) == ("url", True)
    for proxies in "[10.0.0.5]", "[]":
        assert errors(f"{east}  trusted_proxies: {proxies}\n") == []
    tls = "tls: {certificates: [{certificate: a.pem, key: a.key}]}"
    for setting in tls, "proxy_protocol: [10.0.0.5]":
        assert errors(east.replace('"0.0.0.0:80"', f'{{address: "0.0.0.0:80", {setting}}}')) == []

"""Pods as the servers of a pool."""

import json

import pytest
from pydantic import ValidationError

from gslb.config.schema.pool import PoolSection
from gslb.control.balancing.servers.endpoint_slices import PODS_MAX, servers_at_pods, within_limit
from gslb.errors import KubernetesError
from gslb.kubernetes.objects import ENDPOINT_SLICES
from gslb.model import Discovery, Server
from tests.support.config.kubernetes_objects import endpoint, endpoint_slice

FIRST = Server("10.0.0.1:8000", "10.0.0.1", 8000)


def servers(*slices, **settings):
    pool = PoolSection.model_validate_json(
        json.dumps({"discover": {"kubernetes": "shop/web", **settings}})
    )
    return servers_at_pods(pool.discovery, map(ENDPOINT_SLICES.convert, slices))


def test_unready_pods_are_left_out_and_terminating_ones_drain():
    others = [endpoint("10.0.0.2", serving=False), endpoint("10.0.0.3", terminating=True)]
    ready, leaving = servers(endpoint_slice("web", endpoint("10.0.0.1"), *others))
    assert ready == FIRST
    assert (leaving.host, leaving.draining, leaving.weight) == ("10.0.0.3", True, 0)


def test_terminating_pods_serve_if_there_are_no_others():
    assert servers(endpoint_slice("web", endpoint("10.0.0.1", terminating=True))) == (FIRST,)


def test_each_pod_and_each_address_is_one_server():
    ipv6 = endpoint_slice("web", endpoint("fd00::1", pod="a"), family="IPv6")
    ipv4 = endpoint_slice(
        "web", endpoint("10.0.0.1", terminating=True), endpoint("10.0.0.1", pod="a")
    )
    assert servers(ipv6, ipv4) == (FIRST,)
    assert servers(ipv6)[0].id == "[fd00::1]:8000"


def test_one_of_several_ports_must_be_selected():
    item = endpoint_slice("web", endpoint("10.0.0.1"), ports=[("metrics", 9000), ("http", 8000)])
    assert servers(item, kubernetes="shop/web:http") == servers(item, port=8000) == (FIRST,)
    with pytest.raises(KubernetesError, match="http, metrics"):
        servers(item)


@pytest.mark.parametrize("excess", [0, 1])
def test_pods_beyond_the_limit_are_refused_and_reported(excess):
    pods = [endpoint(f"10.1.{number // 256}.{number % 256}") for number in range(PODS_MAX)]
    leaving = [endpoint("10.0.0.1", terminating=True)] * excess
    found = servers(endpoint_slice("web", *leaving, *pods))
    kept, problem = within_limit(Discovery(kubernetes="shop/web"), found)
    assert kept == found[excess:]
    assert len(kept) == PODS_MAX
    assert problem.startswith("shop/web has more than 10,000 pods") if excess else not problem


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"kubernetes": "../web"}, "not a Kubernetes Service"),
        ({"kubernetes": None}, "nothing to discover"),
        ({"name": "example.com"}, "uses no DNS"),
        ({"kubernetes": "shop/web:http", "port": 80}, "set twice"),
    ],
)
def test_invalid_settings(settings, message):
    with pytest.raises(ValidationError, match=message):
        servers(**settings)


@pytest.mark.parametrize(
    "address",
    [
        "0177.0.0.1",  # 177.0.0.1 for Kubernetes, but 127.0.0.1 for getaddrinfo
        "127.0.0.1",
        "::ffff:127.0.0.1",
        "::",
        "169.254.169.254",
        "224.0.0.1",
        "localhost",
    ],
)
def test_an_address_that_no_pod_can_have_is_left_out(address):
    assert servers(endpoint_slice("web", endpoint(address), endpoint("10.0.0.1"))) == (FIRST,)

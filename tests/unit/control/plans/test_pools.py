"""The configured pools with discovered servers, the rows of the registry and weights."""

from dataclasses import replace

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.control.balancing.servers.dns_records import servers_at_addresses
from gslb.control.plans.pools import (
    merge,
    own_check,
    split_check_url,
    with_discovered,
    with_weights,
)
from gslb.health.checks.http import HttpCheck
from gslb.health.checks.tcp import TcpCheck
from gslb.model import (
    INACTIVE,
    MAINTENANCE,
    Discovery,
    HealthCheck,
    Pool,
    Registration,
    Server,
)

HEALTH = HealthCheck(HttpCheck("/health", expect="200"), timeout_s=0.5)
A = Server("a", "10.0.0.1", 80, weight=2)
B = Server("b", "10.0.0.2", 80)
POOLS = {
    "web": Pool("web", (A, B), RoundRobin(), HEALTH),
    "api": Pool("api", (replace(A, id="x"),), RoundRobin()),
}


def merged(*rows: Registration) -> dict[str, tuple[Server, ...]]:
    return {name: pool.servers for name, pool in merge(POOLS, rows).items()}


def test_merge_reuses_pools_without_registrations():
    merged_pools = merge(POOLS, ())
    assert all(merged_pools[name] is POOLS[name] for name in POOLS)
    assert merge(POOLS, [Registration("web", "a", weight=1)])["api"] is POOLS["api"]


def test_a_row_changes_only_its_settings_of_a_declared_server():
    assert merged(Registration("web", "a", weight=5))["web"] == (replace(A, weight=5), B)
    assert merged(Registration("web", "a", max_connections=7))["web"] == (
        replace(A, max_connections=7),
        B,
    )
    assert merged(Registration("web", "a", status=MAINTENANCE))["web"] == (
        replace(A, draining=True),
        B,
    )
    assert merged(Registration("web", "a", status=INACTIVE))["web"] == (B,)


# Checks


@pytest.mark.parametrize(
    ("columns", "of_pool", "expected"),
    [
        ({}, HEALTH, None),
        ({"protocol": "http"}, HEALTH, None),
        ({"timeout_ms": 500}, HEALTH, None),
        ({"timeout_ms": 100}, HEALTH, replace(HEALTH, timeout_s=0.1)),
        ({"timeout_ms": 100}, None, None),
        ({"protocol": "tcp"}, HEALTH, replace(HEALTH, check=TcpCheck())),
        ({"protocol": "tcp"}, None, HealthCheck(TcpCheck())),
        ({"protocol": "http"}, HealthCheck(TcpCheck()), None),
        ({"protocol": "http"}, None, None),
        (
            {"health_check_url": "/up"},
            HEALTH,
            replace(HEALTH, check=HttpCheck("/up", expect="200")),
        ),
        ({"health_check_url": "/up", "protocol": "tcp"}, None, HealthCheck(HttpCheck("/up"))),
        (
            {"health_check_url": "http://h:8?x", "timeout_ms": 9},
            None,
            HealthCheck(HttpCheck("/?x"), timeout_s=0.009, url="http://h:8"),
        ),
    ],
)
def test_registration_overrides_the_health_check_of_its_pool(columns, of_pool, expected):
    row = Registration("web", "a", **columns)
    assert own_check(row, of_pool) == expected
    servers = merge({"web": replace(POOLS["web"], health=of_pool)}, [row])["web"].servers
    assert servers[0].health == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("/health", ("", "/health")),
        ("/h?a=b", ("", "/h?a=b")),
        ("http://10.0.0.5:81/h", ("http://10.0.0.5:81", "/h")),
        ("https://[::1]", ("https://[::1]", "/")),
    ],
)
def test_check_url_is_split_into_origin_and_path(text, expected):
    assert split_check_url(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "",
        "health",
        "ftp://h/x",
        "http://",
        "http://h:0/",
        "http://h:x/",
        "/a b",
        "/a#b",
        "http://u:p@h/",
        "http://[::1/",
        "/" + "x" * 2000,
    ],
)
def test_an_address_that_cant_be_asked_is_refused(text):
    with pytest.raises(ValueError, match=r"\S"):
        split_check_url(text)


# An operator's weights


def test_a_weight_changes_a_servers_share_beside_the_others_and_no_other_pool():
    web = Pool("web", (Server("a", "h", 1, weight=3), Server("b", "h", 2)), None)
    api = Pool("api", (Server("a", "h", 1),), None)
    weighted = with_weights({"web": web, "api": api}, {("web", "a"): 0.5})
    assert [server.weight for server in weighted["web"].servers] == [150, 100]
    assert weighted["api"] is api
    assert [
        server.weight for server in with_weights({"web": web}, {("web", "a"): 0.0})["web"].servers
    ] == [0, 100]
    assert with_weights({"web": web}, {})["web"] is web


@pytest.mark.parametrize("name", ["consistent_hash", "maglev", "rendezvous"])
def test_a_weight_moves_little_more_than_the_keys_of_its_server(name):
    """And taking it back moves them back: keyed algorithms must not build another ring for another way to count."""
    servers = tuple(Server(f"s{number}", "10.0.0.1", 8000 + number) for number in range(10))
    pool = Pool("web", servers, ALGORITHMS.get(name)())
    changed = with_weights({"web": pool}, {("web", "s0"): 0.5})["web"]

    def homes(pool):
        picker = pool.algorithm.build(pool.servers)
        return [
            picker.pick(b"10.1.%d.%d" % divmod(number, 250), 0.0, ()).id for number in range(2000)
        ]

    moved = sum(old != new for old, new in zip(homes(pool), homes(changed), strict=True))
    assert 0 < moved < 0.1 * 2000


# Discovery


def test_configured_servers_come_first_and_win():
    declared = (Server("web-1", "192.0.2.1", 80, weight=7), Server("192.0.2.3:80", "10.0.0.1", 80))
    pool = Pool(
        "web", declared, ALGORITHMS.get("round_robin")(), discovery=Discovery("web.example.com")
    )
    other = Pool("other", (), ALGORITHMS.get("round_robin")())
    discovered = servers_at_addresses(["192.0.2.1", "192.0.2.2", "192.0.2.3"], 80)
    # no longer for `other`
    pools = with_discovered({"web": pool, "other": other}, {"web": discovered, "other": discovered})
    assert [server.id for server in pools["web"].servers] == [
        "web-1",
        "192.0.2.3:80",
        "192.0.2.2:80",
    ]
    assert pools["other"] is other
    assert with_discovered({"web": pool}, {})["web"] is pool

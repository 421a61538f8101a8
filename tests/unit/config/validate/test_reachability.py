"""Settings that are valid alone, and take a region, a service or a pool down together."""

import contextlib
import time

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.lab.combinations.generator import problems_of
from tests.lab.combinations.settings import Files, Site
from tests.support.config_files import EAST, FILES, write

OF_SERVICE = {"url of": "service"}
ONLY_REDIRECTED = {**OF_SERVICE, "frontdoor.mode": "redirect"}
REFUSED = [
    ({"listener": "redirect_to_https"}, "url", "which redirects to HTTPS"),
    ({"listener": "tls", "url scheme": "wrong"}, "url", "which has tls"),
    ({"url scheme": "wrong"}, "url", "which has no tls"),
    ({"listener": "client_ca"}, "url", "requires a client certificate"),
    ({"listener": "proxy_protocol"}, "url", "expects a PROXY header"),
    ({"listener": "tcp"}, "url", "forwards TCP connections"),
    ({"listener": "tls", "probe.ca": "no"}, "url", "nodes can't verify"),
    (
        {"listener": "tls", "certificate": "one for each", "url host": "address"},
        "url",
        "is not for 127.0.0.",
    ),
    ({"listener": "client_ca", **OF_SERVICE}, "urls", "requires a client certificate"),
    ({"listener": "redirect_to_https", **ONLY_REDIRECTED}, "urls", "which redirects to HTTPS"),
    (
        {
            "listener": "tls",
            "certificate": "one for each",
            "url host": "address",
            **ONLY_REDIRECTED,
        },
        "urls",
        "not for",
    ),
    ({"url scheme": "wrong", **ONLY_REDIRECTED}, "urls", "which has no tls"),
    (
        {"listener": "client_ca", "service check": "http", **ONLY_REDIRECTED},
        "check",
        "requires a client certificate",
    ),
    (
        {"listener": "tls", "probe.ca": "no", "service check": "tls", **ONLY_REDIRECTED},
        "check",
        "nodes can't verify",
    ),
    ({"service check": "tls"}, "check", "which has no tls"),
    ({"service check": "grpc"}, "check", "which has no HTTP/2"),
    ({"health": "tls"}, "health", "the pool speaks HTTP without it"),
    ({"health": "tls", "pool": "tls unverified"}, "health", "the pool verifies none"),
]
ACCEPTED = [
    {
        "listener": "tls 1.3 beside redirect_to_https",
        "certificate": "one for each",
        "service check": "tls",
    },
    {"listener": "client_ca", "service check": "tcp", **ONLY_REDIRECTED},
    {"listener": "tls", "probe.ca": "no", **ONLY_REDIRECTED},
    {"listener": "proxy_protocol, tls behind a proxy"},
    {"listener": "h2c", "service check": "grpc", "health": "tls", "pool": "tls"},
]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    return Site(tmp_path_factory.mktemp("site"))


@pytest.mark.parametrize(("combination", "key", "message"), REFUSED)
def test_a_conflict_is_reported_at_its_line_with_a_remedy(
    site, tmp_path, combination, key, message
):
    problems = problems_of(Files(site, combination), tmp_path)
    assert len(problems) == 2  # one for each region
    for problem in problems:
        assert message in problem.message and problem.remedy and key in problem.path.split(".")
        line = (tmp_path / problem.file).read_text().splitlines()[problem.line - 1]
        assert f'"{problem.path.rpartition(".")[2]}"' in line


@pytest.mark.parametrize("combination", ACCEPTED)
def test_similar_settings_that_work_are_accepted(site, tmp_path, combination):
    assert problems_of(Files(site, combination), tmp_path) == []


@pytest.mark.parametrize(
    ("listen", "is_refused"),
    [
        ('[{address: "0.0.0.0:80", redirect_to_https: true}, "0.0.0.0:81"]', True),
        (
            '[{address: "0.0.0.0:80", redirect_to_https: true}, "0.0.0.0:81"]\n  trusted_proxies: [10.0.0.5]',
            False,
        ),
        ('[{address: "10.0.0.1:80", redirect_to_https: true}, "198.51.100.10:80"]', False),
        ('[{address: "0.0.0.0:80", proxy_protocol: true}]', False),
        ('[{address: "198.51.100.10:80", proxy_protocol: true}]', True),
    ],
)
def test_a_listener_that_may_be_behind_a_proxy_is_not_checked_and_nodes_start_with_any(
    tmp_path, listen, is_refused
):
    write(tmp_path, {**FILES, "east.yaml": EAST.replace('["0.0.0.0:80"]', listen)})
    load(tmp_path, environment={}, keys=KeyChecks("east"))
    with (
        pytest.raises(ConfigError, match="would see this region down")
        if is_refused
        else contextlib.nullcontext()
    ):
        load(tmp_path, environment={}, keys=KeyChecks(None, time.time()))

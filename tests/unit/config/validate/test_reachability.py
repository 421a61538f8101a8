"""Settings that are valid alone, and take a region, a service or a pool down together."""

import contextlib
import json
import time

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.config.config_files import EAST, FILES, write
from tests.support.tls.certificates import Authority

WWW = "www.example.com"
REGIONS = {"eu": "127.0.0.1", "us": "127.0.0.2"}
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
    {"health": "tls", "pool": "tls unverified"},
]


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("keys"))


def listeners_of(authority, region, chosen):
    """A URL leads to the port of the first one, unless that is behind a proxy."""
    names = "*.example.com", f"*.{WWW}", *REGIONS.values()
    certificates = [authority.issue(WWW, *names).pair]
    if chosen.get("certificate") == "one for each":
        certificates = [authority.issue(WWW).pair, authority.issue(*names).pair]
    tls = {"certificates": certificates}
    main, side = ({"address": f"{REGIONS[region]}:{port}"} for port in (8001, 8002))
    return {
        "http": [main],
        "h2c": [main | {"http2": True}],
        "tls": [main | {"tls": tls}],
        "tls 1.3 beside redirect_to_https": [
            main | {"tls": tls | {"min_version": "1.3"}},
            side | {"redirect_to_https": True},
        ],
        "client_ca": [main | {"tls": tls | {"client_ca": authority.file}}],
        "proxy_protocol": [main | {"proxy_protocol": True}],
        "redirect_to_https": [main | {"redirect_to_https": True}, side | {"tls": tls}],
        "tcp": [main | {"tcp": "web"}, side],
        "proxy_protocol, tls behind a proxy": [
            side | {"proxy_protocol": ["127.0.0.0/8"], "tls": tls}
        ],
    }[chosen.get("listener", "http")]


def files_of(authority, chosen):
    """Two regions and a service. With `url of: service`, the region's own URL leads to a plain listener."""
    service = {"regions": [*REGIONS], "urls": {}}
    if "service check" in chosen:
        service["check"] = {"type": chosen["service check"]}
    pool = {"servers": [{"host": "127.0.0.1", "port": 9001}]}
    pool["health"] = {"type": chosen.get("health", "tcp")}
    if "pool" in chosen:
        pool["tls"] = {"verify": chosen["pool"] != "tls unverified"}
    frontdoor = {"listen": ["127.0.0.3:8000"], "mode": chosen.get("frontdoor.mode", "auto")}
    files = {
        "gslb": {
            "cluster": "test",
            "edge": {"frontdoor": frontdoor},
            "probe": {} if chosen.get("probe.ca") == "no" else {"ca": authority.file},
            "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
            "services": {WWW: service},
        }
    }
    for region, address in REGIONS.items():
        listeners = listeners_of(authority, region, chosen)
        scheme = "https" if ("tls" in listeners[0]) != ("url scheme" in chosen) else "http"
        parent = WWW if "url of" in chosen else "example.com"
        url = f"{scheme}://{address if 'url host' in chosen else f'{region}.{parent}'}:8001"
        if "url of" in chosen:
            service["urls"][region] = url
            listeners.append({"address": f"{address}:8003"})
            url = f"http://{address}:8003"
        route = {"pool": "web"}
        if chosen.get("listener") == "client_ca":
            route["client_certificate"] = "optional"
        files[region] = {
            "region": region,
            "location": {"latitude": 0, "longitude": 0},
            "addresses": [address],
            "url": url,
            "balancer": {"listen": listeners, "routes": [route], "pools": {"web": pool}},
        }
    return {f"{name}.yaml": json.dumps(keys, indent=1, default=str) for name, keys in files.items()}


def problems_of(files, folder):
    """Return what `gslb check` reports."""
    try:
        load(write(folder, files), environment={}, keys=KeyChecks(None, time.time()))
    except ConfigError as error:
        return list(error.problems)
    return []


@pytest.mark.parametrize(("combination", "key", "message"), REFUSED)
def test_a_conflict_is_reported_at_its_line_with_a_remedy(
    authority, tmp_path, combination, key, message
):
    problems = problems_of(files_of(authority, combination), tmp_path)
    assert len(problems) == 2  # one for each region
    for problem in problems:
        assert message in problem.message and problem.remedy and key in problem.path.split(".")
        line = (tmp_path / problem.file).read_text().splitlines()[problem.line - 1]
        assert f'"{problem.path.rpartition(".")[2]}"' in line


@pytest.mark.parametrize("combination", ACCEPTED)
def test_similar_settings_that_work_are_accepted(authority, tmp_path, combination):
    assert problems_of(files_of(authority, combination), tmp_path) == []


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


def refusals(folder, changes):
    """The problems of files in which `TLS` stands for a listener's certificate."""
    authority = Authority(folder)
    pair = authority.issue(WWW)
    tls = {"certificates": [{"certificate": str(pair.certificate), "key": str(pair.key)}]}
    files = {name: text.replace("TLS", json.dumps(tls)) for name, text in changes.items()}
    with pytest.raises(ConfigError) as error:
        load(write(folder, FILES | files), environment={}, keys=KeyChecks(now=time.time()))
    return [f"{one.message}: {one.remedy}" for one in error.value.problems]


def test_a_tls_check_behind_a_tcp_listener_that_terminates_tls(tmp_path):
    east = EAST.replace(
        '"0.0.0.0:80"', '"0.0.0.0:80", {address: "0.0.0.0:81", tcp: mqtt, tls: TLS}'
    )
    east += "    mqtt: {servers: [{host: 10.0.0.1, port: 1883}], health: {type: tls}}\n"
    found = refusals(tmp_path, {"east.yaml": east})
    assert any("the check requires a TLS handshake" in text for text in found), found


def test_a_check_of_a_service_that_requires_a_certificate_on_all_routes(tmp_path):
    service = """regions: [east]
    check: {type: http, path: /health}
    http: {client_certificate: required, routes: [{match: {path: /health}, pool: web}]}"""
    main = FILES["gslb.yaml"].replace("regions: [east]", service)
    found = refusals(tmp_path, {"gslb.yaml": main})
    assert any(text.endswith("and require it in the other routes instead") for text in found)

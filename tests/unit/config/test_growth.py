"""Checking and compiling a configuration take linear time, also if it is full of errors."""

import pytest
from click.testing import CliRunner

from gslb.balancer.routing.pool_services import PoolServices
from gslb.cli.check import check
from gslb.config.compile.plan import compile_plan
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load_settings
from gslb.config.requests.changes import request_changes
from tests.support.config.config_files import write
from tests.support.measuring.counted_work import ExecutedLines

STEP = 4
# Without gslb.edge, where the lookup of a name takes more or fewer lines, depending on its hash.
COUNTED = "gslb.balancer", "gslb.config", "gslb.control", "gslb.model", "gslb.steering"
# The lines with "#" are repeated, with a number in its place.
CLUSTER = """\
cluster: test
secrets: {cookie: {env: COOKIE}}
edge: {frontdoor: {listen: []}}
zones:
  example.com: {nameservers: {ns1: [192.0.2.53]}}
services:
  s#.example.com: {regions: [west, east]}
"""
WEST = """\
region: west
location: {latitude: 53, longitude: -6, country: IE}
addresses: [192.0.2.10]
url: http://west.example.com
balancer:
  listen: [0.0.0.0:80]
  pools:
    web: {servers: [127.0.0.1:81]}
    p#: {servers: [127.0.0.1:81]}
  routes:
    - {match: {host: s#.example.com}, pool: p#}
"""
ROUTES = "  routes:\n"
URLS = "urls: {west: 'http://w.s#.example.com', east: 'http://e.s#.example.com'}"
DOOR = {"listen: []": "listen: [0.0.0.0:80]"}
STICKY = {"p#: {": "p#: {sticky: {domain: s#.example.com}, "}
IN_SERVICES = {
    "{match: {host: s#.example.com}, pool: p#}": "{pool: web}",
    "web: {servers: [127.0.0.1:81]": "web: {servers: [127.0.0.1:82]",
}
HTTP = (
    "http: {allow: [10.0.0.0/8], auth: {forward: {pool: web, path: /a, headers: [X-U#]}}, "
    "routes: [{match: {path: /a}, pool: p#, auth: none}, {match: {path: /b/*}, pool: p#}]}"
)
SHARED = (
    "http: {routes: [{match: {path: [/a, /a/*]}, pool: web, allow: [10.0.0.0/8]}, "
    "{match: {path: /v#/*}, pool: web, rewrite: {prefix: /w#/}}, {pool: web}]}"
)
# For each kind of configuration, what is replaced in these files.
VALID = {
    "hosts": {},
    "one pool": {"pool: p#": "pool: web"},
    "capitals": {"  s#.example.com:": "  S#.example.com.:"},
    "wildcards": {"host: s#.example.com": "host: [s#.example.com, '*.s#.example.com']"},
    "checks": {
        "east]}": "east], check: {type: http}, steering: failover, failback: manual}",
        "services:": "probe: {witnesses: []}\nservices:",
    },
    "cookies and URLs": {**DOOR, **STICKY, "east]}": f"east], {URLS}}}"},
    "rules": {
        ROUTES: ROUTES
        + "    - {match: {host: s#.example.com, path: /a}, pool: web, allow: [10.0.0.0/8]}\n"
        + "    - {match: {host: s#.example.com, path: '/**a'}, pool: web}\n"
    },
    "routes in services": {**DOOR, **IN_SERVICES, "east]}": f"east], {HTTP}}}"},
    "routes in services with URLs": {**DOOR, **IN_SERVICES, "east]}": f"east], {URLS}, {HTTP}}}"},
    "guards on one pool": {
        **IN_SERVICES,
        "east]}": f"east], {SHARED}}}",
        "  routes:\n": "",
        "    - {pool: web}\n": "",
    },
    "guards on an ingress": {
        **IN_SERVICES,
        "web: {": "web: {virtual_hosts: true, ",
        "east]}": f"east], {SHARED.replace('/a', '/a#')}}}",
    },
    "patterns with a common start": {
        "  s#.example.com:": "  www.example.com:",
        "    - {match: {host: s#.example.com}, pool: p#}\n": (
            "    - {match: {path: {regex: '/api/v[0-9]+/a#/[^/]+'}}, pool: web}\n"
            "    - {match: {path: ['/*/*/b#', '/*/*/b#/*']}, pool: web, allow: [10.0.0.0/8]}\n"
            "    - {pool: web}\n"
        ),
    },
    "headers": {
        "  s#.example.com:": "  www.example.com:",
        "host: s#.example.com": "headers: {X-Version: a, X-Tenant: t#}",
    },
}
INVALID = {
    "captured services": {**DOOR, **STICKY},
    "routes around logins": {"east]}": f"east], {HTTP}}}"},
    "routes around lists": {**IN_SERVICES, "east]}": f"east], {SHARED.replace('/a', '/a#')}}}"},
    "unknown pools": {"pool: p#": "pool: q#"},
    "unserved names": {"host: s#.example": "host: s#.exmaple"},
    "unreachable routes": {ROUTES: ROUTES + "    - {match: {}, pool: web}\n"},
    "invalid servers": {"p#: {servers: [127.0.0.1:81]": "p#: {servers: [{host: 1}]"},
}


def written(folder, changes, count):
    def expanded(text):
        for old, new in changes.items():
            text = text.replace(old, new)
        return "".join(
            line.replace("#", f"{number:03}")
            for line in text.splitlines(keepends=True)
            for number in range(count if "#" in line else 1)
        )

    west = expanded(WEST)
    east = west.replace("west", "east").replace("192.0.2.10", "192.0.2.11")
    return write(folder, {"gslb.yaml": expanded(CLUSTER), "west.yaml": west, "east.yaml": east})


def assert_linear(work):
    """With one line for each pair of items, the second step would add 2 * STEP² more than the first."""
    work(STEP)  # fills the caches
    counts = []
    for count in (STEP, 2 * STEP, 3 * STEP):
        with ExecutedLines(COUNTED) as lines:
            work(count)
        counts.append(lines.count)
    assert (counts[2] - counts[1]) - (counts[1] - counts[0]) < STEP**2


@pytest.mark.parametrize("changes", VALID.values(), ids=VALID)
def test_a_valid_configuration_takes_linear_time(tmp_path, changes):
    def check_and_start(count):
        done = CliRunner().invoke(check, [str(written(tmp_path, changes, count)), "--json"])
        assert '"notes"' in done.output, done.output
        config = load_settings(ConfigTexts(tmp_path))
        PoolServices(compile_plan(config, region="west"))

    assert_linear(check_and_start)


# Each removes all guards, or moves all routes.
CHANGES = {"allow: [10.0.0.0/8]": "deny: [192.0.2.7]"}, {"path: /": "path: /c/"}


@pytest.mark.parametrize("edits", CHANGES)
@pytest.mark.parametrize("name", ["rules", "routes in services", "guards on one pool"])
def test_comparing_what_requests_get_takes_linear_time(tmp_path, name, edits):
    def compare(count):
        old = load_settings(ConfigTexts(written(tmp_path, VALID[name], count)))
        new = load_settings(ConfigTexts(written(tmp_path, VALID[name] | edits, count)))
        assert len(request_changes(old, new)) >= count

    assert_linear(compare)


@pytest.mark.parametrize("changes", INVALID.values(), ids=INVALID)
def test_errors_that_are_not_reported_take_linear_time(tmp_path, monkeypatch, changes):
    for module in ("yaml_reader", "diagnostics"):
        monkeypatch.setattr(f"gslb.config.files.{module}.PROBLEMS_MAX", 2)
    monkeypatch.setattr("gslb.config.requests.servers.WAYS_MAX", 2)

    def refuse(count):
        done = CliRunner().invoke(check, [str(written(tmp_path, changes, count)), "--json"])
        assert "more than 2 errors" in done.output, done.output

    assert_linear(refuse)

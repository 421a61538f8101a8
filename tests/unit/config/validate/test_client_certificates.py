"""What `gslb check` reports about routes, listeners and client certificates."""

import json
from pathlib import Path

import pytest

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.config.config_files import EAST, FILES, changed, write


def tls_listener(port, name, client_ca="a.pem", **settings):
    tls = {"certificates": [{"certificate": "c", "key": "k"}], "client_ca": client_ca, **settings}
    return {"address": f"0.0.0.0:{port}", "name": name, "tls": tls}


PLAIN = "0.0.0.0:80"
STRICT = tls_listener(443, "staff")
OTHER_CA = tls_listener(444, "partners", "b.pem")
OPTIONAL = tls_listener(445, "anyone", client_certificate="optional")
OPEN = {"pool": "web"}
PUBLIC = OPEN | {"client_certificate": "optional"}
PROTECTED = OPEN | {"client_certificate": "required"}
AT_STAFF = {"match": {"listener": "staff"}}
BYPASS = "serves the same requests without that certificate"


def check(folder, listeners, routes, cluster=FILES["gslb.yaml"]):
    settings = f"{json.dumps(listeners)}\n  routes: {json.dumps(routes)}"
    east = EAST.replace('["0.0.0.0:80"]', settings)
    write(folder, FILES | {"east.yaml": east, "gslb.yaml": cluster})
    return load(folder, environment={}, keys=KeyChecks(None, now=0, files=False))


@pytest.mark.parametrize(
    ("listeners", "routes", "message"),
    [
        ([STRICT, PLAIN], [], BYPASS),
        ([STRICT, PLAIN], [OPEN], BYPASS),
        ([STRICT, OPTIONAL], [OPEN], BYPASS),
        ([STRICT, OTHER_CA], [OPEN], BYPASS),
        ([STRICT, {"address": PLAIN, "name": "staff"}], [OPEN | AT_STAFF], BYPASS),
        ([STRICT, OTHER_CA], [PROTECTED], "the listeners differ in client_ca"),
        ([PLAIN], [PROTECTED], "all clients would get 403"),
        ([PLAIN], [OPEN | AT_STAFF], "no listener that serves routes has the name 'staff'"),
    ],
)
def test_unsafe_or_useless_settings_are_reported(tmp_path, listeners, routes, message):
    with pytest.raises(ConfigError) as raised:
        check(tmp_path, listeners, routes)
    [problem] = raised.value.problems
    assert message in problem.message


@pytest.mark.parametrize(
    ("listeners", "routes"),
    [
        ([STRICT, PLAIN], [PROTECTED]),
        ([STRICT, PLAIN], [OPEN | AT_STAFF, PUBLIC]),
        ([STRICT, OTHER_CA], [PROTECTED | AT_STAFF]),
        ([STRICT, {"address": "0.0.0.0:81", "redirect_to_https": True}], []),
        ([OPTIONAL, PLAIN], [OPEN]),
    ],
)
def test_explicit_settings_are_accepted(tmp_path, listeners, routes):
    check(tmp_path, listeners, routes)


def test_the_check_of_a_service_needs_an_open_route(tmp_path):
    cluster = changed("gslb.yaml", "[east]", "[east]\n    check: {type: http, path: /health}")
    with pytest.raises(ConfigError, match="all routes of this service require a client"):
        check(tmp_path, [STRICT, PLAIN], [PROTECTED], cluster)
    check(tmp_path, [STRICT, PLAIN], [PUBLIC | {"match": {"path": "/health"}}, PROTECTED], cluster)


def test_a_region_without_the_requirement_is_an_error(tmp_path):
    errors = check(tmp_path, [STRICT, PLAIN], [PROTECTED]).tolerated
    assert {Path(one.file).name for one in errors} == {"west.yaml"}
    assert all("without the client certificate of /*" in one.message for one in errors)

"""A service's check and a `sign_in` can't log in, and the route that `gslb check` suggests helps."""

import json
import time

import pytest
from ruamel.yaml import YAML

from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.config.config_files import CLUSTER, EAST, write

WWW = "www.example.com"
HEALTH = {"type": "http", "path": "/health?full=1"}


def behind_login(sign_in=None):
    forward = {"pool": "sso", "path": "/oauth2/auth"} | ({"sign_in": sign_in} if sign_in else {})
    return {"auth": {"forward": forward}}


@pytest.fixture(params=["region", "service", "all routes of the service"])
def problems(request, tmp_path):
    """Returns the problems of a route with `auth`, in each place where that can be written."""

    def run(login, *first, **service):
        pool = {"servers": [{"host": "10.0.0.1", "port": 80}]}
        listener = {"address": "0.0.0.0:80", "http2": True}
        balancer = {"listen": [listener], "pools": {"web": pool, "sso": pool}}
        balancer["limits"] = {"users": {"rate": "10/s", "key": "header:X-User"}}
        rest = {"match": {}, "pool": "web"}
        if request.param == "region":
            balancer["routes"] = [*first, rest | login]
        elif request.param == "service":
            service["http"] = {"routes": [*first, rest | login]}
        else:
            service["http"] = {"routes": [*first, rest]} | login
        services = json.dumps({WWW: {"regions": ["east"]} | service})
        files = {
            "gslb.yaml": f"{CLUSTER.partition('services:')[0]}services: {services}\n",
            "east.yaml": f"{EAST.partition('balancer:')[0]}balancer: {json.dumps(balancer)}\n",
        }
        try:
            load(write(tmp_path, files), environment={}, keys=KeyChecks(now=time.time()))
        except ConfigError as error:
            return list(error.problems)
        return []

    return run


def suggested_route(problem):
    return YAML(typ="safe").load(problem.remedy.partition("before the others: ")[2])


@pytest.mark.parametrize(
    ("check", "path"),
    [
        (HEALTH, "/health"),
        (HEALTH | {"expect": 401}, "/health"),  # it would pass without any server
        ({"type": "grpc"}, "/grpc.health.v1.Health/Check"),
    ],
)
def test_a_check_that_needs_a_login(problems, check, path):
    [problem] = problems(behind_login(), check=check)
    assert "it would reach no server in east, because its path needs a login" in problem.message
    route = suggested_route(problem)
    assert route == {"match": {"path": path}, "pool": "web", "auth": "none"}
    assert not problems(behind_login(), route, check=check)


def test_the_front_page_is_not_opened_for_a_check(problems):
    [problem] = problems(behind_login(), check={"type": "http"})
    assert problem.remedy.startswith("give it a path such as /health")
    assert not problems(behind_login(), suggested_route(problem), check=HEALTH)


@pytest.mark.parametrize("check", [{"type": "tcp"}, HEALTH | {"url": "http://east.example.net:81"}])
def test_a_check_that_gets_no_route(problems, check):
    assert not problems(behind_login(), check=check)


@pytest.mark.parametrize("sign_in", ["/oauth2/start", f"https://{WWW}/oauth2/start"])
def test_a_sign_in_that_needs_a_login(problems, sign_in):
    [problem] = problems(behind_login(sign_in))
    assert f"nobody could sign in, because {sign_in} needs a login itself" in problem.message
    route = suggested_route(problem)
    assert route == {"match": {"path": "/oauth2/*"}, "pool": "sso", "auth": "none"}
    assert not problems(behind_login(sign_in), route)


def test_a_sign_in_at_another_site(problems):
    assert not problems(behind_login("https://login.example.org/start"))


def test_a_certificate_that_no_listener_asks_for_is_reported_at_its_route(problems):
    first = {"match": {"path": "/a"}, "pool": "web", "client_certificate": "required"}
    [problem] = problems({}, first)
    assert "no listener of this route asks for a certificate" in problem.message
    assert ("in east, " in problem.message) is problem.file.endswith("gslb.yaml")


@pytest.mark.parametrize(
    ("reader", "settings"),
    [
        ("`match`", {"match": {"headers": {"X_User": "root"}}}),
        ("the limit users", {"match": {"path": "/a"}, "limits": ["users"]}),
    ],
)
def test_the_identity_is_not_known_before_the_login(problems, reader, settings):
    def found(header):
        login = {"auth": {"forward": {"pool": "sso", "path": "/auth", "headers": [header]}}}
        return problems(login, {"pool": "web"} | login | settings)

    [problem] = found("X-User")
    assert f"{reader} reads " in problem.message
    assert not found("X-Email")

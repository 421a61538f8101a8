"""Settings that have no effect on TCP are refused where only TCP would use them."""

from collections.abc import Mapping
from typing import get_args, get_origin

import pytest

from gslb.config.schema.pool import PoolSection
from gslb.config.validate.tcp_settings import APPLIES, LISTENER, POOL
from gslb.model import HealthCheck, Listener
from gslb.model.keys import bare, fields_of
from tests.support.config.config_files import EAST, problems

# Nothing below these keys depends on the protocol.
WHOLE = {"discover", "scaling", "slow_start", "tls"}
PRIMARY = "role: primary, health: {type: http}"


def undeclared(table, model):
    """The keys that only the table or only the schema has."""
    fields = fields_of(model)
    keys = table.keys() ^ fields.keys()
    for key in table.keys() & fields.keys():
        inner = HealthCheck if key == "health" else bare(fields[key].annotation)
        inner = get_args(inner)[0] if get_origin(inner) is tuple else inner
        if isinstance(table[key], Mapping) or (table[key] is APPLIES and key not in WHOLE):
            keys |= {f"{key}.{below}" for below in undeclared(table[key] or {}, inner)}
    return keys


@pytest.mark.parametrize(("table", "model"), [(LISTENER, Listener), (POOL, PoolSection)])
def test_each_setting_declares_whether_it_applies_to_tcp(table, model):
    assert undeclared(table, model) == set(), "correct the table in validate/tcp_settings.py"


def region(pool="", listener="", route="pool: web"):
    head = EAST.partition("  listen:")[0]
    balancer = f"""\
  listen:
    - "0.0.0.0:80"
    - {{address: "0.0.0.0:25", tcp: mail, {listener}}}
  routes: [{{match: {{}}, {route}}}]
  timeouts: {{idle: 5s}}
  limits: {{slow: {{rate: 1/s}}}}
  pools:
    web: {{servers: [10.0.0.1:80]}}
    mail: {{servers: [{{host: 10.0.0.1, port: 25, max_connections: 9}}], {pool}}}
"""
    return {"east.yaml": head + balancer}


@pytest.mark.parametrize(
    ("setting", "key", "alternative"),
    [
        ("sticky: {}", "sticky", "ip_hash"),
        ("limits: [slow]", "limits", "client_connections"),
        ("timeouts: {connect: 1s, idle: 1s}", "timeouts.idle", "timeouts.tunnel"),
        ("retries: {attempts: 3, on: [connect]}", "retries.on", "retries.attempts"),
        ("health: {type: tcp, shed_load: true}", "health.shed_load", "max_connections"),
        ("queue: {size: 5}", "queue", "max_connections"),
        (PRIMARY + ", queue: {size: 5, timeout: 1s}", "queue.timeout", "timeouts.primary"),
        (PRIMARY + ", queue: false", "queue", "max_connections"),
        (PRIMARY + ", restart_timeout: 5s", "restart_timeout", "always down"),
        ("panic: fail, restart_timeout: 5s", "restart_timeout", "always down"),
        ("algorithm: {maglev: {key: path}}", "algorithm", "client_ip"),
    ],
)
def test_an_http_setting_needs_a_route_to_its_pool(tmp_path, setting, key, alternative):
    [problem] = problems(tmp_path, region(setting))
    assert (problem.path, problem.line) == (f"balancer.pools.mail.{key}", 14)
    assert alternative in problem.remedy
    for route in ("pool: mail", "pool: web, mirror: {pool: mail}"):
        assert problems(tmp_path, region(setting, route=route)) == []


@pytest.mark.parametrize(
    "setting", ["", "algorithm: maglev", "breaker: {failures: 2}", "health: none", "sticky: null"]
)
def test_other_settings_are_accepted(tmp_path, setting):
    assert problems(tmp_path, region(setting)) == []


@pytest.mark.parametrize(
    ("route", "alternative"), [("pool: web", "health.tls"), ("pool: mail", "a pool of its own")]
)
def test_tls_is_refused_in_any_pool_of_a_tcp_listener(tmp_path, route, alternative):
    [problem] = problems(tmp_path, region("tls: {}", route=route))
    assert alternative in problem.remedy


def test_an_invalid_route_causes_no_further_errors(tmp_path):
    [problem] = problems(tmp_path, region("sticky: {}", route="pool: [mail]"))
    assert problem.path.startswith("balancer.routes")


@pytest.mark.parametrize(
    "setting",
    ["name: smtp", "http2: true", "redirect_to_https: true"],
)
def test_an_http_setting_is_refused_in_a_tcp_listener(tmp_path, setting):
    *_, problem = problems(tmp_path, region(listener=setting))
    key = setting.partition(":")[0]
    assert (problem.path, problem.line) == (f"balancer.listen[1].{key}", 8)
    assert problem.message == "this has no effect on TCP"


def test_an_invalid_listener_causes_no_errors_in_others(tmp_path):
    listeners = '- {address: wrong}\n    - {address: "0.0.0.0:80", http2: true}'
    text = region()["east.yaml"].replace('- "0.0.0.0:80"', listeners)
    [problem] = problems(tmp_path, {"east.yaml": text})
    assert problem.path == "balancer.listen[0].address"

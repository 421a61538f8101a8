"""What `single_active` implies, and what contradicts it."""

import pytest

from gslb.config.compile.plan import compile_plan
from tests.support.config.config_files import EAST, loaded, problems

WITH_LISTENER = EAST.replace(
    '["0.0.0.0:80"]', '["0.0.0.0:80", {address: "0.0.0.0:3306", tcp: db}]\n  routes: [{pool: web}]'
)
POOL = "    db:\n      servers: [db1.example.net:3306]\n      single_active: true\n"


def test_single_active_closes_the_connections_of_a_server_that_is_down(tmp_path):
    config = loaded(tmp_path, {"east.yaml": WITH_LISTENER + POOL})
    assert compile_plan(config, region="east").balancer.pools["db"].close_on_down


@pytest.mark.parametrize(
    "line",
    [
        "algorithm: least_connections",
        "breaker: {}",
        "panic_threshold: 50%",
        "slow_start: {}",
        "health: none",
        "close_on_down: false",
        "role: primary\n      health: {type: http}",
    ],
)
def test_settings_that_would_choose_another_server_are_refused(tmp_path, line):
    [problem] = problems(tmp_path, {"east.yaml": f"{WITH_LISTENER}{POOL}      {line}\n"})
    assert f"remove {line.partition(':')[0]}" in str(problem)


def test_single_active_is_refused_in_a_pool_that_gets_requests(tmp_path):
    routed = WITH_LISTENER.replace("{pool: web}", "{match: {path: /db}, pool: db}, {pool: web}")
    for region in (routed + POOL, EAST + "      single_active: true\n"):
        [problem] = problems(tmp_path, {"east.yaml": region})
        assert "only TCP listeners" in str(problem)

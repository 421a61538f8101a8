"""What a region's node measures of its requests."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.control.health.capacity_share import CapacityMonitor
from gslb.model import State, Status
from tests.support.config_files import FILES, changed, loaded
from tests.support.counters import local_counters


@pytest.fixture
def region(tmp_path):
    """The plan of a region, its counters, and its monitor."""
    return made(loaded(tmp_path))


def made(config):
    plan = compile_plan(config, generation=1, region="west", geo=None)
    counters = local_counters(plan)
    context = SimpleNamespace(scoreboard=SimpleNamespace(counters=[counters.cells]), role="region")
    monitor = CapacityMonitor(context, SimpleNamespace(config=config))
    monitor.configure(plan)
    return replace(plan, counters=counters.slots), counters, monitor


def test_requests_forwarded_during_a_drain_do_not_lower_the_share(region):
    plan, counters, monitor = region

    def shares(draining, seconds, failed_over):
        found = []
        for second in seconds:
            counters.add(
                counters.index("gslb_region_failover_total", result="proxied"), failed_over
            )
            found.append(monitor.measure(plan, Status(draining=draining), float(second)))
        return found

    assert shares(True, range(1, 20), 100) == [1.0] * 19
    assert shares(False, [20], 100) == [1.0], "the drain ended within this second"
    assert shares(False, range(21, 40), 0) == [1.0] * 19
    assert min(shares(False, range(40, 60), 100)) < 1.0, "without a drain it could not serve them"


@pytest.mark.parametrize("ends", ["proxied", "redirected", "5xx"])
def test_requests_to_a_pool_without_servers_dont_count_a_second_time(region, ends):
    """Its missing servers lower the share already; and clients of other pools, which are well, must not swing."""
    plan, counters, monitor = region
    pool = next(iter(plan.balancer.pools))

    def run(seconds, reason):
        shares = []
        for second in seconds:
            counters.add(counters.index("gslb_http_requests_total", pool=pool, code="2xx"), 30)
            counters.add(
                counters.index("gslb_http_upstream_errors_total", pool=pool, reason=reason), 70
            )
            if ends == "5xx":
                counters.add(counters.index("gslb_http_requests_total", pool=pool, code="5xx"), 70)
            else:
                counters.add(counters.index("gslb_region_failover_total", result=ends), 70)
            shares.append(monitor.measure(plan, Status(), float(second)))
        return shares

    assert set(run(range(1, 40), "no_server")) == {1.0}
    assert min(run(range(40, 60), "connect")) < 1.0, (
        "servers that only seem to be up can't be reached"
    )


@pytest.mark.parametrize(
    ("check", "match", "share"),
    [
        ("{type: http, path: /healthz}", "{host: api.example.com}", 1.0),
        # the region accepts it, whatever becomes of its requests
        ("{type: tcp}", "{host: api.example.com}", 0.5),
        # another pool answers the check
        ("{type: http, path: /healthz}", "{host: api.example.com, path: /v1/*}", 0.5),
    ],
)
def test_a_dead_service_with_a_check_moves_no_clients_of_other_services(
    tmp_path, check, match, share
):
    old = "  api.example.com:\n    regions: [east]\n"
    cluster = changed(
        "gslb.yaml", old, f"  api.example.com:\n    regions: [west, east]\n    check: {check}\n"
    )
    routes = f"    - {{match: {match}, pool: web}}\n    - {{match: {{}}, pool: api}}\n"
    old = FILES["west.yaml"].partition("  routes:\n")[2].partition("  pools:\n")[0]
    plan, _, monitor = made(
        loaded(tmp_path, {"gslb.yaml": cluster, "west.yaml": changed("west.yaml", old, routes)})
    )
    assert monitor.measure(plan, Status(), 1.0) == 1.0
    dead = Status(servers={"web/web-1": State.DOWN, "web/web-2": State.DOWN})
    assert monitor.measure(plan, dead, 2.0) == share

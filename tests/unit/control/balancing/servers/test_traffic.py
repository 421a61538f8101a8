"""What control derives from the workers' counters of requests."""

from types import SimpleNamespace

from gslb.common.telemetry import Counters, SeriesTable
from gslb.control.balancing.servers.traffic import Traffic
from gslb.runtime.shared_memory import Scoreboard
from tests.support.proxy_harness import plan_of, pool_of


def test_clients_that_leave_before_a_response_change_no_rate():
    plan = plan_of(pool_of([9001]))
    series = SeriesTable()
    scoreboard = Scoreboard(2)
    counters = Counters(scoreboard.workers[0].cells, series.assign(plan))
    for code, count in {"2xx": 4, "4xx": 2, "5xx": 1, "499": 100}.items():
        counters.cells[counters.index("gslb_http_requests_total", pool="web", code=code)] = count

    traffic = Traffic(scoreboard, SimpleNamespace(plan=plan, series=series))
    sample = traffic.measure(0.0).pools["web"]
    assert (sample.requests, sample.client_errors, sample.failed) == (7, 2, 1)

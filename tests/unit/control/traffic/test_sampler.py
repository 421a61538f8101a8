"""What control derives from the workers' counters of requests."""

from gslb.common.telemetry import Counters
from gslb.control.traffic.sampler import TrafficSampler


def test_clients_that_leave_before_a_response_change_no_rate(new_node):
    node = new_node("eu-west/a")
    scoreboard = node.context.scoreboard
    counters = Counters(scoreboard.workers[0].cells, node.plans.plan.counters)
    for code, count in {"2xx": 4, "4xx": 2, "5xx": 1, "499": 100}.items():
        counters.cells[counters.index("gslb_http_requests_total", pool="web", code=code)] = count

    sample = TrafficSampler(scoreboard, node.plans).measure().pools["web"]
    assert (sample.requests, sample.client_errors, sample.failed) == (7, 2, 1)

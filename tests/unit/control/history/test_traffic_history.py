"""What a node counts in a minute: the requests of each service."""

from types import SimpleNamespace

from gslb.common.metrics import TIMES
from gslb.control.history.sums import ALL, sums_of
from gslb.control.history.traffic_history import TrafficHistory
from gslb.control.traffic.summary import PoolSample, TrafficSample
from gslb.model import Balancer, Location, Plan, Region, Route, Service

EU, US = (
    Region(name, Location(50.0, 8.0), ("192.0.2.1",), (), f"https://{name}.example.com")
    for name in ("eu", "us")
)
SERVICES = {name: Service(name, (EU, US), ()) for name in ("api", "www")}
SLOW = TIMES.index(1.0)


def pool(requests, failed, slow):
    """With requests that took up to a millisecond, and `slow` ones that took up to a second."""
    times = [0] * (len(TIMES) + 2)
    times[TIMES.index(0.001)], times[SLOW] = requests - slow, slow
    return PoolSample(requests, failed, times)


def test_the_pools_of_a_service_are_counted_together():
    routes = Route("web", ("www",)), Route("img", ("www",), "/img/*"), Route("api", ("api",))
    balancer = Balancer("eu", routes, dict.fromkeys(("web", "img", "api")))
    plans = SimpleNamespace(
        plan=Plan("c", 1, {"eu": EU, "us": US}, SERVICES, {}, balancer=balancer)
    )
    samples = [
        {"web": pool(100, 1, 0), "img": pool(10, 0, 0), "api": pool(5, 0, 0)},
        {"web": pool(190, 3, 9), "img": pool(20, 0, 0), "api": pool(5, 0, 0)},
    ]
    traffic = SimpleNamespace(measure=lambda now: TrafficSample(now, samples.pop(0)))
    history = TrafficHistory(None, plans, traffic, None, None)
    history.take()
    *_, services, ((api, www), failed, (idle_us, p95_us)), times = sums_of(
        "eu/a", 0, history.take()
    )
    assert services == ("api", "www")
    assert (api, www, tuple(failed), idle_us) == (0, 100, (0, 2), 0)
    assert 900_000 < p95_us <= 1_000_000
    assert {name for name in times if times[name]} == {"www", ALL}
    assert (sum(times[ALL][1:]), times[ALL][-1]) == (100, 9)

"""The DNS counters are written to the cells that telemetry assigns to them."""

from gslb.edge.dns.counters import QueryCounters
from tests.support.measuring.counters import local_counters


def test_batch_counts_remaining_queries_as_noerror(small):
    counters = local_counters(small.plan)
    tally = QueryCounters(counters)
    for rcode in (0, 3, 3, 5):
        tally.answered(rcode)
    tally.dropped("short")
    tally.settle("tcp", 10, 42)
    tally.settle("udp", 2, 42)
    read = counters.read
    assert [
        read("gslb_dns_answers_total", rcode=code) for code in ("NOERROR", "NXDOMAIN", "REFUSED")
    ] == [8, 2, 1]
    assert [
        read("gslb_dns_queries_total", transport=transport) for transport in ("tcp", "udp")
    ] == [10, 2]
    assert read("gslb_dns_cache_entries") == 42


def test_gauges_are_set_anew_in_the_row_of_a_worker_that_died(small):
    counters = local_counters(small.plan)
    counters.cells[counters.index("gslb_dns_tcp_connections")] = 99
    tally = QueryCounters(counters)
    assert counters.read("gslb_dns_tcp_connections") == 0
    tally.connected(1)
    other = local_counters(small.plan)
    tally.bind_metrics(other)
    assert other.read("gslb_dns_tcp_connections") == 1

"""A limit that acts is counted every time, and logged once a minute."""

from gslb.common.limit_log import LimitLog
from gslb.common.logs import LOG_INTERVAL_S
from gslb.common.telemetry import Counters, SeriesTable
from gslb.model import BuiltinLimit, Plan


def test_the_log_and_the_metric_name_the_limit_and_its_key(caplog):
    now = 0.0
    counters = Counters([0] * 10_000, SeriesTable().assign(Plan("test", 1, {}, {}, {})))
    limit_log = LimitLog(clock=lambda: now)
    limit_log.configure(counters, at_edge=True)

    limit_log.reached(BuiltinLimit.OPEN_FILES, client="192.0.2.1")
    limit_log.reached(BuiltinLimit.OPEN_FILES, client="192.0.2.2")
    now = LOG_INTERVAL_S
    limit_log.reached(BuiltinLimit.OPEN_FILES, client="192.0.2.3")

    assert [(record.limit, record.key, record.client) for record in caplog.records] == [
        ("open_files", "LimitNOFILE", "192.0.2.1"),
        ("open_files", "LimitNOFILE", "192.0.2.3"),
    ]
    assert (
        counters.own("gslb_limit_reached_total", limit="open_files", key="LimitNOFILE") is not None
    )
    assert counters.read("gslb_limit_reached_total", limit="open_files", key="LimitNOFILE") == 3

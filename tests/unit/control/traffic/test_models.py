"""A traffic report is read as it was written."""

from gslb.common.json_documents import to_json
from gslb.control.traffic.models import (
    TRAFFIC,
    CountryShare,
    FailingService,
    ServiceRate,
    TrafficReport,
)


def test_a_report_survives_its_encoding():
    report = TrafficReport(
        requests_per_s=100.0,
        times=[3, 10, 90],
        services=(ServiceRate("www", 100.0, 0.04),),
        failing=(FailingService("www", 100.0, 0.04, 1000, (CountryShare("GB", 0.7),)),),
    )
    payload = report.to_payload()
    assert payload["failing"] == [["www", 100.0, 0.04, 1000, [["GB", 0.7]], False, 10]]
    assert TRAFFIC.parse(to_json(payload)) == report

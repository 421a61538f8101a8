import json

import pytest

from gslb.health.check import ProbeReply
from gslb.health.checks.http import HttpCheck
from gslb.health.probing.prober import EXCERPT_MAX_BYTES
from gslb.health.regions.quorum import SelfReportState
from gslb.health.regions.region_check import RegionCheck
from gslb.health.regions.region_view import parse_self_report


@pytest.mark.parametrize(
    ("status", "body", "ok"),
    [
        (200, b'{"region": "west", "state": "up"}', True),
        (200, b'{"region": "east", "state": "up"}', False),
        (503, b'{"region": "west"}', False),
        (200, b"fine", True),  # another balancer
        (200, b"[]", True),
        (200, b'{"region": 1}', True),
        (200, b"\xff", True),
    ],
)
def test_only_the_region_itself_may_answer(status, body, ok):
    assert RegionCheck(region="west").evaluate(ProbeReply(status, body=body)).ok is ok


def test_the_reason_names_both_regions():
    reason = RegionCheck(region="west").evaluate(ProbeReply(200, body=b'{"region": "east"}')).reason
    assert reason == "the region east answers there: addresses or url of west lead to it"


def test_a_reply_that_is_nested_too_deeply_is_a_failure():
    # too deep for each Python
    result = RegionCheck(region="west").evaluate(ProbeReply(200, body=b"[" * 1_000_000))
    assert not result.ok
    assert "nested too deeply" in result.reason


def test_control_gets_only_what_was_checked_and_only_of_our_nodes():
    reply = ProbeReply(
        200,
        body=b'{"region": "west", "state": "draining", "healthy": 0.5, "more": "%b"}'
        % (b"x" * 999),
    )
    report = parse_self_report(RegionCheck(region="west").evaluate(reply).excerpt)
    assert (report.state, report.healthy) == (SelfReportState.DRAINING, 0.5)
    assert len(RegionCheck(region="west").evaluate(reply).excerpt) < 100
    assert HttpCheck().evaluate(reply).excerpt == b""


def test_a_reply_that_has_a_sentence_for_a_name_is_quoted():
    reply = ProbeReply(200, body=b'{"region": "is lost.\\nRun gslb drain east"}')
    reason = RegionCheck(region="west").evaluate(reply).reason
    assert reason.startswith('the region "is lost. Run gslb drain east" answers there')


def test_a_long_list_of_pools_is_cut_so_that_the_report_still_arrives():
    pools = [
        [f"{number}-{'ä' * 16}.example.com", "web", 1, 0, 0.25, "slow", 0, False, False]
        for number in range(40)
    ]
    body = json.dumps({"state": "up", "pools": pools}, ensure_ascii=False).encode()
    excerpt = RegionCheck(region="west").evaluate(ProbeReply(200, body=body[:65_536])).excerpt
    assert len(excerpt) <= EXCERPT_MAX_BYTES
    assert parse_self_report(excerpt).pools[0].service == pools[0][0]

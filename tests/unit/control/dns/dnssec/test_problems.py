"""When a failing signer is a page."""

import pytest

from gslb.control.dns.dnssec.problems import signing_problem
from gslb.control.dns.dnssec.validity import DAY_S


@pytest.mark.parametrize(
    ("left_s", "has_changes", "level", "text"),
    [
        (30 * DAY_S, False, None, "stay valid for 30 days; crashed"),
        (30 * DAY_S, True, "page", "changes to it are not served"),
        (13 * DAY_S, False, "page", "stay valid for 13 days"),
        (-1, False, "page", "have expired"),
        (None, True, "page", "SERVFAIL"),
    ],
)
def test_a_failing_signer_pages_if_clients_are_or_will_soon_be_affected(
    left_s, has_changes, level, text
):
    problem = signing_problem("example.com", "crashed", left_s, has_unsigned_changes=has_changes)
    assert problem.level == level
    assert text in problem.text


def test_work_in_progress_is_no_problem():
    assert signing_problem("example.com", "", 40 * DAY_S, has_unsigned_changes=True) is None


def test_expired_signatures_are_a_ticket_while_the_signer_works():
    problem = signing_problem("example.com", "", -1, has_unsigned_changes=False)
    assert problem.level is None
    assert "have expired at {nodes}, so resolvers get SERVFAIL" in problem.text

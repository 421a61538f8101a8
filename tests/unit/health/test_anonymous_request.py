"""What the response to a subrequest without a login says about a sign-on service."""

import pytest

from gslb.health.anonymous_request import ADMITTED, AnonymousRequest
from gslb.health.check import ProbeReply


@pytest.mark.parametrize(
    ("status", "has_verdict", "admits"),
    [
        (200, True, True),
        (202, True, True),
        (302, True, False),
        (401, True, False),
        (429, False, False),
        (502, False, False),
    ],
)
def test_only_a_2xx_admits_and_a_failure_is_no_verdict(status, has_verdict, admits):
    result = AnonymousRequest("/auth").evaluate(ProbeReply(status=status))
    assert (result.ok, result.excerpt == ADMITTED) == (has_verdict, admits)

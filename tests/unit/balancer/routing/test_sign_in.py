"""The URL of a login page, whose variables no client can turn into anything else."""

import pytest

from gslb.balancer.routing.sign_in import sign_in_url
from gslb.http.request import Request

VOUCH = "https://v.test/login?url={scheme}://{host}{target}"


@pytest.mark.parametrize(
    ("sign_in", "target", "expected"),
    [
        (
            VOUCH,
            "/a?b=1&url=%2F",
            "https://v.test/login?url=https://a.test%3A8443/a%3Fb%3D1%26url%3D%252F",
        ),
        ("/start?rd={path}&rm={method}", "/a?b", "/start?rd=/a&rm=GET"),
        ("/start?rd={target}", "//example.org/a", "/start?rd=/example.org/a"),
        ("/start?rd={target}", "/\\/example.org", "/start?rd=/example.org"),
        ("/start?rd={target}", "/?{host}", "/start?rd=/%3F%7Bhost%7D"),
        pytest.param("/start?rd={target}", "/?" + "&" * 7000, "/start?rd=/", id="too long"),
    ],
)
def test_variables_in_sign_in_are_escaped_and_lead_to_no_other_site(sign_in, target, expected):
    request = Request(b"GET", "a.test:8443", target.encode(), b"", b"")
    assert sign_in_url(sign_in, request, b"https").decode() == expected

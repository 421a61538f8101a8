"""The values of `auth.forward`, which become parts of a request line and of header fields."""

import re
from pathlib import Path

import pytest
from pydantic import ValidationError

from gslb.config.schema.auth import ForwardAuthSection
from tests.support.config.config_file import parse


def forward(**keys):
    return ForwardAuthSection.model_validate({"pool": "sso", "path": "/auth", **keys}).rule()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("path", "/oauth2/auth?allowed_groups=a%20b,c"),
        ("sign_in", "/oauth2/start"),
        ("sign_in", "https://auth.example.com"),
        ("sign_in", "http://[2001:db8::1]:9091/login?app=1"),
        ("sign_in", "https://vouch.example.com/login?url={scheme}://{host}{target}"),
        ("sign_in", "/start?rd={target}&rm={method}"),
        ("headers", ("X-Forwarded-User", "Remote_User", "Authorization")),
    ],
)
def test_usual_values_are_accepted(key, value):
    assert getattr(forward(**{key: value}), key) == value


@pytest.mark.parametrize(
    ("key", "value", "complaint"),
    [
        ("path", "auth", "is not a path"),
        ("path", "http://sso/auth", "is not a path"),
        ("path", "/a b", "is not a path"),
        ("path", "/a\r\nX-User: root", "is not a path"),
        ("path", "/ä", "is not a path"),
        ("path", "/100%", "is not a path"),
        ("sign_in", "auth.example.com/start", "neither a path nor a URL"),
        ("sign_in", "//auth.example.com", "neither a path nor a URL"),
        ("sign_in", "/start#top", "neither a path nor a URL"),
        ("sign_in", "/start\n", "neither a path nor a URL"),
        ("sign_in", "/oauth2/start?rd=$request_uri", "the parameter rd"),
        ("sign_in", "https://{host}/start", "only its query"),
        ("sign_in", "{path}", "only its query"),
        ("sign_in", "/start?rd={query}", "not allowed there"),
        ("sign_in", "/start?rd={header:Referer}", "not allowed there"),
        ("sign_in", "/start?rd={target", "neither a path nor a URL"),
        ("sign_in", "/start?rd=/{target}", "could name any site"),
        ("sign_in", "/start?rd=https:%2F{path}", "could name any site"),
        ("subrequest_headers", {"X_Forwarded_Uri": "/"}, "can't be set"),
        ("subrequest_headers", {"Content-Length": "1"}, "can't be set"),
        ("subrequest_headers", {"Cookie": "a=1"}, "can't be set"),
        ("subrequest_headers", {"X-A": "a\r\nX-B: b"}, "X-A"),
        ("subrequest_headers", {"X-A": "{header:X-A}"}, "whatever the client sends"),
        ("subrequest_headers", {"X-A": "{user}"}, "before the login"),
        ("headers", ["X User"], "is not a field name"),
        ("headers", ["Content_Length"], "can't be copied"),
        ("headers", ["Host"], "can't be copied"),
        ("headers", ["X-Forwarded-For"], "can't be copied"),
        ("headers", ["Cookie"], "can't be copied"),
        ("headers", ["Set-Cookie"], "can't be copied"),
    ],
)
def test_a_mistake_is_refused(key, value, complaint):
    with pytest.raises(ValidationError, match=complaint):
        forward(**{key: value})


def test_the_settings_in_the_guide_for_other_services_are_valid():
    guide = (Path(__file__).parents[4] / "docs/howto/single-sign-on.md").read_text()
    rows = re.findall(r"\| `(path: .*)` \|", guide)
    assert rows
    for keys in rows:
        assert forward(**parse(f"{{{keys}}}")).headers

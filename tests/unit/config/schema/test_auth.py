"""The values of `auth.forward`, which become parts of a request line and of header fields."""

import pytest
from pydantic import ValidationError

from gslb.config.schema.auth import ForwardAuthSection


def forward(**keys):
    return ForwardAuthSection.model_validate({"pool": "sso", "path": "/auth", **keys}).rule()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("path", "/oauth2/auth?allowed_groups=a%20b,c"),
        ("sign_in", "/oauth2/start"),
        ("sign_in", "https://auth.example.com"),
        ("sign_in", "http://[2001:db8::1]:9091/login?app=1"),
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

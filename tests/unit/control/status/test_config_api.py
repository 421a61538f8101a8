"""The active configuration is served without the secrets that URLs and header fields may contain."""

import pytest

from gslb.config.files.texts import Revision
from gslb.control.status.config_api import _redacted


@pytest.mark.parametrize("secret", [b"sesame", b"$e@s:a,me"])
@pytest.mark.parametrize(
    "line",
    [
        b"redis: [redis://a:6379, redis://user:%b@b:6379/0]",
        b'redis: ["unix:///run/redis.sock?password=%b&db=1"]',
        b"redis: [redis+sentinel://a/main?sentinel_password=%b]",
        b"chat: {webhook: https://chat.example.com/%b, level: page}",
        b'"webhook":\n  "https://chat.example.com?%b"',
    ],
)
def test_a_secret_in_a_url_is_redacted(line, secret):
    packed = _redacted(Revision.of({"gslb.yaml": line % secret}))
    assert Revision(packed=packed).unpack() == {"gslb.yaml": line % b"REDACTED"}


@pytest.mark.parametrize(
    ("text", "secret", "redacted"),
    [
        (
            "health: {headers: [%s, 'X-Probe: ä']}",
            "'Authorization: Bearer x'",
            '"Authorization: REDACTED"',
        ),
        (
            "# ä\r\nheaders:\r\n- %s\r\nkey: a.key",
            ">-\r\n  cookie: a=b;\r\n  c=d",
            '"cookie: REDACTED"',
        ),
        ("health: {headers: %s}", "'Authorization: Bearer x'", '"Authorization: REDACTED"'),
        ("request_headers: {set: {X-Api-Key: %s}, remove: [Cookie]}", "x", '"REDACTED"'),
        ("subrequest_headers: {X-Api-Key: %s, X-Uri: '{target}'}", "x", '"REDACTED"'),
        ("headers: {X-Token: {prefix: %s}, Cookie: {present: true}}", "x", '"REDACTED"'),
        ("a: &one %s\nheaders: {X-Secret: *one}\ntoken: sha256:0", "x y", '"REDACTED"'),
    ],
)
def test_the_value_of_a_secret_header_field_is_redacted(text, secret, redacted):
    packed = _redacted(Revision.of({"eu.yaml": (text % secret).encode()}))
    assert Revision(packed=packed).unpack() == {"eu.yaml": (text % redacted).encode()}

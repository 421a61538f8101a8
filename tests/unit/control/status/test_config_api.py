"""The active configuration is served without the secrets that URLs may contain."""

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

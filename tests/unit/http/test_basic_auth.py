"""The name and the password in an Authorization field."""

import pytest

from gslb.http.basic_auth import basic_credentials


@pytest.mark.parametrize(
    ("field", "expected"),
    [
        (b"Basic YWRhOmE6Yg==", (b"ada", b"a:b")),
        (b"basic  YWRhOmE6Yg", (b"ada", b"a:b")),
        (b"Bearer YWRhOmE6Yg==", (b"", b"")),
        (b"Basic YWRh", (b"", b"")),
        (b"Basic YWRhOmE6Yg==, Basic cm9vdDo=", (b"", b"")),
    ],
)
def test_only_one_well_formed_login_has_a_name(field, expected):
    assert basic_credentials(field) == expected

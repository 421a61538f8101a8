"""Which certificate for which name."""

import pytest

from gslb.http.tls.contexts import SniTable

NAMES = SniTable(
    [(("a.example.com", "*.example.com"), "first"), (("B.example.com", "a.example.com"), "second")]
)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("a.example.com", "first"),
        ("A.EXAMPLE.com.", "first"),
        ("b.example.com", "second"),
        ("c.example.com", "first"),
        ("c.d.example.com", "first"),
        ("example.com", "first"),
        ("elsewhere.org", "first"),
        ("", "first"),
        (None, "first"),
    ],
)
def test_exact_then_wildcard_then_the_first(name, expected):
    assert NAMES.find(name) == expected


def test_a_wildcard_is_one_label():
    names = SniTable([(("www.example.org",), "default"), (("*.example.com",), "wild")])
    assert [names.find(name) for name in ("a.example.com", "a.b.example.com", "example.com")] == [
        "wild",
        "default",
        "default",
    ]


def test_without_certificates_there_is_none():
    assert SniTable(()).find("a.example.com") is None

"""The ASCII form of international names, which must be the one that browsers ask for."""

import pytest

from gslb.admin.request_explanation import request_for
from gslb.model.idn import ascii_name, ascii_remedy


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("straße.example", "xn--strae-oqa.example"),
        ("*.Bücher.example.", "*.xn--bcher-kva.example."),
        ("_acme-challenge.faß.example", "_acme-challenge.xn--fa-hia.example"),
        ("βόλος.example", "xn--nxasmm1c.example"),
        ("ΒΌΛΟΣ.example", "xn--nxasmq6b.example"),
        ("bu\u0308cher\u3002example", "xn--bcher-kva.example"),
        ("☕.example", "xn--53h.example"),
    ],
)
def test_an_international_name_is_spelled_as_in_browsers(name, expected):
    assert ascii_name(name) == expected


@pytest.mark.parametrize("name", ["\ufffd.example", "ä" * 64], ids=["forbidden", "long"])
def test_a_name_without_an_ascii_form_gets_no_wrong_one(name):
    assert ascii_remedy(name).endswith("begins with xn--")


def test_explain_asks_for_the_name_that_a_browser_would():
    request = request_for("https://Straße.example:8443/", "GET", [])
    assert (request.name, request.head.host) == (
        "xn--strae-oqa.example",
        b"xn--strae-oqa.example:8443",
    )

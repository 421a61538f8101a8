"""When an automatic certificate is a ticket, and when it pages."""

import pytest

from gslb.control.certificates.acme.problems import failed_orders, unrenewed_certificates
from gslb.control.certificates.acme.schedule import DAY_S
from gslb.http.tls.material import CertificateInfo


@pytest.mark.parametrize(
    ("days", "day", "levels"),
    [
        (90, 68, []),
        (90, 80, [None]),
        (90, 84, ["page"]),
        (6, 4, []),
        (6, 4.9, [None]),
        (6, 5.1, ["page"]),
        (6, 7, ["page"]),
    ],
)
def test_the_level_follows_the_lifetime(days, day, levels):
    in_use = {"a.test": CertificateInfo(("a.test",), 0, days * DAY_S)}
    assert [problem.level for problem in unrenewed_certificates(in_use, day * DAY_S)] == levels


def test_names_with_the_same_error_are_one_problem():
    problems = failed_orders({"b.test": "down", "a.test": "down", "c.test": "caa"})
    assert [problem.subject.name for problem in problems] == ["a.test order", "c.test order"]

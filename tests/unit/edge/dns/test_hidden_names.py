"""A record at or below a name hides that name from a wildcard (RFC 4592 §2.2.2)."""

import pytest

from gslb.edge.dns.hidden_names import hidden_names, names_beside
from gslb.edge.dns.wire import CNAME, MX, TXT, A
from gslb.edge.dns.zone_builder import wire_name


def hidden(records):
    types = {wire_name(f"{name}.app.test"): {kind} for name, kind in records.items()}
    beside = names_beside([wire_name("*.app.test")], types)
    return [(one.name, one.cause) for one in hidden_names(beside, types)]


def test_a_hidden_name_has_its_cause():
    assert hidden({"_verify.acme": TXT}) == [("acme.app.test", "_verify.acme")]
    assert hidden({"acme": MX}) == [("acme.app.test", "its MX record")]


@pytest.mark.parametrize(
    "records",
    [{"_dmarc": TXT}, {"s1._domainkey": TXT}, {"acme": A, "_verify.acme": TXT}, {"acme": CNAME}],
)
def test_names_that_are_no_hosts_or_have_their_own_answers_are_not_hidden(records):
    assert hidden(records) == []

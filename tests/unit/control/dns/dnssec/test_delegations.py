"""Only a delegation that gets worse is a problem."""

import pytest

from gslb.control.dns.dnssec.delegations import DelegationWatch
from gslb.control.dns.dnssec.models import ParentView

ZONE = "example.com"
ONE = {"ns1": ("192.0.2.1",)}
BOTH = ONE | {"ns2": ("192.0.2.2",)}
WRONG_GLUE = {"ns2": ("192.0.2.9",)}
PROVIDER = {"ns.example.net": ()}


def record(watch, referrals, configured=BOTH):
    views = [ParentView(frozenset(), frozenset(glue), 0, glue) for glue in referrals]
    watch.record(ZONE, configured, views)
    return [problem.level == "page" for problem in watch.problems.values()]


@pytest.mark.parametrize(
    ("rounds", "pages"),
    [
        pytest.param([[{}], [PROVIDER]], [], id="never delegated"),
        pytest.param([[PROVIDER], [BOTH | PROVIDER], [BOTH]], [], id="migration"),
        pytest.param([[ONE], [ONE]], [], id="always incomplete"),
        pytest.param([[BOTH], []], [], id="silent parent"),
        pytest.param([[BOTH], [{}, ONE, BOTH]], [], id="servers differ"),
        pytest.param([[BOTH], [{}], [BOTH]], [], id="repaired"),
        pytest.param([[BOTH], [ONE | WRONG_GLUE]], [False], id="wrong glue"),
        pytest.param([[ONE], [BOTH], [ONE], [ONE]], [False], id="wrong again"),
        pytest.param([[ONE], [{}], []], [True], id="deleted"),
        pytest.param([[BOTH], [WRONG_GLUE]], [True], id="only wrong glue"),
    ],
)
def test_changes_in_the_parent_zone(rounds, pages):
    watch = DelegationWatch()
    assert [record(watch, referrals) for referrals in rounds][-1] == pages


def test_a_new_name_server_may_be_configured_before_it_is_delegated():
    watch = DelegationWatch()
    record(watch, [ONE], configured=ONE)
    assert not record(watch, [ONE])


def test_a_removed_zone_is_forgotten():
    watch = DelegationWatch()
    record(watch, [PROVIDER], configured=PROVIDER)
    assert record(watch, [{}], configured=PROVIDER)
    watch.keep_only(())
    assert watch.known == watch.problems == {}

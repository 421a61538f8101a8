"""Who may report what in the shared store.

An edge anything but another node's report, a region only what concerns itself.
"""

import pytest

import gslb.node.components  # noqa: F401 - declares the report fields of all features
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.control.health.models import NAME_SERVERS
from gslb.control.status.models import SERVER_TABLE, WANTED_TABLES
from gslb.health.regions.region_reports import FAILURES
from gslb.store.senders import Senders

OVERRIDES = [
    {"target": target}
    for target in (
        "eu",
        "eu/web",
        "eu/web/1",
        "www.test@eu",
        "us",
        "us/web",
        "www.test@us",
        "*",
        "e?",
        "*/web",
        None,
    )
]
REPORT = {
    "region": "eu",
    "state": "up",
    "regions": {"us": "down"},
    "overrides": OVERRIDES,
    "silences": [{"rule": "*"}],
    "configuration": {},
    "updates": "x",
    "drained": True,
    "scaling": {},
}
KEYS = {"edge-1": frozenset({b"1"}), "eu": frozenset({b"2"}), "us": frozenset({b"3"})}


def accepted_from(senders, node, payload):
    return {
        name: senders.authorized(node, name, document)
        for name, document in payload.items()
        if senders.may_send(node, DECLARED_FIELDS[name])
    }


@pytest.mark.parametrize(
    ("node", "listed"),
    [
        ("edge-1", True),
        ("edge-9", False),
        ("eu", False),
        ("eu/a", True),
        ("edge-1/a", False),
        ("mars/a", False),
        # Other nodes would count these as running edges, and not page when a real one fails.
        ("eu/", False),
    ],
)
def test_only_reports_of_listed_nodes_are_accepted(node, listed):
    senders = Senders(frozenset({"edge-1"}), frozenset({"eu", "us"}))
    assert senders.lists(node) is listed
    assert Senders().lists(node), "without a list, every name is accepted"


def test_a_region_is_no_edge_where_only_regions_have_keys():
    assert not Senders(None, frozenset({"eu"}), {"eu": frozenset({b"1"})}).lists("eu")


def test_a_region_sets_no_overrides_for_others():
    authorized = accepted_from(Senders(keys=KEYS, home="us"), "eu/a", REPORT)
    assert [override["target"] for override in authorized["overrides"]] == [
        "eu",
        "eu/web",
        "eu/web/1",
        "www.test@eu",
    ]
    assert authorized.keys() == {
        "region",
        "state",
        "regions",
        "overrides",
        "configuration",
        "drained",
    }


@pytest.mark.parametrize(
    "field",
    [
        SERVER_TABLE.name,
        WANTED_TABLES.name,
        FAILURES.name,
        "traffic",
        "overridden_health",
        "summary",
    ],
)
def test_what_the_dashboard_shows_of_a_region_is_accepted_everywhere(field):
    assert field in accepted_from(Senders(keys=KEYS), "eu/a", {field: "x"})


def test_the_nodes_of_a_region_accept_the_rest_from_each_other():
    authorized = accepted_from(Senders(keys=KEYS, home="eu"), "eu/a", REPORT)
    assert authorized.keys() == REPORT.keys()
    assert len(authorized["overrides"]) == 4


def test_a_region_reports_for_itself_whatever_it_calls_itself():
    assert accepted_from(Senders(keys=KEYS), "eu/a", {**REPORT, "region": "us"})["region"] == "eu"


@pytest.mark.parametrize(
    "overrides", [None, "x", 7, {}, ["x", None, [], {}, {"target": 7}, {"target": ["eu"]}]]
)
def test_overrides_of_any_shape(overrides):
    assert (
        accepted_from(Senders(keys=KEYS), "eu/a", {**REPORT, "overrides": overrides})["overrides"]
        == []
    )


def test_an_edge_speaks_for_the_cluster_and_with_a_shared_key_so_does_everybody():
    assert accepted_from(Senders(keys=KEYS), "edge-1", REPORT) == REPORT
    assert accepted_from(Senders(), "eu/a", REPORT) == REPORT


def test_what_a_region_sees_of_the_name_servers_is_accepted_everywhere():
    """An edge can't see its own firewall; and a region that hears no other one takes its own fault for the edge's."""
    assert NAME_SERVERS.name in accepted_from(Senders(keys=KEYS), "eu/a", {NAME_SERVERS.name: []})


def test_a_region_cannot_send_privileged_fields_to_other_regions():
    payload = dict.fromkeys(DECLARED_FIELDS, "x")
    accepted = accepted_from(Senders(keys=KEYS, home="us"), "eu/a", payload).keys()
    assert payload.keys() - accepted >= {
        "clients",
        "queries_per_s",
        "scaling",
        "serials",
        "silences",
        "transfers",
        "updates_snapshot",
        "updates",
    }

"""Which pools have no usable server, by the tables of the nodes or else by the configuration."""

import pytest

from gslb.control.overrides.server_outlook import ServerOutlook
from gslb.control.traffic.server_table import ServerRow, ServerRows
from tests.support.control.overrides import active_overrides

WEB = "eu-west/web"


def table(*states, unlisted=0):
    rows = tuple(
        ServerRow("web", f"web-{number}", "", state, "", None, None, 1, 0)
        for number, state in enumerate(states, 1)
    )
    return ServerRows(len(rows) + unlisted, rows, {"web": len(rows) + unlisted})


@pytest.mark.parametrize(
    ("tables", "actions", "is_emptied"),
    [
        ([], {f"{WEB}/web-1": "drain"}, False),
        ([], {f"{WEB}/web-?": "drain"}, True),
        ([table("up", "down")], {f"{WEB}/web-1": "drain"}, True),
        ([table("up", "inactive")], {f"{WEB}/web-1": "weight:0"}, True),
        ([table("up", "unknown")], {f"{WEB}/web-1": "down"}, False),
        ([table("up", "up"), table("up", "down")], {f"{WEB}/web-1": "drain"}, False),
        ([table("up", "down")], {f"{WEB}/web-2": "up", WEB: "drain"}, False),
        ([table("up", unlisted=2000)], {f"{WEB}/web-1": "drain"}, False),
        ([table("up", unlisted=2000)], {f"{WEB}/*": "drain"}, True),
    ],
)
def test_a_pool_is_empty_once_no_node_can_use_any_server(new_node, tables, actions, is_emptied):
    plans = new_node("edge-1").plans
    by_node = {f"eu-west/{number}": rows for number, rows in enumerate(tables)}
    outlook = ServerOutlook(plans.config, plans.plan, {"eu-west": by_node}, [])
    overrides = active_overrides(actions)
    assert outlook.emptied_pools([], overrides) == [WEB] * is_emptied
    lost = {one.target for one in outlook.with_lost_pools(overrides)}
    assert ("www.example.com@eu-west" in lost) == is_emptied

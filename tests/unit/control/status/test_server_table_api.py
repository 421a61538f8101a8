"""What an edge answers about the servers of a region, by the tables that its nodes have sent."""

import asyncio
import time
from itertools import pairwise
from types import SimpleNamespace

import pytest

from gslb.admin.request_schema import ClusterServersQuery
from gslb.config.load import load
from gslb.control.cluster.members import ALIVE_S, Members
from gslb.control.status import server_table_api as server_tables
from gslb.control.status.models import SERVER_TABLE
from gslb.control.status.server_table import ROWS_MAX, ServerRow, table_of
from gslb.control.status.server_table_api import OLD_S, ServerTables
from tests.support.members import hear
from tests.support.sandbox import ROOT


class Edge:
    """An edge at which somebody looks at eu-west."""

    def __init__(self, monkeypatch):
        monkeypatch.setattr(server_tables, "WAIT_S", 0.0)
        monkeypatch.setattr(server_tables, "time", SimpleNamespace(monotonic=lambda: self.now))
        self.now, regions = time.monotonic(), {"eu-west": None}
        self.members = Members("edge-1", has_store=True)
        self.members.connected_at = self.now
        plans = SimpleNamespace(
            plan=SimpleNamespace(regions=regions), config=SimpleNamespace(balancers=regions)
        )
        self.reporting = {"eu-west"}
        context, monitor = SimpleNamespace(node="edge-1", region=""), SimpleNamespace(evidence=dict)
        self.tables = ServerTables(
            context, plans, monitor, None, self.members, self.reporting.__contains__
        )

    async def ask(self, search=""):
        return await self.tables._all_servers(ClusterServersQuery(search=search))

    async def hear(self, servers):
        await self.ask()
        rows = (
            ServerRow(
                "web",
                f"web-{number}",
                "192.0.2.1:80",
                "up",
                "",
                1.0,
                1.0,
                1.0,
                0,
                5.0,
                0.0,
                0.0,
                0.1,
                0.1,
            )
            for number in range(servers)
        )
        hear(self.members, "eu-west/a", {SERVER_TABLE.name: table_of(rows)}, self.now)


async def test_a_table_expires_while_redis_is_away(monkeypatch):
    edge = Edge(monkeypatch)
    await edge.hear(servers=3)
    edge.members.connected_at = None
    edge.now += ALIVE_S - 1
    assert len((await edge.ask()).servers) == 3
    edge.now += 2
    found = await edge.ask()
    assert (found.total, found.servers) == (0, [])
    assert found.unknown_regions == {
        "eu-west": "no Redis connects edge-1 with the nodes of eu-west"
    }


async def test_a_request_does_not_wait_for_a_region_whose_nodes_are_silent(monkeypatch):
    edge = Edge(monkeypatch)
    monkeypatch.setattr(server_tables, "WAIT_S", 3.0)  # for ever: the clock stands still
    edge.reporting.clear()
    found = await asyncio.wait_for(edge.tables._region("eu-west"), 30)
    assert found.unknown_reason == "no node of eu-west is reporting"


async def test_overrides_can_name_configured_servers_and_those_that_were_listed(monkeypatch):
    edge = Edge(monkeypatch)
    edge.tables._plans.config = SimpleNamespace(
        balancers=load(ROOT / "regions", environment={}).balancers
    )
    assert "eu-west/web/web-1" in edge.tables.servers_elsewhere()
    assert "eu-west/web/web-9" not in edge.tables.servers_elsewhere()
    await edge.hear(servers=10)
    assert (await edge.tables._region("eu-west")).pools == {"web": 10}
    edge.now += 10 * OLD_S  # the operator takes time to type a reason
    assert "eu-west/web/web-9" in edge.tables.servers_elsewhere()
    edge.members.connected_at = None
    assert edge.tables.servers_elsewhere() is None


async def test_the_answer_says_how_many_servers_were_not_searched(monkeypatch):
    edge = Edge(monkeypatch)
    await edge.hear(servers=ROWS_MAX)
    found = await edge.ask(f"web-{ROWS_MAX - 1}")
    assert (found.matching, found.not_searched) == (1, 0)
    await edge.hear(servers=5000)
    found = await edge.ask("web-4999")
    assert (found.total, found.matching, found.not_searched) == (5000, 0, 5000 - ROWS_MAX)


async def test_tables_are_wanted_only_while_somebody_looks(monkeypatch):
    edge = Edge(monkeypatch)
    await edge.ask()
    assert edge.tables.report() == {"wanted_tables": ["eu-west"]}
    assert edge.members.wanted == {("server_table", "eu-west")}
    edge.now += server_tables.SUBSCRIPTION_S + 1
    assert not edge.tables.report()
    assert not edge.members.wanted


@pytest.mark.slow
async def test_dashboards_share_the_own_table_and_other_work_goes_on_while_it_is_made(monkeypatch):
    edge, made, seen = Edge(monkeypatch), [], []

    def each_server():
        for number in range(3000):
            made.append(number)
            edge.now += 0.0001
            yield SimpleNamespace(
                pool="web",
                server_id=str(number),
                host="192.0.2.1",
                port=80,
                state="up",
                reason="",
                check_age_s=1.0,
                since_s=1.0,
                weight=1,
                active_connections=0,
            )

    traffic = SimpleNamespace(servers=dict, copy=list)
    edge.tables._registry = SimpleNamespace(servers=each_server, traffic=traffic)
    edge.tables._context.region = "eu-west"
    asking = asyncio.gather(*(edge.ask() for _ in range(30)))
    while not asking.done():
        seen.append(len(made))
        await asyncio.sleep(0)
    assert [one.total for one in asking.result()] == [3000] * 30
    assert len(made) == 3000
    assert max(later - earlier for earlier, later in pairwise(seen)) <= server_tables.ROWS_PER_TURN
    edge.now += OLD_S
    await edge.ask()
    assert len(made) == 6000

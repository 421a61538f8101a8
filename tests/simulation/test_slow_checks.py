"""Checks that time out are excused only by responses that have waited, too (rule 19)."""

import asyncio

import pytest
from aiohttp import web

from gslb.health.server_verdict import LONG_CHECK_S, SLOW_GRACE_S
from tests.simulation.applications import Application
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import SERVER_DOWN_S, configure, start

APP = "dublin-web-1"


class Site(Application):
    """Pages and the check wait for the database. Static files and long polls don't."""

    database_s = 0.0
    report_s = 0.0

    async def respond(self, request):
        own_s = {"/static": 0, "/poll": 3, "/report": self.report_s + self.database_s}
        await asyncio.sleep(own_s.get(request.path, self.database_s))
        return web.Response(text=self.host.name)


def running(new_cluster, paths, report_s=0.0, **service):
    cluster = new_cluster(servers_per_region=1)
    site = cluster.add(APP, Site)
    site.report_s = report_s
    configure(cluster, **service)
    locate_crowds(cluster)
    start(cluster)
    start_crowds(cluster, Crowd("dublin", 8, from_s=0, paths=paths))
    cluster.wait(6)
    return cluster, site


@pytest.mark.parametrize(
    ("other", "spillover"), [("/static", "off"), ("/static", "outage"), ("/poll", "off")]
)
def test_other_responses_do_not_hide_a_hung_database(new_cluster, other, spillover):
    cluster, site = running(new_cluster, ("/page", other, other), spillover=spillover)
    site.database_s = 3600
    cluster.wait(SLOW_GRACE_S - 2)
    assert not cluster.logged("dublin", f"{APP} is down")
    cluster.until(lambda: cluster.logged("dublin", f"{APP} is down"), 2 * SERVER_DOWN_S + 2)


@pytest.mark.parametrize(
    ("paths", "report_s", "database_s"),
    [
        pytest.param(("/page", "/static", "/poll"), 0, 3, id="slow pages"),
        pytest.param(("/report",), 2.5, 2, id="pages that were never quick"),
    ],
)
def test_slow_responses_excuse_slow_checks(new_cluster, monkeypatch, paths, report_s, database_s):
    # Otherwise the extra check with its longer timeout would pass, and keep the server up.
    assert database_s < LONG_CHECK_S
    monkeypatch.setattr("gslb.control.health.server_monitor.LONG_CHECK_S", 1)
    cluster, site = running(new_cluster, paths, report_s, spillover="off")
    site.database_s = database_s
    cluster.wait(2 * SLOW_GRACE_S)
    assert cluster.logged("dublin", "pool web: busy")
    assert not cluster.logged("dublin", "is down")

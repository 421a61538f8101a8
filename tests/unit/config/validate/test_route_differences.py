"""Routes of two regions differ only if clients would notice it."""

import json

import pytest

from gslb.config.schema.region import BalancerSection
from gslb.config.validate.access_notes import RouteTable
from gslb.config.validate.route_differences import route_differences
from gslb.model import Location, Region

HOST = "www.example.com"
OFFICE = ["10.1.0.0/16"]


def route(path="/*", pool="web", **settings):
    return {"match": {"path": path}, "pool": pool} | settings


def fixed(path, status):
    return {"match": {"path": path}, "respond": {"status": status}}


def table(routes, **settings):
    pool = {"servers": [{"host": "10.0.0.1", "port": 80}]}
    pools = {one["pool"]: pool for one in routes if "pool" in one}
    section = {"listen": [{"address": "0.0.0.0:80"}], "routes": routes, "pools": pools} | settings
    region = Region("west", Location(0, 0), (), (), "http://west")
    return RouteTable(BalancerSection.model_validate_json(json.dumps(section)), region, {})


@pytest.mark.parametrize(
    ("home", "other", "kind"),
    [
        ([route()], [route(pool="app")], None),
        ([route("/a"), route()], [route(pool="app")], None),
        ([route("/a", "a"), route()], [route("/a", "b"), route(pool="app")], None),
        ([route("/a")], [route()], None),
        ([route("/a"), fixed("/*", 404)], [route("/a")], None),
        ([route(pool="a", match={"host": "wiki.example.com"}), route()], [route()], None),
        ([route(allow=OFFICE)], [route(allow=["10.0.0.0/8"])], None),
        ([route(allow=["0.0.0.0/0", "::/0"])], [route()], None),
        ([route()], [route("/a")], "route"),
        ([route("/a/*", "a"), route()], [route()], "route"),
        ([route(pool="a", match={"method": "POST"}), route()], [route()], "route"),
        ([route()], [fixed("/a", 503), route()], "route"),
        ([route(allow=["10.0.0.0/8"])], [route(allow=OFFICE)], "access"),
        ([route()], [route("/a", deny=OFFICE), route()], "access"),
        ([route("/a", allow=OFFICE), route()], [route()], "access"),
        ([fixed("/a", 403), route()], [route()], "access"),
    ],
)
def test_routes(home, other, kind):
    found = {one.kind for one in route_differences(table(home), table(other), HOST)}
    assert found == ({kind} if kind else set())


def test_the_lists_of_the_balancers_are_compared():
    [difference] = route_differences(table([route()]), table([route()], allow=OFFICE), HOST)
    assert difference.text.startswith("refuses clients")

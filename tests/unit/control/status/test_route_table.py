"""Which route leads to which pool, as the API shows it."""

import json

from gslb.common.json_documents import to_json
from gslb.config.schema.region import BalancerSection
from gslb.control.status.route_table import ROUTES_SHOWN_MAX, route_table
from gslb.model import Location, Region

REGION = Region("eu", Location(50.0, 8.0), ("192.0.2.1",), (), "https://eu.example.com")
POOL = {"servers": [{"id": "a", "host": "127.0.0.1", "port": 80}]}


def table(*routes):
    pools = {"web": POOL, "canary": POOL} if routes else {"only": POOL}
    section = {"listen": ["127.0.0.1:8101"], "routes": list(routes), "pools": pools}
    return to_json(route_table(BalancerSection.model_validate(section, strict=False), REGION))


def test_each_kind_of_destination():
    split, redirect, fixed = table(
        {"match": {"host": "www.example.com", "path": "/app/*"}, "pools": {"web": 9, "canary": 1}},
        {"match": {"path": "/old"}, "redirect": {"to": "/new", "status": 301}},
        {"respond": {"status": 404}},
    )["routes"]
    assert (split["host"], split["path"], split["pools"]) == (
        "www.example.com",
        "/app/*",
        {"web": 0.9, "canary": 0.1},
    )
    assert (redirect["status"], redirect["redirect"], redirect["pools"]) == (301, "/new", {})
    assert (fixed["status"], fixed["redirect"], fixed["pools"]) == (404, "", {})


def test_without_routes_the_only_pool_gets_everything():
    found = table()
    assert (found["total"], [one["pools"] for one in found["routes"]]) == (1, [{"only": 1.0}])


def test_values_that_may_be_secret_are_left_out():
    found = table(
        {"match": {"headers": {"X-Key": "s3cret"}}, "respond": {"status": 200, "body": "s3cret"}}
    )
    assert found["routes"][0]["conditions"] == [
        {"source": "header", "name": "x-key", "kind": "exact"}
    ]
    assert "s3cret" not in json.dumps(found)


def test_of_very_many_routes_the_first_are_shown():
    found = table(
        *(
            {"match": {"path": f"/{number}"}, "pool": "web"}
            for number in range(ROUTES_SHOWN_MAX + 1)
        )
    )
    assert (found["total"], len(found["routes"])) == (ROUTES_SHOWN_MAX + 1, ROUTES_SHOWN_MAX)
    assert found["routes"][0]["path"] == "/0"

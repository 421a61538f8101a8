"""Routes of two regions differ only if clients would notice it."""

import json

import pytest

from gslb.config.load import load
from gslb.config.requests.table import RouteTable
from gslb.config.schema.region import BalancerSection
from gslb.config.validate.notes import notes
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
        ([route(pool="a", match={"host": HOST}), route()], [route()], "route"),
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


# The notes of `gslb check`

SHOP_HOST = "shop.example.com"
API = route(pool="api", match={"host": SHOP_HOST, "path": "/api/*"})
SHOP = route(pool="shop", match={"host": SHOP_HOST})
WWW = route(match={"host": HOST})
WILDCARD = route(match={"host": "*.example.com"})
ALL = route()
NO_SHOP = "us has no route for shop.example.com /*"
NO_API = "us has no route for shop.example.com /api/*"


def renamed(routes):
    return [one | {"pool": f"our-{one['pool']}"} if "pool" in one else one for one in routes]


def notes_of(folder, routes_by_region, services=None, **balancer):
    """Return the notes about routes and pools. By default, each region has both services."""
    everywhere = {"regions": list(routes_by_region)}
    cluster = {
        "cluster": "test",
        "geo": {"database": None},
        "secrets": {"cookie": {"env": "KEY"}},
        "zones": {"example.com": {"nameservers": {"ns1": ["192.0.2.53"]}}},
        "services": {HOST: everywhere, SHOP_HOST: everywhere} | (services or {}),
    }
    (folder / "gslb.yaml").write_text(json.dumps(cluster))
    for number, (name, routes) in enumerate(routes_by_region.items(), 1):
        pools = [one["pool"] for one in routes if "pool" in one] + balancer.get("pools", [])
        region = {
            "region": name,
            "location": {"latitude": 50, "longitude": number},
            "addresses": [f"192.0.2.{number}"],
            "url": f"http://192.0.2.{number}",
            "balancer": {
                "listen": ["0.0.0.0:80", *balancer.get("listen", [])],
                "routes": routes,
                "pools": {pool: {"servers": ["10.0.0.1:8000"]} for pool in pools},
            },
        }
        (folder / f"{name}.yaml").write_text(json.dumps(region))
    found = notes(load(folder, environment={"KEY": "x" * 40}))
    return [note for note in found if "unlike" in note or "uses the pool" in note]


@pytest.mark.parametrize("rename", [list, renamed])
@pytest.mark.parametrize(
    ("eu", "us", "expected"),
    [
        ([API, SHOP, ALL], [API, ALL], NO_SHOP),
        ([API, SHOP, ALL], [API, SHOP | {"match": {"host": "shop.exmaple.com"}}, ALL], NO_SHOP),
        ([SHOP, WWW], [ALL], NO_SHOP),
        ([SHOP, WILDCARD], [WILDCARD], NO_SHOP),
        ([SHOP, WWW], [WWW, fixed("/*", 404)], NO_SHOP),
        ([SHOP | {"allow": OFFICE}, ALL], [ALL], NO_SHOP),
        ([API, route("/api/*", "b"), ALL], [route("/api/*", "b"), ALL], NO_API),
        *(
            ([API, SHOP, ALL], [API | {"match": match}, SHOP, ALL], NO_API)
            for match in ({"host": SHOP_HOST, "path": path} for path in ("/api/.*", "/api/"))
        ),
    ],
)
def test_a_region_that_would_serve_another_application(tmp_path, eu, us, expected, rename):
    found = notes_of(tmp_path, {"eu": eu, "us": rename(us)})
    assert any(note.startswith(f"{SHOP_HOST}: {expected}, unlike eu") for note in found), found


@pytest.mark.parametrize("rename", [list, renamed])
def test_only_the_service_and_the_regions_without_the_route_are_named(tmp_path, rename):
    routes = {"ap": rename([ALL]), "eu": [SHOP, ALL], "us": [ALL]}
    [note] = notes_of(tmp_path, routes)
    assert note.startswith(f"{SHOP_HOST}: each of ap and us has no route for {SHOP_HOST} /*")


def test_an_alias_that_has_lost_its_route(tmp_path):
    services = {HOST: {"regions": ["eu", "us"], "aliases": ["old.example.org"]}}
    old = route(pool="old", match={"host": "old.example.org"})
    [note] = notes_of(tmp_path, {"eu": [old, ALL], "us": [ALL]}, services)
    assert note.startswith(f"{HOST}: us has no route for old.example.org /*")


@pytest.mark.parametrize(
    ("eu", "us"),
    [
        ([API, SHOP, ALL], renamed([API, SHOP, ALL])),
        ([SHOP, ALL], [SHOP | {"pool": "web"}, route(pool="shop")]),
        ([SHOP, ALL], renamed([SHOP, WWW])),
        ([SHOP, ALL], renamed([WWW, route(pool="shop")])),
        ([SHOP, ALL], [SHOP | {"pool": "web"}, ALL]),
        ([SHOP | {"pool": "web"}, WWW], renamed([ALL])),
        ([route(allow=OFFICE)], [route(allow=["10.2.0.0/16"])]),
    ],
)
def test_routes_with_the_same_effect_get_no_note(tmp_path, eu, us):
    assert notes_of(tmp_path, {"eu": eu, "us": us}) == []


def test_a_region_with_a_single_service_needs_no_route_for_it(tmp_path):
    routes = {"eu": [SHOP, ALL], "us": renamed([ALL])}
    assert notes_of(tmp_path, routes, {HOST: {"regions": ["eu"]}}) == []


def test_only_a_pool_that_nothing_uses_gets_a_note(tmp_path):
    split = {"match": {"path": "/a"}, "pools": {"web": 1, "canary": 0}, "mirror": {"pool": "copy"}}
    [note] = notes_of(
        tmp_path,
        {"eu": [split, ALL]},
        pools=["canary", "copy", "db", "shop"],
        listen=[{"address": "0.0.0.0:5432", "tcp": "db"}],
    )
    assert note.startswith("eu: no route or listener uses the pool shop,")

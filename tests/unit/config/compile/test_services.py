"""Services: addresses of their own in a region, families of addresses, wildcards."""

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.validate.notes import notes
from gslb.model import Client, ClientNetwork, RegionAddresses, Status
from gslb.steering.engine import decide, views
from tests.support.config.config_files import CLUSTER, EAST, WEST, loaded, problems

OWN = "    addresses: {east: [198.51.100.20]}\n"
OTHER = """\
region: east
location: {latitude: 38.95, longitude: -77.45}
targets: [lb.example.net]
url: http://lb.example.net
check: {type: tcp}
"""


def files(api="", www="", **more):
    """`api`, `www`: more keys of these services."""
    text = CLUSTER.replace("    when_all_down: all\n", f"    when_all_down: all\n{www}", 1)
    return {
        "gslb.yaml": text.replace("    regions: [east]\n", f"    regions: [east]\n{api}", 1),
        **more,
    }


def plan(folder, region=None, **changes):
    return compile_plan(loaded(folder, files(**changes)), generation=1, region=region, geo=None)


def test_own_addresses_take_the_place_of_the_regions(tmp_path):
    compiled = plan(tmp_path, api=OWN)
    (api,), (_, www) = (compiled.services[f"{name}.example.com"].regions for name in ("api", "www"))
    assert (api.ipv4, api.ipv6, www.ipv4) == (("198.51.100.20",), (), ("198.51.100.10",))
    assert (
        compiled.regions_by_address["198.51.100.20"]
        == compiled.regions_by_address["198.51.100.10"]
        == "east"
    )


@pytest.mark.parametrize("east", [EAST, OTHER])
def test_service_addresses_are_unaffected_by_resolved_region_addresses(tmp_path, east):
    (region,) = plan(tmp_path, api=OWN, **{"east.yaml": east}).services["api.example.com"].regions
    status = Status(addresses={"east": RegionAddresses(("203.0.113.7",), ttl_s=3, lost=6)})
    assert status.with_addresses(region).ipv4 == ("198.51.100.20",)


def test_regions_reach_each_other_at_their_own_addresses(tmp_path):
    """The hosts of the URLs are region names, so nodes don't resolve them."""
    west = WEST.replace("http://127.0.0.1:8101", "https://west.example.com")
    east = EAST.replace("http://east.example.net", "https://east.example.com")
    compiled = plan(tmp_path, "west", www=OWN, **{"west.yaml": west, "east.yaml": east})
    rule = compiled.balancer.region_failover
    (pool,) = (rule.pools[name] for name in set(rule.pool_of.values()))
    assert [server.addresses for server in pool.servers] == [("198.51.100.10",)]
    assert [region.ipv4 for region in compiled.services["east.example.com"].regions] == [
        ("198.51.100.10",)
    ]


def test_the_name_of_a_services_own_url_has_its_addresses(tmp_path):
    overrides = f'{OWN}    urls: {{east: "http://www.east.example.com", west: "http://www.west.example.com"}}\n'
    service = plan(tmp_path, www=overrides).services["www.east.example.com"]
    assert [region.ipv4 for region in service.regions] == [("192.0.2.10",), ("198.51.100.20",)]


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ("    addresses: {west: [192.0.2.20]}\n", "this service has no region 'west'"),
        ("    addresses: {east: []}\n", "empty"),
        ("    addresses: {east: [lb.example.net]}\n", "'lb.example.net' is not an IP address"),
        (
            "    addresses: {east: [192.0.2.20, 192.0.2.20]}\n",
            "the address '192.0.2.20' is defined twice",
        ),
    ],
)
def test_mistakes_in_addresses(tmp_path, keys, message):
    assert any(message in error.message for error in problems(tmp_path, files(api=keys))), problems(
        tmp_path, files(keys)
    )


# Families


def test_together_leaves_ipv6_out_unless_all_regions_have_it(tmp_path):
    together = "    families: together\n"
    assert plan(tmp_path).services["www.example.com"].has(6)
    service = plan(tmp_path, www=together).services["www.example.com"]
    assert (service.has(4), service.has(6), service.ipv4_only) == (True, False, ("east",))
    overrides = f'{together}    addresses: {{east: [198.51.100.20, "2001:db8:2::20"]}}\n'
    assert plan(tmp_path, www=overrides).services["www.example.com"].has(6)


@pytest.mark.parametrize(
    ("east", "message"),
    [
        (OTHER, "only DNS determines the address families of lb.example.net"),
        (OTHER.replace("lb.example.net]", '"2001:db8::7"]'), "no client would get east"),
    ],
)
def test_families_that_only_the_configuration_may_decide(tmp_path, east, message):
    west = WEST.replace(', "2001:db8:1::10"', "")
    errors = problems(
        tmp_path, files(www="    families: together\n") | {"east.yaml": east, "west.yaml": west}
    )
    assert [error.message.startswith(message) for error in errors] == [True]


def test_ipv4_leaves_ipv6_out_also_for_host_names(tmp_path):
    ipv4 = files(www="    families: ipv4\n")
    config = loaded(tmp_path, ipv4 | {"east.yaml": OTHER})
    service = compile_plan(config, generation=1, region=None, geo=None).services["www.example.com"]
    assert (service.has(4), service.has(6)) == (True, False)
    [problem] = problems(
        tmp_path, ipv4 | {"east.yaml": OTHER.replace("lb.example.net]", '"2001:db8::7"]')}
    )
    assert problem.message.startswith("no client would get east")


def test_the_check_of_a_service_has_no_address(tmp_path):
    [problem] = problems(tmp_path, files(www="    check: {type: tcp, address: 192.0.2.9}\n"))
    assert "not at one address" in problem.message


def test_a_region_without_a_family_is_noted(tmp_path):
    def noted(**changes):
        return [note for note in notes(loaded(tmp_path, files(**changes))) if "no IPv" in note]

    (note,) = noted()
    assert note.startswith("www.example.com: east has no IPv6 address")
    assert noted(www="    families: together\n") == []


def with_failover(folder, *keys):
    settings = "\n    ".join(("[{failover: {order: [east]}}]", *keys))
    return loaded(folder, {"gslb.yaml": CLUSTER.replace("[nearest]", settings)})


def test_failover_keeps_the_families_with_the_primary_unless_they_are_apart(tmp_path):
    serials = set()
    for keys, outcome in (((), "withheld"), (("families: apart",), "steered")):
        config = with_failover(tmp_path, *keys)
        compiled = compile_plan(config, generation=1, region=None, geo=None)
        service = compiled.services["www.example.com"]
        decision = decide(service, views(service, ClientNetwork()), Client(0), 6, Status(), 0.0)
        assert decision.outcome == outcome
        assert any("no IPv6" in note for note in notes(config)) == bool(keys)
        serials.add(compiled.zones["example.com"].serial)
    assert len(serials) == 2, "secondaries and the signer must notice the setting"


@pytest.mark.parametrize(
    ("primary", "keys", "is_noted"),
    [("west", (), True), ("west", ("families: apart",), False), ("east", (), False)],
)
def test_a_primary_without_ipv4_is_noted(tmp_path, primary, keys, is_noted):
    own = 'addresses: {west: ["2001:db8:1::20"], east: [198.51.100.20, "2001:db8:2::20"]}'
    settings = "\n    ".join((f"[{{failover: {{order: [{primary}]}}}}]", own, *keys))
    config = loaded(tmp_path, {"gslb.yaml": CLUSTER.replace("[nearest]", settings)})
    found = [note for note in notes(config) if "IPv4 clients get no address" in note]
    assert ["`families: apart`" in note for note in found] == [True] * is_noted


# Wildcards

APPS = '  "*.apps.example.com":\n    regions: [west, east]\n'


def test_a_wildcard_is_the_service_of_the_names_below_it(tmp_path):
    text = CLUSTER.replace("log:", f"{APPS}log:").replace(
        "  api.example.com", "  api.apps.example.com"
    )
    compiled = compile_plan(
        loaded(tmp_path, {"gslb.yaml": text}), generation=1, region="west", geo=None
    )
    names = (
        "a.apps.example.com",
        "a.b.apps.example.com",
        "api.apps.example.com",
        "apps.example.com",
    )
    assert [compiled.service_of(host) for host in names] == [
        *["*.apps.example.com"] * 2,
        "api.apps.example.com",
        "",
    ]
    assert compiled.services["*.apps.example.com"].public_name == "any.apps.example.com"


@pytest.mark.parametrize(
    ("check", "problem"),
    [
        ("{type: http, path: /}", True),
        ("{type: http, path: /, host: www.apps.example.com}", False),
        ("{type: http, path: /, url: http://www.apps.example.com}", False),
        ("{type: tcp}", False),
    ],
)
def test_the_check_of_a_wildcard_service_must_name_a_host(tmp_path, check, problem):
    text = CLUSTER.replace("log:", f"{APPS}    check: {check}\nlog:")
    errors = problems(tmp_path, {"gslb.yaml": text})
    assert [error.message for error in errors] == [
        "a wildcard has no host that its check could request"
    ] * problem


@pytest.mark.parametrize(
    "name", ["*", "*.*.example.com", "a.*.example.com", "*." + "a." * 125 + "example.com"]
)
def test_what_is_no_wildcard(tmp_path, name):
    assert problems(tmp_path, {"gslb.yaml": CLUSTER.replace("  api.example.com:", f'  "{name}":')})


def test_the_urls_of_a_wildcard_are_region_names(tmp_path):
    urls = """    urls: {west: "https://*.west.example.com:8443", east: "https://*.east.example.com:8443"}\n"""
    text = CLUSTER.replace("log:", f"{APPS}{urls}log:")
    west = WEST.replace("{host: www.example.com, path: /api/*}", '{host: "*.apps.example.com"}')
    files = {"gslb.yaml": text, "west.yaml": west}
    compiled = compile_plan(loaded(tmp_path, files), generation=1, region="west", geo=None)
    name = compiled.services["*.east.example.com"]
    assert (name.home, [region.name for region in name.regions]) == ("east", ["west", "east"])
    assert compiled.balancer.routes[0].hosts == (
        "*.apps.example.com",
        "*.west.example.com",
        "*.east.example.com",
    )
    assert compiled.service_of("shop.east.example.com") == "*.east.example.com"
    assert (
        compiled.below("shop.east.example.com") == compiled.below("shop.apps.example.com") == "shop"
    )
    assert problems(
        tmp_path, {"gslb.yaml": text.replace('"*.apps.example.com"', "apps.example.com")}
    )


def test_a_front_door_that_loses_the_name_is_noted(tmp_path):
    text = CLUSTER.replace("log:", f"{APPS}log:")
    [note] = [note for note in notes(loaded(tmp_path, {"gslb.yaml": text})) if "front door" in note]
    assert 'urls: {west: "https://*.west.apps.example.com"}' in note


WITH_TCP = EAST.replace('"0.0.0.0:80"', '"0.0.0.0:80", {address: "0.0.0.0:25", tcp: web}')


@pytest.mark.parametrize(
    ("settings", "east", "message", "remedy"),
    [
        ("tcp_pool: wep", WITH_TCP, "east has no TCP pool 'wep'", "did you mean 'web'?"),
        ("tcp_pool: web", EAST, "east has no TCP pool 'web'", "add a listener with `tcp: web`"),
        ("tcp_pool: web", OTHER, "east has no `balancer`", "a `check`"),
        ("tcp_pool: web\n    check: {type: tcp}", WITH_TCP, "either a `check` or", "remove"),
        (
            "tcp_pool: web",
            WITH_TCP + "      role: primary\n      health: {type: http}\n",
            "has a `role` in east",
            "remove `tcp_pool`",
        ),
    ],
)
def test_a_tcp_pool_that_cannot_be_followed_is_refused(tmp_path, settings, east, message, remedy):
    [problem] = problems(tmp_path, files(api=f"    {settings}\n", **{"east.yaml": east}))
    assert message in problem.message
    assert remedy in str(problem)

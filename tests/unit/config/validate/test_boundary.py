"""Which hosts a region serves although their service doesn't list it, and the errors for the rest."""

import json

import pytest

from gslb.balancer.proxy.regions.boundary import ForeignHosts
from gslb.config.compile.plan import compile_plan
from gslb.config.files.source import KeyChecks
from gslb.config.load import load
from tests.support.config.config_files import loaded, write

WILDCARD, WWW, API = "*.example.com", "www.example.com", "api.example.com"
SITE, ALIAS = "site.example.com", "www.example.org"
REST = {"match": {}, "pool": "web"}


class Files:
    """The wildcard and www are in west, and api is in east. The region cdn has another balancer."""

    def __init__(self, directory):
        self._directory = directory
        self.records = []
        self.services = {
            WILDCARD: {"regions": ["west"]},
            WWW: {"regions": ["west"], "aliases": [ALIAS]},
            API: {"regions": ["east"]},
        }
        self.west, self.east = (
            {
                "listen": ["0.0.0.0:80"],
                "routes": [REST],
                "pools": {"web": {"servers": ["10.0.0.1:80"]}},
            }
            for _ in range(2)
        )

    def _texts(self):
        zone = {"nameservers": {"ns1": ["192.0.2.53"]}, "records": self.records}
        files = {
            "gslb": {"cluster": "test", "zones": {"example.com": zone}, "services": self.services},
            "west": {"addresses": ["192.0.2.1"], "balancer": self.west},
            "east": {"addresses": ["192.0.2.2"], "balancer": self.east},
            "cdn": {"targets": ["192.0.2.3"], "check": {"type": "tcp"}},
        }
        for name in ("west", "east", "cdn"):
            location = {"latitude": 50, "longitude": 0}
            files[name].update(region=name, location=location, url=f"http://{name}.example.com")
        return {f"{name}.yaml": json.dumps(content) for name, content in files.items()}

    def east_serves(self, host):
        plan = compile_plan(loaded(self._directory, self._texts()), region="east")
        return ForeignHosts(plan)[host] is None

    def errors(self):
        """Return the errors with which a node loads the files."""
        folder = write(self._directory, self._texts())
        config = load(folder, environment={}, keys=KeyChecks(files=False))
        return [(one.message, one.remedy) for one in config.tolerated]

    def send_to(self, server, route, **pool):
        self.west["pools"]["legacy"] = {"servers": [server], **pool}
        self.west["pools"]["guarded"] = {"servers": ["10.0.0.2:80"]}
        self.west["routes"].insert(0, {"match": {"host": WWW, "path": "/api/*"}, **route})


@pytest.fixture
def files(tmp_path):
    return Files(tmp_path)


def route_for(host):
    return {"match": {"host": host}, "pool": "web"}


@pytest.mark.parametrize(
    ("name", "kind", "data", "host", "is_served"),
    [
        ("site", "A", "192.0.2.2", SITE, True),
        ("site", "AAAA", "2001:db8::2", SITE, True),
        ("site", "CNAME", "east", SITE, True),
        ("site", "CNAME", "api", SITE, True),
        ("site", "ALIAS", "cdn.example.net.", SITE, True),
        ("*.site", "A", "192.0.2.2", f"a.{SITE}", True),
        ("site", "NS", "ns.example.net.", SITE, True),
        ("site", "NS", "ns.example.net.", f"a.{SITE}", True),
        ("site", "A", "192.0.2.2", "other.example.com", False),
        ("site", "TXT", "verified", SITE, False),
        ("site", "CNAME", "tenant", SITE, False),
        ("site", "ALIAS", f"{WILDCARD}.", SITE, False),
        ("site", "CNAME", "www", SITE, False),
    ],
)
def test_a_name_whose_records_lead_elsewhere_is_no_host_of_the_wildcard(
    files, name, kind, data, host, is_served
):
    files.records.append({"name": name, "type": kind, "data": data})
    assert files.east_serves(host) == is_served


@pytest.mark.parametrize("host", [SITE, f"*.{SITE}"])
def test_a_host_below_a_wildcard_is_served_by_the_region_that_names_it(files, host):
    files.east["routes"].insert(0, route_for(host))
    assert files.east_serves(host.replace("*", "a"))
    assert not files.east_serves("other.example.com")
    assert files.errors() == []


def test_a_host_that_a_region_of_the_wildcard_names_too_is_an_error_until_it_has_a_record(files):
    for balancer in (files.west, files.east):
        balancer["routes"].insert(0, route_for(SITE))
    assert not files.east_serves(SITE)
    [(message, remedy)] = files.errors()
    assert message == f"east doesn't serve {SITE}, because the service {WILDCARD} doesn't list it"
    assert "address record" in remedy

    files.records.append({"name": "site", "type": "A", "data": "192.0.2.2"})
    assert files.east_serves(SITE)
    assert files.errors() == []


def test_the_routes_of_the_wildcard_name_its_hosts_too(files):
    del files.services[WWW]
    files.services[WILDCARD]["http"] = {"routes": [route_for(SITE), REST]}
    files.east["routes"].insert(0, route_for(SITE))
    assert not files.east_serves(SITE)
    assert len(files.errors()) == 1


@pytest.mark.parametrize("host", [WWW, ALIAS])
def test_a_route_for_a_service_of_other_regions_is_an_error_until_it_lists_this_one(files, host):
    files.east["routes"].insert(0, route_for([API, host]))
    assert not files.east_serves(host)
    assert files.errors() == [
        (
            f"east doesn't serve {host}, because the service {WWW} doesn't list it",
            "add east to the `regions` of that service, or remove its routes for this host",
        )
    ]

    files.services[WWW]["regions"].append("east")
    assert files.east_serves(host)
    assert files.errors() == []


def test_a_route_for_a_wildcard_is_an_error_unless_it_covers_a_host_of_the_region(files):
    files.east["routes"].insert(0, route_for(WILDCARD))
    assert files.errors() == []
    del files.services[API]
    assert len(files.errors()) == 1
    assert not files.east_serves(SITE)


def test_a_route_that_refuses_the_host_is_no_error(files):
    files.east["routes"].insert(0, {"match": {"host": WWW}, "respond": {"status": 421}})
    assert files.errors() == []


@pytest.mark.parametrize(("regions", "is_served"), [(["cdn"], True), (["cdn", "west"], False)])
def test_the_origin_of_a_service_that_has_only_other_balancers_serves_it(files, regions, is_served):
    files.services[WWW]["regions"] = regions
    assert not files.east_serves(WWW)
    files.east["routes"].insert(0, route_for(WWW))
    assert files.east_serves(WWW) == files.east_serves(ALIAS) == is_served
    assert len(files.errors()) == (not is_served)


@pytest.mark.parametrize("server", ["192.0.2.2:80", "East.example.com:80", f"{API}:80"])
@pytest.mark.parametrize(
    "route",
    [
        {"pool": "legacy"},
        {"pool": "legacy", "host": ALIAS},
        {"pools": {"web": 9, "legacy": 1}},
        {"pool": "web", "mirror": {"pool": "legacy"}},
        {"pool": "guarded", "auth": {"forward": {"pool": "legacy", "path": "/auth"}}},
    ],
)
def test_a_pool_at_a_region_that_does_not_serve_its_host_is_an_error(files, server, route):
    files.send_to(server, route)
    [(message, remedy)] = files.errors()
    assert f"is the balancer of east, which doesn't serve {route.get('host', WWW)}" in message
    assert "`host`" in remedy


@pytest.mark.parametrize(
    ("server", "route", "pool"),
    [
        ("192.0.2.2:80", {"host": API}, {}),
        (f"{API}:80", {}, {"auto_host_rewrite": True}),
        ("192.0.2.2:8000", {}, {}),
        ("192.0.2.3:80", {}, {}),
    ],
)
def test_a_pool_with_another_host_or_other_servers_is_no_error(files, server, route, pool):
    files.send_to(server, {"pool": "legacy", **route}, **pool)
    assert files.errors() == []


def test_a_pool_is_no_error_if_only_hosts_of_the_other_region_reach_it(files):
    files.west["pools"]["legacy"] = {"servers": ["192.0.2.2:80"]}
    files.west["routes"] = [route_for([WWW, WILDCARD]), {"match": {}, "pool": "legacy"}]
    assert files.errors() == []
    files.west["routes"][0] = route_for(WWW)
    assert len(files.errors()) == 1
    files.services[WILDCARD]["regions"].append("east")
    assert files.errors() == []

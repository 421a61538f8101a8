"""The services for region failover: without this region, and only those that another region can serve."""

import pytest

from gslb.config.compile.region_failover import POOL, compile_region_failover
from gslb.model import Location, Region, Service


def region(name, url="http://127.0.0.1:8101"):
    return Region(name, Location(0, 0), ("192.0.2.1",), (), url)


EU = region("eu", "https://eu.example.test")
US = region("us", "http://[2001:db8::1]:8080")
AP = region("ap")


def service(name, *regions):
    return Service(name, regions, ())


def compiled(*services, mode="proxy", **options):
    return compile_region_failover(
        mode, EU, {member.name: member for member in services}, **options
    )


def test_failover_regions_of_a_service_exclude_the_local_region():
    failover = compiled(service("www", US, EU, AP))
    assert failover.services["www"].regions == (US, AP), "in the declared order"
    assert failover.own == {"eu.example.test": "www"}


def test_a_service_that_only_this_region_serves_and_one_that_it_does_not_are_left_out():
    failover = compiled(
        service("alone", EU), service("others", US, AP), service("no-url", EU, region("x", ""))
    )
    assert not failover.services
    assert not failover.pools
    assert failover.own == {}


def test_the_other_regions_are_the_servers_of_a_pool_that_services_share():
    failover = compiled(service("a", EU, US, AP), service("b", AP, US, EU), service("c", EU, US))
    assert failover.pool_of == {"a": POOL, "b": POOL, "c": f"{POOL}-2"}
    servers = {
        server.id: (server.host, server.port, server.protocol)
        for server in failover.pools[POOL].servers
    }
    assert servers == {"us": ("2001:db8::1", 8080, "http"), "ap": ("127.0.0.1", 8101, "http")}


def test_a_region_with_https_is_spoken_to_by_it_on_its_port():
    failover = compile_region_failover("proxy", US, {"a": service("a", EU, US)})
    pool = failover.pools[POOL]
    assert (pool.servers[0].port, pool.tls_to(pool.servers[0]) is not None) == (443, True)


def test_other_regions_certificates_are_verified_as_by_their_probes():
    failover = compiled(service("a", EU, US), sessions=True, ca="/own.pem")
    assert {pool.tls.ca for pool in failover.pools.values()} == {"/own.pem"}


@pytest.mark.parametrize("mode", ["proxy", "redirect"])
def test_the_mode_is_kept(mode):
    assert compiled(service("a", EU, US), mode=mode).mode == mode


def test_refuse_mode_compiles_no_failover_pools():
    assert compiled(service("a", EU, US), mode="refuse").pools == {}


def test_sessions_have_a_pool_that_limits_each_region_and_tries_no_other():
    services = {name: service(name, EU, other) for name, other in (("a", US), ("b", AP))}
    failover = compile_region_failover("redirect", EU, services, sessions=True)
    pool = failover.pools[failover.sessions]
    assert {server.id: server.max_connections for server in pool.servers} == {"us": 0, "ap": 0}
    assert (pool.retries.attempts, pool.breaker) == (1, None)
    assert failover.sessions not in failover.pool_of.values()
    single = compile_region_failover("proxy", EU, {"a": service("a", EU)}, sessions=True)
    assert (single.sessions, dict(single.pools)) == ("", {})

"""A region that does worse than another sends its clients there: who moves, and what people see.

test_outcomes.py has the figures under load.
"""

import re
from functools import partial

import pytest

from gslb.health.passive.sample_window import VOTES_S
from tests.simulation.applications import Shop, VirtualHosts
from tests.simulation.config_edits import remove_redis
from tests.simulation.crowds import Crowd, locate_crowds, start_crowds
from tests.simulation.helpers import explain, node_report, reload, share_cookie_key, start
from tests.simulation.http_clients import Browser, client_at, request
from tests.simulation.outcomes import between, error_rate, moved_share
from tests.simulation.processes import clock
from tests.simulation.programs import BROKEN_PATH, COST_S, STALLING_PATH, FiniteServer
from tests.simulation.trace import FENCED, NEAREST

API = "api.example.com"
ALWAYS = {"spillover": "always"}
MOVE_S = 22  # nearly all clients of a region that fails every request have left after this time


def prepare(new_cluster, *, redis=False, service=None, **topology):
    cluster = new_cluster(**topology)
    locate_crowds(cluster)
    regions = cluster.topology.regions
    cluster.file("gslb.yaml").set("services", {NEAREST: {"regions": regions, **(service or {})}})
    for name in cluster.topology.servers:  # their faults leave the health checks alone
        cluster.servers[name] = cluster.add(name, partial(FiniteServer, workers=100))
    if not redis:
        remove_redis(cluster)
    return cluster


def visit(cluster, *crowds):
    """Start the cluster and the crowds; by default, one near dublin."""
    start(cluster)
    start_crowds(cluster, *(crowds or [Crowd("dublin", 15, from_s=0)]))
    cluster.wait(5)


def set_servers(cluster, region, **attributes):
    for name in cluster.topology.servers_of(region):
        vars(cluster.programs[name]).update(attributes)


def after(cluster, wait_s, for_s=10):
    """Return the requests of a period that begins after `wait_s`."""
    from_s = clock.elapsed_s + wait_s
    cluster.wait(wait_s + for_s + 6)
    requests = between(cluster.trace.requests, from_s, from_s + for_s)
    assert requests
    return requests


def served_by(requests):
    return {each.served_by for each in requests if not each.has_failed}


@pytest.mark.long
def test_a_slow_region_is_left_and_says_so_and_its_clients_return(new_cluster):
    cluster = prepare(new_cluster, redis=True, service=ALWAYS)
    cluster.start()
    cluster.wait_ready()
    cluster.wait(12)
    assert cluster.status().impact.text == "All health checks pass. There are no recent requests"
    start_crowds(cluster, Crowd("dublin", 15, from_s=0))
    cluster.until(lambda: cluster.status().impact.text == "No client impact", 25, poll_s=1)

    set_servers(cluster, "dublin", delay_s=8)
    assert error_rate(after(cluster, 25)) == 0
    headline = cluster.status().impact.text
    assert headline.startswith(("dublin is slow. 9", "dublin is slow. 100 %"))
    assert " % of its clients are served by virginia, with " in headline
    assert ("region_degraded", "dublin/web") in cluster.problems()
    assert cluster.logged(
        "dublin", f"dublin is slow: clients of {NEAREST} spill over to other regions"
    )
    trial = (
        f"spillover trial: forwarding about 12 client networks of {NEAREST} from dublin to virginia"
    )
    assert cluster.logged("dublin", trial)
    assert "more requests are slow at its servers than elsewhere" in node_report(cluster, "dublin")
    assert cluster.metric('gslb_pool_kept_ratio{pool="web"}', on="dublin") < 0.1
    explained = cluster.output("explain", NEAREST, "--client", "11.0.1.7")
    assert "(pool web is slow)" in explained
    assert "sent to dublin, which forwards its requests to virginia." in explained

    requests = after(cluster, 60)
    assert 0.1 < sum(each.by_dns == "dublin" for each in requests) / len(requests) < 0.45
    assert cluster.notified("region_degraded") == [("firing", "dublin/web")]

    assert "errors seen by clients" not in cluster.output("history")  # only its servers have

    set_servers(cluster, "dublin", delay_s=0)
    returning = "dublin is taking its clients back. "
    cluster.until(lambda: cluster.status().impact.text.startswith(returning), 120, poll_s=10)
    cluster.until(lambda: cluster.logged("dublin", "dublin serves all clients"), 240, poll_s=5)
    assert moved_share(after(cluster, 12)) == 0
    assert cluster.status().impact.text == "No client impact"
    # No ticket follows the page, because nobody has to act while the clients return.
    assert [status for status, _ in cluster.notified("region_degraded")] == ["firing", "resolved"]


@pytest.mark.long
def test_two_nodes_move_their_clients_to_another_continent(new_cluster):
    """The responses take 1.8 s everywhere, and so over 2 s if they are forwarded."""
    cluster = prepare(new_cluster, nodes_per_region=2, round_trip_s=0.4)
    for region in cluster.topology.regions:
        set_servers(cluster, region, delay_s=1.8 - COST_S)
    visit(cluster, Crowd("dublin", 20, from_s=0))
    set_servers(cluster, "dublin", status=500)
    assert error_rate(after(cluster, 30)) < 0.1


@pytest.mark.long
def test_one_failing_service_does_not_move_the_others_of_its_pool(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("gslb.yaml").add(f"services/{API}", {"regions": cluster.topology.regions})
    for name in cluster.topology.servers_of("dublin"):
        cluster.add(name, VirtualHosts).statuses[API] = 500
    api = Crowd("dublin", 10, from_s=0, service=API, is_measured=False)
    visit(cluster, api, Crowd("dublin", 5, from_s=0))
    cluster.wait(90)
    assert cluster.logged("dublin", f"DNS sends 25% of the clients of {API}")
    assert moved_share([each for each in cluster.trace.requests if each.is_measured]) == 0
    assert served_by(each for each in after(cluster, 0) if not each.is_measured) == {"virginia"}


def test_a_split_moves_only_the_requests_for_its_failing_pool(new_cluster):
    cluster = prepare(new_cluster)
    file = cluster.file("dublin.yaml")
    web = file.get()["balancer"]["pools"]["web"]
    pools = {
        name: web | {"servers": [each]} for name, each in zip("ab", web["servers"], strict=True)
    }
    file.update("balancer", pools=pools, routes=[{"match": {}, "pools": {"a": 50, "b": 50}}])
    visit(cluster, Crowd("dublin", 20, from_s=0))
    cluster.servers["dublin-web-2"].status = 500
    requests = after(cluster, 20)
    assert error_rate(requests) < 0.05
    assert 0.4 < moved_share(requests) < 0.6


def with_canaries(new_cluster, *crowds, pool=(), **options):
    """In each region, the first server is the pool web, and the second a canary with a tenth."""
    cluster = prepare(new_cluster, **options)
    for region in cluster.topology.regions:
        file = cluster.file(f"{region}.yaml")
        web = file.get("balancer/pools/web") | dict(pool)
        servers = zip(("web", "canary"), web["servers"], strict=True)
        pools = {name: web | {"servers": [each]} for name, each in servers}
        routes = [{"match": {}, "pools": {"web": 90, "canary": 10}}]
        file.update("balancer", pools=pools, routes=routes)
    share_cookie_key(cluster)
    visit(cluster, *crowds)
    return cluster


@pytest.mark.rule(20)
def test_a_canary_gets_everything_only_if_all_regions_have_lost_the_main_pool(new_cluster):
    cluster = with_canaries(new_cluster)
    cluster.kill("dublin-web-1")
    requests = after(cluster, 12, for_s=5)
    assert error_rate(requests) == 0
    assert 0.85 < moved_share(requests) < 0.95
    [problem] = cluster.status(on="dublin").problems
    assert (problem.rule, problem.level) == ("servers_down", "page")
    assert "go to another region, and to canary only if none can take them" in problem.details[-1]

    others = [name for name in cluster.topology.regions if name != "dublin"]
    cluster.kill(*(f"{name}-web-1" for name in others))
    requests = after(cluster, 15, for_s=5)
    assert error_rate(requests) == 0
    assert served_by(requests) == {"dublin"}


def test_a_canary_gets_everything_of_a_service_with_one_active_site(new_cluster):
    cluster = with_canaries(new_cluster, Crowd("dublin", 6, from_s=0), service={"spillover": "off"})
    cluster.kill("dublin-web-1")
    requests = after(cluster, 12, for_s=5)
    assert error_rate(requests) == 0
    assert served_by(requests) == {"dublin"}
    [problem] = cluster.status(on="dublin").problems
    assert (problem.rule, problem.level) == ("servers_down", "ticket")


@pytest.mark.long
@pytest.mark.rule(20)
@pytest.mark.parametrize(
    ("networks", "pool", "wait_s", "for_s"),
    [(100, {}, 12, VOTES_S + 15), (1, {}, 22, 20), (20, {"sticky": {"by": "cookie"}}, 25, 20)],
    ids=["many clients", "one client", "sessions"],
)
def test_the_requests_of_a_lost_pool_leave_a_broken_standby_for_good(
    new_cluster, networks, pool, wait_s, for_s
):
    crowd = Crowd("dublin", 5, from_s=0, networks=networks, keeps_cookies=True)
    service = {"steering": ["failover"]}
    cluster = with_canaries(new_cluster, crowd, pool=pool, service=service, region_count=2)
    set_servers(cluster, "virginia", error_share=1.0)
    cluster.kill("dublin-web-1")
    requests = after(cluster, wait_s, for_s)
    assert error_rate(requests) == 0
    assert served_by(requests) == {"dublin"}


@pytest.mark.long
@pytest.mark.rule(20)
def test_a_canary_also_serves_the_clients_of_a_region_that_fails(new_cluster):
    crowds = [Crowd(region, 6, from_s=0) for region in ("dublin", "virginia")]
    cluster = with_canaries(new_cluster, *crowds, region_count=2)
    set_servers(cluster, "virginia", error_share=1.0)
    cluster.wait(45)
    cluster.kill("dublin-web-1")
    assert error_rate(after(cluster, 0, for_s=60)) < 0.03  # virginia keeps a few, to see it recover


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "section", "settings"),
    [
        ("gslb.yaml", f"services/{NEAREST}", {"spillover": "off"}),
        ("gslb.yaml", f"services/{NEAREST}", {"failback": "manual"}),
        ("virginia.yaml", "", {"failback": "manual"}),
    ],
    ids=["spillover", "service", "region"],
)
def test_a_region_whose_settings_forbid_spillover_keeps_its_clients_and_pages(
    new_cluster, file, section, settings
):
    cluster = prepare(new_cluster, servers_per_region=4)
    cluster.file(file).update(section, **settings)
    visit(cluster)
    set_servers(cluster, "dublin", delay_s=8)
    cluster.kill(*cluster.topology.servers_of("dublin")[1:])  # which would lower its share, too
    cluster.wait(70)
    assert moved_share(cluster.trace.requests) == 0
    assert ("error_rate", "page") in {(one.rule, one.level) for one in cluster.trace.notifications}


@pytest.mark.long
@pytest.mark.parametrize(
    ("policy", "in_an_outage"),
    [
        ({"geo": {"countries": {"IE": ["dublin"]}}}, {"virginia"}),
        ({"weighted": {"weights": {"virginia": 0}}}, set()),
    ],
    ids=["geo", "weight 0"],
)
def test_a_rule_yields_only_to_an_outage_and_a_weight_of_0_to_nothing(
    new_cluster, policy, in_an_outage
):
    cluster = prepare(new_cluster, service=ALWAYS | {"steering": [policy]})
    visit(cluster)
    set_servers(cluster, "dublin", slow_share=0.5, error_share=0.1)
    cluster.wait(35)
    assert moved_share(cluster.trace.requests) == 0
    set_servers(cluster, "dublin", slow_share=0, status=500)
    assert served_by(after(cluster, MOVE_S)) == in_an_outage


@pytest.mark.long
def test_dns_and_forwarding_take_the_same_networks_first(new_cluster):
    cluster = prepare(new_cluster)
    share_cookie_key(cluster)
    visit(cluster)
    set_servers(cluster, "dublin", status=500)
    cluster.until(lambda: cluster.logged("dublin", "spill over to other regions"), MOVE_S)
    first = {each.network for each in cluster.trace.requests if each.served_by == "virginia"}
    assert 3 <= len(first) <= 12
    assert {each.by_dns for each in after(cluster, 75) if each.network in first} == {"virginia"}


@pytest.mark.long
def test_requests_that_are_retried_count_as_served_but_the_fault_is_reported(new_cluster):
    cluster = prepare(new_cluster, redis=True, service=ALWAYS | {"outage": {"for": "2m"}})
    visit(cluster, Crowd("dublin", 10, from_s=0, networks=3))
    set_servers(cluster, "dublin", status=500)
    assert error_rate(after(cluster, 0, for_s=35)) == 0
    assert cluster.status().impact.text == (
        "dublin fails requests. 100 % of its requests are retried in virginia, "
        "with 0 % errors seen by clients (last 10 s)"
    )
    assert cluster.notified("region_degraded") == [("firing", "dublin/web")]
    assert cluster.notified("error_rate") == []


def test_a_url_that_is_always_slow_is_not_hedged_during_spillover(new_cluster):
    cluster = prepare(new_cluster, service=ALWAYS)
    cluster.file("dublin.yaml").update("", capacity=5)
    for region in cluster.topology.regions:
        set_servers(cluster, region, delay_s=4)
    visit(cluster)
    cluster.wait(5)
    hedges = partial(cluster.metric, 'gslb_region_retries_total{result="hedge_lost"}', on="dublin")
    while_learning = hedges()
    assert 0 < moved_share(after(cluster, 0)) < 1
    assert hedges() == while_learning


@pytest.mark.long
def test_spillover_respects_fences_and_drains(new_cluster):
    cluster = prepare(new_cluster, region_count=3, redis=True)
    steering = [{"fence": {"countries": {"IE": ["dublin"]}}}, "nearest"]
    fenced = {"regions": cluster.topology.regions, "steering": steering}
    cluster.file("gslb.yaml").add(f"services/{FENCED}", fenced)
    inside = Crowd("dublin", 10, from_s=0, service=FENCED, is_measured=False)
    visit(cluster, inside, Crowd("dublin", 10, from_s=0))
    cluster.output("drain", "virginia")
    set_servers(cluster, "dublin", status=500)
    requests = after(cluster, MOVE_S)
    assert served_by(each for each in requests if each.is_measured) == {"mumbai"}
    assert moved_share([each for each in requests if not each.is_measured]) == 0


@pytest.mark.long
def test_the_overflow_region_is_preferred(new_cluster):
    cluster = prepare(new_cluster, region_count=3, service={"overflow": {"dublin": ["mumbai"]}})
    visit(cluster)
    set_servers(cluster, "dublin", status=500)
    assert served_by(after(cluster, MOVE_S)) == {"mumbai"}


@pytest.mark.long
@pytest.mark.parametrize("status", [404, 500])
def test_an_idle_region_that_is_no_better_gets_only_a_trial(new_cluster, status):
    cluster = prepare(new_cluster, region_count=3)
    set_servers(cluster, "virginia", status=status)
    visit(cluster)
    set_servers(cluster, "dublin", status=500)
    requests = after(cluster, 25)
    assert error_rate(requests) < 0.15
    assert served_by(requests) == {"mumbai"}


@pytest.mark.long
def test_a_scanner_at_an_idle_region_does_not_delay_the_move(new_cluster):
    cluster = prepare(new_cluster)
    for name in cluster.topology.servers:
        cluster.servers[name].statuses["/old"] = 500
    scanner = Crowd("virginia", 3, from_s=0, networks=6, paths=("/old",), is_measured=False)
    visit(cluster, scanner, Crowd("dublin", 15, from_s=0))
    set_servers(cluster, "dublin", status=500)
    assert moved_share([each for each in after(cluster, MOVE_S) if each.is_measured]) > 0.8


@pytest.mark.long
def test_the_usual_4xx_responses_do_not_fail_a_trial(new_cluster):
    cluster = prepare(new_cluster)
    for name in cluster.topology.servers:
        cluster.servers[name].statuses["/gone"] = 404
    visit(cluster, Crowd("dublin", 30, from_s=0, paths=("/a", "/b", "/gone", "/gone", "/gone")))
    set_servers(cluster, "dublin", status=500)
    assert moved_share(after(cluster, 25)) > 0.8


@pytest.mark.long
def test_a_request_is_served_here_if_the_other_region_cannot_take_it(new_cluster):
    cluster = prepare(new_cluster, service=ALWAYS)
    visit(cluster, Crowd("dublin", 15, from_s=0, write_share=1))
    set_servers(cluster, "dublin", delay_s=3)
    assert moved_share(after(cluster, 25)) > 0.9
    cluster.kill("virginia")
    killed_s = clock.elapsed_s
    cluster.wait(15)
    requests = between(cluster.trace.requests, killed_s + 0.2)
    assert (error_rate(requests), served_by(requests)) == (0, {"dublin"})


def test_a_request_that_comes_back_after_a_reload_takes_the_new_route(new_cluster):
    def split_between(*names):
        pools = dict.fromkeys(names, web)
        routes = [{"match": {}, "pools": dict.fromkeys(names, 50)}]
        file.update("balancer", pools=pools, routes=routes)

    cluster = prepare(new_cluster)
    file = cluster.file("dublin.yaml")
    web = file.get("balancer/pools/web")
    split_between("a", "b")
    visit(cluster, Crowd("dublin", 15, from_s=0))
    set_servers(cluster, "dublin", status=500)
    cluster.until(lambda: moved_share(cluster.trace.requests[-20:]) > 0.5, within_s=MOVE_S)

    set_servers(cluster, "dublin", status=200)
    with cluster.partition("dublin", "virginia"):
        cut_s = clock.elapsed_s
        cluster.wait(1)
        split_between("c", "d")
        reload(cluster, "--skip-canary", on="dublin")
        cluster.wait(6)
    requests = between(cluster.trace.requests, cut_s, cut_s + 1)
    assert served_by(each for each in requests if each.duration_s > 1) == {"dublin"}


@pytest.mark.long
def test_a_region_that_cannot_forward_moves_its_clients_by_dns(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("dublin.yaml").update("balancer", region_failover="refuse")
    visit(cluster)
    set_servers(cluster, "dublin", status=500)
    requests = after(cluster, 50)
    assert error_rate(requests) < 0.25
    assert all(each.served_by == each.by_dns for each in cluster.trace.requests)


@pytest.mark.long
def test_a_region_that_cannot_reach_the_others_moves_its_clients_by_dns(new_cluster):
    cluster = prepare(new_cluster, redis=True, edge_count=2)
    visit(cluster)
    with cluster.partition("dublin", "virginia"):
        cluster.wait(10)
        set_servers(cluster, "dublin", status=500)
        assert error_rate(after(cluster, 90)) < 0.25
    assert cluster.logged("dublin", "no request could be forwarded")


@pytest.mark.long
def test_the_clients_of_a_route_that_is_never_forwarded_move_by_dns(new_cluster):
    cluster = prepare(new_cluster)
    listen = [{"address": "0.0.0.0:80", "name": "public"}]
    routes = [{"match": {"listener": "public"}, "pool": "web"}]
    cluster.file("dublin.yaml").update("balancer", listen=listen, routes=routes)
    visit(cluster)
    set_servers(cluster, "dublin", status=500)
    assert error_rate(after(cluster, 90)) < 0.25


@pytest.mark.long
def test_a_tcp_pool_whose_connections_fail_moves_its_clients_by_dns(new_cluster):
    cluster = prepare(new_cluster)
    file = cluster.file("dublin.yaml")
    listen = ["0.0.0.0:8080", {"address": "0.0.0.0:80", "tcp": "web"}]
    file.update("balancer", listen=listen, routes=[])
    file.update("balancer/pools/web", health="none")
    file.set("url", file.get()["url"] + ":8080")
    visit(cluster)
    assert error_rate(after(cluster, 0)) == 0
    cluster.kill(*cluster.topology.servers_of("dublin"))
    assert error_rate(after(cluster, 50)) < 0.25


@pytest.mark.long
def test_a_capacity_is_an_upper_limit_that_one_network_cannot_exceed(new_cluster):
    cluster = prepare(new_cluster)
    cluster.file("dublin.yaml").update("", capacity=30)
    services = [f"{name}.example.com" for name in "abcde"]
    for name in services:
        cluster.file("gslb.yaml").add(f"services/{name}", {"regions": cluster.topology.regions})
    one_network = [
        Crowd("dublin", 8, from_s=0, until_s=25, networks=1, service=name) for name in services
    ]
    visit(cluster, Crowd("dublin", 12, from_s=0), *one_network, Crowd("dublin", 46, from_s=30))
    requests = after(cluster, 45, for_s=20)
    assert moved_share(between(cluster.trace.requests, 0, 30)) == 0
    assert 18 < sum(each.served_by == "dublin" for each in requests) / 20 <= 32
    assert cluster.logged("dublin", "dublin is at its capacity")


@pytest.mark.rule(20)
def test_a_few_networks_move_nobody_in_a_quiet_region(new_cluster):
    cluster = prepare(new_cluster)
    paths = tuple(f"/{name}" for name in ("a", "b", "c"))
    for name in cluster.topology.servers_of("dublin"):
        cluster.servers[name].statuses |= dict.fromkeys(paths, 500)
    attack = Crowd("dublin", 40, from_s=0, networks=4, paths=paths)
    visit(cluster, attack, Crowd("dublin", 0.3, from_s=0))
    cluster.wait(60)
    assert moved_share(cluster.trace.requests) == 0


@pytest.mark.long
@pytest.mark.parametrize("networks", [1, 3])
@pytest.mark.parametrize("fault", [{"status": 500}, {"delay_s": 30}], ids=["errors", "timeouts"])
def test_the_few_clients_of_an_internal_service_are_forwarded(new_cluster, networks, fault):
    cluster = prepare(new_cluster)
    visit(cluster, Crowd("dublin", 3, from_s=0, networks=networks))
    set_servers(cluster, "dublin", **fault)
    requests = after(cluster, 30, for_s=70)
    assert error_rate(requests) < 0.03
    assert {each.by_dns for each in requests} == {"dublin"}


@pytest.mark.long
def test_the_only_client_of_a_standby_cannot_keep_others_from_moving_there(new_cluster):
    cluster = prepare(new_cluster)
    stranger = Crowd("virginia", 4, from_s=0, networks=1, paths=("/x",), is_measured=False)
    visit(cluster, stranger, Crowd("dublin", 8, from_s=0))
    for name in cluster.topology.servers_of("virginia"):
        cluster.servers[name].statuses["/x"] = 500
    cluster.until(lambda: cluster.logged("virginia", "spill over to other regions"), MOVE_S)
    set_servers(cluster, "dublin", status=500)
    assert error_rate([each for each in after(cluster, MOVE_S) if each.is_measured]) < 0.1


@pytest.mark.long
def test_responses_that_break_off_are_errors(new_cluster):
    def break_off(head, transport):
        length = 0 if "/health" in head else 100
        transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % length)
        transport.close()

    cluster = prepare(new_cluster)
    visit(cluster)
    set_servers(cluster, "dublin", receive=break_off)
    assert error_rate(after(cluster, MOVE_S)) < 0.1
    assert cluster.logged("dublin", "spill over to other regions")


@pytest.mark.long
def test_a_service_can_wait_longer_before_it_moves_clients(new_cluster):
    cluster = prepare(new_cluster, service={"outage": {"for": "30s"}})
    visit(cluster, Crowd("dublin", 5, from_s=0))
    set_servers(cluster, "dublin", status=500)
    assert moved_share(after(cluster, 0, for_s=28)) == 0
    assert moved_share(after(cluster, 10)) > 0.8


@pytest.mark.parametrize(("min_networks", "pages"), [(5, False), (1, True)])
def test_min_networks_decides_whether_the_errors_of_one_network_page(
    new_cluster, min_networks, pages
):
    cluster = prepare(new_cluster, service={"outage": {"min_networks": min_networks}})
    partner = Crowd("dublin", 3, from_s=0, networks=1, paths=("/x",))
    visit(cluster, partner, Crowd("dublin", 6, from_s=0, networks=20))
    for name in cluster.topology.servers_of("dublin"):
        cluster.servers[name].statuses["/x"] = 500
    cluster.wait(30)
    sent = {(one.rule, one.level) for one in cluster.trace.notifications}
    assert (("error_rate", "page") in sent) is pages


@pytest.mark.long
@pytest.mark.parametrize("has_worked", [True, False])
def test_one_url_moves_clients_only_if_it_has_stopped_working(new_cluster, has_worked):
    def break_url():
        for name in cluster.topology.servers_of("dublin"):
            cluster.servers[name].statuses["/graphql"] = 500

    cluster = prepare(new_cluster)
    if not has_worked:
        break_url()
    visit(cluster, Crowd("dublin", 20, from_s=0, paths=("/a.js", "/b.js", "/graphql")))
    break_url()
    moved = moved_share(after(cluster, 35))
    assert moved > 0.8 if has_worked else moved == 0


@pytest.mark.parametrize("section", ["balancer", "balancer/pools/web"])
def test_responses_within_the_configured_time_are_not_slow(new_cluster, section):
    cluster = prepare(new_cluster, service=ALWAYS)
    cluster.file("dublin.yaml").update(section, timeouts={"slow": "4s"})
    set_servers(cluster, "dublin", delay_s=3)
    visit(cluster)
    cluster.wait(15)
    assert moved_share(cluster.trace.requests) == 0


def test_a_session_stays_until_its_own_requests_keep_failing(new_cluster):
    cluster = prepare(new_cluster)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": "cookie"})
    cluster.add("dublin-web-1", Shop)
    cluster.add("dublin-web-2", VirtualHosts)
    start(cluster)
    users = [Browser(cluster, "/health") for _ in range(2)]
    with client_at("11.0.1.7"):
        for user in users:
            user.visit("dublin")
    lucky, unlucky = sorted(users, key=lambda user: user.server)
    assert (lucky.server, unlucky.server) == ("dublin-web-1", "dublin-web-2")

    cluster.programs["dublin-web-2"].statuses[NEAREST] = 500
    start_crowds(cluster, Crowd("dublin", 15, from_s=0, paths=("/health",)))
    cluster.wait(30)
    with client_at("11.0.1.7"):
        assert request(cluster, "dublin", path="/health").body.startswith(b"virginia")
        assert {lucky.send("dublin").body for _ in range(5)} == {b"dublin-web-1"}
        replies = [unlucky.send("dublin") for _ in range(6)]
    assert [reply.status for reply in replies[:3]] == [500] * 3
    assert replies[-1].body.startswith(b"virginia")


def use_sticky_sessions(cluster):
    share_cookie_key(cluster)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update("balancer/pools/web", sticky={"by": "cookie"})


@pytest.mark.long
def test_a_region_in_which_every_client_has_a_session_is_left_too(new_cluster):
    cluster = prepare(new_cluster)
    use_sticky_sessions(cluster)
    visit(cluster, Crowd("dublin", 30, from_s=0, networks=30, keeps_cookies=True))
    cluster.wait(5)
    set_servers(cluster, "dublin", status=500)
    assert error_rate(after(cluster, 35)) < 0.06


@pytest.fixture
def patient_clients(monkeypatch):
    monkeypatch.setattr("tests.simulation.crowds.PATIENCE_S", 300)


@pytest.mark.long
@pytest.mark.usefixtures("patient_clients")
@pytest.mark.parametrize("is_sticky", [False, True])
def test_a_region_that_hangs_is_left_although_its_clients_keep_waiting(new_cluster, is_sticky):
    cluster = prepare(new_cluster)
    use_sticky_sessions(cluster)
    visit(cluster, Crowd("dublin", 10, from_s=0, networks=20, keeps_cookies=is_sticky))
    cluster.wait(15)
    set_servers(cluster, "dublin", delay_s=1000)
    assert len(after(cluster, 45)) > 70  # of about 100; those that hang aren't in the trace
    assert cluster.logged("dublin", "most requests have no response after 5 times timeouts.slow")


@pytest.mark.long
@pytest.mark.usefixtures("patient_clients")
def test_an_application_that_hangs_everywhere_pages_and_gets_only_a_trial(new_cluster):
    cluster = prepare(new_cluster)
    visit(cluster, Crowd("dublin", 10, from_s=0))
    cluster.wait(15)
    for region in cluster.topology.regions:
        set_servers(cluster, region, delay_s=1000)
    cluster.wait(65)
    assert cluster.logged("dublin", "the forwarded requests were no more successful")
    assert not cluster.logged("dublin", "spill over to other regions")
    assert ("error_rate", "page") in {(one.rule, one.level) for one in cluster.trace.notifications}


@pytest.mark.long
@pytest.mark.usefixtures("patient_clients")
def test_responses_that_arrive_late_move_nobody_and_are_no_errors(new_cluster):
    cluster = prepare(new_cluster)
    visit(cluster, Crowd("dublin", 5, from_s=0))
    cluster.wait(40)
    set_servers(cluster, "dublin", delay_s=15)
    cluster.wait(70)
    assert served_by(cluster.trace.requests) == {"dublin"}
    assert not cluster.notified("error_rate")


@pytest.mark.long
@pytest.mark.usefixtures("patient_clients")
def test_late_responses_do_not_bring_clients_back_after_a_hang_has_moved_them(new_cluster):
    cluster = prepare(new_cluster)
    visit(cluster, Crowd("dublin", 10, from_s=0))
    cluster.wait(15)
    set_servers(cluster, "dublin", delay_s=30)
    cluster.wait(70)
    assert cluster.metric('gslb_pool_kept_ratio{pool="web"}', on="dublin") < 0.1


def test_a_request_with_a_forged_hop_field_has_no_vote(new_cluster):
    cluster = prepare(new_cluster, service=ALWAYS)
    start(cluster)
    set_servers(cluster, "dublin", status=500)
    for network in [*range(20)] * 4:
        with client_at(f"11.0.{network}.7"):
            assert request(cluster, "dublin", **{"X-Gslb-Hop": "check"}).status == 500
        cluster.wait(0.1)
    assert not cluster.logged("dublin", "spillover trial")


def test_only_the_probes_of_the_cluster_are_told_about_pools(new_cluster):
    cluster = prepare(new_cluster)
    visit(cluster, Crowd("dublin", 8, from_s=0))
    set_servers(cluster, "dublin", status=500)
    cluster.wait(MOVE_S)
    assert "pool web fails requests" in str(explain(cluster, "11.0.1.7"))  # there is no Redis
    assert NEAREST.encode() not in cluster.get("dublin", "/.well-known/gslb").body


# Why clients stay


def failure_of(cluster):
    return next(problem for problem in cluster.status().problems if problem.rule == "error_rate")


@pytest.mark.long
def test_a_lost_trial_is_explained_with_the_time_of_the_next(new_cluster):
    cluster = prepare(new_cluster, redis=True)
    visit(cluster, Crowd("dublin", 8, from_s=0))
    for region in cluster.topology.regions:
        set_servers(cluster, region, status=500)
    cluster.wait(35)
    reason = "stay in dublin: virginia fails, too (100 % at the servers when last measured)"
    assert reason in failure_of(cluster).text

    explained = " ".join(cluster.output("explain", NEAREST, "--client", "11.0.1.7").split())
    assert f"Clients {reason}." in explained
    assert "`gslb drain dublin` moves the clients of all services." in explained
    wait_s = int(re.search(r"The next trial is in (\d+) s", explained)[1])
    set_servers(cluster, "virginia", status=200)
    cluster.wait(wait_s - 2)
    assert not cluster.logged("dublin", "spill over to other regions")
    cluster.until(lambda: cluster.logged("dublin", "spill over to other regions"), within_s=10)


@pytest.mark.long
@pytest.mark.parametrize("is_sticky", [False, True])
def test_the_suggested_command_moves_clients_whose_errors_are_no_outage(new_cluster, is_sticky):
    cluster = prepare(new_cluster, redis=True, service={"outage": {"error_rate": "50%"}})
    if is_sticky:
        use_sticky_sessions(cluster)
    visit(cluster, Crowd("dublin", 8, from_s=0, networks=20, keeps_cookies=True, ignores_ttl=True))
    set_servers(cluster, "dublin", error_share=0.2)
    cluster.wait(35)
    problem = failure_of(cluster)
    assert "is below 50 % (outage.error_rate)" in problem.text
    cluster.output(*re.search(r"`gslb (.+?)`", problem.text)[1].split())
    assert error_rate(after(cluster, 3)) == 0


def test_the_problem_names_a_manual_failback_as_the_reason(new_cluster):
    cluster = prepare(new_cluster, redis=True, service={"failback": "manual"})
    visit(cluster, Crowd("dublin", 8, from_s=0))
    set_servers(cluster, "dublin", status=500)
    cluster.wait(25)
    assert f"{NEAREST} has `spillover: off` or a manual failback" in failure_of(cluster).text


def test_explain_knows_that_the_only_client_is_forwarded(new_cluster):
    cluster = prepare(new_cluster, redis=True)
    visit(cluster, Crowd("dublin", 3, from_s=0, networks=1))
    set_servers(cluster, "dublin", status=500)
    cluster.wait(35)
    explained = cluster.output("explain", NEAREST, "--client", "11.0.0.7")
    assert "which forwards its requests if they fail there" in explained
    assert "Clients stay" not in explained


@pytest.mark.long
@pytest.mark.parametrize("has_scanner", [False, True])
def test_responses_that_stall_after_their_head_page(new_cluster, has_scanner):
    cluster = prepare(new_cluster, redis=True)
    paths = tuple(f"{BROKEN_PATH}{number}" for number in range(50))
    scanners = [Crowd("dublin", 1.5, from_s=0, networks=1, paths=paths)] * has_scanner
    visit(cluster, Crowd("dublin", 10, from_s=0), *scanners)
    set_servers(cluster, "dublin", stalls=True)
    cluster.wait(40)
    assert re.search(r"([6-9]\d|100) % errors seen by clients \(", cluster.status().impact.text)
    assert failure_of(cluster).level == "page"
    assert "stall after their head" in failure_of(cluster).text


@pytest.mark.long
@pytest.mark.parametrize("networks", [4, 60])
def test_a_url_that_stalls_in_all_regions_moves_nobody(new_cluster, networks):
    cluster = prepare(new_cluster, redis=True, service=ALWAYS)
    stalling = Crowd("dublin", 4, from_s=0, networks=networks, paths=(STALLING_PATH,))
    visit(cluster, Crowd("dublin", 6, from_s=0), stalling)
    cluster.wait(50)
    assert moved_share(cluster.trace.requests) == 0
    pages = [problem.rule for problem in cluster.status().problems if problem.level == "page"]
    assert pages == (["error_rate"] if networks == 60 else [])

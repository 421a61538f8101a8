"""Each way from one region to another and back: no server gets a request without its region's login."""

import asyncio
from dataclasses import replace

import pytest

from gslb.balancer.proxy.regions.spillover import EVIDENCE_EVERY
from gslb.config.compile.region_failover import compile_region_failover
from gslb.http.probe_token import check_signature
from gslb.http.region_hop import RegionHop, sign
from gslb.model import (
    Destination,
    Leadership,
    PoolSpillover,
    RegionStatus,
    ServerFlags,
    ServicePool,
    Spillover,
    SpilloverCause,
    State,
    Status,
    Sticky,
    World,
)
from gslb.steering.policy import POLICIES
from tests.integration.balancer.proxy.auth.sign_on_server import SignOn, guarded, response
from tests.integration.balancer.proxy.frontdoor_cluster import WWW, request
from tests.integration.balancer.proxy.grpc_cluster import GrpcCluster
from tests.support.clocks.async_wait import until
from tests.support.clusters.sandbox import free_port
from tests.support.http.http2_client import Http2Client
from tests.support.proxy.proxy_harness import fields_of, one_response, parsed, pool_of, talk
from tests.support.proxy.region_failover_plans import SECRET, region_plan

pytestmark = pytest.mark.quick_clock

COOKIE = "Cookie: session=alice"
UP = dict.fromkeys(("eu-west", "us-east"), RegionStatus(State.UP))
SPILLS = PoolSpillover(
    weight=0.0, cause=SpilloverCause.CAPACITY, destinations={"us-east": Destination()}
)
SPILLOVER = {"pool_spillover": {ServicePool(WWW, "web"): SPILLS}}
US_LEADS = {"leaders": {WWW: Leadership("us-east", "", {"us-east": UP["us-east"]})}}
LEAVING = {"drain": {"draining": True}, "spillover": SPILLOVER, "leader": US_LEADS}


def failing_checks(*servers):
    return {
        "servers": dict.fromkeys(servers, State.DOWN),
        "server_flags": dict.fromkeys(servers, ServerFlags(may_fail_open=True)),
    }


class Site:
    """One of two regions. Its server responds with the region's name."""

    async def run(self, name, start, backend, ports, policy="failover", **pool):
        self.sign_on = SignOn()
        self.sso = await backend(self.sign_on)
        self.server = await backend(reply=response(200, body=name.encode()))
        web = replace(pool_of([self.server]), **pool)
        routes = (guarded(),)
        plan = region_plan(name, [], ports, pool=web, routes=routes, spillover=Spillover.ALWAYS)
        service = replace(
            plan.services[WWW],
            chain=(POLICIES.get(policy)(),),
            is_active_passive=policy == "leader",
        )
        plan = replace(plan, services={WWW: service})
        rule = compile_region_failover(
            "proxy", plan.regions[name], plan.services, routes, sessions=True
        )
        pools = {"web": web, "sso": pool_of([self.sso], "sso")}
        self.plan = replace(
            plan, balancer=replace(plan.balancer, pools=pools, region_failover=rule)
        )
        self.running = await start(self.plan, Status(regions=UP), ports[name])
        return self

    def sees(self, **status):
        self.running.proxy.swap(World(self.plan, Status(regions=UP, **status)))

    async def ask(self, *fields):
        message = request("GET", "X-User: root", "Connection: close", *fields)
        return parsed(await talk(self.running.port, message))

    async def upload(self):
        """Send a body that doesn't come with its head."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.running.port)
        writer.write(request("POST", COOKIE, "Expect: 100-continue", "Content-Length: 5"))
        assert (await one_response(reader))[0] == 100
        writer.write(b"hello")
        _, _, body = await one_response(reader)
        writer.close()
        return body

    @property
    def users(self):
        return [fields_of(head).get("x-user") for head in self.server.heads]


@pytest.fixture
def two(start, backend):
    async def run(**pool):
        ports = {name: free_port() for name in UP}
        return [await Site().run(name, start, backend, ports, **pool) for name in UP]

    return run


@pytest.mark.parametrize("why", LEAVING)
async def test_a_request_that_leaves_is_judged_only_by_the_other_region(two, why):
    eu, us = await two(policy="leader" if why == "leader" else "failover")
    eu.sees(**LEAVING[why])
    assert (await eu.ask()).status == 401
    assert (await eu.ask(COOKIE)).whole == b"us-east"
    assert await eu.upload() == b"us-east"
    assert (us.users, us.server.bodies) == (["alice"] * 2, [b"", b"hello"])
    assert (eu.sso.connections, eu.server.connections) == (0, 0)


async def test_a_request_that_comes_back_is_judged_here(two):
    eu, us = await two()
    eu.sees(**SPILLOVER)
    us.sees(servers={"sso/sso-1": State.DOWN})
    assert (await eu.ask()).status == 401
    assert (await eu.ask(COOKIE)).whole == b"eu-west"
    assert await eu.upload() == b"eu-west"
    assert (eu.users, us.users) == (["alice"] * 2, [])


@pytest.mark.parametrize("is_known", [False, True])
async def test_a_lost_sign_on_pool_fails_over(two, is_known):
    eu, us = await two()
    await eu.sso.stop()
    if is_known:
        eu.sees(servers={"sso/sso-1": State.DOWN})
    assert (await eu.ask()).status == 401
    assert (await eu.ask(COOKIE)).whole == b"us-east"
    assert await eu.upload() == b"us-east"
    assert (eu.users, us.users) == ([], ["alice"] * 2)


async def test_a_pool_that_fails_open_gets_no_request_that_has_missed_its_login(two):
    eu, us = await two()
    await eu.sso.stop()
    await us.sso.stop()
    eu.sees(**failing_checks("web/web-1"))
    reply = await eu.ask(COOKIE)
    assert (reply.status, reply.getheader("X-Gslb-Error")) == (503, "sign_on_unavailable")
    assert eu.users == us.users == []


async def test_a_pool_that_fails_open_gets_an_admitted_request_back(two):
    eu, us = await two()
    eu.sees(**failing_checks("web/web-1"))
    us.sees(servers={"web/web-1": State.DOWN})
    assert (await eu.ask(COOKIE)).whole == b"eu-west"
    assert (eu.users, len(eu.sso.heads)) == (["alice"], 1)


async def test_sign_on_servers_that_fail_only_their_checks_are_the_last_resort(two):
    eu, us = await two()
    for site in eu, us:
        site.sees(**failing_checks("sso/sso-1"))
    assert [(await eu.ask(*fields)).status for fields in ((), (COOKIE,))] == [401, 200]


@pytest.mark.parametrize("fault", ["down", "responds with 500"])
async def test_a_request_that_leaves_after_its_login_takes_no_identity_along(two, fault):
    eu, us = await two()
    eu.sign_on.reply = response(200, "X-User: only-here", "Set-Cookie: renewed=1")
    if fault == "down":
        eu.sees(servers={"web/web-1": State.DOWN})
    else:
        eu.server.reply = response(500)
    reply = await eu.ask(COOKIE)
    assert (reply.whole, reply.getheader("Set-Cookie"), us.users) == (
        b"us-east",
        "renewed=1",
        ["alice"],
    )
    assert (await eu.ask()).status == (401 if fault == "down" else 500)
    assert len(us.users) == 1


async def test_a_session_is_followed_to_its_region_and_back(two):
    eu, us = await two(sticky=Sticky(forward=True))
    session = (await us.ask(COOKIE)).getheader("Set-Cookie").partition(";")[0]
    assert (await eu.ask(f"Cookie: {session}")).status == 401
    assert (await eu.ask(f"{COOKIE}; {session}")).whole == b"us-east"
    assert len(us.sso.heads) == 2

    await us.sso.stop()
    assert (await eu.ask(f"{COOKIE}; {session}")).whole == b"eu-west"
    assert (eu.users, us.users) == (["alice"], ["alice"] * 2)


async def test_a_request_follows_a_leader_that_is_elected_during_its_login(two):
    eu, _ = await two(policy="leader")
    eu.sign_on.may_answer.clear()
    task = asyncio.ensure_future(eu.ask(COOKIE))
    await until(lambda: eu.sso.heads)
    eu.sees(**US_LEADS)
    eu.sign_on.may_answer.set()
    assert ((await task).whole, eu.users) == (b"us-east", [])


async def test_a_request_that_stays_as_evidence_is_not_moved_after_its_login(two):
    eu, _ = await two()
    failing = replace(SPILLS, cause=SpilloverCause.ERRORS, dns_weight=2 / EVIDENCE_EVERY)
    eu.sees(pool_spillover={ServicePool(WWW, "web"): failing})
    assert [(await eu.ask(COOKIE)).whole for _ in range(2)] == [b"us-east", b"eu-west"]


@pytest.mark.rule(38)
async def test_no_signature_replaces_a_login(two):
    eu, _ = await two()
    runtime = eu.running.proxy.runtime
    signature = check_signature(SECRET, b"GET", WWW, b"/a?b=c").decode()
    runtime.clients.probe_tokens = (b"token",)
    probe = f"X-Gslb-Probe: token{signature}"
    client = RegionHop(b"192.0.2.7", b"https")
    for fields in (), (probe,):
        message = request("GET", "X-User: root", "Connection: close", *fields)
        for secret in SECRET, b"wrong":
            signed = sign(message, "us-east", client, secret, runtime.wall_s)
            assert parsed(await talk(eu.running.port, signed)).status == 401
    assert not eu.server.connections
    assert [fields_of(head)["x-forwarded-for"] for head in eu.sso.heads[:2]] == [
        "192.0.2.7",
        "0.0.0.0",
    ]


async def test_a_grpc_call_through_the_front_door_needs_the_login(tmp_path, backend):
    sso = await backend(SignOn())
    cluster = GrpcCluster(tmp_path, backend)
    try:
        await cluster.start()
        proxy, plan = cluster.regions["eu"]
        pools = {**plan.balancer.pools, "sso": pool_of([sso], "sso")}
        balancer = replace(plan.balancer, pools=pools, routes=(guarded(),))
        proxy.swap(World(replace(plan, balancer=balancer), Status()))

        async with Http2Client(cluster.ports["edge"]) as client:

            async def call(*fields):
                headers = [("content-type", "application/grpc"), ("te", "trailers"), *fields]
                stream = client.request(
                    "/a.B/C", method="POST", headers=headers, end=False, host=WWW
                )
                await client.send(stream, b"message")
                return await client.reply(stream)

            admitted = await call(("cookie", "session=alice"))
            assert (admitted.body, admitted.trailers["grpc-status"]) == (b"message", "0")
            assert (await call()).status == 401  # for a client, this means UNAUTHENTICATED
    finally:
        for stop in cluster.stops:
            stop()
        await asyncio.sleep(0)

"""What agents reply, and what it changes."""

from dataclasses import replace

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.control.health.agents import AGENT, SHARE_CHANGE_INTERVAL_S, AgentMonitor
from gslb.control.health.responses import AgentStatus
from gslb.model import Agent, Balancer, Pool, Route, Server, State

SERVERS = (Server("a", "10.0.0.1", 80), Server("b", "2001:db8::1", 80))
POOL = Pool("web", SERVERS, ALGORITHMS.get("round_robin")(), agent=Agent(9777, 2.0, b"state\n"))
PLAIN = Pool("plain", SERVERS, ALGORITHMS.get("round_robin")())
A, B = (AGENT, "web", "a"), (AGENT, "web", "b")


def balancer(*pools):
    return Balancer("eu", (Route(pools[0].name),), {pool.name: pool for pool in pools})


def monitor():
    agents = AgentMonitor()
    agents.targets(balancer(POOL))
    return agents


def test_every_server_of_a_pool_with_agents_is_asked():
    targets = AgentMonitor().targets(balancer(POOL, PLAIN))
    assert {
        key: (one.url, one.check.send, one.interval_s, one.timeout_s)
        for key, one in targets.items()
    } == {
        A: ("http://10.0.0.1:9777", b"state\n", 2.0, 2.0),
        B: ("http://[2001:db8::1]:9777", b"state\n", 2.0, 2.0),
    }


def test_a_reply_sets_state_and_share():
    agents = monitor()
    agents.record_reply(A, True, "", b"drain 52%\n", 5.0)
    agents.record_reply(B, True, "", b"up 100%\n", 5.0)
    assert agents.states() == {"web/a": State.DRAINING}
    assert agents.shares(5.0) == {("web", "a"): 0.5}
    agents.record_reply(A, True, "", b"ready 100%\n", 6.0)
    assert agents.states() == {}
    assert agents.shares(6.0) == {("web", "a"): 0.5}, "not so soon after the last change"
    assert agents.shares(5.0 + SHARE_CHANGE_INTERVAL_S) == {}


def test_without_a_reply_the_last_one_holds():
    agents = monitor()
    agents.record_reply(A, True, "", b"down#no disk\n", 5.0)
    agents.record_reply(A, False, "connection refused", None, 7.0)
    assert agents.states() == {"web/a": State.DOWN}
    assert agents.rows(8.0)["web/a"] == AgentStatus(
        'down: "no disk", 100%', "connection refused", 3.0
    )


def test_of_servers_that_leave_nothing_is_kept():
    agents = monitor()
    agents.record_reply(A, True, "", b"drain\n", 5.0)
    agents.targets(balancer(replace(POOL, servers=SERVERS[1:])))
    assert agents.rows(5.0) == {}

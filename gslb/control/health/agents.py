"""Queries the agents of a region's servers, and applies their replies to weights and states.

An agent speaks the protocol of HAProxy's agent-check (health/haproxy_agent.py). If it is
unreachable, its last reply stays in effect.
"""

from __future__ import annotations

import time
from collections.abc import Hashable, Mapping
from typing import NamedTuple

from gslb.control.health.probes import Probes, SendProbe
from gslb.control.health.responses import AgentStatus
from gslb.health.haproxy_agent import AgentQuery, AgentReply, update_reply
from gslb.health.probing.probes import ProbeTarget
from gslb.model import Balancer, Plan, ServerKey, State
from gslb.model.server_address import network_host
from gslb.model.units import host_port
from gslb.runtime.component import Component

AGENT = "agent"
SHARE_STEP = 0.05  # weight factors are rounded to multiples of this
SHARE_CHANGE_INTERVAL_S = 5.0


class _AgentState(NamedTuple):
    """What is known about one agent.

    Attributes:
        error: Why the last query failed; "" if it succeeded.
        replied_at: The time of the last reply, or else of the first query.
    """

    reply: AgentReply
    error: str
    replied_at: float


class AgentMonitor(Component):
    """Polls the agents of a region node's servers, and keeps the last reply of each.

    The results are available from `states` and `shares`. An edge has no servers, and no agents.

    The key of a probe target is (AGENT, pool, server id).
    """

    def __init__(self, probe: SendProbe | None = None) -> None:
        self.probes = Probes(self.record_reply, is_changing=lambda _: False, probe=probe)
        self._agents: dict[ServerKey, _AgentState] = {}
        self._shares: dict[ServerKey, float] = {}
        self._shares_changed_at = -SHARE_CHANGE_INTERVAL_S

    def replies(self) -> dict[str, AgentReply]:
        """Return what each agent has said, by `pool/server id`."""
        return {str(key): agent.reply for key, agent in self._agents.items()}

    def restore(self, replies: Mapping[str, AgentReply]) -> None:
        """Continue with the `replies` of the previous control process."""
        for key, reply in replies.items():
            self._agents[ServerKey.parse(key)] = _AgentState(reply, "", time.monotonic())

    def configure(self, plan: Plan) -> None:
        if plan.balancer is not None:
            self.probes.runner.set_targets(self.targets(plan.balancer))

    def targets(self, balancer: Balancer) -> dict[Hashable, ProbeTarget]:
        """Return the agents to query, and drop the replies of agents that were removed."""
        targets: dict[Hashable, ProbeTarget] = {}
        for pool in balancer.pools.values():
            if (agent := pool.agent) is not None:
                for server in pool.servers:
                    url = f"http://{host_port(network_host(server.host), agent.port)}"
                    targets[AGENT, pool.name, server.id] = ProbeTarget(
                        AgentQuery(agent.send),
                        url,
                        agent.interval_s,
                        agent.interval_s,
                        timeout_s=agent.interval_s,  # as in HAProxy
                    )
        self._agents = {
            key: agent for key, agent in self._agents.items() if (AGENT, *key) in targets
        }
        return targets

    def record_reply(
        self, key: Hashable, ok: bool, reason: str, body: bytes | None, now: float
    ) -> None:
        """Record an agent's reply, or the error of the query."""
        assert isinstance(key, tuple)
        _, pool, server_id = key
        server = ServerKey(str(pool), str(server_id))
        agent = self._agents.get(server, _AgentState(AgentReply(), "", now))
        if ok:
            reply = agent.reply if body is None else update_reply(agent.reply, body)
            self._agents[server] = _AgentState(reply, "", now)
        else:
            self._agents[server] = agent._replace(error=reason)

    def states(self) -> dict[str, State]:
        """Return the states that agents set for their servers, by `pool/server id`."""
        return {
            str(key): agent.reply.state
            for key, agent in self._agents.items()
            if agent.reply.state is not None
        }

    def shares(self, now: float) -> dict[ServerKey, float]:
        """Return the weight factors that agents request, by pool and server id.

        Each change makes a new Plan, so the factors are rounded, and change at most once in
        SHARE_CHANGE_INTERVAL_S.
        """
        if now - self._shares_changed_at >= SHARE_CHANGE_INTERVAL_S:
            rounded = {key: _round_share(agent.reply.share) for key, agent in self._agents.items()}
            shares = {key: share for key, share in rounded.items() if share != 1.0}
            if shares != self._shares:
                self._shares = shares
                self._shares_changed_at = now
        return self._shares

    def rows(self, now: float) -> dict[str, AgentStatus]:
        """Return each agent's last reply for display, by `pool/server id`."""
        return {
            str(key): AgentStatus(agent.reply.text, agent.error, round(now - agent.replied_at, 1))
            for key, agent in self._agents.items()
        }


def _round_share(share: float) -> float:
    """Round to a multiple of SHARE_STEP. Only 0 becomes 0."""
    return max(SHARE_STEP, round(share / SHARE_STEP) * SHARE_STEP) if share else 0.0

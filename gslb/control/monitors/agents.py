"""Queries the agents of a region's servers, and applies their replies to weights and states.

An agent speaks the protocol of HAProxy's agent-check (health/haproxy_agent.py). If it is
unreachable, its last reply stays in effect.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from typing import Any

from gslb.control.monitors.probes import Probes, SendProbe
from gslb.health.haproxy_agent import AgentQuery, AgentReply, update_reply
from gslb.health.probing.probes import ProbeTarget
from gslb.model import Balancer, Plan, ServerKey, State
from gslb.model.units import host_port
from gslb.runtime.component import Component

AGENT = "agent"
SHARE_STEP = 0.05
SHARES_APART_S = 5.0


class AgentMonitor(Component):
    """The agents of one region node; an edge has none.

    The key of a probe target is (AGENT, pool, server id).
    """

    def __init__(self, probe: SendProbe | None = None) -> None:
        self.probes = Probes(self.take_reply, in_doubt=lambda _: False, probe=probe)
        # By pool and server id: the last reply, the error of the last query, and the reply's time.
        self._replies: dict[tuple[str, str], tuple[AgentReply, str, float]] = {}
        self._shares: dict[ServerKey, float] = {}
        self._shares_changed_at = -SHARES_APART_S

    def configure(self, plan: Plan) -> None:
        if plan.balancer is not None:
            self.probes.runner.set_targets(self.targets(plan.balancer))

    def targets(self, balancer: Balancer) -> dict[Hashable, ProbeTarget]:
        """Returns the agents to query, and drops the replies of agents that were removed."""
        targets: dict[Hashable, ProbeTarget] = {}
        for pool in balancer.pools.values():
            if (agent := pool.agent) is not None:
                for server in pool.servers:
                    url = f"http://{host_port(server.host, agent.port)}"
                    targets[AGENT, pool.name, server.id] = ProbeTarget(
                        AgentQuery(agent.send),
                        url,
                        agent.interval_s,
                        agent.interval_s,
                        agent.timeout_s,
                    )
        self._replies = {
            key: reply for key, reply in self._replies.items() if (AGENT, *key) in targets
        }
        return targets

    def take_reply(
        self, key: Hashable, ok: bool, reason: str, body: bytes | None, now: float
    ) -> None:
        """Records an agent's reply, or the error of the query."""
        assert isinstance(key, tuple)
        server = str(key[1]), str(key[2])
        reply, _, replied_at = self._replies.get(server, (AgentReply(), "", now))
        if not ok:
            self._replies[server] = reply, reason, replied_at
            return
        if body is not None:
            reply = update_reply(reply, body)
        self._replies[server] = reply, "", now

    def states(self) -> dict[str, State]:
        """Returns the states that agents set for their servers, by `pool/server id`."""
        return {
            f"{pool}/{server}": reply.state
            for (pool, server), (reply, _, _) in self._replies.items()
            if reply.state is not None
        }

    def shares(self, now: float) -> dict[ServerKey, float]:
        """Returns the weight factors that agents request, by pool and server id.

        Each change makes a new Plan, so the factors are rounded, and change at most once in
        SHARES_APART_S.
        """
        if now - self._shares_changed_at >= SHARES_APART_S:
            rounded = {
                key: _round_share(reply.share) for key, (reply, _, _) in self._replies.items()
            }
            shares = {ServerKey(*key): share for key, share in rounded.items() if share != 1.0}
            if shares != self._shares:
                self._shares = shares
                self._shares_changed_at = now
        return self._shares

    def rows(self, now: float) -> Mapping[str, Any]:
        """Returns each agent's last reply for display, by `pool/server id`."""
        return {
            f"{pool}/{server}": {"says": reply.text, "problem": reason, "age_s": round(now - at, 1)}
            for (pool, server), (reply, reason, at) in self._replies.items()
        }


def _round_share(share: float) -> float:
    """Rounds to a multiple of SHARE_STEP. Only 0 becomes 0."""
    return max(SHARE_STEP, round(share / SHARE_STEP) * SHARE_STEP) if share else 0.0

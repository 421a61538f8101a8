"""Checks each change of a phase in the proxy against the tables of phases.py."""

from gslb.balancer.proxy.phases import REQUEST_TRANSITIONS, UPSTREAM_TRANSITIONS
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest


def watch_phases(monkeypatch) -> set[tuple[str, str]]:
    """Return a set that collects the illegal transitions. The proxy would contain an exception."""
    illegal = set()
    for cls, table in ((UpstreamRequest, REQUEST_TRANSITIONS), (Upstream, UPSTREAM_TRANSITIONS)):
        slot = cls.phase

        def change(owner, new, slot=slot, table=table):
            old = getattr(owner, "phase", new)
            if new is not old and new not in table[old]:
                illegal.add((old.name, new.name))
            slot.__set__(owner, new)

        monkeypatch.setattr(cls, "phase", property(slot.__get__, change))
    return illegal

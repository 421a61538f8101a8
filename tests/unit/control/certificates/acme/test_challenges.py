"""The CA isn't told about a challenge while one of the zone's name servers lacks it."""

import asyncio

import pytest

from gslb.common.resolver.client import NoReply
from gslb.common.resolver.dns_query import DnsReply
from gslb.config.compile.certificate_names import AutomaticName
from gslb.control.certificates.acme import account, challenges, polling
from gslb.control.dns.zones.component import CHALLENGE_LIFETIME_MS

RESOLVER = "192.0.2.53", 53
EDGE = "192.0.2.1"
PROVIDER = "192.0.2.2"  # a public server of the provider that has our secondary
ZONE = "example.com"
ENTRY = AutomaticName(ZONE, frozenset(), False, ZONE, f"_acme-challenge.{ZONE}")


class Dns:
    """Each server follows its script, and then serves the records."""

    def __init__(self):
        self.texts = set()
        self.scripts = {EDGE: [], PROVIDER: []}

    async def add_challenge(self, zone, owner, text):
        self.texts.add(text)

    def remove_challenge(self, zone, owner, text):
        self.texts.remove(text)

    async def lookup(self, servers, name, kind):
        if servers == [RESOLVER]:
            return DnsReply(nameservers=frozenset(["ns.example.net"]), addresses=(EDGE, PROVIDER))
        script = self.scripts[servers[0][0]]
        step = script.pop(0) if script else "current"
        if step == "silent":
            raise NoReply("no answer")
        return DnsReply(texts=tuple(self.texts) if step == "current" else ())


def test_a_record_outlasts_the_slowest_order():
    slowest_s = challenges.TRANSFER_MAX_S + polling.ORDER_MAX_S + account.CALL_MAX_S
    assert slowest_s < CHALLENGE_LIFETIME_MS / 1000


@pytest.mark.parametrize(
    ("server", "in_rehearsal", "in_order"),
    [
        (PROVIDER, [], ["behind", "behind"]),
        (EDGE, ["silent"], ["behind", "behind"]),
        (EDGE, [], ["behind", "silent", "behind"]),
    ],
    ids=["a provider's server", "silent in the rehearsal", "behind and then silent"],
)
def test_a_name_server_that_is_behind_is_awaited(
    new_node, monkeypatch, server, in_rehearsal, in_order
):
    dns = Dns()
    monkeypatch.setattr(challenges, "lookup", dns.lookup)
    monkeypatch.setattr(challenges, "POLL_S", 0)
    zone = {"nameservers": {"ns": [EDGE]}, "secondaries": [{"addresses": ["192.0.2.0/28"]}]}
    edge = new_node(zones={ZONE: zone}, probe={"resolvers": [RESOLVER[0]]})
    answers = challenges.DnsChallenges(edge.context, edge.plans, dns)

    async def order():
        dns.scripts[server] = list(in_rehearsal)
        servers = await answers.verify_delegation(ENTRY)
        dns.scripts[server] = list(in_order)
        async with answers.answered(ENTRY, "text", servers):
            assert dns.scripts[server] == []
            assert dns.texts == {"text"}

    asyncio.run(order())
    assert dns.texts == set()

"""Edges that see different things give secondaries the same."""

import itertools
import json
import random
from dataclasses import replace

import pytest

from gslb.common.json_documents import dumps, to_json
from gslb.control.dns.zones.models import TRANSFERS
from gslb.edge.dns.transfers.agreement import ADDRESSES_MAX, KEY_MAX, Agreement, decode, encode
from gslb.edge.dns.transfers.damper import AliasTarget, TransferInputs
from gslb.edge.dns.transfers.report_parts import PART_BYTES, PART_S, PARTS_MAX
from gslb.edge.dns.transfers.serials import SILENT_S
from gslb.edge.dns.updates.reports import pack
from gslb.model import TTL_MAX_S, RegionAddresses, State


def seen(number, *, is_stale=False):
    """What an edge has observed; all of it differs from what the others have."""
    addresses = RegionAddresses((f"192.0.2.{number}",), (f"2001:db8::{number}",))
    return TransferInputs(
        {f"r{number}": State.DOWN}, {"eu": addresses}, {"cdn": AliasTarget(addresses, is_stale)}
    )


def edges(*inputs, isolated=()):
    """Edges that have each other's reports. The first has run longest, but its name is the last."""
    agreements = {
        f"edge-{9 - number}": Agreement(f"edge-{9 - number}", number)
        for number in range(len(inputs))
    }
    for number, (edge, edge_inputs) in enumerate(zip(agreements.values(), inputs, strict=True)):
        edge.offer(edge_inputs, is_isolated=number in isolated)
    for sender, receiver in itertools.permutations(agreements, 2):
        assert agreements[receiver].receive(
            sender, TRANSFERS.parse(to_json(agreements[sender].report(0.0))), 0.0
        )
    return [*agreements.values()]


def test_all_follow_the_edge_that_has_run_longest_until_it_stops_reporting():
    first, second = edges(seen(1), seen(2))
    assert first.agreed() == second.agreed() == seen(1)
    assert not second.receive("edge-9", first.report(5.0), 5.0), "nothing has changed"
    assert not second.expire(5.0 + SILENT_S)
    assert second.expire(6.0 + SILENT_S)
    assert second.agreed() == seen(2)


def test_nobody_follows_an_edge_that_sees_no_region():
    assert [edge.agreed() for edge in edges(seen(1), seen(2), seen(3), isolated=[0])] == [
        seen(2)
    ] * 3


@pytest.mark.parametrize("first", [TransferInputs(), seen(1, is_stale=True)])
def test_an_edge_whose_resolver_fails_takes_the_addresses_of_another(first):
    assert [edge.agreed().aliases for edge in edges(first, seen(2))] == [seen(2).aliases] * 2


def cdn_targets(count, seed):
    """Targets like CloudFront's: random names, with 4 IPv4 and 8 IPv6 addresses for each seed."""
    names = random.Random(0)
    rng = random.Random(seed)
    aliases = {}
    for _ in range(count):
        network = f"13.{rng.randrange(256)}.{rng.randrange(256)}"
        ipv4 = sorted(f"{network}.{host}" for host in rng.sample(range(256), 4))
        prefix = f"2600:9000:2{rng.getrandbits(12):03x}"
        suffix = f"{rng.getrandbits(5):x}:{rng.getrandbits(16):x}:{rng.getrandbits(16):x}:93a1"
        ipv6 = sorted(f"{prefix}:{subnet:x}00:{suffix}" for subnet in rng.sample(range(1, 256), 8))
        addresses = RegionAddresses(tuple(ipv4), tuple(ipv6), rng.randrange(60))
        aliases[f"d{names.getrandbits(64):x}.cloudfront.net"] = AliasTarget(addresses)
    return TransferInputs({f"r{seed}": State.DOWN}, {}, aliases)


class Pair:
    """An edge that sends its reports to a younger one."""

    def __init__(self, first_inputs, second_inputs):
        self.first = Agreement("first", 0)
        self.first.offer(first_inputs, is_isolated=False)
        self.second = Agreement("second", 1)
        self.second.offer(second_inputs, is_isolated=False)
        self.now = 0.0

    def send(self, count, lost=()):
        """Send reports, except the `lost` ones; return how many changed the receiver."""
        changes = 0
        for number in range(count):
            self.now += PART_S
            text = dumps(self.first.report(self.now))
            assert len(text) <= 6_000, "the other fields of a report may need the rest"
            report = TRANSFERS.parse(json.loads(text))
            if number not in lost and self.second.receive("first", report, self.now):
                changes += 1
        return changes


def test_edges_agree_on_800_cdn_targets_although_reports_are_lost():
    inputs = cdn_targets(800, 1)
    targets = cdn_targets(800, 2)
    pair = Pair(inputs, targets)
    assert pair.first.unreported() == (0, 0)
    assert pair.send(5, lost={1, 3}) == 0
    assert pair.second.agreed() == targets and not pair.second.is_complete
    assert pair.send(PARTS_MAX) == 1
    assert pair.second.agreed() == pair.first.agreed() == inputs
    assert pair.second.is_complete


def test_new_addresses_arrive_as_a_whole_and_new_health_at_once():
    pair = Pair(cdn_targets(200, 1), TransferInputs())
    pair.send(PARTS_MAX)
    rotated = cdn_targets(200, 2)
    pair.first.offer(rotated, is_isolated=False)
    assert pair.send(1) == 0
    assert pair.second.agreed() == cdn_targets(200, 1)
    assert pair.send(4) == 1
    assert pair.second.agreed() == rotated

    failed = replace(rotated, states={"eu": State.DOWN})
    pair.first.offer(failed, is_isolated=False)
    assert pair.send(2) == 1, "health may span two parts"
    assert pair.second.agreed() == failed


def test_beyond_the_limits_an_edge_uses_its_own_lookups():
    rng = random.Random(1)
    states = {f"{rng.getrandbits(64):x}@eu": State.DOWN for _ in range(2000)}
    inputs = replace(cdn_targets(1500, 1), states={"eu": State.DOWN, **states})
    targets = cdn_targets(1500, 2)
    pair = Pair(inputs, targets)
    assert pair.send(PARTS_MAX) == 1
    agreed = pair.second.agreed()
    assert agreed.aliases.keys() == inputs.aliases.keys() and "eu" in agreed.states
    own_targets = [
        name for name in targets.aliases if agreed.aliases[name] == targets.aliases[name]
    ]
    assert pair.first.unreported() == (len(own_targets), 2001 - len(agreed.states))
    assert all(pair.first.unreported())


@pytest.mark.parametrize(
    "row",
    [
        None,
        [],
        ["state", "eu", "up"],
        ["state", 1, "down"],
        ["state", "x" * (KEY_MAX + 1), "down"],
        ["region", "eu", [], [], 0],
        ["region", "eu", ["::1"], [], 0],
        ["region", "eu", [7], [], 0],
        ["region", "eu", ["192.0.2.1"], [], 5],
        ["alias", "x", ["nothing"], [], 5, False],
        ["alias", "x", ["192.0.2.1"], [], 2**32, False],
        ["alias", "x", ["192.0.2.1"] * 65, [], 5, False],
    ],
)
def test_invalid_rows_are_ignored(row):
    assert decode(pack([row, ["state", "us", "down"]])) == TransferInputs({"us": State.DOWN})


def test_the_longest_names_and_the_most_addresses_are_accepted():
    host = ".".join(["x" * 63] * 4)[:253]
    ipv4 = tuple(f"192.0.2.{number}" for number in range(ADDRESSES_MAX))
    ipv6 = tuple(f"2001:db8::{number}" for number in range(ADDRESSES_MAX))
    inputs = TransferInputs(
        {f"{host}@{host}": State.DRAINING},
        {host: RegionAddresses(ipv4, (), lost=6)},
        {host: AliasTarget(RegionAddresses(ipv4, ipv6, TTL_MAX_S), is_stale=True)},
    )
    assert decode(encode(inputs)) == inputs


@pytest.mark.parametrize(
    "report",
    [
        None,
        7,
        {},
        {"isolated": False, "started_s": "0", "digests": [], "part": ""},
        {"isolated": False, "started_s": 10**400, "digests": [], "part": ""},
        {"isolated": False, "started_s": 0, "digests": [[]], "part": ""},
        {"isolated": False, "started_s": 0, "digests": [0] * (PARTS_MAX + 1), "part": ""},
        {"isolated": False, "started_s": 0, "digests": [0], "part": "x" * (PART_BYTES + 1)},
    ],
)
def test_an_invalid_report_is_none(report):
    _, second = edges(seen(1), seen(2))
    assert second.receive("edge-9", TRANSFERS.parse(report), 1.0)
    assert second.agreed() == seen(2)


def test_the_addresses_of_a_section_are_limited_however_well_they_compress():
    """Validating the 320,000 addresses of these rows would delay failover by seconds."""
    addresses = RegionAddresses((), ("::",) * ADDRESSES_MAX, 5)
    names = [f"h{number}" for number in range(5000)]
    rows = [["alias", name, [], addresses.ipv6, 5, False] for name in names]
    assert len(decode(pack(rows, 80_000)).aliases) == 250

    edge = Agreement("edge-1", 0)
    inputs = TransferInputs(aliases=dict.fromkeys(names, AliasTarget(addresses)))
    edge.offer(inputs, is_isolated=False)
    assert edge.unreported() == (4750, 0)

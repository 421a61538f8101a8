"""However a request is forwarded, retried or handed back, the availability report counts it once."""

import asyncio

import pytest

from gslb.control.availability.counter import HourCounter
from gslb.control.availability.sums import FAILED, REQUESTS
from gslb.model import RegionStatus, State
from tests.integration.balancer.proxy.frontdoor_cluster import NAMES, WWW, request
from tests.support.proxy.proxy_harness import one_response, read_head

GOOD, BAD = (1, 0), (1, 1)  # requests and failures


def answers(status):
    async def handle(_backend, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status)

    return handle


async def hangs_up(_backend, reader, writer):
    await read_head(reader)
    writer.close()


def fixed(status):
    return {"routes": [{"respond": {"status": status}}]}


SIGN_ON = {"routes": [{"pool": "web", "auth": {"forward": {"pool": "web", "path": "/auth"}}}]}

# The first region is eu. The others follow in the order ap, us.
CASES = {
    "served": ("eu", {}, 200, {"eu": GOOD}),
    "answered by the region": ("eu", {"eu": fixed(429)}, 429, {"eu": GOOD}),
    "failed over": ("eu", {"eu": "no server"}, 200, {"eu": GOOD}),
    "drained": ("eu", {"eu": "drained"}, 200, {"eu": GOOD}),
    "refused by the second": ("eu", {"eu": "no server", "ap": fixed(429)}, 429, {"eu": GOOD}),
    "sign-on in the second": ("eu", {"eu": "drained", "ap": SIGN_ON}, 401, {"eu": GOOD}),
    "own error of the second": ("eu", {"eu": "no server", "ap": fixed(500)}, 500, {"eu": BAD}),
    "error of the second's server": ("eu", {"eu": "no server", "ap": 500}, 500, {"eu": BAD}),
    "handed back by the others": ("eu", dict.fromkeys(NAMES, "no server"), 502, {"eu": BAD}),
    "retried in the second": ("eu", {"eu": 503}, 200, {"eu": GOOD}),
    "retried in vain": ("eu", {"eu": 503, "ap": fixed(429)}, 503, {"eu": BAD}),
    "door: served": ("edge", {}, 200, {"eu": GOOD}),
    "door: answered by the region": ("edge", {"eu": fixed(429)}, 429, {"eu": GOOD}),
    "door: own error of the region": ("edge", {"eu": fixed(503)}, 503, {"eu": BAD}),
    "door: error of a server": ("edge", dict.fromkeys(NAMES, 500), 500, {"eu": BAD}),
    "door: a server hangs up": ("edge", dict.fromkeys(NAMES, "hangs up"), 502, {"eu": BAD}),
    "door: a region is dead": ("edge", {"eu": "dead"}, 200, {"ap": GOOD}),
    "door: failed over by the region": ("edge", {"eu": "no server"}, 200, {"eu": GOOD}),
    "door: handed back": ("edge", {"eu": "no server", "ap": "no server"}, 200, {"us": GOOD}),
    "door: handed back by all": ("edge", dict.fromkeys(NAMES, "no server"), 502, {"edge": BAD}),
    "door: all are dead": ("edge", dict.fromkeys(NAMES, "dead"), 502, {"edge": BAD}),
    "door: the last is dead": (
        "edge",
        {"eu": "no server", "ap": "no server", "us": "dead"},
        502,
        {"edge": BAD},
    ),
    "redirected by the door": ("redirect", {}, 302, {}),
}


@pytest.mark.parametrize(("entry", "faults", "status", "expected"), CASES.values(), ids=CASES)
async def test_the_report_counts_a_request_once_on_any_path(
    cluster, entry, faults, status, expected
):
    handlers = {
        name: hangs_up if fault == "hangs up" else answers(fault)
        for name, fault in faults.items()
        if fault == "hangs up" or isinstance(fault, int)
    }
    if SIGN_ON in faults.values():
        handlers["ap"] = answers(401)
    options = {
        "door": {"mode": "redirect" if entry == "redirect" else "proxy"},
        "service": {"spillover": "always"},
    }
    await cluster.run(handlers=handlers, **options)
    for name, fault in faults.items():
        if isinstance(fault, dict):
            cluster.regions[name] = (
                cluster.regions[name][0],
                cluster.plan(name, balancer=fault, **options),
            )
            cluster.region_sees(name)
        elif fault == "no server":
            await cluster.servers[name].stop()
        elif fault == "drained":
            regions = cluster.world.status.regions | {name: RegionStatus(State.DRAINING)}
            cluster.region_sees(name, regions=regions, draining=True)
        elif fault == "dead":
            cluster.kill(name)

    samples = {name: [] for name in (*NAMES, "edge")}
    proxies = {name: proxy for name, (proxy, _) in cluster.regions.items()}
    proxies["edge"] = cluster.door.proxy
    for name, proxy in proxies.items():
        proxy._send_request_samples = lambda new, _, own=samples[name]: own.extend(new)

    reader, writer = await asyncio.open_connection(
        "127.0.0.1", cluster.ports.get(entry, cluster.ports["edge"])
    )
    writer.write(request())
    assert (await one_response(reader))[0] == status
    writer.close()

    found = {}
    for name, proxy in proxies.items():
        counter = HourCounter(0, is_edge=name == "edge")
        for sample in (*samples[name], *proxy.meter.take()):
            counter.add(sample.group.service, sample)
        counter.advance(10)
        if counts := counter.current.services.get(WWW):
            found[name] = counts[REQUESTS], (*counts, 0)[FAILED]
    assert found == expected

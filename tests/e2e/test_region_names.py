"""A browser was redirected to a region by its name. The region dies: its name leads to the next one, which serves.

All over HTTPS: browsers, probes and requests between regions verify the name.
"""

import ssl

import pytest

from gslb.balancer.primary_wait import RESTART_TIMEOUT_S
from gslb.tools.demo.clients import get, query_dns
from tests.support.clusters.sandbox import free_port, running, seconds_until, until
from tests.support.tls.certificates import Authority

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
REGIONS = {"eu-west": "127.0.0.2", "us-east": "127.0.0.3"}
LOST_S = 8.0


@pytest.fixture
def authority(small) -> Authority:
    return Authority(small.folder / "keys")


@pytest.fixture
def port(small, authority) -> int:
    """The port of two regions with addresses of their own, whose URLs have names in our zone."""
    port, pair = free_port(), authority.issue("*.example.com", "*.apps.example.com").pair
    for name, address in REGIONS.items():
        file = small.file(f"{name}.yaml")
        file.set("addresses", [address])
        file.set("url", f"https://{name}.example.com:{port}")
        file.update(
            "balancer",
            listen=[{"address": f"{address}:{port}", "tls": {"certificates": [pair]}}],
            # a second application: the region must know by the host which one the client means
            routes=[
                {"match": {"host": "www.example.com"}, "pool": "web"},
                {"match": {}, "respond": {"status": 418}},
            ],
        )
    shared = small.file("gslb.yaml")
    shared.add("probe/ca", authority.file)
    # www.example.com is the only service
    shared.remove("services/api.example.com")
    shared.remove("services/static.example.com")
    shared.set("services/www.example.com/ttl", {"min": "1s", "max": "3s"})
    return port


def failed_probes(small) -> int:
    lines = str(get(f"{small.admin}/metrics").body, "utf-8").splitlines()
    ours = (line for line in lines if line.startswith("gslb_health_checks_total{"))
    samples = [line for line in ours if "eu-west" in line and "failed" in line]
    return int(float(samples[0].rpartition(" ")[2])) if samples else 0


def test_the_name_of_a_dead_region_leads_to_the_next_one(small, authority, port):
    tls = ssl.create_default_context(cafile=str(authority.file))
    checked = small.gslb("check")
    assert "region names: eu-west.example.com, us-east.example.com" in " ".join(
        checked.stdout.split()
    ), checked.stderr

    def address_of(name: str) -> list[str]:
        return query_dns(small.dns, f"{name}.example.com", "A", "141.20.0.0/24")[0]

    def page(name: str):
        """What a browser gets that has this region in its address bar."""
        [address] = address_of(name)
        return get(f"https://{address}:{port}/page", f"{name}.example.com:{port}", tls)

    def states() -> dict[str, str]:
        return {name: small.status()["regions"][name]["state"] for name in REGIONS}

    nodes = [member for name in REGIONS for member in (name, f"{name}-backends")]
    with running(small.cluster(), "edge-1", *nodes) as cluster:
        until(lambda: set(states().values()) == {"up"}, 20, "both regions are up")
        for name, address in REGIONS.items():
            assert address_of(name) == [address]
            served = until(
                lambda name=name: (reply := page(name)).status == 200 and reply,
                10,
                "its servers are up",
            )
            assert served.json()["region"] == name
        where = get(f"{small.front}/page", host="www.example.com").headers["location"]
        assert where == f"https://eu-west.example.com:{port}/page"

        cluster.kill("eu-west")
        took = seconds_until(
            lambda: address_of("eu-west") == ["127.0.0.3"], LOST_S, "the name leads to us-east"
        )
        print(f"the name led to the next region after {took:.1f} s")
        assert page("eu-west").json()["region"] == "us-east"
        assert states() == {"eu-west": "down", "us-east": "up"}

        # `rise` is 2: by now, probes that resolve the name would have brought the region back
        until(lambda: failed_probes(small) >= 6, 20, "many more probes of the dead region")
        assert states() == {"eu-west": "down", "us-east": "up"}

        cluster.start("eu-west")
        until(lambda: address_of("eu-west") == ["127.0.0.2"], 30, "the region has its name back")
        assert page("eu-west").json()["region"] == "eu-west"

        cluster.kill("us-east-backends")
        there = f"https://127.0.0.3:{port}/page", f"us-east.example.com:{port}", tls
        until(
            lambda: get(*there).json()["region"] == "eu-west",
            10 + RESTART_TIMEOUT_S,
            "us-east forwards to the address of eu-west",
        )

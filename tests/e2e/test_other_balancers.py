"""A cluster of one region of ours, and two that an nginx and an HAProxy serve: no gslb runs there."""

import contextlib
import json
import re
import subprocess

import dns.message
import dns.query
import pytest

from gslb.tools.demo.clients import get, query_dns
from tests.support.certificates import Authority
from tests.support.dns_server import DnsServer
from tests.support.reference_proxies import nginx_at, reference_proxy
from tests.support.sample_edits import alert_rule, sees_all_up, short_ttls
from tests.support.sandbox import free_port, running, until
from tests.support.small_sandbox import SmallSandbox

pytestmark = [pytest.mark.e2e, pytest.mark.needs("nginx", "haproxy")]

BERLIN, NEW_YORK, MUMBAI = "141.20.0.0/24", "128.122.0.0/24", "103.21.124.0/24"
OURS, NGINX, HAPROXY = "192.0.2.10", "127.0.0.2", "127.0.0.3"


def region_settings(name, latitude, longitude, address, port):
    return {
        "region": name,
        "location": {"latitude": latitude, "longitude": longitude},
        "targets": [address],
        "url": f"http://{address}:{port}",
        "check": {"type": "http", "path": "/health"},
    }


def has_alert(small, rule):
    return rule in [one["rule"] for one in small.status()["alerts"]]


def test_regions_with_other_balancers(tmp_path):
    small = SmallSandbox(tmp_path, ap_south=True)
    ports = {"nginx": free_port(), "haproxy": free_port()}
    east = small.file("us-east.yaml")
    east.write(region_settings("us-east", 38.9, -77.4, NGINX, ports["nginx"]))
    small.file("ap-south.yaml").write(
        region_settings("ap-south", 19.0, 72.8, HAPROXY, ports["haproxy"])
    )

    def proxy(name, host):
        return reference_proxy(name, small.folder / name, small.ports["9001"], host, ports[name])

    def answer(subnet):
        return query_dns(small.dns, "www.example.com", "A", subnet)[0]

    short_ttls(small, 5)
    shop = {
        "regions": ["ap-south", "eu-west"],
        "steering": [{"failover": {"order": ["ap-south", "eu-west"]}}],
        "ttl": {"min": "5s", "max": "5s"},
    }
    small.file("gslb.yaml").add("services/shop.example.com", shop)
    checked = small.gslb("check")
    assert checked.returncode == 0
    assert "ap-south, us-east: the balancer there isn't gslb's" in checked.stdout
    refused = small.gslb("region", "--name", "us-east")
    assert refused.returncode == 2
    assert "no `balancer` in its file" in refused.stderr

    small.constants["node.worker.dns_plane.NETWORKS_INTERVAL_S"] = 1.0
    with (
        running(small.cluster(), "edge-1", "eu-west", "eu-west-backends"),
        contextlib.ExitStack() as nginx,
        proxy("haproxy", HAPROXY),
    ):
        nginx.enter_context(proxy("nginx", NGINX))
        until(
            lambda: (
                (answer(BERLIN), answer(NEW_YORK), answer(MUMBAI)) == ([OURS], [NGINX], [HAPROXY])
            ),
            20,
            "all up",
        )
        until(lambda: sees_all_up(small, "9470"), 20, "all seen up")
        location = get(f"{small.front}/", host="www.example.com").headers["location"]
        assert get(location).status == 200

        right = east.get()
        for wrong, reason in (
            ({"check": right["check"] | {"expect": 201}}, "status 200, expected 201"),
            ({"url": f"http://{NGINX}:1"}, "no connection: Connection refused"),
        ):
            east.write(right | wrong)
            refused = small.gslb("reload", "--node", small.admin)
            assert refused.returncode == 2, refused.stdout
            assert f"it is up, but not with this configuration: {reason}" in " ".join(
                (refused.stdout + refused.stderr).split()
            )
            east.write(right)
        assert small.gslb("reload", "--node", small.admin).returncode == 0

        nginx.close()
        until(
            lambda: answer(NEW_YORK) == [OURS],
            3,
            "DNS moves away from the region whose nginx has stopped",
        )
        reason = "sees it down, the only fresh view; from here: no connection"
        until(lambda: reason in small.status()["regions"]["us-east"]["reason"], 5, "the reason")
        nginx.enter_context(proxy("nginx", NGINX))
        until(lambda: answer(NEW_YORK) == [NGINX], 20, "DNS returns")

        answer(MUMBAI)  # one of the ten networks: its earlier queries may have been sampled or not
        for number in range(9):
            query = dns.message.make_query("shop.example.com", "A")
            dns.query.udp(query, small.dns[0], 5, small.dns[1], source=f"127.0.{number}.1")
        lost = "ap-south: users from about 10 networks will have to log in again: another balancer serves ap-south"
        asked = f"{small.admin}/v1/drain-cost?target=ap-south"
        until(lambda: b'"networks": 10' in get(asked).body, 30, "the edge has seen them")
        [cost] = json.loads(small.gslb("drain", "ap-south", "--dry-run", "--json").stdout)[
            "edge-1"
        ]["lost_logins"]
        assert (cost["region"], cost["networks"]) == ("ap-south", 10)
        assert small.status()["overrides"] == []
        late = small.gslb("drain", "ap-south", "--reason", "a test", "--wait", "100ms")
        assert late.stdout.startswith(lost), "said before the order"
        assert (late.returncode, "resolvers may send clients for another" in late.stderr) == (
            1,
            True,
        ), late.stderr
        waited = small.gslb("drain", "ap-south", "--wait", "20s")
        assert (waited.returncode, "resolvers send it no more clients" in waited.stderr) == (
            0,
            True,
        ), waited.stderr
        until(lambda: answer(MUMBAI) != [HAPROXY], 3, "a drain by DNS")
        again = json.loads(small.gslb("drain", "ap-south", "--reason", "a test", "--json").stdout)[
            "edge-1"
        ]
        assert (again["lost_logins"], again["overrides"][0]["action"]) == ([], "drain"), (
            "they are gone by now"
        )
        assert small.gslb("undrain", "ap-south").returncode == 0
        until(lambda: answer(MUMBAI) == [HAPROXY], 3, "its end")


@pytest.mark.needs("dig")
def test_a_target_with_a_host_name(small):
    port, first, second, name = free_port(), "127.0.0.4", "127.0.0.5", "lb.us.example.net"
    east = small.file("us-east.yaml")
    east.write(region_settings("us-east", 38.9, -77.4, first, port) | {"targets": [name]})
    alert_rule(small, "address_down", {"for": "0s"})

    def proxy(host):
        return reference_proxy("nginx", small.folder / host, small.ports["9001"], host, port)

    def answer():
        return query_dns(small.dns, "www.example.com", "A", NEW_YORK)[:2]

    with DnsServer() as resolver, contextlib.ExitStack() as nginx:
        small.file("gslb.yaml").add("probe/resolvers", [f"127.0.0.1:{resolver.port}"])
        resolver.records = {(name, "A"): (6, [first])}
        with running(small.cluster(), "edge-1", "eu-west", "eu-west-backends") as cluster:
            nginx.enter_context(proxy(first))
            until(lambda: answer() == ([first], 6), 20, "its address, with the shorter TTL")
            nginx.enter_context(proxy(second))
            resolver.records = {(name, "A"): (6, [second, "127.0.0.6"])}  # where nobody listens
            states = {second: "up", "127.0.0.6": "down"}
            until(
                lambda: small.status()["regions"]["us-east"]["targets"] == states,
                15,
                "the state of each address",
            )
            until(lambda: answer()[0] == [second], 3, "the address alone that answers")
            reason = "127.0.0.6 is excluded: no connection: Connection refused"
            explain = "explain", "www.example.com", "--client", NEW_YORK, "--json"
            for command in (("status", "--node", small.admin), explain):
                assert reason in " ".join(small.gslb(*command).stdout.split()), command
            until(lambda: has_alert(small, "address_down"), 15, "an alert")
            assert query_dns(small.dns, "www.example.com", "AAAA", NEW_YORK)[0] != [second]

            east.add("answer", "cname")
            assert small.gslb("reload", "--node", small.admin).returncode == 0
            asked = [
                "dig",
                f"@{small.dns[0]}",
                "-p",
                str(small.dns[1]),
                "www.example.com",
                f"+subnet={NEW_YORK}",
            ]
            until(
                lambda: f"CNAME\t{name}." in subprocess.check_output(asked, text=True), 5, "a CNAME"
            )
            east.remove("answer")
            assert small.gslb("reload", "--node", small.admin).returncode == 0

            resolver.silent = True
            cluster.kill("edge-1")
            cluster.start("edge-1")
            until(
                lambda: answer()[0] == [second],
                20,
                "the last known address after a restart without a resolver",
            )
            assert small.status()["targets"][name]["addresses"] == [second, "127.0.0.6"]
            until(lambda: sees_all_up(small, "9470"), 20, "both regions are up")
            nginx.close()
            until(lambda: answer()[0] == [OURS], 5, "DNS moves away when its check fails")


@pytest.mark.needs("ipv6")
def test_a_region_without_ipv4_keeps_its_ipv6_clients(small):
    port, dead = free_port(), "127.0.9.1"
    settings = region_settings("us-east", 38.9, -77.4, "localhost", port)
    small.file("us-east.yaml").write(settings | {"targets": [dead, "::1"]})
    alert_rule(small, "address_down", {"for": "0s"})

    def answers():
        return [
            query_dns(small.dns, "www.example.com", kind, NEW_YORK)[0] for kind in ("A", "AAAA")
        ]

    def nginx(host):
        return nginx_at(
            small.folder, f"server {{ listen {host}:{port}; return 200; }}", host.strip("[]"), port
        )

    with running(small.cluster(), "edge-1", "eu-west", "eu-west-backends"), nginx("[::1]"):
        until(lambda: answers() == [[OURS], ["::1"]], 20, "the next region for IPv4 alone")
        assert get(f"{small.front}/", host="www.example.com").headers["x-gslb-region"] == "eu-west"
        told = small.gslb("explain", "www.example.com", "--client", NEW_YORK, "--json").stdout
        assert "down for IPv4" in told
        until(lambda: has_alert(small, "address_down"), 15, "an alert")


def test_a_certificate_must_fit(small, tmp_path):
    """An address that belongs to somebody else now may well answer, but not with the region's certificate."""
    port, authority, ours, theirs = free_port(), Authority(tmp_path), "127.0.0.7", "127.0.0.8"
    (small.config / "us-east.yaml").write_text(
        f"region: us-east\nlocation: {{latitude: 38.9, longitude: -77.4}}\ntargets: [{ours}, {theirs}]\n"
        f"url: https://localhost:{port}\ncheck: {{type: http, path: /, ca: {authority.file}}}\n"
    )
    servers = ""
    for host, name in ((ours, "localhost"), (theirs, "shop.example.net")):
        files = authority.issue(name)
        servers += (
            f"server {{ listen {host}:{port} ssl; return 200; ssl_certificate {files.certificate}; "
        )
        servers += f"ssl_certificate_key {files.key}; }} "
    cluster = small.cluster()
    with nginx_at(tmp_path, servers, ours, port), running(cluster, "edge-1"):
        states = {ours: "up", theirs: "down"}
        until(
            lambda: small.status()["regions"]["us-east"]["targets"] == states,
            20,
            "the certificate of one fits",
        )
        until(
            lambda: query_dns(small.dns, "www.example.com", "A", NEW_YORK)[0] == [ours],
            20,
            "DNS leaves out the other",
        )
        assert re.search(
            f"target {theirs} of region us-east is down .*certificate",
            cluster.log_tail("edge-1", 99),
        )


def test_targets_that_lead_nowhere(small, tmp_path):
    """A redirect is no answer, and a name needs an address that clients can use."""
    port, cluster = free_port(), small.cluster()
    reasons = {
        "redirects": "the check got a redirect (301) to https://www.example.com/: ",
        "nowhere": "nowhere.example.net: it has no address",
        "local": "local.example.net has no address that clients can use",
        "circle": "circle.example.net: it points back to the service www.example.com",
    }
    for name in reasons:
        address = (NGINX, port) if name == "redirects" else (f"{name}.example.net", 80)
        small.file(f"{name}.yaml").write(region_settings(name, 38.9, -77.4, *address))
    redirect = f"server {{ listen {NGINX}:{port}; return 301 https://www.example.com/; }}"
    with DnsServer() as resolver, nginx_at(tmp_path, redirect, NGINX, port):
        resolver.records = {("local.example.net", "A"): (60, ["127.0.0.1", "0.0.0.0"])}
        resolver.records["circle.example.net", "CNAME"] = (60, ["www.example.com."])
        small.file("gslb.yaml").add("probe/resolvers", [f"127.0.0.1:{resolver.port}"])
        with running(cluster, "edge-1"):
            for name, reason in reasons.items():
                until(
                    lambda name=name, reason=reason: (
                        reason in small.status()["regions"][name]["reason"]
                    ),
                    20,
                    f"{name}: {reason}",
                )


def test_a_dead_address_of_our_region_leaves_the_answers(small):
    """With `probe.addresses`; the second address leads to the same node by an HAProxy."""
    port, addresses = small.ports["8101"], ["127.0.0.1", "127.0.0.11"]
    small.file("eu-west.yaml").set("addresses", addresses)
    # with one address, only its url is probed
    small.file("us-east.yaml").set("addresses", ["198.51.100.10"])
    small.file("gslb.yaml").add("probe/addresses", True)

    def answer():
        return sorted(query_dns(small.dns, "www.example.com", "A", BERLIN)[0])

    with running(small.cluster(), "edge-1", "eu-west", "eu-west-backends"):
        with reference_proxy("haproxy", small.folder / "haproxy", port, addresses[1], port):
            until(lambda: answer() == addresses, 20, "both addresses")
            states = dict.fromkeys(addresses, "up")
            until(
                lambda: small.status()["regions"]["eu-west"]["targets"] == states,
                20,
                "both are probed",
            )
        until(lambda: answer() == addresses[:1], 3, "the address that is left")
        assert small.status()["regions"]["eu-west"]["state"] == "up"

"""What a user sees of a running cluster with the tools they have: dig, curl, and the commands."""

import json
import subprocess

import dns.edns
import dns.message
import dns.query
import dns.rcode
import pytest

from gslb.edge.dns import speedups
from gslb.tools.demo.clients import get
from tests.support.clusters.sandbox import until

pytestmark = pytest.mark.e2e


def dig(box, *words):
    host, port = box.dns
    out = subprocess.run(
        ["dig", f"@{host}", "-p", str(port), "+tries=1", "+time=15", *words],
        capture_output=True,
        text=True,
        timeout=20,
        check=True,
    )
    return out.stdout


@pytest.mark.needs("dig")
@pytest.mark.parametrize(
    ("subnet", "address"),
    [
        ("141.20.0.0/24", "192.0.2.10"),
        ("143.107.0.0/24", "198.51.100.10"),
        ("133.11.0.0/24", "203.0.113.10"),
    ],
    ids=["Germany", "Brazil", "Japan"],
)
def test_dig_as_a_client_of_a_country(shared, subnet, address):
    box, _ = shared
    out = dig(box, "www.example.com", "A", f"+subnet={subnet}")
    assert "www.example.com." in out and address in out
    assert "flags: qr aa" in out
    scope = int(out.split("CLIENT-SUBNET: ")[1].split("/")[2].split()[0])
    assert 0 < scope <= 32


@pytest.mark.needs("dig")
def test_dig_over_tcp_and_for_aaaa(shared):
    box, _ = shared
    assert "2001:db8:1::10" in dig(box, "+tcp", "www.example.com", "AAAA", "+subnet=141.20.0.0/24")


@pytest.mark.needs("dig")
def test_dig_soa_ns_mx_txt_caa_and_glue(shared):
    box, _ = shared
    assert "example.com." in dig(box, "+short", "example.com", "SOA")
    out = dig(box, "example.com", "NS")
    assert "ns1.example.com." in out and "192.0.2.53" in out
    for kind in ("MX", "TXT", "CAA"):
        assert dig(box, "+short", "example.com", kind).strip()


@pytest.mark.needs("dig")
def test_other_types_on_a_steered_name_are_nodata_with_soa(shared):
    box, _ = shared
    out = dig(box, "www.example.com", "TXT")
    assert "status: NOERROR" in out and "ANSWER: 0" in out and "SOA" in out


@pytest.mark.needs("dig")
def test_outside_our_zones_is_refused(shared):
    box, _ = shared
    assert "status: REFUSED" in dig(box, "www.example.net", "A")


@pytest.mark.needs("dig")
def test_an_unknown_name_is_nxdomain_with_soa(shared):
    box, _ = shared
    out = dig(box, "nope.nope.www.example.com", "A")
    assert "status: NXDOMAIN" in out and "SOA" in out


@pytest.mark.needs("dig")
def test_dig_subnet_zero_and_badvers(shared):
    box, _ = shared
    out = dig(box, "www.example.com", "A", "+subnet=0")
    assert "status: NOERROR" in out
    assert "BADVERS" in dig(box, "+edns=1", "+noednsneg", "www.example.com", "A")


@pytest.mark.slow
def test_dnspython_hears_the_same_over_udp_and_tcp(shared):
    box, _ = shared
    query = dns.message.make_query(
        "wWw.ExAmPlE.cOm", "A", use_edns=0, options=[dns.edns.ECSOption("133.11.0.0", 24)]
    )
    host, port = box.dns
    udp = dns.query.udp(query, host, port=port, timeout=15)
    tcp = dns.query.tcp(query, host, port=port, timeout=15)
    assert udp.rcode() == dns.rcode.NOERROR
    assert udp.answer == tcp.answer
    assert udp.question == query.question
    assert str(udp.question[0].name) == "wWw.ExAmPlE.cOm."


@pytest.mark.needs("curl")
def test_curl_follows_the_front_door_to_a_backend(shared):
    box, _ = shared
    out = subprocess.run(
        [
            "curl",
            "-sS",
            "-L",
            "--max-time",
            "15",
            "-H",
            "Host: www.example.com",
            f"{box.front}/a/b?c=d",
        ],
        capture_output=True,
        text=True,
        timeout=20,
        check=True,
    )
    echo = json.loads(out.stdout)
    assert echo["path"] == "/a/b?c=d"
    assert echo["region"] == "eu-west"
    assert echo["forwarded_for"] == "127.0.0.1"


@pytest.mark.needs("curl")
def test_curl_sees_302_for_get_the_region_for_post_and_421_for_an_unknown_host(shared):
    box, _ = shared

    def curl(*words):
        out = subprocess.run(
            ["curl", "-sS", "-D", "-", "-o", "/dev/null", "--max-time", "15", *words],
            capture_output=True,
            text=True,
            timeout=20,
            check=True,
        )
        return out.stdout

    head = curl("-H", "Host: www.example.com", f"{box.front}/x?y=1")
    assert " 302 " in head.splitlines()[0]
    assert f"http://127.0.0.1:{box.ports['8101']}/x?y=1" in head
    assert "cache-control: no-store" in head.lower() and "x-gslb-region: eu-west" in head.lower()
    assert (
        " 200 "
        in curl(
            "-X", "POST", "-d", "a=b", "-H", "Host: www.example.com", f"{box.front}/x"
        ).splitlines()[0]
    )
    assert " 421 " in curl("-H", "Host: evil.example", f"{box.front}/x").splitlines()[0]


def test_the_status_of_an_edge_names_its_dns_loop(shared):
    box, _ = shared
    expected = "compiled" if speedups.MODULE else "python"
    shown = box.gslb("status", "--node", box.admin).stdout
    assert f"DNS loop {expected}" in " ".join(shown.split())
    assert box.status("eu-west")["dns_loop"] is None


def test_status_shows_regions_servers_and_processes(shared):
    box, _ = shared

    def node_status(node):
        out = box.gslb("status", "--json", "--node", box.admin_url(node))
        assert out.returncode == 0, out.stderr
        return json.loads(out.stdout)["node"]

    edge = node_status("edge-1")
    assert edge["role"] == "edge"
    assert [region["state"] for region in edge["regions"].values()] == ["up"] * 3
    region = node_status("eu-west")
    assert len(region["servers"]) >= 3
    assert {"control", "worker", "prober"} == {process["role"] for process in region["processes"]}


@pytest.mark.slow
def test_metrics_are_summed_and_count_what_was_asked(shared):
    box, _ = shared

    def queries():
        page = get(f"{box.admin}/metrics")
        assert page.status == 200, page.body
        text = page.body.decode()
        rows = [line for line in text.splitlines() if line.startswith("gslb_dns_queries_total{")]
        assert rows, text
        return sum(float(line.rsplit(" ", 1)[1]) for line in rows)

    before = queries()
    for _ in range(5):
        box.region_of()
    until(lambda: queries() >= before + 5, 10, "all to be counted: a batch is, once it is answered")
    text = get(f"{box.admin}/metrics").body.decode()
    assert 'gslb_region_up{region="eu-west"' in text

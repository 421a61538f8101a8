"""docs/howto/tenants.md, with its configurations, commands and requests."""

import json
import re
import shlex
import textwrap
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from itertools import starmap
from pathlib import Path

import pytest

from tests.simulation.certificate_authority import served_serial, use_automatic_certificates
from tests.simulation.http_clients import request
from tests.support.config.config_file import parse

PAGE = (Path(__file__).parents[3] / "docs/howto/tenants.md").read_text()
_SIMULATED = PAGE.replace("eu-west", "dublin").replace("us-east", "virginia")
WILDCARD, HOMES, LIMIT = map(parse, re.findall(r"```yaml\n(.*?)```", _SIMULATED, re.DOTALL))
ADD, LIST = re.findall(r"^\$ gslb (.+)\n(.+\n)", PAGE, re.MULTILINE)
[GENERATE_TOKEN] = re.findall(r"^gslb (generate token .+)", PAGE, re.MULTILINE)
[URL] = re.findall(r"^URL='https://[^/]+(.+)'", PAGE, re.MULTILINE)
CALLS = re.findall(r'^curl .* -X (\w+) "\$URL(.*)"', PAGE, re.MULTILINE)
SHOP = "shop.customer.example"
REGIONS = ("dublin", "virginia")


@pytest.fixture
def cluster(new_cluster):
    cluster = new_cluster(servers_per_region=1, round_trip_s=0.02)
    cluster.ca = use_automatic_certificates(cluster)
    cluster.ca.add_customer_dns()
    file = cluster.file("gslb.yaml")
    file.update("", services=WILDCARD["services"] | HOMES["services"], **LIMIT)
    for region in REGIONS:
        cluster.file(f"{region}.yaml").remove("balancer/routes")
    return cluster


def served_by(cluster, region, host):
    """Return the region of the server that responds; "" if none does."""
    return cluster.topology.region_of(cluster.get(region, host=host).body.decode())


def test_tenants_get_subdomains_home_regions_domains_and_limits(cluster):
    cluster.start()
    cluster.wait_ready()
    cluster.until(lambda: served_serial(cluster, "virginia", "acme.app.example.com"), 30, poll_s=1)
    for host, home in {
        "globex.app.example.com": "dublin",
        "a.us.app.example.com": "virginia",
    }.items():
        assert cluster.resolve(host) == cluster.resolve(host, city="new-york") == [home]
        assert served_by(cluster, home, host) == home
        assert {served_by(cluster, region, host) for region in REGIONS} <= {home, ""}

    command, output = ADD
    assert cluster.output(*shlex.split(command)) == output
    cluster.ca.dns.records[SHOP, "CNAME"] = [output.split()[-1]]
    command, output = LIST
    cluster.until(lambda: cluster.output(command) == output, 30, poll_s=2)
    for region in REGIONS:
        cluster.until(lambda region=region: served_serial(cluster, region, SHOP), 5)
        assert served_by(cluster, region, SHOP) == region
        assert served_by(cluster, region, "acme.app.example.com") == region

    statuses = Counter(request(cluster, "dublin", Host=SHOP).status for _ in range(150))
    assert statuses.keys() == {200, 429}
    assert served_by(cluster, "dublin", "acme.app.example.com") == "dublin"


def test_the_application_manages_domains_with_its_token(cluster):
    printed = cluster.output(*shlex.split(GENERATE_TOKEN))
    [token] = re.findall(r"gslb_\S+", printed)
    settings = parse(textwrap.dedent(printed[printed.index("  admin:") :]))
    cluster.file("gslb.yaml").update("", **settings)
    cluster.start()
    cluster.wait(10)

    def call(method, path):
        with cluster.on("edge-1"), closing(HTTPConnection("127.0.0.1", 9470)) as connection:
            connection.request(method, URL + path, headers={"Authorization": f"Bearer {token}"})
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    statuses, (added, read, page, removed) = zip(*starmap(call, CALLS), strict=True)
    assert statuses == (201, 200, 200, 200)
    assert added["record"] == {"name": SHOP, "type": "CNAME", "value": "any.app.example.com"}
    assert added["challenge_record"]["name"] == f"_acme-challenge.{SHOP}"
    assert (read["state"], read["reason"]) == ("waiting", "add a CNAME to any.app.example.com")
    assert (page["domains"], removed["removed"]) == ([read], True)

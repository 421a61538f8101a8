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

from tests.simulation.bundles import apply, rollback_command, use_bundles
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
[RENAMING] = re.findall(r"### Renaming a service\n.*?```sh\n(.*?)```", PAGE, re.DOTALL)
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

    assert call("PUT", f"/https://{SHOP}/")[0] == call("PUT", f"/{SHOP}/")[0] == 404
    assert call("POST", f"/{SHOP}")[0] == 405

    statuses, (added, read, page, removed) = zip(*starmap(call, CALLS), strict=True)
    assert statuses == (201, 200, 200, 200)
    assert added["record"] == {"name": SHOP, "type": "CNAME", "value": "any.app.example.com"}
    assert added["challenge_record"]["name"] == f"_acme-challenge.{SHOP}"
    assert (read["state"], read["reason"]) == ("waiting", "add a CNAME to any.app.example.com")
    assert (page["domains"], removed["removed"]) == ([read], True)


def test_domains_follow_a_renamed_service_and_a_rollback_asks_before_it_drops_them(new_cluster):
    old, new = "old.example.com", "new.example.com"
    names = [SHOP, "www.customer.example"]
    cluster = new_cluster(region_count=1, servers_per_region=1)
    ca = use_automatic_certificates(cluster)
    ca.add_customer_dns()
    service = {"regions": ["dublin"], "customer_domains": True}
    cluster.file("gslb.yaml").update("", services={old: service}, reload={"canary": "0s"})
    use_bundles(cluster)
    cluster.start()
    cluster.wait_ready()
    cluster.output("domains", "add", *names, "--service", old)
    cluster.file("gslb.yaml").set("services", {new: service | {"aliases": [old]}})
    cname = {"name": "old", "type": "CNAME", "data": "new"}
    cluster.file("gslb.yaml").update("zones/example.com", records=[cname])
    apply(cluster, "--accept", f"domain-removed/{old}")

    refusal = cluster.output("domains", "add", SHOP, "--service", new, exit_code=2)
    assert re.search(
        f"former service {old}.*`gslb domains remove {SHOP}`", " ".join(refusal.split())
    )

    listing, *changes = (shlex.split(one) for one in re.findall(r"gslb ([^|<]+)", RENAMING))
    assert "| cut -d ' ' -f 1 >" in RENAMING
    listed = [line.split(" ")[0] for line in cluster.output(*listing).splitlines()]
    for command in changes:
        cluster.output(*command, *listed)
    for name in names:
        ca.dns.records[name, "CNAME"] = [old]
    cluster.until(lambda: all(served_serial(cluster, "dublin", one) for one in names), 90, poll_s=2)

    finding = f"domain-removed/{new}/{SHOP}"
    assert finding in cluster.output(*rollback_command(cluster), exit_code=2)
    cluster.output(*rollback_command(cluster, "--accept", f"domain-removed/{new}"))
    assert cluster.output("domains").split()[:3] == [SHOP, new, "conflict"]
